import { useEffect, useState } from 'preact/hooks';
import { describeUnusedSignals } from '../../../model/steps/history.ts';
import {
  getShownAttempt,
  getShownLimit,
  MAX_RETAINED_ATTEMPTS,
} from '../../../model/tasks/attempts.ts';
import { pluralize } from '../../../model/text/counts.ts';
import { addToSum } from '../../../model/util/multimap.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import { Section } from '../../components/common.tsx';
import { listTimes, TimeChart, type TimeRow } from '../../components/time-chart.tsx';
import { useQuery } from '../../hooks.ts';
import type { Caller } from '../../rights.ts';
import { clusterNow, formatDateTime } from '../../text.ts';
import { describeDenial } from './actions.ts';
import { listAttemptRows, mayLackRuns } from './attempts.tsx';
import { runOf } from './facts.ts';
import { toStepRow } from './steps.tsx';
import { OpenWaits } from './waits.tsx';

const POLL_MS = 30_000;
const PAGE_SIZE = 100;

/** The attempts and steps of a task on one time axis, below the open waits of its handler. */
export function Timeline({
  task,
  exists,
  caller,
}: {
  readonly task: TaskView;
  readonly exists: boolean;
  readonly caller: Caller;
}) {
  // Without a cursor, the latest page of steps is read.
  const [cursor, setCursor] = useState<string>();
  const mayHaveSteps = exists && runOf(task).type === 'handler';
  const input = { params: { id: task.id }, query: { limit: PAGE_SIZE, cursor } };
  const { response, error, refresh } = useQuery(
    'listCheckpoints',
    mayHaveSteps ? input : null,
    POLL_MS,
  );
  useEffect(() => void refresh(), [task.revision]);
  // A checkpoint records a step, wait or signal of the handler.
  const {
    checkpoints = [],
    open: openWaits = [],
    steps: finishedSteps = 0,
    cursor: earlierCursor = null,
  } = response ?? {};
  const hasEarlierSteps = earlierCursor !== null;
  const hasLaterSteps = cursor !== undefined;

  const now = task.finishedAt ?? clusterNow();
  const stepRows = checkpoints.map((checkpoint, index) => toStepRow(checkpoint, index, task, now));
  // The axis covers only this page of steps, however long their attempt is.
  const from = hasEarlierSteps ? Math.min(...listTimes(stepRows)) : -Infinity;
  const to = hasLaterSteps ? Math.max(...listTimes(stepRows)) : Infinity;
  const rows = merge(listAttemptRows(task, now), stepRows).map((row) => clip(row, from, to));
  if (rows.length === 0 && !hasLaterSteps) return null;

  // These signals have arrived, but no wait has taken them.
  const unused = new Map<string, number>();
  for (const { kind, name } of checkpoints) if (kind === 'signal') addToSum(unused, name, 1);

  return (
    <Section title="Timeline" aside={summarize(task, finishedSteps, rows)}>
      {response === null && error !== null && (
        <p>The steps and waits could not be loaded: {error.message}</p>
      )}
      <OpenWaits
        id={task.id}
        waits={openWaits}
        canAct={describeDenial(caller, task) === null}
        refresh={refresh}
      />
      {unused.size > 0 && <p>{describeUnusedSignals([...unused])}</p>}
      <TimeChart rows={rows} waiting="waiting" />
      {mayLackRuns(task) && (
        <p class="quiet">Only the last {MAX_RETAINED_ATTEMPTS} runs are kept.</p>
      )}
      {(hasEarlierSteps || hasLaterSteps) && (
        <div class="buttons">
          {hasEarlierSteps && (
            <button type="button" onClick={() => setCursor(earlierCursor)}>
              Earlier steps
            </button>
          )}
          {hasLaterSteps && (
            <button type="button" onClick={() => setCursor(undefined)}>
              Latest steps
            </button>
          )}
        </div>
      )}
    </Section>
  );
}

function summarize(task: TaskView, finishedSteps: number, rows: readonly TimeRow[]): string {
  const attempt = getShownAttempt(task);
  const times = listTimes(rows);

  const facts: string[] = [];
  if (attempt > 0) facts.push(`attempt ${attempt} of ${getShownLimit(task)}`);
  if (finishedSteps > 0) facts.push(`${pluralize(finishedSteps, 'step')} finished`);
  if (times.length > 0) facts.push(`from ${formatDateTime(Math.min(...times))}`);
  return facts.join(', ');
}

/**
 * Puts each step below the attempt in which the step began. Steps from runs that are no longer kept
 * go below the first attempt.
 */
function merge(attempts: readonly TimeRow[], steps: readonly TimeRow[]): TimeRow[] {
  const startOf = ({ bars }: TimeRow): number => bars[0]?.from ?? 0;
  const others = [...steps, ...attempts.slice(1)].sort((a, b) => startOf(a) - startOf(b));
  return [...attempts.slice(0, 1), ...others];
}

const clip = (row: TimeRow, from: number, to: number): TimeRow => ({
  ...row,
  bars: row.bars
    .map((bar) => ({ ...bar, from: Math.max(bar.from, from), to: Math.min(bar.to, to) }))
    .filter((bar) => bar.from <= bar.to),
});
