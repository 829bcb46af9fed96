import { useEffect, useMemo } from 'preact/hooks';
import { describeUndoState } from '../../model/steps/undo.ts';
import { getCondition } from '../../model/tasks/condition.ts';
import { isPreflightId } from '../../model/tasks/kind.ts';
import { describePayload } from '../../model/tasks/payload.ts';
import { formatSubtasks } from '../../model/tasks/subtasks.ts';
import { stringifyJson } from '../../model/util/json-numbers.ts';
import type { TaskView } from '../../protocol/schemas/tasks.ts';
import { formatElementInput } from '../../protocol/text/members.ts';
import { formatRun } from '../../protocol/text/run.ts';
import { ErrorMessage, Section, State, TaskLink } from '../components/common.tsx';
import { ErrorView } from '../components/error-view.tsx';
import { Log } from '../components/log/log.tsx';
import { TaskIdentity, useDescription } from '../components/task-name.tsx';
import { TaskState } from '../components/task-state.tsx';
import { TextBlock } from '../components/text-block.tsx';
import { TaskUsageSection } from '../components/usage.tsx';
import { follow } from '../follow.ts';
import { useSubject } from '../frame.tsx';
import { NO_POLLING, useQuery } from '../hooks.ts';
import type { Caller } from '../rights.ts';
import { linkTo } from '../router.ts';
import type { DetailProps } from '../view-props.ts';
import { Scheduling } from './scheduling.tsx';
import { TaskButtons } from './tasks/buttons.tsx';
import { Details } from './tasks/details.tsx';
import { isWorkflow, runOf } from './tasks/facts.ts';
import { Files } from './tasks/files.tsx';
import { Stream } from './tasks/stream.tsx';
import { Timeline } from './tasks/timeline.tsx';

const POLL_MS = 5000;

/** The page of one task. If the task is deleted, the page keeps showing what it has last seen. */
export function Task({ id, role, scope }: DetailProps) {
  const { response: task, error, refresh } = useQuery('getTask', { params: { id } }, POLL_MS);
  const exists = task !== null && error?.code !== 'taskNotFound';

  // Reload the task at each of its events. `live` reports on the connection, and is not needed
  // here.
  useEffect(() => {
    if (!exists) return;
    const controller = new AbortController();
    void follow({ task: id }, { onEvents: refresh, live: () => {} }, controller.signal);
    return () => controller.abort();
  }, [id, exists]);

  if (task === null && error === null) return <p role="status">Loading…</p>;
  return (
    <>
      <div class="title">
        {task === null ? <h1 class="id">{id}</h1> : <Heading task={task} />}
        {task !== null && (exists ? <TaskState task={task} /> : <State of="deleted" />)}
        {exists && <TaskButtons task={task} caller={{ role, scope }} refresh={refresh} />}
      </div>
      {error?.code === 'taskNotFound' ? (
        <p role="status" class="task-notice">
          {describeMissing(task, scope)} <a href={linkTo(['tasks'])}>All tasks</a>
        </p>
      ) : (
        <ErrorMessage error={error} />
      )}
      {task !== null && (
        <Body key={task.submittedRevision} task={task} exists={exists} caller={{ role, scope }} />
      )}
    </>
  );
}

function describeMissing(lastSeen: TaskView | null, scope: DetailProps['scope']): string {
  if (lastSeen !== null)
    return `This task has been deleted. The page shows it as it was last seen: ${getCondition(lastSeen)}.`;

  const text =
    'There is no such task. It was never submitted, or it was deleted after it finished.';
  if (scope === undefined) return text;
  return `${text} Or it is in another queue: your token is limited to ${scope.join(', ')}.`;
}

/**
 * The `key` attributes make a part load afresh: the explanation when the task changes, and the
 * stream and the log when the task is retried. `exists` is false once the task has been deleted.
 */
function Body({
  task,
  exists,
  caller,
}: PartProps & { readonly exists: boolean; readonly caller: Caller }) {
  const hasRun = task.attempts.length > 0;
  const waitsToRun = exists && task.state === 'pending' && !isWorkflow(task);
  const mayHaveStream = exists && hasRun && runOf(task).type === 'handler';

  return (
    <div class="task-page">
      <div>
        {exists && <Notices task={task} />}
        {waitsToRun && <Scheduling task={task} key={`${task.revision} ${task.pendingReason}`} />}
        <Subtasks task={task} />
        <Progress task={task} />
        <Result task={task} />
        {exists && task.result?.files && <Files task={task} files={task.result.files} />}
        <Timeline task={task} exists={exists} caller={caller} />
      </div>
      <div>
        {task.arrayIndex !== undefined && <ElementInput task={task} />}
        {!isWorkflow(task) && <Input task={task} />}
        {exists && task.state === 'running' && <TaskUsageSection id={task.id} />}
        {mayHaveStream && <Stream id={task.id} key={`stream ${task.retriedAt}`} />}
        {hasRun && <Log id={task.id} key={task.retriedAt} />}
      </div>
      <Details task={task} />
    </div>
  );
}

interface PartProps {
  readonly task: TaskView;
}

function Heading({ task }: PartProps) {
  const [name, detail] = useDescription(task);
  useSubject(`${name} ${detail}`.trim());
  return (
    <div class="task-name">
      <h1>
        {name} <span>{detail}</span>
      </h1>
      <TaskIdentity task={task} />
    </div>
  );
}

function describeStopping(task: TaskView): string | null {
  const { finishedAt, stuckAt, cancelRequested } = task;
  const undo = describeUndoState(task);
  if (finishedAt !== null) return undo;
  if (stuckAt > 0)
    return 'Stuck: its code does not stop, so the task still holds its slots and its key.';
  return undo ?? (cancelRequested ? 'It is being cancelled.' : null);
}

function Notices({ task }: PartProps) {
  const stopping = describeStopping(task);

  return (
    <>
      {stopping !== null && (
        <p role="status" class="task-notice">
          {stopping}
          {task.undoHeldBy !== undefined && (
            <>
              {' '}
              <a href={linkTo(['tasks', task.undoHeldBy])}>See the descendant</a>
            </>
          )}
        </p>
      )}
      {task.retrying?.step != null && (
        <p class="task-notice">
          The step {task.retrying.step} has failed, and will be tried again:{' '}
          <span class="error">{task.retrying.error}</span>
        </p>
      )}
      {isWorkflow(task) && (
        <p class="task-notice">
          This is a workflow or an array. <a href={linkTo(['workflows', task.id])}>See its tasks</a>
          {task.parentId !== undefined && (
            <>
              . They are the children of <TaskLink id={task.parentId} />
            </>
          )}
        </p>
      )}
      <ServiceNotice task={task} />
    </>
  );
}

function ServiceNotice({ task: { id, kind, serviceId } }: PartProps) {
  if (serviceId === undefined) return null;

  const isInstance = kind === 'instance';
  const rolloutTask = isPreflightId(id) ? 'a preflight' : 'the beforeRollout task';
  return (
    <p class="task-notice">
      This is {isInstance ? 'an instance' : rolloutTask} of the service{' '}
      <a href={linkTo(['services', serviceId])}>{serviceId}</a>
      {isInstance
        ? ', which replaces instances that end.'
        : '. To run it again, apply the service again.'}
    </p>
  );
}

function Subtasks({ task }: PartProps) {
  const { subtasks } = task;
  if (subtasks === undefined) return null;

  return (
    <Section title={isWorkflow(task) ? 'Tasks' : 'Children'}>
      <p>
        <progress value={subtasks.ended} max={subtasks.total} aria-label="Ended" />{' '}
        {formatSubtasks(subtasks)}
      </p>
    </Section>
  );
}

function Progress({ task: { progress, finishedAt } }: PartProps) {
  if (finishedAt !== null || !progress) return null;

  const { fraction = null, message = null, data } = progress;
  const isEmpty = fraction === null && message === null && data === undefined;
  if (isEmpty) return null;

  return (
    <Section title="Progress">
      <p>
        {fraction !== null && <progress value={fraction} max={1} aria-label="Done" />} {message}
      </p>
      {data !== undefined && <TextBlock title="Data" text={stringifyJson(data, 2)} />}
    </Section>
  );
}

function Result({ task }: PartProps) {
  const { state, result, revision } = task;
  const { error = null, value = null, errors = [] } = result ?? {};
  // A workflow's value is only a tally that the cluster has written, so it is not shown.
  const hasValue = value !== null && !isWorkflow(task);
  const text = useMemo(
    () => (hasValue ? stringifyJson(value, 2) : describePayload(result ?? {})),
    [revision],
  );

  return (
    <>
      {error !== null && (
        <Section title={state === 'cancelled' ? 'Reason' : 'Error'}>
          <ErrorView error={error} errors={task.causedBy === undefined ? errors : []} />
        </Section>
      )}
      {text !== null && <TextBlock title="Result" text={text} />}
    </>
  );
}

/** Only the array stores the line and the matrix values of an element. */
function ElementInput({ task: { workflowId = '', arrayIndex } }: PartProps) {
  const input = { params: { id: workflowId }, query: { fromIndex: arrayIndex, limit: 1 } };
  const element = useQuery('listWorkflowTasks', input, NO_POLLING).response?.tasks[0];
  const text = element && formatElementInput(element);
  return text ? <TextBlock title="Input from its array" text={text} /> : null;
}

function Input({ task }: PartProps) {
  const run = runOf(task);
  // Formatted only once, because the input never changes and can be large.
  const text = useMemo(() => {
    if (run.type !== 'handler') return formatRun(run);
    return run.input == null ? describePayload(run) : stringifyJson(run.input, 2);
  }, []);
  if (text === null) return null;
  return <TextBlock title={run.type === 'handler' ? 'Input' : 'Command'} text={text} />;
}
