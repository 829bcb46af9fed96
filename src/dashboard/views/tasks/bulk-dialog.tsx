import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { summarizeError } from '../../../model/tasks/error-text.ts';
import { pluralize } from '../../../model/text/counts.ts';
import { ActionButton } from '../../components/action-button.tsx';
import { ErrorMessage, TaskLink } from '../../components/common.tsx';
import { Dialog } from '../../components/form.tsx';
import { count, withoutRetryAdvice } from '../../text.ts';
import { UnknownOutcome } from '../../write.ts';
import { Samples } from '../failures/samples.tsx';
import { CANCEL, RUN_NOW, type TaskAction } from './actions.ts';
import { type BulkOptions, type Plan, type Progress, planAction } from './bulk.ts';
import { FILTER_TITLES, type Filter, type FilterName } from './filter.ts';

/** The dialog goes through `search`, `confirm`, `run` and `report`, in that order. */
type Phase =
  | { readonly name: 'search'; readonly found: number; readonly error: string | null }
  | { readonly name: 'confirm'; readonly plan: Plan }
  | {
      readonly name: 'run' | 'report';
      readonly plan: Plan;
      readonly progress: Progress;
      readonly isStopped?: boolean;
      /** The error that ended the whole action. */
      readonly fatal?: Error;
    };

interface BulkProps extends BulkOptions {
  /** Errors of the filter's error group, which say more than the group's fingerprint. */
  readonly samples: readonly string[];
  readonly onClose: (hasRun: boolean) => void;
}

/** A longer list would push the button that confirms the action out of view. */
const MAX_LEFT_OUT_SHOWN = 3;

const EXIT_LABELS = { search: 'Back', confirm: 'Back', run: 'Stop', report: 'Close' };

const formatTitle = (action: TaskAction, tasks: string): string =>
  action === RUN_NOW ? `Run ${tasks} now` : `${action.name} ${tasks}`;

const countChanges = ({ total, leftOut }: Plan): number => total - leftOut.rejectedCount;

/** Finds the tasks, asks for confirmation, shows the progress, and reports what has happened. */
export function BulkDialog(props: BulkProps) {
  const { action, rows, filter, samples, onClose } = props;
  const [phase, setPhase] = useState<Phase>({ name: 'search', found: 0, error: null });
  const [controller] = useState(() => new AbortController());
  const dialog = useRef<HTMLDialogElement>(null);
  const { signal } = controller;

  // Stop the search or the action when the dialog is removed.
  useLayoutEffect(() => () => controller.abort(), []);
  useEffect(() => {
    planAction(props, (found) => setPhase({ name: 'search', found, error: null }), signal).then(
      (plan) => setPhase({ name: 'confirm', plan }),
      ({ message }: Error) => setPhase({ name: 'search', found: 0, error: message }),
    );
  }, []);

  const exitButton = useRef<HTMLButtonElement>(null);
  const run = async (plan: Plan): Promise<void> => {
    let progress: Progress = { changed: 0, rejectedCount: 0, rejected: [] };
    const onProgress = (latest: Progress): void => {
      progress = latest;
      setPhase({ name: 'run', plan, progress });
    };
    onProgress(progress);
    exitButton.current?.focus();

    // Closing the tab would stop the action halfway, so the browser must ask the user first.
    const warn = (event: Event): void => event.preventDefault();
    addEventListener('beforeunload', warn);
    const end = await plan.run(onProgress).then(
      (isComplete) => ({ isStopped: !isComplete }),
      (fatal: Error) => ({ isStopped: true, fatal }),
    );
    removeEventListener('beforeunload', warn);

    const hasLeftPage = dialog.current === null;
    if (hasLeftPage)
      alert(
        `You have left the page, so the action has stopped: ${'fatal' in end ? 'at least ' : ''}${count(progress.changed)} of ${pluralize(plan.total, 'task')} ${action.done}.`,
      );
    setPhase({ name: 'report', plan, progress, ...end });
  };

  const total = phase.name === 'search' ? null : countChanges(phase.plan);
  const title = formatTitle(action, total === null ? 'tasks' : pluralize(total, 'task'));
  const hasStarted = 'progress' in phase;
  const isWholeGroup = rows === null && filter.fingerprint !== undefined;
  const leave = (): void => (phase.name === 'run' ? controller.abort() : dialog.current?.close());

  return (
    <Dialog
      element={dialog}
      title={title}
      onCancel={(event) => {
        event.preventDefault();
        leave();
      }}
      onClose={() => onClose(hasStarted)}
    >
      {phase.name === 'search' && <Search {...phase} />}
      {phase.name === 'confirm' && (
        <Confirmation
          action={action}
          plan={phase.plan}
          selection={rows === null ? describeFilter(filter, samples[0] ?? null) : null}
        />
      )}
      {phase.name === 'confirm' && isWholeGroup && <Samples samples={samples} />}
      {hasStarted && <Report action={action} {...phase} />}
      <div class="buttons">
        {phase.name === 'confirm' && total !== 0 && (
          <ActionButton
            key="run"
            class={action === CANCEL ? 'sure' : 'first'}
            act={() => void run(phase.plan)}
          >
            {title}
          </ActionButton>
        )}
        <ActionButton key="exit" ref={exitButton} autofocus act={leave}>
          {EXIT_LABELS[phase.name]}
        </ActionButton>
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

function describeKinds(found: Plan['found']): string {
  const describe = ([kind, number]: [string, number]): string => {
    if (kind === 'workflow') return pluralize(number, 'whole workflow');
    return kind === 'instance' ? pluralize(number, 'service instance') : `${count(number)} ${kind}`;
  };
  return Object.entries(found).map(describe).join(', ');
}

function describeFilter(filter: Filter, sampleError: string | null): string {
  const parts = Object.entries(filter).map(([name, value]) =>
    name === 'fingerprint' && sampleError !== null
      ? `errors like “${summarizeError(sampleError)}”`
      : `${FILTER_TITLES[name as FilterName].toLowerCase()} “${value}”`,
  );
  if (filter.text !== undefined && filter.matchCase === undefined) parts.push('ignoring case');
  return parts.length === 0
    ? 'No filter is set, so this applies to every queue.'
    : `All that match ${parts.join(', ')}.`;
}

const Confirmation = ({
  action,
  plan: { total, found, skipped, leftOut },
  selection,
}: {
  readonly action: TaskAction;
  readonly plan: Plan;
  /** Describes the filter. Null if the user has selected rows. */
  readonly selection: string | null;
}) => (
  <div role="status">
    {selection !== null && <p>{selection}</p>}
    {total === leftOut.rejectedCount ? (
      <p>None of them can be {action.done}.</p>
    ) : (
      <p>
        <b>{describeKinds(found)}.</b> {action.effect}
      </p>
    )}
    {leftOut.rejectedCount > 0 && (
      <>
        <p>{pluralize(leftOut.rejectedCount, 'task')} will be left out:</p>
        <Rejections
          label="Left out"
          rejected={leftOut.rejected.slice(0, MAX_LEFT_OUT_SHOWN)}
          rejectedCount={leftOut.rejectedCount}
        />
      </>
    )}
    {skipped > 0 && total > 0 && (
      <p class="quiet">
        {pluralize(skipped, 'other task')} cannot be {action.done}, and will not change.
      </p>
    )}
  </div>
);

/** Most refusals begin with their task, which the list shows as a link. */
const withoutSubject = (id: string, detail: string): string =>
  detail.startsWith(`task ${id} `) ? detail.slice(`task ${id} `.length) : detail;

export const Rejections = ({
  label,
  rejected,
  rejectedCount,
}: { readonly label: string } & Plan['leftOut']) => (
  <ul aria-label={label}>
    {rejected.map(({ id, detail }) => (
      <li key={id}>
        <TaskLink id={id} /> {withoutRetryAdvice(withoutSubject(id, detail))}
      </li>
    ))}
    {rejectedCount > rejected.length && <li>And {count(rejectedCount - rejected.length)} more.</li>}
  </ul>
);

function Report({
  action,
  name,
  plan: { total },
  progress: { changed, rejectedCount, rejected },
  isStopped = false,
  fatal,
}: { readonly action: TaskAction } & Extract<Phase, { progress: Progress }>) {
  const remaining = total - changed - rejectedCount;
  const isOver = name === 'report';
  const isUnknown = fatal instanceof UnknownOutcome;

  const describeRemainder = (): string => {
    const tasks = pluralize(remaining, 'task');
    if (isUnknown) return ` Stopped: ${tasks} may or may not have been ${action.done}.`;
    return isStopped
      ? ` Stopped: ${tasks} not changed.`
      : ` ${tasks} had started or ended meanwhile.`;
  };

  return (
    <>
      <progress value={changed + rejectedCount} max={total} aria-label="Progress" />
      <p role="status" aria-busy={!isOver}>
        {isUnknown && 'At least '}
        {count(changed)} of {count(total)} {action.done}
        {rejectedCount > 0 && `, ${count(rejectedCount)} failed`}
        {isOver ? '.' : '…'}
        {isOver && remaining > 0 && describeRemainder()}
      </p>
      {isOver && <ErrorMessage error={fatal ?? null} />}
      {isOver && rejectedCount > 0 && (
        <Rejections label="Failures" rejected={rejected} rejectedCount={rejectedCount} />
      )}
    </>
  );
}
