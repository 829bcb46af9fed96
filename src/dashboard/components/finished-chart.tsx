import { useState } from 'preact/hooks';
import type { Overview } from '../../protocol/overview-schemas.js';
import { clockTime, count } from '../text.js';

/** Minutes in a bar. */
const JOIN = 5;
const HEIGHT = 72;
const FAILED_HEIGHT = 28;
const STEP = 10;

/**
 * Sums up the counts of each bar. The first `skip` are left out, so that bars begin at multiples of
 * five minutes.
 */
const joined = (counts: readonly number[], skip: number): number[] =>
  Array.from({ length: Math.ceil((counts.length - skip) / JOIN) }, (_, at) =>
    counts.slice(skip + at * JOIN, skip + (at + 1) * JOIN).reduce((sum, each) => sum + each, 0),
  );

/**
 * Shows ended tasks in bars of five minutes. Failures have their own scale below, so that three
 * among ten thousand are visible.
 */
export function EndedChart({ finished }: { readonly finished: Overview['finished'] }) {
  const [chosen, setChosen] = useState<number | null>(null);
  const skip = (JOIN - (Math.round(finished.startAt / finished.stepMs) % JOIN)) % JOIN;
  const failed = joined(finished.failed, skip);
  const succeeded = joined(finished.succeeded, skip);
  const most = Math.max(1, ...succeeded);
  const mostFailed = Math.max(1, ...failed);
  const bars = failed.length;
  const at = (bar: number): number => finished.startAt + (skip + bar * JOIN) * finished.stepMs;
  const move = (by: number): void =>
    setChosen(Math.min(bars - 1, Math.max(0, (chosen ?? bars) + by)));
  const bar = (counts: readonly number[], max: number, height: number, top: number, name: string) =>
    counts.map((value, index) => {
      const tall = value === 0 ? 0 : Math.max(2, (value / max) * height);
      return (
        <rect
          key={`${name}${index}`}
          class={`${name}${index === chosen ? ' chosen' : ''}`}
          x={index * STEP + 1}
          width={STEP - 2}
          y={top + height - tall}
          height={tall}
        />
      );
    });
  const hours = Array.from({ length: bars }, (_, index) => index).filter(
    (index) => new Date(at(index)).getMinutes() < JOIN,
  );
  return (
    <figure class="ended">
      <svg
        viewBox={`0 0 ${bars * STEP} ${HEIGHT + FAILED_HEIGHT + 10}`}
        preserveAspectRatio="none"
        role="img"
        // biome-ignore lint/a11y/noNoninteractiveTabindex: the arrow keys read the chart
        tabIndex={0}
        aria-label={`Tasks that ended in the last hours: ${count(succeeded.reduce((a, b) => a + b, 0))} succeeded, ${count(failed.reduce((a, b) => a + b, 0))} failed. Use the arrow keys to read it.`}
        onPointerMove={(event) => {
          const { left, width } = event.currentTarget.getBoundingClientRect();
          setChosen(
            Math.min(bars - 1, Math.max(0, Math.floor(((event.clientX - left) / width) * bars))),
          );
        }}
        onPointerLeave={() => setChosen(null)}
        onBlur={() => setChosen(null)}
        onKeyDown={(event) => {
          if (event.key === 'ArrowLeft') move(-1);
          else if (event.key === 'ArrowRight') move(1);
          else return;
          event.preventDefault();
        }}
      >
        {hours.map((index) => (
          <line
            key={index}
            x1={index * STEP}
            x2={index * STEP}
            y1="0"
            y2={HEIGHT + FAILED_HEIGHT + 10}
          />
        ))}
        {bar(succeeded, most, HEIGHT, 0, 'succeeded')}
        {bar(failed, mostFailed, FAILED_HEIGHT, HEIGHT + 10, 'failed')}
      </svg>
      <div class="hours" aria-hidden="true">
        {hours.map((index) => (
          <span key={index} style={{ left: `${(index / bars) * 100}%` }}>
            {clockTime(at(index))}
          </span>
        ))}
      </div>
      <figcaption aria-live="polite">
        {chosen === null
          ? succeeded.every((each) => each === 0) && failed.every((each) => each === 0)
            ? 'No task has ended yet.'
            : `At most ${count(Math.max(...succeeded))} succeeded and ${count(Math.max(0, ...failed))} failed in five minutes.`
          : `${clockTime(at(chosen))} to ${clockTime(at(chosen + 1))}: ${count(succeeded[chosen] ?? 0)} succeeded, ${count(failed[chosen] ?? 0)} failed.`}
      </figcaption>
    </figure>
  );
}
