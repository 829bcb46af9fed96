import type { ErrorGroup, FailureCount } from '../../../model/tasks/error-groups.ts';
import { pluralize } from '../../../model/text/counts.ts';
import { ActionButton } from '../../components/action-button.tsx';
import { Ago, State } from '../../components/common.tsx';
import { ErrorView } from '../../components/error-view.tsx';
import { linkTo } from '../../router.ts';
import { count } from '../../text.ts';
import type { Filter } from '../tasks/filter.ts';
import { Samples } from './samples.tsx';
import { type Axis, Trend } from './trend.tsx';

const MAX_NAMED = 3;

/** A card for the tasks that have failed with the same error. */
export function Group({
  group,
  filter,
  axis,
  retry,
}: {
  readonly group: ErrorGroup;
  readonly filter: Filter;
  readonly axis: Axis;
  /** Null if the token cannot retry. */
  readonly retry: (() => void) | null;
}) {
  // `what` names the handler or program, and `fingerprint` identifies the error.
  const { fingerprint, what, ids } = group;
  const isRetrying = filter.state === 'retrying';
  // Leave the times and the node out of the link to retrying tasks. In a list of unfinished tasks,
  // those filters would refer to the submit and the current attempt instead of the failure.
  const listed = isRetrying
    ? { ...filter, since: '', until: '', nodeId: '' }
    : { ...filter, state: 'failed' };

  return (
    <article class={isRetrying ? 'error-group retrying' : 'error-group'}>
      <b class="total">
        {count(group.count)}
        {!isRetrying && <span class="hidden"> failed</span>}
      </b>
      <h2>
        {what} {isRetrying && <State of="retrying" />}{' '}
        <small>
          last seen <Ago at={group.lastSeenAt} />
          {group.count > 1 && !isRetrying && (
            <>
              , first seen <Ago at={group.firstSeenAt} />
            </>
          )}
        </small>
      </h2>
      <ErrorDetails group={group} />
      <Trend failedAt={group.failedAt} axis={axis} />
      <div class="buttons">
        <a href={linkTo(['tasks', ids[0] as string])}>{group.count > 1 ? 'Newest task' : 'Task'}</a>
        {group.count > 1 && fingerprint !== '' && (
          <a href={linkTo(['tasks'], { ...listed, fingerprint })}>All tasks</a>
        )}
        {retry !== null && (
          <ActionButton act={retry}>
            Retry
            <span class="hidden">
              {' '}
              {pluralize(group.count, 'task')} of {what}
            </span>
          </ActionButton>
        )}
      </div>
    </article>
  );
}

/** The group's error, and the queues, nodes and line of code in which it has occurred. */
function ErrorDetails({ group }: { readonly group: ErrorGroup }) {
  const { code, output, frame, queues, nodes } = group;
  const hasOutput = output !== '';
  // A program prints its error. `sample` then has the message that was found in the output.
  const error = hasOutput ? group.sample : group.stack;

  return (
    <div class="body">
      <ErrorView error={error} errors={group.errors} code={code} />
      <Samples samples={group.samples} />
      {hasOutput && (
        <details>
          <summary>Last output</summary>
          <pre>{output}</pre>
        </details>
      )}
      <dl>
        <Places title={queues.length > 1 ? 'Queues' : 'Queue'} path="queues" counts={queues} />
        <Places title={getNodesTitle(group)} path="nodes" counts={nodes} />
        {frame !== null && (
          <div>
            <dt>At</dt>
            <dd>
              <code>{shortenFrame(frame)}</code>
            </dd>
          </div>
        )}
      </dl>
    </div>
  );
}

function getNodesTitle({ count: tasks, nodes }: ErrorGroup): string {
  if (tasks > 1 && nodes[0]?.count === tasks) return 'All on one node';
  return nodes.length > 1 ? 'Nodes' : 'Node';
}

/**
 * Removes the folders from a stack frame, so that `async send (/app/mail.js:7)` becomes `send
 * (mail.js:7)`. The full path is still shown in the stack trace.
 */
const shortenFrame = (frame: string): string =>
  frame.replace(/^async /, '').replace(/(^|[("])[^("]*[\\/]/, '$1');

const Places = ({
  title,
  path,
  counts,
}: {
  readonly title: string;
  readonly path: 'queues' | 'nodes';
  readonly counts: readonly FailureCount[];
}) =>
  counts.length === 0 ? null : (
    <div>
      <dt>{title}</dt>
      {counts.slice(0, MAX_NAMED).map((place) => (
        <dd key={place.name}>
          <a href={linkTo([path, place.name])}>{place.name}</a>
          {counts.length > 1 && ` (${count(place.count)})`}
        </dd>
      ))}
      {counts.length > MAX_NAMED && <dd>and {count(counts.length - MAX_NAMED)} more</dd>}
    </div>
  );
