/*
 * Suppose that a worker runs out of memory every minute, and systemd restarts it after two seconds.
 * Its lease never expires, so its node is never lost. The node's record therefore counts *crashes*:
 * the times that the same worker has started again without having announced a shutdown.
 */

import type { ClusterTime } from '../time.ts';

export interface NodeCrashes {
  /** All crashes since the node was added to the registry. */
  readonly count: number;
  /** When the worker returned from its latest crashes, oldest first. At most CRASH_LOOP_CRASHES. */
  readonly latest: readonly ClusterTime[];
}

/** `apply` stores this many times, so changing the number needs a new cluster version. */
const CRASH_LOOP_CRASHES = 3;
const CRASH_LOOP_MS = 3_600_000;

export const addCrash = (crashes: NodeCrashes | undefined, nowMs: ClusterTime): NodeCrashes => ({
  count: (crashes?.count ?? 0) + 1,
  latest: [...(crashes?.latest ?? []), nowMs].slice(-CRASH_LOOP_CRASHES),
});

/**
 * Whether the latest three crashes came within an hour, and the last of them was less than an hour
 * ago. Counting only the crashes of the past hour would end and restart the alert again and again
 * for a worker that crashes every 25 minutes.
 */
export function isCrashLooping(crashes: NodeCrashes | undefined, nowMs: ClusterTime): boolean {
  const firstAt = crashes?.latest.at(-CRASH_LOOP_CRASHES);
  const lastAt = crashes?.latest.at(-1);
  if (firstAt === undefined || lastAt === undefined) return false;
  return lastAt - firstAt <= CRASH_LOOP_MS && nowMs - lastAt < CRASH_LOOP_MS;
}
