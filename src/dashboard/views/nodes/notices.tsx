import type { ComponentChildren } from 'preact';
import type { NodeView } from '../../../protocol/schemas/nodes.js';
import { Ago } from '../../components/common.js';
import { clusterNow, duration, pluralize } from '../../text.js';

const Notice = ({
  level,
  title,
  children,
}: {
  readonly level: 'bad' | 'warn';
  readonly title: string;
  readonly children: ComponentChildren;
}) => (
  <div class={`node-notice ${level}`}>
    <b>{title}</b> {children}
  </div>
);

/** Why the node gets no tasks, or fewer than others (docs/guides/attempts.md). */
export function Notices({ node }: { readonly node: NodeView }) {
  const { state, degraded, streaks = [], stuckTasks, busyMs } = node;
  if (state === 'lost')
    return (
      <Notice level="bad" title="Lost.">
        Its worker stopped responding <Ago at={node.updatedAt} />, and its tasks went to other
        nodes. It is ready again when its worker reconnects.
      </Notice>
    );
  const suspect = streaks.filter(({ work }) => !degraded.includes(work));
  return (
    <>
      {degraded.length > 0 && (
        <Notice level="bad" title="This node fails tasks that other nodes complete.">
          <Streaks streaks={streaks.filter(({ work }) => degraded.includes(work))} />
          <p class="quiet">
            It now gets such tasks only occasionally, as a test. It recovers with its first success,
            or when its worker restarts. Drain it to keep all work away.
          </p>
        </Notice>
      )}
      {suspect.length > 0 && (
        <Notice level="warn" title="Some work keeps failing here.">
          <Streaks streaks={suspect} />
          <p class="quiet">
            The cause may be the tasks, not the node. It gets such tasks slowly, unless other nodes
            fail them as well.
          </p>
        </Notice>
      )}
      {node.paused && (
        <Notice level="warn" title="Its worker is paused.">
          It gets no new tasks until its own process resumes it.
        </Notice>
      )}
      {state === 'draining' && <Draining node={node} />}
      {stuckTasks > 0 && (
        <Notice level="warn" title={`${pluralize(stuckTasks, 'task is', 'tasks are')} stuck.`}>
          The code does not stop when it is asked to. Restart the worker, or cancel with force.
        </Notice>
      )}
      {busyMs !== null && busyMs > 0 && (
        <Notice level="warn" title="Busy.">
          A handler has blocked the worker for {duration(busyMs)}.
        </Notice>
      )}
    </>
  );
}

const Streaks = ({ streaks }: { readonly streaks: NonNullable<NodeView['streaks']> }) => (
  <ul>
    {streaks.map(({ work, tasks, firstFailedAt, lastFailedAt, lastError }) => (
      <li key={work}>
        {pluralize(tasks, 'task')} in a row failed for {work}, the first <Ago at={firstFailedAt} />{' '}
        and the last <Ago at={lastFailedAt} />.
        {lastError !== null && (
          <p>
            Last error: <code>{lastError}</code>
          </p>
        )}
      </li>
    ))}
  </ul>
);

function Draining({ node: { tasks, drainDeadline, stopping } }: { readonly node: NodeView }) {
  const remainingMs = drainDeadline - clusterNow();
  const when = remainingMs > 0 ? `in ${duration(remainingMs)}` : 'now';
  return (
    <Notice level="warn" title={stopping ? 'Its worker is shutting down.' : 'Draining.'}>
      It gets no new tasks.{' '}
      {tasks === 0
        ? 'It is empty.'
        : `${pluralize(tasks, 'task is', 'tasks are')} left${drainDeadline > 0 ? `, and will be stopped ${when}` : ''}.`}
    </Notice>
  );
}
