/**
 * A service can give its container files, such as a configuration with a password. If the target of
 * such a file lies in a volume, the file is kept beside the volume's data, and mounted over its
 * target. Copying it there would replace the volume's own file, and leave the password in the
 * volume's backups.
 */
import { chmod, lstat, mkdir, readdir, rm, writeFile } from 'node:fs/promises';
import { dirname, join, relative } from 'node:path';
import { isWithin } from '../../../../cluster/queries/services/services.ts';
import type { Mount } from '../../../../model/task.ts';
import { packArchive } from '../../../../shared/tar.ts';
import type { ResolvedFile } from '../../../resources/attempt-resources.ts';
import type { DockerClient } from '../client.ts';
import { findUser } from '../results-archive.ts';

export interface VolumeFile extends ResolvedFile {
  /** Its path on this machine. */
  readonly source: string;
  readonly volume: Mount;
}

/** The folder beside a volume that holds one directory for each attempt, named by its epoch. */
const getFolder = (volumePath: string): string => join(dirname(volumePath), 'files');

const getAttemptFolder = (volume: Mount, epoch: number): string =>
  join(getFolder(volume.source), `${epoch}`);

/** The files of an attempt that lie in one of its volumes. */
export function findVolumeFiles(
  files: readonly ResolvedFile[],
  volumes: readonly Mount[],
  epoch: number,
): VolumeFile[] {
  const innermostFirst = volumes.toSorted((a, b) => b.target.length - a.target.length);
  return files.flatMap((file, index) => {
    const volume = innermostFirst.find(({ target }) => isWithin(file.target, target));
    if (volume === undefined) return [];
    return { ...file, volume, source: join(getAttemptFolder(volume, epoch), `${index}`) };
  });
}

/**
 * Writes the files so that any user in the container can read them, but other users of the machine
 * cannot.
 */
export async function writeVolumeFiles(files: readonly VolumeFile[]): Promise<void> {
  for (const { source, content } of files) {
    await mkdir(dirname(source), { recursive: true, mode: 0o700 });
    // Before a restart in place, the file may have been given to another owner.
    await rm(source, { force: true });
    await writeFile(source, content);
    await chmod(source, 0o644);
  }
}

/** For each volume, the directories that it lacks. The paths are relative to the volume. */
export type MissingParents = ReadonlyMap<Mount, readonly string[]>;

export async function findMissingParents(
  files: readonly Pick<VolumeFile, 'target' | 'volume'>[],
): Promise<MissingParents> {
  const missing = new Map<Mount, string[]>();
  for (const { target, volume } of files) {
    const paths = await listMissingParents(volume, target);
    if (paths.length > 0) missing.set(volume, [...(missing.get(volume) ?? []), ...paths]);
  }
  return missing;
}

/**
 * Creates the missing parent directories of files, owned by the user of the container `id`.
 * Left to itself, the engine would create them as root. The directories are written through the
 * engine, so that a symbolic link cannot lead out of the container.
 */
export async function createParents(
  docker: DockerClient,
  id: string,
  missing: MissingParents,
): Promise<void> {
  if (missing.size === 0) return;

  const directory = { type: 'directory', mode: 0o755, ...(await findUser(docker, id)) } as const;
  // Podman writes into a volume only if the archive is extracted there.
  for (const [{ target }, paths] of missing) {
    const headers = [...new Set(paths)].map((name) => ({ name, ...directory }));
    await docker.archives.extract(id, await packArchive(headers), target);
  }
}

/** The paths are relative to the volume, and the outermost comes first. No link is followed. */
async function listMissingParents(volume: Mount, target: string): Promise<string[]> {
  const parentNames = relative(volume.target, target).split('/').slice(0, -1);
  const missing: string[] = [];
  let path = '';
  for (const name of parentNames) {
    path = join(path, name);
    const found = await classifyPath(join(volume.source, path));
    if (found === 'unsafe') break;
    if (found === 'missing') missing.push(path);
  }
  return missing;
}

/** A path is unsafe if it is a link or a file, or if it cannot be inspected. */
export const classifyPath = (path: string): Promise<'directory' | 'missing' | 'unsafe'> =>
  lstat(path).then(
    (stats) => (stats.isDirectory() ? 'directory' : 'unsafe'),
    ({ code }: NodeJS.ErrnoException) => (code === 'ENOENT' ? 'missing' : 'unsafe'),
  );

/** Removes the files of ended attempts beside a volume. Never rejects. */
export async function pruneVolumeFiles(
  volumePath: string,
  shouldKeep: (epoch: number) => boolean,
): Promise<void> {
  const folder = getFolder(volumePath);
  for (const name of await readdir(folder).catch(() => [])) {
    if (!shouldKeep(Number(name)))
      await rm(join(folder, name), { recursive: true }).catch(() => {});
  }
}
