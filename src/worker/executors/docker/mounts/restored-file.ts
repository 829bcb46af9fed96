import { lstat, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { createArchive } from '../../../../shared/tar.ts';
import type { RestoredFile } from '../../../resources/attempt-resources.ts';
import { findUser } from '../results-archive.ts';
import { HELPER_TARGET, type ImageSource } from './image-files.ts';
import { hasOtherOwner } from './volume-owner.ts';

/**
 * Writes a file from a backup, such as a database's dump, into a container's volume. The engine
 * does the writing, so no link among the image's files can lead to a file of the node, and the
 * worker does not have to be root.
 */
export async function putRestoredFile(
  { docker, signal, createHelper }: ImageSource,
  file: RestoredFile,
): Promise<void> {
  const archive = await createArchive();
  const id = await createHelper({ source: file.directory, target: HELPER_TARGET, readOnly: false });
  const ended = new AbortController();
  try {
    // The image of a database often starts as root, and then becomes the owner of its directory.
    const user = await findUser(docker, id);
    const changesUser = user.uid === 0 && (await hasOtherOwner(file.directory));
    const { uid, gid } = changesUser ? await stat(file.directory) : user;

    const parents = await listMissingParents(file);
    const copy = async (): Promise<void> => {
      for (const name of parents)
        await archive.add({ name, type: 'directory', mode: 0o755, uid, gid });
      const header = { name: file.path, size: file.bytes, mode: 0o644, uid, gid };
      await archive.add({ ...header, content: file.read() });
      archive.end();
    };
    const stopped = AbortSignal.any([signal, ended.signal]);
    await Promise.all([
      copy(),
      docker.archives.extractUntil(id, archive.stream, HELPER_TARGET, stopped),
    ]);
  } finally {
    ended.abort();
    archive.stream.destroy();
    await docker.containers.remove(id);
  }
}

/** The directories above the file that the image has not created, beginning with the outermost. */
async function listMissingParents({ directory, path }: RestoredFile): Promise<string[]> {
  const missing: string[] = [];
  let parent = '';
  for (const name of path.split('/').slice(0, -1)) {
    parent = join(parent, name);
    if ((await lstat(join(directory, parent)).catch(() => null)) === null) missing.push(parent);
  }
  return missing;
}
