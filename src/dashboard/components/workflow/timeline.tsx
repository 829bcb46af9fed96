import type { WorkflowStep } from '../../../protocol/schemas/workflows.js';
import { clusterNow, duration, formatDateTime } from '../../text.js';
import { Section } from '../common.js';
import { listTimes, type Span, TimeChart } from '../time-chart.js';
import { stepLink, stepName, stepState } from './steps.js';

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
  const rows = steps.map((step) => {
    const { waited, ran } = toSpans(step, now);
    const label = (
      <a class="id" href={stepLink(workflowId, step)}>
        {stepName(workflowId, step)}
      </a>
    );
    const summary = describe(step, waited, ran);
    return { key: step.id, label, waited, ran, tone: stepState(step).tone, summary };
  });
  const times = listTimes(rows);
  if (times.length === 0) return null;
  return (
    <Section title="Timeline" aside={`from ${formatDateTime(Math.min(...times))}`}>
      <TimeChart rows={rows} waiting="waiting after its dependencies, or between attempts" />
    </Section>
  );
}
