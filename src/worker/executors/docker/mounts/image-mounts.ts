/* What an image means for a container's mounts (docs/decisions/services.md#volumes-and-images). */

import { createHash } from 'node:crypto';
import { lstat, opendir, rm, stat, writeFile } from 'node:fs/promises';
import { dirname, join, posix } from 'node:path';
import { syncDirectorySync, syncFileSystem } from '../../../../../system/sync.js';
import { isWithin } from '../../../../cluster/queries/services.js';
import type { Mount } from '../../../../model/model.js';
import { MAX_VOLUMES } from '../../../../model/volume.js';
import type { RestoredFile, UserIds } from '../../../resources/attempt-resources.js';
import { markOwned } from '../../../volumes/volume-store.js';
import { DockerApiError } from '../client.js';
import { type ContainerPolicy, PolicyError } from '../policy.js';
import {
  type CopyResult,
  copyImageFiles,
  type ImageSource,
  isEmptyForEngine,
} from './image-files.js';
import { type LateMounts, prepareLateMounts } from './late-mounts.js';
import { putRestoredFile } from './restored-file.js';
import { choosePermissions, hasOtherOwner, openToUser, setPermissions } from './volume-owner.js';

export interface ImageMountOptions extends ImageSource {
  readonly image: string;
  /** The user that the task or the worker's policy names, or null for the image's. */
  readonly user: string | null;
  readonly volumes: readonly Mount[];
  readonly mounts: readonly Mount[];
  readonly tmpfsTargets: readonly string[];
  readonly policy: ContainerPolicy;
  readonly execUser: UserIds | null;
  /**
   * A `beforeRollout` task mounts its volumes read-only, but still prepares them for the instance
   * that follows.
   */
  readonly isBeforeRollout: boolean;
  /** These are written after the image's files, because only an empty volume takes the image's owner. */
  readonly restoredFiles?: readonly RestoredFile[] | undefined;
}

/**
 * Fills empty volumes from the image, and keeps the image's VOLUME lines from hiding data.
 *
 * Suppose that a task mounts /data, and its image declares VOLUME /data/db. The engine would hide
 * the `db` directory behind an anonymous volume. To prevent that, the directory gets a mount of its
 * own (`added`), or the task's volume is mounted over the anonymous volume (`late`).
 *
 * Throws PolicyError, and the engine's errors.
 */
export async function prepareMounts(
  options: ImageMountOptions,
): Promise<{ readonly added: Mount[]; readonly late: LateMounts | null }> {
  const { docker, image, volumes, mounts, policy, isBeforeRollout } = options;
  if (volumes.length + mounts.length === 0) return { added: [], late: null };

  const { Id, Config } = await docker.inspectImage(image);
  if (Id === undefined) throw new DockerApiError(404, `no such image: ${image}`);

  const fills = (mount: Mount) => !mount.readOnly || (isBeforeRollout && volumes.includes(mount));
  for (const volume of volumes.filter(fills))
    await inTurn(volume.source, () => fillVolume(options, volume, Id));

  const innermostFirst = [...volumes, ...mounts].sort((a, b) => b.target.length - a.target.length);
  const paths = Object.keys(Config?.Volumes ?? {}).map((path) => posix.resolve('/', path));
  const added: Mount[] = [];
  const covering: Mount[] = [];
  for (const target of new Set(paths.sort())) {
    const outer = innermostFirst.find((each) => isWithin(target, each.target));
    const name = outer && posix.relative(outer.target, target);
    if (!outer || !name || options.tmpfsTargets.includes(target)) continue;

    const isVolume = volumes.includes(outer);
    if (fills(outer) && (await inspectPath(outer, name, null)) !== 'unsafe')
      await inTurn(outer.source, () => fill(options, outer, target));

    // The engine follows symbolic links in the source of a mount. So if the policy restricts
    // mounts, no other task must be able to replace this directory with a link. Only volumes are
    // guarded: by allowing a mount, the worker's operator has accepted that risk.
    const isGuarded = policy.mounts !== null && isVolume;
    const found =
      isGuarded && (outer.readOnly || outer.shared)
        ? 'unsafe'
        : await inspectPath(outer, name, isGuarded ? options.execUser : null);
    if (found === 'directory') added.push({ ...outer, source: join(outer.source, name), target });
    else if (isVolume) covering.push(outer);
    else if (found === 'unsafe')
      throw new PolicyError(
        'mountNotAllowed',
        `the image's VOLUME ${target} would hide a part of ${outer.target}, and cannot be kept there because its path has a link, a file or an unreadable directory: choose another target, or add a mount with exactly that one`,
      );
  }

  for (const file of options.restoredFiles ?? []) await putRestoredFile(options, file);

  if (covering[0] === undefined) return { added, late: null };
  // Any mount that contains a late volume must be mounted late too. Otherwise the engine would
  // create the VOLUME's mount point inside that mount.
  const targets = innermostFirst
    .map(({ target }) => target)
    .filter((target) => covering.some((volume) => isWithin(volume.target, target)));
  return { added, late: await prepareLateMounts(covering[0], targets, paths) };
}

/**
 * Inspects the path `name` inside a mount. The path is unsafe if one of its components is not known
 * to be a directory, or if `user` could replace a component.
 */
async function inspectPath(
  mount: Mount,
  name: string,
  user: UserIds | null,
): Promise<'directory' | 'missing' | 'unsafe'> {
  let path = mount.source;
  for (const part of name.split('/')) {
    const { uid, gid, mode } = await lstat(`${path}/`);
    if (user && (uid === user.uid || mode & (user.groups.includes(gid) ? 0o020 : 0o002)))
      return 'unsafe';

    path = join(path, part);
    const found = await lstat(path).then(
      (stats) => (stats.isDirectory() ? 'directory' : 'unsafe'),
      ({ code }: NodeJS.ErrnoException) => (code === 'ENOENT' ? 'missing' : 'unsafe'),
    );
    if (found !== 'directory') return found;
  }
  return 'directory';
}

/**
 * PERF: for each volume, describes the last copy that found no files and left the volume empty.
 * Without this cache, every job that mounts the empty volume would read its image again.
 */
const emptyCopies = new Map<string, string>();

/** Gives an empty volume the image's files, owner and mode. A volume with data is left alone. */
async function fillVolume(options: ImageMountOptions, volume: Mount, imageId: string) {
  const { source, target, readOnly, shared } = volume;
  // The old instance keeps running during a `beforeRollout` task, and must still be able to write.
  if (readOnly && (await hasOtherOwner(source))) return;

  const describeCopy = async (): Promise<string> => {
    const { uid, gid, mode } = await stat(source);
    return JSON.stringify([imageId, options.user, target, shared, uid, gid, mode]);
  };
  if (emptyCopies.get(source) !== (await describeCopy()))
    await fill(options, volume, posix.resolve(target), async ({ user, directory, hasFiles }) => {
      const wanted = directory && choosePermissions(directory, user, options.user !== null);
      // Do not hand a shared volume from another user to root. Root can write to it anyway, and the
      // other user would be locked out.
      const staysWithOther =
        shared && !hasFiles && wanted?.uid === 0 && (await hasOtherOwner(source));
      if (wanted === null) await openToUser(options, source, user);
      else if (!staysWithOther) await setPermissions(options, source, wanted);
      if (emptyCopies.size >= MAX_VOLUMES) emptyCopies.clear();
      if (!hasFiles) emptyCopies.set(source, await describeCopy());
    });

  // A program that writes later must not take the volume over.
  if (!readOnly || (await hasOtherOwner(source))) markOwned(source);
}

/**
 * Copies the image's files into a directory that is empty or missing, and then calls `finish`. A
 * marker exists until all is durable, so that a copy which was interrupted is repeated.
 */
async function fill(
  options: ImageMountOptions,
  mount: Mount,
  path: string,
  finish?: (copy: CopyResult) => Promise<void>,
): Promise<void> {
  const isVolume = options.volumes.includes(mount);
  const name = posix.relative(mount.target, path);
  const directory = join(mount.source, name);
  const folder = isVolume ? dirname(mount.source) : mount.source;
  const key = createHash('sha256').update(name).digest('hex').slice(0, 8);
  const marker = join(folder, `.quorate-filling-${key}`);

  const wasInterrupted = (await lstat(marker).catch(ignore('ENOENT'))) !== null;
  // A task could swap a directory below the mount for a link, so the engine gets only the mount.
  const askEngine = () => name === '' && isEmptyForEngine(options, directory);
  if (!wasInterrupted && !((await isEmpty(directory)) ?? (await askEngine()))) return;

  const keepsOwners = isVolume || options.policy.users === null;
  const copy = await copyImageFiles(options, mount, path, keepsOwners, async () => {
    if (wasInterrupted) return;
    // A worker without root may not be able to write to a mount.
    const written = await writeFile(marker, '', { flag: 'wx' }).catch(ignore('EACCES'));
    if (written !== null) syncDirectorySync(folder);
  });
  // Another writer of this shared mount was interrupted while copying, and this image has nothing
  // to copy. Keep the marker, so that the other writer repeats its copy when it starts.
  if (wasInterrupted && mount.shared && !copy.hasFiles) return;

  await finish?.(copy);
  if (copy.hasFiles) await syncFileSystem(folder);
  await rm(marker, { force: true });
  syncDirectorySync(folder);
}

/** A missing directory is empty. Returns null if the worker may not look. */
async function isEmpty(path: string): Promise<boolean | null> {
  try {
    for await (const _ of await opendir(path)) return false;
    return true;
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    return code === 'EACCES' ? null : code === 'ENOENT';
  }
}

const ignore = (code: string) => (error: NodeJS.ErrnoException) => {
  if (error.code !== code) throw error;
  return null;
};

/** For each directory, the last copy in the queue of copies into that directory. */
const turns = new Map<string, Promise<unknown>>();

/**
 * Runs `work` after all earlier work on the same directory. Containers that share a directory often
 * start together, and none of them may run while another is still filling the directory.
 */
async function inTurn(path: string, work: () => Promise<unknown>): Promise<void> {
  const turn = turns.get(path)?.then(work, work) ?? work();
  turns.set(path, turn);
  await turn.finally(() => turns.get(path) === turn && turns.delete(path));
}
