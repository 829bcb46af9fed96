import type { ClusterTime, WallTime } from './time.js';

/**
 * All times in the state are the cluster's time, which never decreases. A date is the cluster's
 * time plus `aheadMs`. It follows the managers' clocks and may be corrected in either direction
 * (docs/decisions/time.md).
 */

/** The cluster's time from one start of the whole cluster to the next. */
export interface ClockSegment {
  readonly startAt: ClusterTime;
  /** How long all managers were off before this segment. The cluster's time includes this gap. */
  readonly downtimeMs: number;
  readonly aheadMs: number;
  /** The sum of all changes of `aheadMs`, apart from those that 0.3.0 has made. Absent means 0. */
  readonly correctedMs?: number;
  /**
   * Correcting the date requires a pass over the unfinished tasks. These are the passes that are
   * not complete yet. Only the last segment has this field.
   */
  readonly sweeps?: readonly Sweep[];
}

/** The packs that a pass has yet to visit, as a range of `queuedSeq`. */
export interface Sweep {
  readonly fromSeq: number;
  readonly toSeq: number;
}

const FIRST: ClockSegment = { startAt: 0, downtimeMs: 0, aheadMs: 0 };

/** The current segment. The list is empty if the date was never corrected. */
export const lastClockSegment = (segments: readonly ClockSegment[]): ClockSegment =>
  segments[segments.length - 1] ?? FIRST;

export const getCorrectedMs = (segments: readonly ClockSegment[]): number =>
  lastClockSegment(segments).correctedMs ?? 0;

/** Converts a date to the value of a task's option. Store the present `correctedMs` with it. */
export const toOptionTime = (segments: readonly ClockSegment[], dateMs: WallTime): ClusterTime =>
  (dateMs as number) - lastClockSegment(segments).aheadMs;

/** The reverse of `toOptionTime`, for a value that was stored with this `correctedMs`. */
export const toOptionDate = (
  segments: readonly ClockSegment[],
  timeMs: ClusterTime,
  correctedMs: number,
): WallTime =>
  (timeMs as number) + lastClockSegment(segments).aheadMs - getCorrectedMs(segments) + correctedMs;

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
