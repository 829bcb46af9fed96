import { useState } from 'preact/hooks';
import type { Overview } from '../../protocol/overview-schemas.js';
import { formatTime, count } from '../text.js';

const MINUTES_PER_BAR = 5;
const HEIGHT = 72;
const FAILED_HEIGHT = 28;
const STEP = 10;

/** Sums the counts of each bar. Drops the first `skip`, to align the bars to five minutes. */
const merge = (counts: readonly number[], skip: number): number[] =>
  Array.from({ length: Math.ceil((counts.length - skip) / MINUTES_PER_BAR) }, (_, index) =>
    counts
      .slice(skip + index * MINUTES_PER_BAR, skip + (index + 1) * MINUTES_PER_BAR)
      .reduce((sum, each) => sum + each, 0),
  );

/** Finished tasks per five minutes. Failures have their own scale, so that a few are visible. */
export function FinishedChart({ finished }: { readonly finished: Overview['finished'] }) {
  const [chosen, setChosen] = useState<number | null>(null);
  const skip =
    (MINUTES_PER_BAR - (Math.round(finished.startAt / finished.stepMs) % MINUTES_PER_BAR)) %
    MINUTES_PER_BAR;
  const failed = merge(finished.failed, skip);
  const succeeded = merge(finished.succeeded, skip);
  const maxCount = Math.max(1, ...succeeded);
  const maxFailed = Math.max(1, ...failed);
  const bars = failed.length;
  const barStartAt = (bar: number): number =>
    finished.startAt + (skip + bar * MINUTES_PER_BAR) * finished.stepMs;
  const move = (by: number): void =>
    setChosen(Math.min(bars - 1, Math.max(0, (chosen ?? bars) + by)));
  const bar = (counts: readonly number[], max: number, height: number, top: number, name: string) =>
    counts.map((value, index) => {
      const barHeight = value === 0 ? 0 : Math.max(2, (value / max) * height);
      return (
        <rect
          key={`${name}${index}`}
          class={`${name}${index === chosen ? ' chosen' : ''}`}
          x={index * STEP + 1}
          width={STEP - 2}
          y={top + height - barHeight}
          height={barHeight}
        />
      );
    });
  const hours = Array.from({ length: bars }, (_, index) => index).filter(
    (index) => new Date(barStartAt(index)).getMinutes() < MINUTES_PER_BAR,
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
        {bar(succeeded, maxCount, HEIGHT, 0, 'succeeded')}
        {bar(failed, maxFailed, FAILED_HEIGHT, HEIGHT + 10, 'failed')}
      </svg>
      <div class="hours" aria-hidden="true">
        {hours.map((index) => (
          <span key={index} style={{ left: `${(index / bars) * 100}%` }}>
            {formatTime(barStartAt(index))}
          </span>
        ))}
      </div>
      <figcaption aria-live="polite">
        {chosen === null
          ? succeeded.every((each) => each === 0) && failed.every((each) => each === 0)
            ? 'No task has ended yet.'
            : `At most ${count(Math.max(...succeeded))} succeeded and ${count(Math.max(0, ...failed))} failed in five minutes.`
          : `${formatTime(barStartAt(chosen))} to ${formatTime(barStartAt(chosen + 1))}: ${count(succeeded[chosen] ?? 0)} succeeded, ${count(failed[chosen] ?? 0)} failed.`}
      </figcaption>
    </figure>
  );
}
