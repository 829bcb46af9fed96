/*
 * Converts between the cluster's time and dates (docs/decisions/cluster.md#time).
 *
 * All times in the state are the cluster's time, which never decreases. A date is the cluster's
 * time plus `aheadMs`. Suppose that the managers' clocks are set back by an hour. The cluster's
 * time runs on, and the leader *corrects* the date by lowering `aheadMs` by an hour.
 */

import type { ClusterTime, WallTime } from './time.ts';

/** The cluster's time from one start of the whole cluster to the next. */
export interface ClockSegment {
  readonly startAt: ClusterTime;
  /** How long all managers were off before this segment. The cluster's time includes this gap. */
  readonly downtimeMs: number;
  /** How far the date is ahead of the cluster's time. It may be negative. */
  readonly aheadMs: number;
  /**
   * The sum of all corrections of `aheadMs` so far. Absent means 0. A task stores this sum beside
   * its dates, so the difference shows how far the date has been corrected since.
   */
  readonly correctedMs?: number;
  /**
   * Correcting the date requires a pass over the unfinished tasks. These are the passes that are
   * not complete yet. Only the last segment has this field.
   */
  readonly sweeps?: readonly Sweep[];
}

/** The tasks that a pass has yet to visit, by their numbers in the order of submission. */
export interface Sweep {
  readonly fromSeq: number;
  readonly toSeq: number;
}

const UNCORRECTED: ClockSegment = { startAt: 0, downtimeMs: 0, aheadMs: 0 };

const firstSegment = (segments: readonly ClockSegment[]): ClockSegment =>
  segments[0] ?? UNCORRECTED;

/** The current segment. The list is empty if the date was never corrected. */
export const lastClockSegment = (segments: readonly ClockSegment[]): ClockSegment =>
  segments[segments.length - 1] ?? UNCORRECTED;

export const getCorrectedMs = (segments: readonly ClockSegment[]): number =>
  lastClockSegment(segments).correctedMs ?? 0;

/**
 * Converts a date to the value of a task's option, such as `runAt`. Store the present `correctedMs`
 * with the value.
 */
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
  const segment = segments.findLast(({ startAt }) => startAt <= timeMs) ?? firstSegment(segments);
  return (timeMs as number) + segment.aheadMs;
}

/** Converts a date to a time of the cluster. */
export function toClusterTime(segments: readonly ClockSegment[], dateMs: WallTime): ClusterTime {
  const segment =
    segments.findLast(({ startAt, aheadMs }) => (dateMs as number) - aheadMs >= startAt) ??
    firstSegment(segments);
  return (dateMs as number) - segment.aheadMs;
}

/** How long all managers were off after this time, in milliseconds. */
export function downtimeSince(segments: readonly ClockSegment[], timeMs: ClusterTime): number {
  let sumMs = 0;
  for (const { startAt, downtimeMs } of segments) {
    if (startAt > timeMs) sumMs += downtimeMs;
  }
  return sumMs;
}
