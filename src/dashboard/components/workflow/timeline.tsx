import type { WorkflowStage } from '../../../protocol/schemas/workflows.js';
import { clusterNow, duration, formatDateTime } from '../../text.js';
import { Section } from '../common.js';
import { type Bar, listTimes, TimeChart } from '../time-chart.js';
import { stageLink, stageName, stageState } from './stages.js';

type Span = readonly [from: number, to: number] | null;

function toSpans({ readyAt, startedAt, finishedAt }: WorkflowStage, now: number) {
  const end = finishedAt ?? now;
  const ran: Span = startedAt === null ? null : [startedAt, end];
  const isWaiting = ran === null && finishedAt === null;
  const waited: Span =
    readyAt !== null && (isWaiting || ran !== null)
      ? [Math.min(readyAt, startedAt ?? end), startedAt ?? end]
      : null;
  return { waited, ran };
}

function describe(stage: WorkflowStage, waited: Span, ran: Span): string {
  const { word } = stageState(stage);
  if (ran !== null) {
    const wait = waited === null ? '' : `, waited ${duration(waited[1] - waited[0])}`;
    const took = duration(ran[1] - ran[0]);
    return `${word} ${stage.finishedAt === null ? 'for' : 'in'} ${took}${wait}`;
  }
  return waited === null ? word : `${word}, ${duration(waited[1] - waited[0])} so far`;
}

/** How long each stage has waited once its dependencies had ended, and how long it has run. */
export function Timeline({
  workflowId,
  stages,
}: {
  readonly workflowId: string;
  readonly stages: readonly WorkflowStage[];
}) {
  const now = clusterNow();
  const rows = stages.map((stage) => {
    const { waited, ran } = toSpans(stage, now);
    const label = (
      <a class="id" href={stageLink(workflowId, stage)}>
        {stageName(workflowId, stage)}
      </a>
    );
    const summary = describe(stage, waited, ran);

    const bars: Bar[] = [];
    if (waited !== null) bars.push({ kind: 'wait', from: waited[0], to: waited[1] });
    if (ran !== null)
      bars.push({ kind: 'work', from: ran[0], to: ran[1], tone: stageState(stage).tone });
    return { key: stage.id, label, bars, summary };
  });

  const times = listTimes(rows);
  if (times.length === 0) return null;
  return (
    <Section title="Timeline" aside={`from ${formatDateTime(Math.min(...times))}`}>
      <TimeChart rows={rows} waiting="waiting after its dependencies, or between runs" />
    </Section>
  );
}
