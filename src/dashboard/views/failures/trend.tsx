import { formatExactDuration } from '../../../model/text/durations.ts';
import { count, formatDayTime, formatTime } from '../../text.ts';

const BARS = 48;
const BAR_WIDTH = 5;
const HEIGHT = 32;
/** Keeps one failure visible beside thousands. */
const MIN_BAR_HEIGHT = 2;
const DAY_MS = 86_400_000;
const INTERVALS_MS = [5, 15, 30, 60, 300, 900, 1800, 3600, 10_800, 21_600].map(
  (seconds) => seconds * 1000,
);

/** The time axis that all groups share, so that they can be compared. */
export interface Axis {
  readonly startAt: number;
  readonly intervalMs: number;
  /** Earlier failures were not searched. */
  readonly searchedSince: number;
}

/** The axis with the shortest intervals that reach from `oldestAt` to `untilAt`. */
export function toAxis(oldestAt: number, untilAt: number, searchedSince: number): Axis {
  const leastMs = (untilAt - oldestAt) / (BARS - 1);
  const intervalMs =
    INTERVALS_MS.find((ms) => ms >= leastMs) ?? Math.ceil(leastMs / DAY_MS) * DAY_MS;
  return {
    startAt: (Math.floor(untilAt / intervalMs) - BARS + 1) * intervalMs,
    intervalMs,
    searchedSince,
  };
}

/**
 * How many tasks of a group failed in each interval. PERF: this is plain SVG, because a page has 50
 * of these charts.
 */
export function Trend({
  failedAt,
  axis: { startAt, intervalMs, searchedSince },
}: {
  readonly failedAt: readonly number[];
  readonly axis: Axis;
}) {
  const toBar = (at: number): number => Math.floor((at - startAt) / intervalMs);
  const counts = new Map<number, number>();
  for (const at of failedAt) counts.set(toBar(at), (counts.get(toBar(at)) ?? 0) + 1);
  const max = Math.max(...counts.values());

  const format = (at: number): string =>
    BARS * intervalMs >= DAY_MS ? formatDayTime(at) : formatTime(at, intervalMs < 60_000);
  const peak = `up to ${count(max)} in ${formatExactDuration(intervalMs)}`;

  return (
    <figure class="trend">
      <svg viewBox={`0 0 ${BARS * BAR_WIDTH} ${HEIGHT}`} role="img" aria-label={`Trend: ${peak}`}>
        <rect class="gap" width={Math.max(0, toBar(searchedSince)) * BAR_WIDTH} height={HEIGHT} />
        {[...counts].map(([bar, tasks]) => {
          const height = Math.max(MIN_BAR_HEIGHT, (tasks / max) * HEIGHT);
          return (
            <rect
              key={bar}
              x={bar * BAR_WIDTH}
              y={HEIGHT - height}
              width={BAR_WIDTH - 1}
              height={height}
            >
              <title>{`${format(startAt + bar * intervalMs)}: ${count(tasks)} failed`}</title>
            </rect>
          );
        })}
      </svg>
      <figcaption>
        <small>from {format(startAt)}</small> <small>{peak}</small>
      </figcaption>
    </figure>
  );
}
