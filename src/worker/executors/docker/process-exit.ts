import { pause } from '../../../client/retry.js';
import type { Clock } from '../../../shared/clock.js';
import { tryReadFile } from '../../resources/cgroups.js';
import { findNamespaces } from './networks/namespaces.js';

const POLL_MS = 250;

/**
 * Watches a container's first process without the help of the engine. Resolves to true when that
 * process has exited. Resolves to false when `signal` is aborted, or if the process cannot be found.
 * A missing process proves nothing, because a worker that itself runs in a container does not see
 * the processes of other containers.
 */
export async function watchProcessExit(
  containerId: string,
  clock: Clock,
  signal: AbortSignal,
): Promise<boolean> {
  const [found] = await findNamespaces([containerId]);
  if (found === undefined) return false;
  // The control group tells the container's process from a later process with the same pid.
  while (!signal.aborted && tryReadFile(`/proc/${found.pid}/cgroup`)?.includes(containerId))
    await pause(clock, POLL_MS, signal);
  return !signal.aborted;
}
