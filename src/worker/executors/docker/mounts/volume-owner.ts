/*
 * Who gets an empty volume that a container writes to. As in Docker, the volume is filled from the
 * image's directory. Unlike in Docker, it belongs to the service's `user`, or to the image's user
 * if only root could write to that directory, or if the image has no such directory. A `shared`
 * volume that already belongs to a user keeps that owner. A worker without root cannot give a
 * volume away, and makes it writable for everyone instead.
 */
import { chmod, chown, realpath, stat } from 'node:fs/promises';
import { basename, dirname } from 'node:path';
import { packArchive } from '../../../../shared/tar.ts';
import { DockerUnavailableError } from '../engine/errors.ts';
import {
  type CopyResult,
  HELPER_TARGET,
  type ImageSource,
  type Permissions,
} from './image-files.ts';

const ROOT_UID = 0;
const GROUP_WRITE = 0o020;
const OTHERS_WRITE = 0o002;

/** Whether the volume belongs to a user other than root and the worker. */
export async function hasOtherOwner(path: string): Promise<boolean> {
  const { uid } = await stat(path);
  return uid !== ROOT_UID && uid !== process.getuid?.();
}

/**
 * Chooses the owner and mode of a volume, which normally are those of the image's directory. Unlike
 * in Docker, the container's user becomes the owner if that user could not write to the directory
 * otherwise, or if the task has named the user (`isUserNamed`).
 */
export function choosePermissions(
  directory: Permissions,
  user: CopyResult['user'],
  isUserNamed: boolean,
): Permissions {
  if (user.uid === ROOT_UID || user.uid === directory.uid) return directory;

  const writeBit = user.gid === directory.gid ? GROUP_WRITE : OTHERS_WRITE;
  const canWrite = (directory.mode & writeBit) !== 0;
  return canWrite && !isUserNamed ? directory : { ...user, mode: directory.mode | 0o700 };
}

/**
 * Lets `user` write to a volume for which the image has no directory. Does nothing if the volume
 * belongs to somebody other than root or the worker.
 */
export async function openToUser(source: ImageSource, path: string, user: CopyResult['user']) {
  const { uid, mode } = await stat(path);
  if (user.uid === uid) return;

  if (uid === ROOT_UID) {
    await setPermissions(source, path, { ...user, mode: mode & 0o7777 });
  } else if (uid === process.getuid?.()) {
    // The volume belongs to a worker without root, whose programs and handlers may use it too. Open
    // it to all users, because a container that starts as root may write as another user.
    await chmod(path, 0o777);
  }
}

/** Changes a volume's data directory. Throws the errors of the engine and the system. */
export async function setPermissions(source: ImageSource, path: string, wanted: Permissions) {
  const { uid, gid, mode } = await stat(path);
  if (uid === wanted.uid && gid === wanted.gid && (mode & 0o7777) === wanted.mode) return;
  try {
    if (process.getuid?.() !== ROOT_UID)
      return await setByEngine(source, await realpath(path), wanted);
    await chown(path, wanted.uid, wanted.gid);
    await chmod(path, wanted.mode);
  } catch (error) {
    if (error instanceof DockerUnavailableError) throw error;
    // Some file systems do not allow a change of owner, so open the directory to everybody. Its
    // parent directory still keeps the other users of the machine out.
    await chmod(path, 0o777);
  }
}

/**
 * Sets a directory's owner and mode by extracting an archive. An engine does not change the
 * directory into which it extracts, so the archive is extracted into the parent directory.
 */
async function setByEngine(
  { docker, createHelper }: ImageSource,
  path: string,
  wanted: Permissions,
) {
  const id = await createHelper({ source: dirname(path), target: HELPER_TARGET, readOnly: false });
  try {
    const archive = await packArchive([{ name: basename(path), type: 'directory', ...wanted }]);
    await docker.archives.extract(id, archive, HELPER_TARGET);
  } finally {
    await docker.containers.remove(id);
  }
}
