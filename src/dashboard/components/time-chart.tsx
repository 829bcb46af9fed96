/*
 * The chart in the timeline of a task or workflow. If a task works for a second and then sleeps for
 * a day, the work would be invisible on a linear axis. So a long wait is *folded*: it gets a short,
 * shaded section of the axis that is not to scale (model/text/time-axis.ts).
 */
import type { ComponentChildren } from 'preact';
import {
  type AxisSection,
  getPosition,
  layOutAxis,
  type Period,
} from '../../model/text/time-axis.ts';
import { preciseDuration } from '../text.ts';

const MAX_TICKS = 6;
/** A narrower section of the axis has no room for its duration. */
const MIN_LABELLED_WIDTH = 0.055;
/** Each unit with its length in milliseconds, and the possible distances between its ticks. */
const UNITS = [
  ['ms', 1, [1, 2, 5, 10, 20, 50, 100, 200]],
  ['s', 1000, [0.5, 1, 2, 5, 10, 15, 30]],
  ['min', 60_000, [1, 2, 5, 10, 15, 30]],
  ['h', 3_600_000, [1, 2, 6, 12]],
  ['d', 86_400_000, [1, 2, 5, 10, 30, 100, 1000]],
] as const;

/** Round offsets in milliseconds, from 0 to below `spanMs`. */
function listTicks(spanMs: number): { readonly ms: number; readonly label: string }[] {
  for (const [unit, unitMs, sizes] of UNITS) {
    for (const size of sizes) {
      const intervals = Math.ceil(spanMs / (size * unitMs));
      if (intervals <= MAX_TICKS)
        return Array.from({ length: intervals }, (_, index) => ({
          ms: index * size * unitMs,
          label: index === 0 ? '0' : `${index * size} ${unit}`,
        }));
    }
  }
  return [];
}

/** A wait is hatched. Other bars have the colour of the state `tone`. */
export interface Bar extends Period {
  readonly tone?: string;
}

export interface TimeRow {
  readonly key: string | number;
  readonly label: ComponentChildren;
  readonly bars: readonly Bar[];
  readonly summary: ComponentChildren;
  /** Shown below the row, at its full width. */
  readonly details?: ComponentChildren;
}

export const listTimes = (rows: readonly TimeRow[]): number[] =>
  rows.flatMap(({ bars }) => bars.flatMap(({ from, to }) => [from, to]));

const percent = (position: number): string => `${position * 100}%`;

/**
 * A CSS gradient that shades the folded parts of the axis. Using an element for each fold in each
 * row would take thousands of elements.
 */
function paintFolds(axis: readonly AxisSection[]): string {
  const stops = axis.map(
    ({ isFolded, left, width }) =>
      `${isFolded ? 'var(--fold)' : 'transparent'} ${percent(left)} ${percent(left + width)}`,
  );
  return `linear-gradient(to right, ${stops.join()})`;
}

/** Rows of bars on one time axis. `waiting` explains the hatched bars in the legend. */
export function TimeChart({
  rows,
  waiting,
}: {
  readonly rows: readonly TimeRow[];
  readonly waiting: string;
}) {
  const axis = layOutAxis(rows.flatMap(({ bars }) => bars));
  const hasFolds = axis.some(({ isFolded }) => isFolded);
  const spanMs = Math.max(1, (axis.at(-1)?.to ?? 0) - (axis[0]?.from ?? 0));
  // Ticks need one scale. An axis with folds shows the duration of each section instead.
  const ticks = hasFolds ? [] : listTicks(spanMs);
  const sections = hasFolds ? axis.filter(({ width }) => width >= MIN_LABELLED_WIDTH) : [];

  const draw = ({ kind, from, to, tone }: Bar, index: number) => {
    const left = getPosition(axis, from);
    return (
      <i
        key={index}
        class={kind === 'wait' ? 'waiting' : tone}
        title={preciseDuration(to - from)}
        style={{ left: percent(left), width: percent(getPosition(axis, to) - left) }}
      />
    );
  };

  return (
    <div
      class="flow-timeline"
      style={{
        '--interval': percent((ticks[1]?.ms ?? spanMs) / spanMs),
        '--folds': hasFolds ? paintFolds(axis) : 'none',
      }}
    >
      <div class="axis" aria-hidden="true">
        <p>
          {ticks.map(({ ms, label }) => (
            <span key={ms} style={{ left: percent(ms / spanMs) }}>
              {label}
            </span>
          ))}
          {sections.map(({ from, to, isFolded, left, width }) => (
            <small
              key={from}
              class={isFolded ? 'fold' : undefined}
              style={{ left: percent(left), width: percent(width) }}
            >
              {preciseDuration(to - from)}
            </small>
          ))}
        </p>
      </div>
      <ol>
        {rows.map(({ key, label, bars, summary, details }) => (
          <li key={key}>
            {label}
            <span class="track" aria-hidden="true">
              {bars.map(draw)}
            </span>
            <small>{summary}</small>
            {details && <div>{details}</div>}
          </li>
        ))}
      </ol>
      <p class="legend">
        <span>
          <i class="waiting" /> {waiting}
        </span>
        {['running', 'succeeded', 'failed'].map((state) => (
          <span key={state}>
            <i class={state} /> {state}
          </span>
        ))}
        {hasFolds && (
          <span>
            <i class="fold" /> a long wait, not to scale
          </span>
        )}
      </p>
    </div>
  );
}
