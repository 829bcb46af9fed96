import type { ComponentChildren } from 'preact';

const MAX_TICKS = 5;
const UNITS = [
  ['ms', 1, [1, 2, 5, 10, 20, 50, 100, 200]],
  ['s', 1000, [0.5, 1, 2, 5, 10, 15, 30]],
  ['min', 60_000, [1, 2, 5, 10, 15, 30]],
  ['h', 3_600_000, [1, 2, 6, 12]],
  ['d', 86_400_000, [1, 2, 5, 10, 30, 100, 1000]],
] as const;

/** Round offsets in milliseconds, from 0 to the first one that is not below `spanMs`. */
function listTicks(spanMs: number): { readonly ms: number; readonly label: string }[] {
  for (const [unit, unitMs, sizes] of UNITS)
    for (const size of sizes) {
      const intervals = Math.ceil(spanMs / (size * unitMs));
      if (intervals <= MAX_TICKS)
        return Array.from({ length: intervals + 1 }, (_, index) => ({
          ms: index * size * unitMs,
          label: index === 0 ? '0' : `${index * size} ${unit}`,
        }));
    }
  return [];
}

export type Span = readonly [from: number, to: number] | null;

export interface TimeRow {
  readonly key: string | number;
  readonly label: ComponentChildren;
  /** Drawn hatched. */
  readonly waited: Span;
  /** Drawn in the colour of the state `tone`. */
  readonly ran: Span;
  readonly tone: string;
  readonly summary: ComponentChildren;
  /** Shown below the row, at its full width. */
  readonly details?: ComponentChildren;
}

export const listTimes = (rows: readonly TimeRow[]): number[] =>
  rows.flatMap(({ waited, ran }) => [...(waited ?? []), ...(ran ?? [])]);

/** Rows of bars on one time axis. `waiting` explains the hatched bars in the legend. */
export function TimeChart({
  rows,
  waiting,
}: {
  readonly rows: readonly TimeRow[];
  readonly waiting: string;
}) {
  const times = listTimes(rows);
  const start = Math.min(...times);
  const ticks = listTicks(Math.max(1, Math.max(...times) - start));
  const percent = (ms: number): string => `${(ms / (ticks.at(-1)?.ms ?? 1)) * 100}%`;
  const bar = (span: Span, tone: string) =>
    span !== null && (
      <i
        class={tone}
        style={{ left: percent(span[0] - start), width: percent(span[1] - span[0]) }}
      />
    );
  return (
    <div class="flow-timeline" style={{ '--interval': percent(ticks[1]?.ms ?? 1) }}>
      <div class="axis" aria-hidden="true">
        <p>
          {ticks.map(({ ms, label }) => (
            <span key={ms} style={{ left: percent(ms) }}>
              {label}
            </span>
          ))}
        </p>
      </div>
      <ol>
        {rows.map(({ key, label, waited, ran, tone, summary, details }) => (
          <li key={key}>
            {label}
            <span class="track" aria-hidden="true">
              {bar(waited, 'waiting')}
              {bar(ran, tone)}
            </span>
            <small>{summary}</small>
            {details}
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
      </p>
    </div>
  );
}
