import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import type { TaskView } from '../../../protocol/schemas/tasks.js';
import { ErrorMessage, TaskLink } from '../../components/common.js';
import { Dialog } from '../../components/form.js';
import { count, pluralize } from '../../text.js';
import { CANCEL, canApply, RUN_NOW, type TaskAction } from './actions.js';
import {
  applyToAll,
  findTargets,
  MAX_TARGETS,
  type Plan,
  type Progress,
  type Target,
  toTarget,
} from './bulk.js';
import { FILTER_TITLES, type Filter, type FilterName } from './filter.js';
import type { Caller } from '../../rights.js';

type Step =
  | { readonly name: 'search'; readonly found: number; readonly error: string | null }
  | { readonly name: 'confirm'; readonly plan: Plan }
  | { readonly name: 'run' | 'report'; readonly plan: Plan; readonly progress: Progress };

interface BulkProps {
  readonly action: TaskAction;
  /** The selected rows in the order of the list, or null for all tasks that match the filter. */
  readonly rows: readonly TaskView[] | null;
  readonly filter: Filter;
  readonly caller: Caller;
  readonly onClose: (hasRun: boolean) => void;
}

function getFirstStep({ action, rows, caller }: BulkProps): Step {
  if (rows === null) return { name: 'search', found: 0, error: null };
  const targets = rows.filter((task) => canApply(action, caller, task)).map(toTarget);
  const skipped = rows.length - targets.length;
  return { name: 'confirm', plan: { targets: targets.reverse(), skipped } };
}

const formatTitle = (action: TaskAction, tasks: string): string =>
  action === RUN_NOW ? `Run ${tasks} now` : `${action.name} ${tasks}`;

/** Finds the tasks, asks for confirmation, shows the progress, and reports what has happened. */
export function BulkDialog(props: BulkProps) {
  const { action, rows, filter, onClose } = props;
  const [step, setStep] = useState(() => getFirstStep(props));
  const [controller] = useState(() => new AbortController());
  const dialog = useRef<HTMLDialogElement>(null);
  const { signal } = controller;
  useLayoutEffect(() => () => controller.abort(), []);
  useEffect(() => {
    if (rows === null)
      findTargets(props, (found) => setStep({ name: 'search', found, error: null }), signal).then(
        (plan) => setStep({ name: 'confirm', plan }),
        ({ message }: Error) => setStep({ name: 'search', found: 0, error: message }),
      );
  }, []);
  const exit = useRef<HTMLButtonElement>(null);
  const run = async (plan: Plan): Promise<void> => {
    const onProgress = (progress: Progress): void => setStep({ name: 'run', plan, progress });
    onProgress({ done: 0, failed: 0, errors: [], fatal: null });
    exit.current?.focus();
    const warn = (event: Event): void => event.preventDefault();
    addEventListener('beforeunload', warn);
    const progress = await applyToAll(action, plan.targets, onProgress, signal);
    removeEventListener('beforeunload', warn);
    if (dialog.current === null)
      alert(
        `You have left the page, so the action has stopped: ${count(progress.done)} of ${pluralize(plan.targets.length, 'task')} ${action.done}.`,
      );
    setStep({ name: 'report', plan, progress });
  };
  const total = step.name === 'search' ? null : step.plan.targets.length;
  const title = formatTitle(action, total === null ? 'tasks' : pluralize(total, 'task'));
  const leave = (): void => (step.name === 'run' ? controller.abort() : dialog.current?.close());
  return (
    <Dialog
      element={dialog}
      title={title}
      onCancel={(event) => {
        event.preventDefault();
        leave();
      }}
      onClose={() => onClose('progress' in step)}
    >
      {step.name === 'search' && <Search {...step} />}
      {step.name === 'confirm' && (
        <Confirmation action={action} plan={step.plan} filter={rows === null ? filter : null} />
      )}
      {'progress' in step && <Report action={action} {...step} />}
      <div class="buttons">
        {step.name === 'confirm' && total !== 0 && (
          <button
            key="run"
            type="button"
            class={action === CANCEL ? 'sure' : 'first'}
            onClick={() => void run(step.plan)}
          >
            {title}
          </button>
        )}
        <button key="exit" ref={exit} type="button" autofocus onClick={leave}>
          {step.name === 'run' ? 'Stop' : step.name === 'report' ? 'Close' : 'Back'}
        </button>
      </div>
    </Dialog>
  );
}

const Search = ({ found, error }: { readonly found: number; readonly error: string | null }) =>
  error === null ? (
    <p role="status">Searching: {count(found)} found. Nothing is changed yet.</p>
  ) : (
    <ErrorMessage error={`The search failed, and nothing was changed: ${error}`} />
  );

function describeKinds(targets: readonly Target[]): string {
  const counts = new Map<Target['kind'], number>();
  for (const { kind } of targets) counts.set(kind, (counts.get(kind) ?? 0) + 1);
  const describe = ([kind, number]: [Target['kind'], number]): string => {
    if (kind === 'workflow') return pluralize(number, 'whole workflow');
    return kind === 'instance' ? pluralize(number, 'service instance') : `${count(number)} ${kind}`;
  };
  return [...counts].map(describe).join(', ');
}

function describeFilter(filter: Filter): string {
  const parts = Object.entries(filter).map(
    ([name, value]) => `${FILTER_TITLES[name as FilterName].toLowerCase()} “${value}”`,
  );
  return parts.length === 0
    ? 'No filter is set, so this applies to every queue.'
    : `All that match ${parts.join(', ')}.`;
}

const Confirmation = ({
  action,
  plan: { targets, skipped },
  filter,
}: {
  readonly action: TaskAction;
  readonly plan: Plan;
  readonly filter: Filter | null;
}) => (
  <div role="status">
    {filter !== null && <p>{describeFilter(filter)}</p>}
    {targets.length === 0 ? (
      <p>None of them can be {action.done}.</p>
    ) : (
      <p>
        <b>{describeKinds(targets)}.</b> {action.effect}
      </p>
    )}
    {skipped > 0 && targets.length > 0 && (
      <p class="quiet">
        {pluralize(skipped, 'other task')} cannot be {action.done}, and will not change.
      </p>
    )}
    {targets.length === MAX_TARGETS && (
      <p>This is the most for one action. Repeat it for the rest, or use the command line.</p>
    )}
  </div>
);

function Report({
  action,
  name,
  plan: { targets },
  progress: { done, failed, errors, fatal },
}: { readonly action: TaskAction } & Extract<Step, { progress: Progress }>) {
  const remaining = targets.length - done - failed;
  const isOver = name === 'report';
  return (
    <>
      <progress value={done + failed} max={targets.length} aria-label="Progress" />
      <p role="status" aria-busy={!isOver}>
        {count(done)} of {count(targets.length)} {action.done}
        {failed > 0 && `, ${count(failed)} failed`}
        {isOver ? '.' : '…'}
        {isOver && remaining > 0 && ` Stopped: ${pluralize(remaining, 'task')} not changed.`}
      </p>
      {isOver && <ErrorMessage error={fatal} />}
      {isOver && failed > 0 && (
        <ul aria-label="Failures">
          {errors.map(({ id, message }) => (
            <li key={id}>
              <TaskLink id={id} /> {message}
            </li>
          ))}
          {failed > errors.length && <li>And {count(failed - errors.length)} more.</li>}
        </ul>
      )}
    </>
  );
}
