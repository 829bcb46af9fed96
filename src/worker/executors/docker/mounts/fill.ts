/**
 * Fills an empty volume or directory with the files that the image has at the same path, as Docker
 * does for its own volumes. For example, a new volume at /var/www starts with the image's /var/www
 * (docs/decisions/services.md#volumes-and-images).
 */
import { createHash } from 'node:crypto';
import { lstat, opendir, rm, stat, writeFile } from 'node:fs/promises';
import { dirname, join, posix } from 'node:path';
import { syncDirectorySync, syncFileSystem } from '../../../../../system/sync.ts';
import type { Mount } from '../../../../model/task.ts';
import { MAX_VOLUMES } from '../../../../model/volume.ts';
import type { UserIds } from '../../../resources/attempt-resources.ts';
import { markOwned } from '../../volume-access.ts';
import type { ContainerPolicy } from '../policy.ts';
import {
  type CopyResult,
  copyImageFiles,
  type ImageSource,
  isEmptyForEngine,
} from './image-files.ts';
import { choosePermissions, hasOtherOwner, openToUser, setPermissions } from './volume-owner.ts';

export interface FillOptions extends ImageSource {
  /** The user that the task or the worker's policy names, or null for the image's. */
  readonly user: string | null;
  readonly volumes: readonly Mount[];
  readonly policy: ContainerPolicy;
  /** The user that this node's programs run as, or null for the worker's own. */
  readonly execUser: UserIds | null;
}

/**
 * PERF: for each volume, the key of the last copy that found no files and left the volume empty.
 * Without this cache, every job that mounts the empty volume would read its image again.
 */
const emptyCopies = new Map<string, string>();

/** Gives an empty volume the image's files, owner and mode. A volume with data is left alone. */
export async function fillVolume(options: FillOptions, volume: Mount, imageId: string) {
  const { source, target, readOnly, shared } = volume;
  // A read-only volume gets here only for a `beforeRollout` task, which runs before an update of a
  // service. The old instance still writes to the volume then, so its owner must not change.
  if (readOnly && (await hasOtherOwner(source))) return;

  const readCopyKey = async (): Promise<string> => {
    const { uid, gid, mode } = await stat(source);
    return JSON.stringify([imageId, options.user, target, shared, uid, gid, mode]);
  };
  const hasNothingToCopy = emptyCopies.get(source) === (await readCopyKey());
  if (!hasNothingToCopy) {
    await fillDirectory(options, volume, posix.resolve(target), async (copy) => {
      await applyImageOwner(options, volume, copy);
      if (emptyCopies.size >= MAX_VOLUMES) emptyCopies.clear();
      if (!copy.hasFiles) emptyCopies.set(source, await readCopyKey());
    });
  }

  // A program that writes later must not take the volume over.
  if (!readOnly || (await hasOtherOwner(source))) markOwned(source);
}

/** Sets the owner and mode of a volume's own directory, after the volume has been filled. */
async function applyImageOwner(
  options: FillOptions,
  { source, shared }: Mount,
  { user, directory, hasFiles }: CopyResult,
): Promise<void> {
  const isUserNamed = options.user !== null;
  const wanted = directory && choosePermissions(directory, user, isUserNamed);
  if (wanted === null) return openToUser(options, source, user);

  // Do not hand a shared volume from another user to root. Root can write to it anyway, and the
  // other user would be locked out.
  const givesSharedVolumeToRoot = shared && !hasFiles && wanted.uid === 0;
  if (givesSharedVolumeToRoot && (await hasOtherOwner(source))) return;
  await setPermissions(options, source, wanted);
}

/**
 * Copies the image's files into a directory that is empty or missing, and then calls `finish`. A
 * marker exists until all is durable, so that a copy which was interrupted is repeated. `path` is
 * the directory's path in the container, at or below the mount's target.
 */
export async function fillDirectory(
  options: FillOptions,
  mount: Mount,
  path: string,
  finish?: (copy: CopyResult) => Promise<void>,
): Promise<void> {
  const isVolume = options.volumes.includes(mount);
  const name = posix.relative(mount.target, path);
  // A volume's marker lies beside its data, where the container does not see it.
  const markerDirectory = isVolume ? dirname(mount.source) : mount.source;
  const key = createHash('sha256').update(name).digest('hex').slice(0, 8);
  const marker = join(markerDirectory, `.quorate-filling-${key}`);

  const wasInterrupted = (await lstat(marker).catch(ignore('ENOENT'))) !== null;
  const needsCopy = wasInterrupted || (await isKnownEmpty(options, mount, name));
  if (!needsCopy) return;

  const writeMarker = async (): Promise<void> => {
    if (wasInterrupted) return;
    // A worker without root may not be able to write to a mount.
    const written = await writeFile(marker, '', { flag: 'wx' }).catch(ignore('EACCES'));
    const wasDenied = written === null;
    if (!wasDenied) syncDirectorySync(markerDirectory);
  };
  // If the policy restricts users, an image may not put other users' files into a node's directory.
  const keepsOwners = isVolume || options.policy.users === null;
  const copy = await copyImageFiles(options, mount, path, keepsOwners, writeMarker);

  // Another writer of this shared mount was interrupted while copying, and this image has nothing
  // to copy. Keep the marker, so that the other writer repeats its copy when it starts.
  if (wasInterrupted && mount.shared && !copy.hasFiles) return;

  await finish?.(copy);
  if (copy.hasFiles) await syncFileSystem(markerDirectory);
  await rm(marker, { force: true });
  syncDirectorySync(markerDirectory);
}

/** Whether the directory `name` inside a mount is empty or missing. */
async function isKnownEmpty(image: ImageSource, mount: Mount, name: string): Promise<boolean> {
  const directory = join(mount.source, name);
  try {
    for await (const _entry of await opendir(directory)) return false;
    return true;
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    if (code !== 'EACCES') return code === 'ENOENT';

    // The worker may not look, but the engine may. It is asked only about the mount itself, because
    // a task could swap a directory below the mount for a link.
    return name === '' && isEmptyForEngine(image, directory);
  }
}

/** Returns a handler for `catch` that turns an error with this code into null. */
const ignore = (code: string) => (error: NodeJS.ErrnoException) => {
  if (error.code !== code) throw error;
  return null;
};
