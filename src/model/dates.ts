import type { ClusterTime, WallTime } from './time.js';

/**
 * All times in the state are the cluster's time, which never decreases. A date is the cluster's
 * time plus `aheadMs`. It follows the managers' clocks and may be corrected in either direction
 * (docs/decisions/0002-cluster-time.md).
 */

/** The cluster's time from one start of the whole cluster to the next. */
export interface Stretch {
  readonly fromMs: ClusterTime;
  /** How long all managers were off before it. The cluster's time includes that. */
  readonly offMs: number;
  readonly aheadMs: number;
}

const FIRST: Stretch = { fromMs: 0, offMs: 0, aheadMs: 0 };

/** The current stretch. The list is empty if the date was never corrected. */
export const lastStretch = (stretches: readonly Stretch[]): Stretch =>
  stretches[stretches.length - 1] ?? FIRST;

/** Converts a time of the cluster to a date, in milliseconds since 1970. */
export function dateOf(stretches: readonly Stretch[], timeMs: ClusterTime): WallTime {
  return (
    (timeMs as number) +
    (stretches.findLast(({ fromMs }) => fromMs <= timeMs) ?? stretches[0] ?? FIRST).aheadMs
  );
}

/** Converts a date to a time of the cluster. */
export function timeOf(stretches: readonly Stretch[], dateMs: WallTime): ClusterTime {
  const at =
    stretches.findLast(({ fromMs, aheadMs }) => (dateMs as number) - aheadMs >= fromMs) ??
    stretches[0] ??
    FIRST;
  return (dateMs as number) - at.aheadMs;
}

/** How long all managers were off after this time, in milliseconds. */
export function offSince(stretches: readonly Stretch[], timeMs: ClusterTime): number {
  let sumMs = 0;
  for (const { fromMs, offMs } of stretches) if (fromMs > timeMs) sumMs += offMs;
  return sumMs;
}
