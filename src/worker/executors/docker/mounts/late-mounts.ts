/**
 * Mounts a volume over the VOLUME of an image (docs/decisions/services.md#volumes-and-images).
 *
 * Engines mount shallow targets first. So if a task mounts /data, and the image declares VOLUME
 * /data/db, the engine's anonymous volume is mounted last and hides the task's `db` directory. To
 * reverse that order, the task's volume is given the target /.quorate-links/top/data, where `top`
 * is a link to the container's root. That path is deeper, but leads to the same place.
 */
import { chmod, mkdir, symlink } from 'node:fs/promises';
import { join, posix } from 'node:path';
import { isWithin } from '../../../../cluster/queries/services/services.ts';
import type { Mount } from '../../../../model/task.ts';

const LINKS_TARGET = '/.quorate-links';
/** In the container, this is a path of depth 2 to the root directory. */
const ROOT_LINK = `${LINKS_TARGET}/top`;

export interface LateMounts {
  /** Whatever is mounted at or below these paths comes after each VOLUME. */
  readonly targets: readonly string[];
  /** A path to the container's root directory that is at least as deep as any VOLUME. */
  readonly prefix: string;
  /** The directory with the link. */
  readonly links: Mount;
}

/** Creates the link in the worker's directory of volumes, where no task can change it. */
export async function prepareLateMounts(
  volume: Mount,
  targets: readonly string[],
  imageVolumes: readonly string[],
): Promise<LateMounts> {
  // Any volume leads to that directory, because its data is at VOLUMES/VOLUME/data.
  const source = join(volume.source, '..', '..', '.links');
  await mkdir(source, { recursive: true });
  await chmod(source, 0o755);
  // In the container, this link leads to the root directory. Unlike a link to `/`, it leads nowhere
  // on the node, where a backup might follow it. It is relative, because Docker 28.5 refuses to copy
  // files into a container if the target of a mount has an absolute link in its path.
  await symlink(`..${LINKS_TARGET}/..`, join(source, 'top')).catch(
    (error: NodeJS.ErrnoException) => {
      if (error.code !== 'EEXIST') throw error;
    },
  );

  const depth = Math.max(...imageVolumes.map((path) => path.split('/').length - 1));
  const prefix = ROOT_LINK.repeat(Math.ceil(depth / 2));
  return { targets, prefix, links: { source, target: LINKS_TARGET, readOnly: true } };
}

/** Returns a target as the engine must get it. */
export function toLateTarget(late: LateMounts | null, target: string): string {
  if (late === null) return target;
  const isLate = late.targets.some((lateTarget) => isWithin(target, lateTarget));
  return isLate ? late.prefix + posix.resolve(target) : target;
}

/** Returns all mounts of a container as the engine must get them. */
export function withLateMounts(late: LateMounts | null, mounts: Mount[]): Mount[] {
  if (late === null) return mounts;
  const redirect = (mount: Mount): Mount => ({
    ...mount,
    target: toLateTarget(late, mount.target),
  });
  return [late.links, ...mounts.map(redirect)];
}
