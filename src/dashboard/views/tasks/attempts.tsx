/*
 * The rows for attempts in a task's timeline. `task.attempts` has an entry for each *run*, which is
 * one assignment to a node. An attempt has several runs if its handler was suspended in between.
 */
import { getShownOutcome } from '../../../model/steps/undo.ts';
import { groupRuns, isFailure, MAX_RETAINED_ATTEMPTS } from '../../../model/tasks/attempts.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import { Ago, PageLink } from '../../components/common.tsx';
import { ErrorView } from '../../components/error-view.tsx';
import type { Bar, TimeRow } from '../../components/time-chart.tsx';
import { preciseDuration } from '../../text.ts';

type Run = TaskView['attempts'][number];

const getOutcome = ({ outcome, startedAt }: Run): string =>
  outcome ?? (startedAt === null ? 'assigned' : 'running');

/** Whether the task may have had earlier runs than those that it lists. */
export const mayLackRuns = ({ attempts }: TaskView): boolean =>
  attempts.length >= MAX_RETAINED_ATTEMPTS;

/** One row for each attempt, with a bar for each run and for the wait before each run. */
export function listAttemptRows(task: TaskView, now: number): TimeRow[] {
  return groupRuns(task).map((runs, index) => {
    const first = runs[0] as Run;
    const last = runs.at(-1) as Run;
    const ranMs = runs.reduce((sum, run) => sum + (run.finishedAt ?? now) - run.assignedAt, 0);
    const which = index === 0 && mayLackRuns(task) ? 'the last ' : '';
    const outcome = getShownOutcome(last) ?? getOutcome(last);
    const inRuns = runs.length > 1 ? ` in ${which}${runs.length} runs` : '';

    return {
      key: `attempt ${first.epoch}`,
      label: <b>Attempt {first.attempt}</b>,
      bars: runs.flatMap((run) => listBars(task, run, now)),
      summary: `${outcome.replace('timedOut', 'timed out')}, ${preciseDuration(ranMs)}${inRuns}`,
      details: (
        <>
          <p class="facts-line quiet">
            {[...new Set(runs.map(({ nodeId }) => nodeId))].map((id) => (
              <PageLink key={id} page="nodes" id={id} />
            ))}
            <span>
              <Ago at={first.assignedAt} />
              {first.assignedAt < task.retriedAt && ', before the task was retried'}
            </span>
          </p>
          {runs.map((run) => (
            <Reason key={run.epoch} run={run} />
          ))}
        </>
      ),
    };
  });
}

function listBars(task: TaskView, run: Run, now: number): Bar[] {
  const { attempts, retriedAt } = task;
  const { assignedAt, finishedAt } = run;
  const pendingAt = getWaitStart(task, run);

  const tone = run.outcome === 'suspended' ? 'running' : getOutcome(run);
  const bars: Bar[] = [{ kind: 'run', from: assignedAt, to: finishedAt ?? now, tone }];
  if (pendingAt < assignedAt) bars.unshift({ kind: 'wait', from: pendingAt, to: assignedAt });

  const waitsForNextRun = run === attempts.at(-1) && task.state === 'pending';
  if (waitsForNextRun && finishedAt !== null)
    bars.push({ kind: 'wait', from: Math.max(finishedAt, retriedAt), to: now });
  return bars;
}

/** When the task began to wait for this run: at its submit, its previous run or a manual retry. */
function getWaitStart(task: TaskView, run: Run): number {
  const { attempts, submittedAt, retriedAt } = task;
  const previous = attempts[attempts.indexOf(run) - 1];
  // If earlier runs were dropped, the wait before the first known run is unknown, and is not drawn.
  const firstWaitStart = mayLackRuns(task) ? run.assignedAt : submittedAt;
  const waitStart = previous?.finishedAt ?? firstWaitStart;

  const isAfterRetry = retriedAt <= run.assignedAt;
  return isAfterRetry ? Math.max(waitStart, retriedAt) : waitStart;
}

/** Why a run has ended. The rows of the steps explain a suspension. */
function Reason({ run: { outcome, reason, errors } }: { readonly run: Run }) {
  if (reason === null) return null;
  if (isFailure(outcome) || errors.length > 0) return <ErrorView error={reason} errors={errors} />;
  return outcome === 'suspended' ? null : <p class="quiet">{reason}</p>;
}
