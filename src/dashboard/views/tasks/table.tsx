/** The table of the Tasks page, in which the user can select rows for an action. */

import { useMemo, useRef } from 'preact/hooks';
import { UNDO_LABELS } from '../../../model/steps/undo.ts';
import { getShownAttempt, getShownLimit } from '../../../model/tasks/attempts.ts';
import { summarizeError } from '../../../model/tasks/error-text.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import { ActionButton } from '../../components/action-button.tsx';
import { Ago, ErrorMessage } from '../../components/common.tsx';
import { TaskName } from '../../components/task-name.tsx';
import { TaskState } from '../../components/task-state.tsx';
import { useAction } from '../../hooks.ts';
import { type Caller, can } from '../../rights.ts';
import { linkTo } from '../../router.ts';
import { clusterNow, formatDateTime, preciseDuration } from '../../text.ts';
import { canApply, RUN_NOW, runNow } from './actions.ts';
import { describeWait, dueAt, errorOf, isDelayed, isWorkflow } from './facts.ts';
import type { SelectionProps } from './selection.tsx';

export function TaskTable({
  tasks,
  selection,
  select,
  caller,
  onChanged,
}: SelectionProps & { readonly onChanged: (task: TaskView) => void }) {
  const ids = tasks.map(({ id }) => id);
  const selected = selection === 'all' ? new Set(ids) : selection;
  const isPageSelected = selected.size === ids.length;
  const canSelect = can(caller, 'cancelTask');

  const lastToggled = useRef('');
  /** Toggles a row or, with `isRange`, all rows from the last toggled one to this one. */
  const toggle = (id: string, isRange: boolean): void => {
    const to = ids.indexOf(id);
    const lastIndex = ids.indexOf(lastToggled.current);
    const from = isRange && lastIndex >= 0 ? lastIndex : to;
    const range = ids.slice(Math.min(from, to), Math.max(from, to) + 1);

    const wasSelected = selected.has(id);
    const next = new Set(selected);
    for (const rowId of range) {
      if (wasSelected) next.delete(rowId);
      else next.add(rowId);
    }

    lastToggled.current = id;
    select(next);
  };

  return (
    <table class={canSelect ? 'task-list selectable' : 'task-list'} aria-label="Tasks">
      <thead>
        <tr>
          {canSelect && (
            <td class="check">
              <input
                type="checkbox"
                aria-label="Select this page"
                checked={isPageSelected}
                indeterminate={!isPageSelected && selected.size > 0}
                onChange={() => select(new Set(isPageSelected ? [] : ids))}
              />
            </td>
          )}
          <th class="what">Task</th>
          <th class="status">State</th>
          <th class="where">Queue and node</th>
          <th class="effort">Attempt</th>
          <th class="effort">Duration</th>
          <th class="when">Time</th>
        </tr>
      </thead>
      <tbody>
        {tasks.map((task) => (
          <tr key={task.id} class={selected.has(task.id) ? 'selected' : undefined}>
            {canSelect && (
              <td class="check">
                <input
                  type="checkbox"
                  aria-label={`Select ${task.id}`}
                  checked={selected.has(task.id)}
                  onClick={({ shiftKey }) => toggle(task.id, shiftKey)}
                />
              </td>
            )}
            <th scope="row" class="what">
              <TaskName task={task} />
            </th>
            <Status task={task} caller={caller} onChanged={onChanged} />
            <Where task={task} />
            <AttemptAndDuration task={task} />
            <When task={task} />
          </tr>
        ))}
      </tbody>
    </table>
  );
}

interface CellProps {
  readonly task: TaskView;
}

function Status({
  task,
  caller,
  onChanged,
}: CellProps & { readonly caller: Caller; readonly onChanged: (task: TaskView) => void }) {
  const act = useAction();
  const error = errorOf(task);
  const summary = useMemo(() => error && summarizeError(error), [error]);
  const { state, finishedAt, cancelRequested } = task;
  const wait = finishedAt === null && cancelRequested ? 'Being cancelled' : describeWait(task);
  const note = task.undo === undefined ? wait : UNDO_LABELS[task.undo];

  return (
    <td class="status">
      <div>
        <TaskState task={task} />
        {note !== null && (
          <span class="quiet" title={isDelayed(task) ? formatDateTime(dueAt(task)) : undefined}>
            {note}
          </span>
        )}
        {canApply(RUN_NOW, caller, task) && (
          <ActionButton
            class="plain"
            aria-label={`Run now: ${task.id}`}
            disabled={act.busy}
            act={() => act.run(() => runNow(task.id).then(onChanged))}
          >
            Run now
          </ActionButton>
        )}
      </div>
      {summary && (
        <p class={state === 'cancelled' ? 'summary quiet' : 'summary error'} title={summary}>
          {summary}
        </p>
      )}
      <ErrorMessage error={act.error} />
    </td>
  );
}

const Where = ({ task: { queue, nodeId } }: CellProps) => (
  <td class="where">
    <a href={linkTo(['queues', queue])} title={queue}>
      {queue}
    </a>
    {nodeId !== null && (
      <a href={linkTo(['nodes', nodeId])} title={nodeId}>
        {nodeId}
      </a>
    )}
  </td>
);

/** The duration of the last run, or null if the task has not run since its submit or retry. */
function getLastRunMs(task: TaskView): number | null {
  const { attempts, submittedAt, retriedAt, finishedAt } = task;
  const measure = (from: number, to: number | null) => Math.max(0, (to ?? clusterNow()) - from);
  // A workflow has no attempts of its own.
  if (isWorkflow(task)) return measure(Math.max(submittedAt, retriedAt), finishedAt);

  const last = attempts.at(-1);
  const hasRun = last !== undefined && last.assignedAt >= retriedAt;
  return hasRun ? measure(last.assignedAt, last.finishedAt) : null;
}

function AttemptAndDuration({ task }: CellProps) {
  const attempt = getShownAttempt(task);
  const ms = getLastRunMs(task);

  return (
    <>
      <td class="effort" data-label="attempt">
        {attempt > 0 && `${attempt} of ${getShownLimit(task)}`}
      </td>
      <td class="effort" data-label="ran">
        {ms !== null && preciseDuration(ms)}
      </td>
    </>
  );
}

/** The time by which the list is sorted. */
function When({ task: { submittedAt, retriedAt, finishedAt } }: CellProps) {
  const startEvent = retriedAt > 0 ? 'retried' : 'submitted';
  return (
    <td class="when">
      <Ago at={finishedAt ?? Math.max(submittedAt, retriedAt)} />{' '}
      <small>{finishedAt === null ? startEvent : 'ended'}</small>
    </td>
  );
}
