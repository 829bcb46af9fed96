import type { WorkflowStep } from '../../../protocol/schemas/workflows.js';
import { clusterNow, duration, formatDateTime } from '../../text.js';
import { Section } from '../common.js';
import { stepLink, stepName, stepState } from './steps.js';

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

type Span = readonly [from: number, to: number] | null;

function toSpans({ readyAt, startedAt, finishedAt }: WorkflowStep, now: number) {
  const end = finishedAt ?? now;
  const ran: Span = startedAt === null ? null : [startedAt, end];
  const isWaiting = ran === null && finishedAt === null;
  const waited: Span =
    readyAt !== null && (isWaiting || ran !== null)
      ? [Math.min(readyAt, startedAt ?? end), startedAt ?? end]
      : null;
  return { waited, ran };
}

function describe(step: WorkflowStep, waited: Span, ran: Span): string {
  const { word } = stepState(step);
  if (ran !== null) {
    const wait = waited === null ? '' : `, waited ${duration(waited[1] - waited[0])}`;
    const took = duration(ran[1] - ran[0]);
    return `${word} ${step.finishedAt === null ? 'for' : 'in'} ${took}${wait}`;
  }
  if (waited !== null) return `waiting for ${duration(waited[1] - waited[0])}`;
  return word === 'pending' ? 'waits for other steps' : word;
}

/** How long each step has waited once its dependencies had ended, and how long it has run. */
export function Timeline({
  workflowId,
  steps,
}: {
  readonly workflowId: string;
  readonly steps: readonly WorkflowStep[];
}) {
  const now = clusterNow();
  const rows = steps.map((step) => ({ step, ...toSpans(step, now) }));
  const times = rows.flatMap(({ waited, ran }) => [...(waited ?? []), ...(ran ?? [])]);
  if (times.length === 0) return null;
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
    <Section title="Timeline" aside={`from ${formatDateTime(start)}`}>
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
          {rows.map(({ step, waited, ran }) => (
            <li key={step.id}>
              <a class="id" href={stepLink(workflowId, step)}>
                {stepName(workflowId, step)}
              </a>
              <span class="track" aria-hidden="true">
                {bar(waited, 'waiting')}
                {bar(ran, stepState(step).tone)}
              </span>
              <small>{describe(step, waited, ran)}</small>
            </li>
          ))}
        </ol>
        <p class="legend">
          <span>
            <i class="waiting" /> waiting after its dependencies, or between attempts
          </span>
          {['running', 'succeeded', 'failed'].map((state) => (
            <span key={state}>
              <i class={state} /> {state}
            </span>
          ))}
        </p>
      </div>
    </Section>
  );
}
