import type { Revision, TaskId } from './ids.js';
import type { ClusterTime, WallTime } from './time.js';

/**
 * All times in the state are the cluster's time, which never decreases. A date is the cluster's
 * time plus `aheadMs`. It follows the managers' clocks and may be corrected in either direction
 * (docs/decisions/time.md).
 */

/** The cluster's time from one start of the whole cluster to the next. */
export interface ClockSegment {
  readonly startAt: ClusterTime;
  /** How long all managers were off before it. The cluster's time includes that. */
  readonly downtimeMs: number;
  readonly aheadMs: number;
  /** The corrections that have not reached all tasks yet, oldest first. Only in the last segment. */
  readonly corrections?: readonly Correction[];
}

/** A change of the date, after which the future dates of earlier tasks are other cluster times. */
export interface Correction {
  readonly at: ClusterTime;
  readonly revision: Revision;
  /** What is added to those times. */
  readonly byMs: number;
  /** The range of packs that is left, by queuedSeq. */
  readonly fromSeq: number;
  readonly toSeq: number;
  /** The tasks that have got a new `runAt` since, which is right already. */
  readonly rescheduled: readonly TaskId[];
}

const FIRST: ClockSegment = { startAt: 0, downtimeMs: 0, aheadMs: 0 };

/** The current segment. The list is empty if the date was never corrected. */
export const lastClockSegment = (segments: readonly ClockSegment[]): ClockSegment =>
  segments[segments.length - 1] ?? FIRST;

/** Converts a time of the cluster to a date, in milliseconds since 1970. */
export function toWallTime(segments: readonly ClockSegment[], timeMs: ClusterTime): WallTime {
  return (
    (timeMs as number) +
    (segments.findLast(({ startAt }) => startAt <= timeMs) ?? segments[0] ?? FIRST).aheadMs
  );
}

/** Converts a date to a time of the cluster. */
export function toClusterTime(segments: readonly ClockSegment[], dateMs: WallTime): ClusterTime {
  const segment =
    segments.findLast(({ startAt, aheadMs }) => (dateMs as number) - aheadMs >= startAt) ??
    segments[0] ??
    FIRST;
  return (dateMs as number) - segment.aheadMs;
}

/** How long all managers were off after this time, in milliseconds. */
export function downtimeSince(segments: readonly ClockSegment[], timeMs: ClusterTime): number {
  let sumMs = 0;
  for (const { startAt, downtimeMs } of segments) if (startAt > timeMs) sumMs += downtimeMs;
  return sumMs;
}
