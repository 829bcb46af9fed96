/**
 * Lets Docker copy files to and from a container that has a file mounted inside a read-only volume
 * or mount, such as /data/db.ini in a `beforeRollout` task.
 *
 * Before each copy, some releases of Docker (28.5.2, and 29.5.1 to 29.8.1) open the mount point of
 * every mounted file for writing. Inside a read-only directory that fails, and so does the copy. The
 * file is therefore given the target /.quorate-detour/top/data/db.ini, where `top` is a link. That
 * link leads to the container's root, so the program finds the file in its place. Only during a copy
 * does it lead to a writable directory instead. A running container does not notice that, because
 * its mounts have already been made. A user's own `docker cp` still fails.
 */
import { chmod, rename, rm, stat, symlink } from 'node:fs/promises';
import { join } from 'node:path';
import { isWithin } from '../../../../cluster/queries/services/services.ts';
import type { Mount } from '../../../../model/task.ts';
import type { ContainerDetails } from '../api-types.ts';

const DETOUR_TARGET = '/.quorate-detour';
const PREFIX = `${DETOUR_TARGET}/top`;
/** Like the link of late-mounts.ts, both are relative, and lead nowhere on the node. */
const TO_ROOT = `..${DETOUR_TARGET}/..`;
const TO_WRITABLE = '../.quorate-copy';

export interface Detour {
  /** The mounted files that take the detour. */
  readonly files: readonly Pick<Mount, 'source'>[];
  /** The directory with the link. */
  readonly link: Mount;
}

/** Returns those of `mounts` that are files inside a read-only entry of `outerMounts`. */
export async function findEnclosedFiles(
  mounts: readonly Pick<Mount, 'source' | 'target'>[],
  outerMounts: readonly Mount[],
): Promise<Detour['files']> {
  const files = [];
  for (const mount of mounts) {
    const encloses = (outer: Mount): boolean =>
      outer !== mount && outer.readOnly && isWithin(mount.target, outer.target);
    if (!outerMounts.some(encloses)) continue;
    const stats = await stat(mount.source).catch(() => null);
    if (stats?.isDirectory() === false) files.push(mount);
  }
  return files;
}

/** Creates the link in the directory `source`, which must belong to this container alone. */
export async function prepareDetour(files: Detour['files'], source: string): Promise<Detour> {
  await chmod(source, 0o755);
  await pointLink(source, TO_ROOT);
  return { files, link: { source, target: DETOUR_TARGET, readOnly: true } };
}

/** Returns all mounts of a container as the engine must get them. */
export function withDetour(detour: Detour | null, mounts: Mount[]): Mount[] {
  if (detour === null) return mounts;
  const redirect = (mount: Mount): Mount =>
    detour.files.some(({ source }) => source === mount.source)
      ? { ...mount, target: PREFIX + mount.target }
      : mount;
  return [detour.link, ...mounts.map(redirect)];
}

/** Returns the directory with the link of an existing container, or null if it has no detour. */
export const findDetourLink = ({ Mounts }: ContainerDetails): string | null =>
  Mounts?.find(({ Destination }) => Destination === DETOUR_TARGET)?.Source ?? null;

/** Runs `copy`, during which the container must not be started. */
export async function whileCopying<Result>(
  linkDirectory: string | null,
  copy: () => Promise<Result>,
): Promise<Result> {
  if (linkDirectory === null) return copy();

  await pointLink(linkDirectory, TO_WRITABLE);
  try {
    return await copy();
  } finally {
    await pointLink(linkDirectory, TO_ROOT);
  }
}

async function pointLink(directory: string, destination: string): Promise<void> {
  const next = join(directory, 'next');
  await rm(next, { force: true });
  await symlink(destination, next);
  await rename(next, join(directory, 'top'));
}
