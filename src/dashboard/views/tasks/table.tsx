import { useMemo, useRef } from 'preact/hooks';
import { attemptLimit } from '../../../model/attempts.js';
import { summarizeError } from '../../../model/error-text.js';
import type { TaskView } from '../../../protocol/schemas/tasks.js';
import { Ago, ErrorMessage, State, TaskLink } from '../../components/common.js';
import { useAction } from '../../hooks.js';
import { linkTo } from '../../router.js';
import { duration, formatDateTime, formatRun } from '../../text.js';
import { canApply, RUN_NOW } from './actions.js';
import { describeWait, dueAt, errorOf, isDelayed, isWorkflow } from './facts.js';
import type { Selection } from './selection.js';
import { can, type Caller } from '../../rights.js';

const MAX_RUN_CHARS = 200;

export function TaskTable({
  tasks,
  selection,
  select,
  caller,
  onChanged,
}: {
  readonly tasks: readonly TaskView[];
  readonly selection: Selection;
  readonly select: (selection: Selection) => void;
  readonly caller: Caller;
  readonly onChanged: (task: TaskView) => void;
}) {
  const ids = tasks.map(({ id }) => id);
  const selected = selection === 'all' ? new Set(ids) : selection;
  const isFull = selected.size === ids.length;
  const canSelect = can(caller, 'cancelTask');
  const lastToggled = useRef('');
  /** Toggles a row or, with `isRange`, all rows from the last toggled one to this one. */
  const toggle = (id: string, isRange: boolean): void => {
    const to = ids.indexOf(id);
    const from =
      isRange && ids.includes(lastToggled.current) ? ids.indexOf(lastToggled.current) : to;
    const next = new Set(selected);
    for (const each of ids.slice(Math.min(from, to), Math.max(from, to) + 1))
      next[selected.has(id) ? 'delete' : 'add'](each);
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
                checked={isFull}
                indeterminate={!isFull && selected.size > 0}
                onChange={() => select(new Set(isFull ? [] : ids))}
              />
            </td>
          )}
          <th class="what">Task</th>
          <th class="status">State</th>
          <th class="where">Queue and node</th>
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
            <What task={task} />
            <Status task={task} caller={caller} onChanged={onChanged} />
            <Where task={task} />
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

function What({ task }: CellProps) {
  const run = useMemo(
    () => (isWorkflow(task) ? 'workflow' : formatRun(task.run).slice(0, MAX_RUN_CHARS)),
    [task.submittedRevision],
  );
  return (
    <th scope="row" class="what">
      <div title={task.id}>
        <TaskLink id={task.id} />
      </div>
      <code class="quiet">{run}</code>
    </th>
  );
}

function Status({
  task,
  caller,
  onChanged,
}: CellProps & { readonly caller: Caller; readonly onChanged: (task: TaskView) => void }) {
  const act = useAction(() => {});
  const error = errorOf(task);
  const summary = useMemo(() => error && summarizeError(error), [error]);
  const { state, attempt, finishedAt, cancelRequested } = task;
  const note = finishedAt === null && cancelRequested ? 'Being cancelled' : describeWait(task);
  return (
    <td class="status">
      <div>
        <State of={state} />
        {(attempt > 1 || (attempt > 0 && state === 'pending')) && (
          <small title="Attempts">
            {attempt}/{attemptLimit(task)}
          </small>
        )}
        {note !== null && (
          <span class="quiet" title={isDelayed(task) ? formatDateTime(dueAt(task)) : undefined}>
            {note}
          </span>
        )}
        {canApply(RUN_NOW, caller, task) && (
          <button
            type="button"
            class="plain"
            aria-label={`Run now: ${task.id}`}
            disabled={act.busy}
            onClick={() => act.run(() => RUN_NOW.call(task.id).then(onChanged))}
          >
            Run now
          </button>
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

/** The time by which the list is sorted. */
function When({ task: { submittedAt, retriedAt, finishedAt, attempts } }: CellProps) {
  const last = finishedAt === null ? undefined : attempts.at(-1);
  const event = finishedAt !== null ? 'ended' : retriedAt > 0 ? 'retried' : 'submitted';
  return (
    <td class="when">
      <div>
        <span class="quiet">{event}</span>{' '}
        <Ago at={finishedAt ?? Math.max(submittedAt, retriedAt)} />
      </div>
      {last?.finishedAt != null && (
        <small>took {duration(last.finishedAt - last.assignedAt)}</small>
      )}
    </td>
  );
}
