/**
 * Keeps two containers from writing to the same directory at once, even if they belong to different
 * workers on one engine. Each container lists its writable directories in a label.
 */
import { realpath, stat } from 'node:fs/promises';
import type { Mount } from '../../../../model/task.ts';
import type { Assignment } from '../../../../protocol/schemas/workers.ts';
import { describeConflict, type WriteAccess, withParents } from '../../../resources/directories.ts';
import type { DockerClient } from '../client.ts';

/** The label with the WriteAccess list of a container, which every worker on the engine reads. */
export const WRITES_LABEL = 'quorate.writes';
/** In any other state a container runs, or may still be started. */
const ENDED = ['exited', 'stopped', 'dead'];

/** Identifies directories by device and inode, which are the same through any link or mount. */
export const identifyMounts = (mounts: readonly Mount[]): Promise<WriteAccess[]> =>
  Promise.all(
    mounts.map(async ({ source, shared = false }) => {
      const paths = withParents(await realpath(source));
      const stats = await Promise.all(paths.map((path) => stat(path, { bigint: true })));
      return { path: source, isShared: shared, ids: stats.map(({ dev, ino }) => `${dev}:${ino}`) };
    }),
  );

/**
 * Looks for a container of any worker whose writes conflict with this attempt's. Returns a
 * description of the conflict, or null if the attempt does not have to wait.
 */
export async function describeWriteConflict(
  docker: DockerClient,
  { taskId, epoch }: Assignment,
  writes: readonly WriteAccess[],
): Promise<string | null> {
  if (writes.length === 0) return null;
  const others = (await docker.containers.list(WRITES_LABEL))
    .filter(({ State }) => !ENDED.includes(State))
    .filter(
      ({ Labels }) => Labels['quorate.task'] !== taskId || Labels['quorate.epoch'] !== `${epoch}`,
    )
    .map(({ Id, Labels }) => ({
      name: `${Labels['quorate.task']} (container ${Id.slice(0, 12)})`,
      writes: JSON.parse(Labels[WRITES_LABEL] as string) as WriteAccess[],
    }));
  return describeConflict(writes, others);
}
