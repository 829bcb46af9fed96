import type { ComponentChildren } from 'preact';
import { pluralize } from '../../../model/text/counts.ts';
import type { NodeView } from '../../../protocol/schemas/nodes.ts';
import { listHeldServices } from '../../../protocol/text/nodes.ts';
import { Ago, PageLink } from '../../components/common.tsx';
import { linkTo } from '../../router.ts';
import { clusterNow, duration, formatDateTime } from '../../text.ts';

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
  const { state, slowed, degraded, failureRates: rates = [], stuckTasks, busyMs } = node;
  if (state === 'lost')
    return (
      <Notice level="bad" title="Lost.">
        Its worker stopped responding <Ago at={node.updatedAt} />. Tasks that can run elsewhere are
        retried on other nodes. The node will return when its worker reconnects.
        <HeldServices node={node} />
      </Notice>
    );

  // `work` names a kind of task, such as a handler. `degraded` lists the kinds that fail here but
  // succeed elsewhere. For the other failing kinds, the node is only a suspect.
  const suspect = rates.filter(({ work }) => !degraded.includes(work));
  return (
    <>
      {node.crashes?.isLooping && (
        <Notice level="bad" title="Its worker keeps crashing.">
          The worker has crashed {pluralize(node.crashes.count, 'time')}, most recently{' '}
          <Ago at={node.crashes.lastAt} />. Look for the cause in the worker's log, and check
          whether the worker runs out of memory.
        </Notice>
      )}
      {degraded.length > 0 && (
        <Notice level="bad" title="This node fails tasks that other nodes complete.">
          <Rates rates={rates.filter(({ work }) => degraded.includes(work))} />
          <p class="quiet">
            The node will get fewer of these tasks until they succeed here as often as on other
            nodes, or until its worker restarts. To keep all work away from the node, drain it.
          </p>
        </Notice>
      )}
      {suspect.length > 0 && (
        <Notice level="warn" title="Some work keeps failing here.">
          <Rates rates={suspect} />
          <p class="quiet">
            The cause may be the tasks, not the node. Quorate prefers other nodes for these tasks.
            {suspect.some(({ work }) => slowed.includes(work)) &&
              ' This node is slowed: it starts these tasks only at intervals.'}
          </p>
        </Notice>
      )}
      {node.slowHandlers && (
        <Notice level="warn" title="This node is much slower than the others.">
          See the run times of {node.slowHandlers.join(', ')} below. The node still gets tasks as
          usual. To keep work away from the node, drain it.
        </Notice>
      )}
      {node.quarantine && <Quarantine {...node.quarantine} />}
      {node.paused && (
        <Notice level="warn" title="Its worker is paused.">
          The node gets no new tasks until the process that runs the worker calls worker.resume().
        </Notice>
      )}
      {state === 'draining' && <Draining node={node} />}
      {stuckTasks > 0 && (
        <Notice level="warn" title={`${pluralize(stuckTasks, 'task is', 'tasks are')} stuck.`}>
          The code of a stuck task keeps running after it was asked to stop. Restart the worker, or
          cancel the task by force.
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

const Rates = ({ rates }: { readonly rates: NonNullable<NodeView['failureRates']> }) => (
  <ul>
    {rates.map(({ work, share, peerShare, lastFailedAt, lastError }) => (
      <li key={work}>
        {Math.round(100 * share)}% of its recent attempts failed for {work}, the last{' '}
        <Ago at={lastFailedAt} />.
        {peerShare !== null && ` On other nodes, ${Math.round(100 * peerShare)}% fail.`}
        {lastError !== null && (
          <p>
            Last error: <code>{lastError}</code>
          </p>
        )}
      </li>
    ))}
  </ul>
);

const Quarantine = ({ taskId, running, until, idleSlots }: NonNullable<NodeView['quarantine']>) => (
  <Notice level="warn" title={`A quarantine keeps ${pluralize(idleSlots, 'slot')} idle.`}>
    Task <a href={linkTo(['tasks', taskId])}>{taskId}</a> may have crashed its worker, so it{' '}
    {running ? 'runs here alone' : 'will run here alone when the other jobs have ended'}. Its
    quarantine ends in {duration(Math.max(0, until - clusterNow()))} at the latest.
  </Notice>
);

const HeldServices = ({ node }: { readonly node: NodeView }) => (
  <>
    {listHeldServices(node).map(([id, text]) => (
      <p key={id}>
        Service <PageLink page="services" id={id} /> {text}
      </p>
    ))}
  </>
);

function Draining({ node }: { readonly node: NodeView }) {
  const { tasks, drainDeadline, stopping } = node;
  const remainingMs = drainDeadline - clusterNow();
  const when = remainingMs > 0 ? `in ${duration(remainingMs)}` : 'now';
  const deadlineNote =
    drainDeadline > 0 ? `, and will be stopped ${when} (${formatDateTime(drainDeadline)})` : '';

  return (
    <Notice level="warn" title={stopping ? 'Its worker is shutting down.' : 'Draining.'}>
      It gets no new tasks.{' '}
      {tasks === 0
        ? 'It is empty.'
        : `${pluralize(tasks, 'task is', 'tasks are')} left${deadlineNote}.`}
      <HeldServices node={node} />
    </Notice>
  );
}
