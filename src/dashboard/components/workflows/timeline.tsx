import type { WorkflowStage } from '../../../protocol/schemas/workflows.ts';
import { clusterNow, duration, formatDateTime } from '../../text.ts';
import { Section } from '../common.tsx';
import { type Bar, listTimes, TimeChart } from '../time-chart.tsx';
import { stageLink, stageName, stageState } from './stages.ts';

type Span = Pick<Bar, 'from' | 'to'>;

const formatSpan = ({ from, to }: Span): string => duration(to - from);

/** From the end of the stage's dependencies to its start. Null if the stage has not waited. */
function getWaitSpan({ readyAt, startedAt, finishedAt }: WorkflowStage, now: number): Span | null {
  const hasEndedWithoutRunning = startedAt === null && finishedAt !== null;
  if (readyAt === null || hasEndedWithoutRunning) return null;

  const to = startedAt ?? now;
  return { from: Math.min(readyAt, to), to };
}

const getRunSpan = ({ startedAt, finishedAt }: WorkflowStage, now: number): Span | null =>
  startedAt === null ? null : { from: startedAt, to: finishedAt ?? now };

/** For example `succeeded in 14 s, waited 3 min`. */
function describe(stage: WorkflowStage, waited: Span | null, ran: Span | null): string {
  const { word } = stageState(stage);
  if (ran === null) return waited === null ? word : `${word}, ${formatSpan(waited)} so far`;

  const preposition = stage.finishedAt === null ? 'for' : 'in';
  const wait = waited === null ? '' : `, waited ${formatSpan(waited)}`;
  return `${word} ${preposition} ${formatSpan(ran)}${wait}`;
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
    const waited = getWaitSpan(stage, now);
    const ran = getRunSpan(stage, now);
    const label = (
      <a class="id" href={stageLink(workflowId, stage)}>
        {stageName(workflowId, stage)}
      </a>
    );
    const summary = describe(stage, waited, ran);

    const bars: Bar[] = [];
    if (waited !== null) bars.push({ kind: 'wait', ...waited });
    if (ran !== null) bars.push({ kind: 'work', ...ran, tone: stageState(stage).tone });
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
