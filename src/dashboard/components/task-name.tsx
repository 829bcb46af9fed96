import { useMemo } from 'preact/hooks';
import { describePayload } from '../../model/tasks/payload.ts';
import { formatSubtasks } from '../../model/tasks/subtasks.ts';
import { formatValue } from '../../model/text/differences.ts';
import { RawNumber, stringifyJson } from '../../model/util/json-numbers.ts';
import type { TaskView } from '../../protocol/schemas/tasks.ts';
import { formatWords } from '../../protocol/text/run.ts';
import { linkTo } from '../router.ts';
import { runOf } from '../views/tasks/facts.ts';
import { shortName } from './workflows/stages.ts';

export type NamedTask = Pick<
  TaskView,
  'id' | 'run' | 'submittedAt' | 'workflowId' | 'arrayIndex' | 'parentId' | 'subtasks'
>;

const MAX_DETAIL_CHARS = 100;

/** For example `to: ann@example.com, retries: 2`. */
function formatInput(input: unknown): string {
  if (typeof input !== 'object' || Array.isArray(input) || input instanceof RawNumber)
    return stringifyJson(input);
  return Object.entries(input ?? {})
    .map(([name, value]) => `${name}: ${value === null ? 'null' : formatValue(value)}`)
    .join(', ');
}

function describe(task: NamedTask): [name: string, detail: string] {
  const run = runOf(task);
  if (run.type === 'workflow') return [task.id, ''];
  if (run.type === 'handler') return [run.name, describePayload(run) ?? formatInput(run.input)];
  if (run.type === 'container')
    return [run.image, formatWords([...(run.entrypoint ?? []), ...(run.command ?? [])])];
  const [program = '', ...words] = run.argv;
  return [program.slice(program.lastIndexOf('/') + 1), formatWords(words)];
}

/** A task's handler, program or image, and the beginning of its input or arguments. */
export const useDescription = (task: NamedTask): readonly [name: string, detail: string] =>
  // Computed only once, because the input never changes and can be large.
  useMemo(() => {
    const [name, detail] = describe(task);
    const isLong = detail.length > MAX_DETAIL_CHARS;
    return [name, isLong ? `${detail.slice(0, MAX_DETAIL_CHARS)}…` : detail];
  }, [task.id, task.submittedAt]);

/** Shows the task's parent or workflow and its name there, or otherwise the task's id. */
export function TaskIdentity({ task }: { readonly task: NamedTask }) {
  const { id, workflowId, parentId } = task;
  if (workflowId === undefined)
    return <small class="task-id">{runOf(task).type === 'workflow' ? 'workflow' : id}</small>;
  if (parentId !== undefined)
    return (
      <small class="task-id">
        child {shortName(workflowId, id)} of <a href={linkTo(['tasks', parentId])}>{parentId}</a>
      </small>
    );
  return (
    <small class="task-id">
      {task.arrayIndex === undefined ? 'member' : 'element'} {shortName(workflowId, id)} of{' '}
      <a href={linkTo(['workflows', workflowId])}>{workflowId}</a>
    </small>
  );
}

/** A task in a list: a link that says what the task runs, with the task's identity below. */
export function TaskName({ task }: { readonly task: NamedTask }) {
  const [name, detail] = useDescription(task);
  const page = runOf(task).type === 'workflow' ? 'workflows' : 'tasks';
  return (
    <div class="task-name">
      <a href={linkTo([page, task.id])} title={task.id}>
        <b>{name}</b> <span>{detail}</span>
      </a>
      <TaskIdentity task={task} />
      {task.subtasks && (
        <small>
          {page === 'tasks' ? 'Children' : 'Tasks'}: {formatSubtasks(task.subtasks)}
        </small>
      )}
    </div>
  );
}
