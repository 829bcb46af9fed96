import { useEffect, useRef, useState } from 'preact/hooks';
import { v7 as createUuid } from 'uuid';
import { inScope, toScope } from '../../../model/access/scope.ts';
import { defaultQueue } from '../../../model/queue.ts';
import { describePayload } from '../../../model/tasks/payload.ts';
import { formatFieldProblem } from '../../../protocol/errors.ts';
import type { TaskRequest } from '../../../protocol/schemas/task-requests.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import { type ApiError, invalid } from '../../api.ts';
import { ConfirmButton } from '../../components/action-button.tsx';
import { TaskLink } from '../../components/common.tsx';
import {
  Choice,
  CloseButton,
  Dialog,
  Field,
  Form,
  useFocusOnInvalid,
} from '../../components/form.tsx';
import { useAction } from '../../hooks.ts';
import { type Caller, canRunPrograms } from '../../rights.ts';
import { linkTo, navigate } from '../../router.ts';
import { withoutRetryAdvice } from '../../text.ts';
import { UnknownOutcome, write } from '../../write.ts';
import { type Draft, EMPTY_DRAFT, toDraft, toRequest } from './draft.ts';
import { deleteOriginal, OriginalNotice } from './original.tsx';

interface Props {
  readonly caller: Caller;
  /** The task to run again. Without one, the form begins with `preset`. */
  readonly task?: TaskView;
  readonly preset?: Partial<Draft>;
}

/** Opens the form for a new task. */
export function SubmitButton(props: Props) {
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <button type="button" onClick={() => setOpen(true)}>
        {props.task === undefined ? 'Submit a task' : 'Edit and run again'}
      </button>
      {isOpen && <SubmitDialog {...props} onClose={() => setOpen(false)} />}
    </>
  );
}

const TYPES = { handler: 'a handler', exec: 'a program', container: 'a container' };
const FIELD_BY_CODE: { readonly [code: string]: keyof Draft } = {
  uniqueConflict: 'unique',
  queueFull: 'queue',
  taskConflict: 'id',
  taskFinished: 'id',
};

/** Where an error is shown that belongs to no field. */
const END_OF_FORM = 'endOfForm';

/** Returns the field at which to show an error, and the text. */
function locateError({ code, message, problem }: ApiError): [field: string, text: string] {
  if (problem === null || problem.path.length === 0)
    return [FIELD_BY_CODE[code] ?? END_OF_FORM, withoutRetryAdvice(message)];

  const path = problem.path[0] === 'edit' ? problem.path.slice(1) : problem.path;
  if (path.length === 0) return [END_OF_FORM, 'Upgrade all managers before you edit a task.'];

  // For example, the path `run.image` belongs to the field `image`.
  const [first, second] = path;
  const name = String(first === 'run' ? second : first).replace('argv', 'command');
  const hasField = Object.hasOwn(EMPTY_DRAFT, name) && name !== 'type';
  return hasField ? [name, problem.reason] : ['more', formatFieldProblem({ ...problem, path })];
}

/** Throws an ApiError for the field at fault if the token does not cover the handler or queue. */
function checkScope({ scope }: Caller, { run, queue = defaultQueue(run) }: TaskRequest): void {
  const reason = `your token is limited to ${scope?.join(', ')}`;
  if (run.type === 'handler' && !inScope(toScope(scope), run.name))
    throw invalid(['run', 'name'], reason);
  if (!inScope(toScope(scope), queue)) throw invalid(['queue'], reason);
}

/** Submits the form, and then opens the page of the new task or focuses the field with an error. */
function useSubmission(
  caller: Caller,
  createRequest: () => TaskRequest,
  original: TaskView | undefined,
  deletesOriginal: boolean,
) {
  // Every try from this form has the same id, so that it never creates two tasks.
  const [ownId] = useState(() => createUuid());
  const [controller] = useState(() => new AbortController());
  const { busy: isBusy, error, run } = useAction();
  /** The existing task that the submit has found instead of creating a new task. */
  const [existingId, setExistingId] = useState<string | null>(null);
  const dialog = useRef<HTMLDialogElement>(null);

  useEffect(() => () => controller.abort(), []);
  useFocusOnInvalid(dialog, error);

  const send = async (choice: { afterRollback?: true }): Promise<void> => {
    const body = { id: ownId, ...createRequest() };
    checkScope(caller, body);

    const showTask = async (id: string): Promise<void> => {
      if (original && deletesOriginal) await deleteOriginal(original);
      if (!controller.signal.aborted) navigate(linkTo(['tasks', id]));
    };
    try {
      const copy = original && { params: { id: original.id }, body: { edit: body, ...choice } };
      const { id, existing } = await (copy
        ? write('rerunTask', copy, controller.signal)
        : write('submitTask', { body }, controller.signal));
      if (existing && id !== ownId) setExistingId(id);
      else await showTask(id);
    } catch (error) {
      // An earlier try may have arrived. Since then the task has failed, or the form was changed.
      const { code } = error as ApiError;
      if (body.id === ownId && code === 'taskFinished') await showTask(ownId);
      else if (body.id === ownId && code === 'taskConflict') setExistingId(ownId);
      else throw error;
    }
  };

  const submit = (choice = {}): void => {
    if (isBusy) return;
    setExistingId(null);
    run(() => send(choice));
  };

  return { dialog, ownId, existingId, isBusy, error, submit };
}

function SubmitDialog({ caller, task, preset, onClose }: Props & { readonly onClose: () => void }) {
  const [{ draft: initial, originalRun }] = useState(() =>
    task === undefined
      ? { draft: { ...EMPTY_DRAFT, ...preset }, originalRun: null }
      : toDraft(task),
  );
  const [draft, setDraft] = useState(initial);
  const [deletesOriginal, setDeletesOriginal] = useState(false);
  const { dialog, ownId, existingId, isBusy, error, submit } = useSubmission(
    caller,
    () => toRequest(draft, originalRun),
    task,
    deletesOriginal,
  );

  const [errorField, errorText] = error === null ? [] : locateError(error);
  const set = (name: keyof Draft) => (value: string) =>
    setDraft((before) => ({ ...before, [name]: value }));
  // With a number of `rows`, the field is a text area of that height.
  const field = (name: keyof Draft, label: string, placeholder = '', rows?: number) => (
    <Field
      key={name}
      {...{ label, placeholder, rows }}
      value={draft[name]}
      onChange={set(name)}
      error={errorField === name ? errorText : undefined}
    />
  );
  const keptInput =
    originalRun?.type === 'handler' &&
    `The input ${describePayload(originalRun) ?? '(too large to edit)'} is kept, unless you enter another.`;

  return (
    <Dialog element={dialog} title={task ? 'Run again' : 'Submit a task'} onClose={onClose}>
      <Form act={() => submit()}>
        {task !== undefined && <p class="quiet">{describeCopy(task)}</p>}
        {task !== undefined && (
          <OriginalNotice task={task} deletes={deletesOriginal} onChange={setDeletesOriginal} />
        )}
        {task === undefined && canRunPrograms(caller) && (
          <Choice label="It runs" value={draft.type} titles={TYPES} onChange={set('type')} />
        )}
        {draft.type === 'handler' && field('name', 'Handler')}
        {draft.type === 'handler' && field('input', 'Input (JSON)', keptInput || 'null', 7)}
        {draft.type === 'container' && field('image', 'Image', 'alpine:3')}
        {draft.type !== 'handler' && field('command', 'Command', "sh -c 'echo hello'", 3)}
        <fieldset>
          {field('queue', 'Queue', draft.type === 'handler' ? draft.name : 'default')}
          {field('priority', 'Priority', 'default')}
          {field('maxAttempts', 'Max attempts', 'default')}
          {field('timeout', 'Time limit', 'such as 10m')}
          {field('delay', 'Delay', 'such as 30s')}
          {field('unique', 'Unique key', 'none')}
        </fieldset>
        <details>
          <summary>More options</summary>
          {field('id', 'Id', ownId)}
          {field('more', 'Other options (JSON)', '{"labels": {"team": "web"}}', 8)}
        </details>
        <div class="outcome">
          {errorField === END_OF_FORM && (
            <p role="alert" class="error">
              {error instanceof UnknownOutcome
                ? `The task may have been submitted, but ${error.lastError.message}. You can safely submit again, because that will not create a second task.`
                : errorText}
            </p>
          )}
          {existingId !== null && (
            <p role="alert">
              Nothing new was submitted, because <TaskLink id={existingId} />{' '}
              {existingId === ownId
                ? 'was submitted before you changed the form.'
                : 'has this id or unique key already.'}
            </p>
          )}
          <div class="buttons">
            <CloseButton>Close</CloseButton>
            {error?.code === 'retryRejected' && (
              <ConfirmButton
                text="Submit despite the rollback"
                act={() => submit({ afterRollback: true })}
              />
            )}
            <button type="submit" class="first" aria-disabled={isBusy}>
              {isBusy ? 'Submitting…' : 'Submit'}
            </button>
          </div>
        </div>
      </Form>
    </Dialog>
  );
}

function describeCopy({ workflowId, dependsOn, unique }: TaskView): string {
  const isInGraph = workflowId !== undefined || dependsOn !== undefined;

  let text =
    'This submits a new task with the same options, but without their start time and deadlines.';
  if (isInGraph)
    text +=
      ' The new task runs on its own: it gets no results from other tasks, and no task waits for it. Only a program or container keeps its index and parameters.';
  if (unique?.ttl)
    text += ' The unique key is left out, because its ttl could refuse the new task.';
  return text;
}
