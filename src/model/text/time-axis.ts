/*
 * The layout of the dashboard's timelines. Suppose that a task works for a second, sleeps for a
 * day, and works for another second. Drawn to scale, the work would be invisible. So the day is
 * *folded* to a small fixed width. Times are in milliseconds, and positions go from 0 to 1.
 */

export interface Period {
  readonly from: number;
  readonly to: number;
  /**
   * Decides whether the period may be folded, which means drawn shorter than to scale. `work` is
   * never folded. A `run` is folded only where it overlaps a `wait`, as when the handler sleeps.
   */
  readonly kind: 'work' | 'run' | 'wait';
}

/** A part of the axis that has one scale. */
export interface AxisSection {
  readonly from: number;
  readonly to: number;
  readonly isFolded: boolean;
  readonly left: number;
  readonly width: number;
}

/** A section that has no position yet. */
type Stretch = { readonly from: number; to: number; readonly isFolded: boolean };

const MIN_FOLDED_MS = 1000;
const FOLD_WIDTH = 0.09;
const MAX_WIDTH_OF_FOLDS = 0.4;

const lengthOf = ({ from, to }: Stretch): number => to - from;

/**
 * Divides the time of the periods into sections. Idle time is folded to a fixed width if it lasts
 * more than a second, and longer than any uninterrupted work. The other sections share one scale.
 * PERF: quadratic in the number of periods, of which a page has about 200.
 */
export function layOutAxis(periods: readonly Period[]): AxisSection[] {
  const stretches = foldAllIdleTime(periods);
  return assignWidths(unfoldShortStretches(stretches));
}

/**
 * Cuts the time wherever a period begins or ends, and folds each stretch in which nothing works.
 */
function foldAllIdleTime(periods: readonly Period[]): Stretch[] {
  const times = [...new Set(periods.flatMap(({ from, to }) => [from, to]))].sort((a, b) => a - b);
  return times.slice(1).map((to, index) => {
    const from = times[index] as number;
    const isDuring = (kind: Period['kind']): boolean =>
      periods.some((period) => period.kind === kind && period.from <= from && to <= period.to);
    const isBusy = isDuring('work') || (isDuring('run') && !isDuring('wait'));
    return { from, to, isFolded: !isBusy };
  });
}

function unfoldShortStretches(stretches: readonly Stretch[]): Stretch[] {
  const busy = joinUnfolded(stretches).filter(({ isFolded }) => !isFolded);
  // Without any work there is nothing to make room for.
  const longMs = busy.length === 0 ? Infinity : Math.max(MIN_FOLDED_MS, ...busy.map(lengthOf));
  return joinUnfolded(
    stretches.map((stretch) => ({
      ...stretch,
      isFolded: stretch.isFolded && lengthOf(stretch) > longMs,
    })),
  );
}

function assignWidths(stretches: readonly Stretch[]): AxisSection[] {
  const unfolded = stretches.filter(({ isFolded }) => !isFolded);
  const unfoldedMs = unfolded.reduce((sum, stretch) => sum + lengthOf(stretch), 0);
  const folds = stretches.length - unfolded.length;
  const widthOfFolds = Math.min(folds * FOLD_WIDTH, MAX_WIDTH_OF_FOLDS);

  let right = 0;
  return stretches.map((stretch) => {
    const left = right;
    const width = stretch.isFolded
      ? widthOfFolds / folds
      : ((1 - widthOfFolds) * lengthOf(stretch)) / unfoldedMs;
    right += width;
    return { ...stretch, left, width };
  });
}

function joinUnfolded(stretches: readonly Stretch[]): Stretch[] {
  const joined: Stretch[] = [];
  for (const stretch of stretches) {
    const last = joined.at(-1);
    if (last?.isFolded === false && !stretch.isFolded) last.to = stretch.to;
    else joined.push({ ...stretch });
  }
  return joined;
}

/** The position of a time. A time outside the axis is at its nearer end. */
export function getPosition(axis: readonly AxisSection[], at: number): number {
  const section = axis.findLast(({ from }) => from <= at);
  if (section === undefined) return 0;
  return section.left + section.width * Math.min(1, (at - section.from) / lengthOf(section));
}
