import type { ErrorGroup, FailureCount } from '../../../model/error-groups.js';
import { Ago, State } from '../../components/common.js';
import { ErrorView } from '../../components/error-view.js';
import { linkTo } from '../../router.js';
import { count, pluralize } from '../../text.js';
import type { Filter } from '../tasks/filter.js';
import { type Axis, Trend } from './trend.js';

const MAX_NAMED = 3;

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
  const { fingerprint, what, code, output, frame, nodes, ids } = group;
  const isOnOneNode = group.count > 1 && nodes[0]?.count === group.count;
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
      <div class="body">
        {/* The error of a program is in its output, from which the sample has taken it. */}
        <ErrorView
          error={output === '' ? group.stack : group.sample}
          errors={group.errors}
          code={code}
        />
        {output !== '' && (
          <details>
            <summary>Last output</summary>
            <pre>{output}</pre>
          </details>
        )}
        <dl>
          <Places
            title={group.queues.length > 1 ? 'Queues' : 'Queue'}
            path="queues"
            counts={group.queues}
          />
          <Places
            title={isOnOneNode ? 'All on one node' : nodes.length > 1 ? 'Nodes' : 'Node'}
            path="nodes"
            counts={nodes}
          />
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
      <Trend failedAt={group.failedAt} axis={axis} />
      <div class="buttons">
        <a href={linkTo(['tasks', ids[0] as string])}>{group.count > 1 ? 'Newest task' : 'Task'}</a>
        {group.count > 1 && fingerprint !== '' && (
          <a href={linkTo(['tasks'], { ...listed, fingerprint })}>All tasks</a>
        )}
        {retry !== null && (
          <button type="button" onClick={retry}>
            Retry
            <span class="hidden">
              {' '}
              {pluralize(group.count, 'task')} of {what}
            </span>
          </button>
        )}
      </div>
    </article>
  );
}

/** Removes the folders from a frame's path. The full path is still shown in the stack trace. */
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
      {counts.slice(0, MAX_NAMED).map((each) => (
        <dd key={each.name}>
          <a href={linkTo([path, each.name])}>{each.name}</a>
          {counts.length > 1 && ` (${count(each.count)})`}
        </dd>
      ))}
      {counts.length > MAX_NAMED && <dd>and {count(counts.length - MAX_NAMED)} more</dd>}
    </div>
  );
