import type { EventView } from '../../protocol/events.js';
import type { Overview } from '../../protocol/schemas/overview.js';
import { PAGES } from '../../protocol/pages.js';
import { linkTo } from '../router.js';
import type { ViewProps } from '../view-props.js';
import { Figure } from '../components/figure.js';
import { QueueTable } from '../components/queues/table.js';
import { can } from '../rights.js';
import { ChartSection, FinishedTasks, readRange } from '../components/throughput.js';
import { NodeGrid } from '../components/node-grid.js';
import { Section, State, TaskLink } from '../components/common.js';
import { formatTime, count, pluralize, describeEvent } from '../text.js';

const MAX_EVENTS = 6;
const HOUR_MS = 3_600_000;
const HOUR_STEPS = 60;
const lastHour = (counts: readonly number[]): number =>
  counts.slice(-HOUR_STEPS).reduce((sum, each) => sum + each, 0);

export function OverviewPage(props: ViewProps) {
  const { overview, events, query, scope } = props;
  const { cluster, nodes } = overview;
  return (
    <>
      <h1 class="hidden">Overview</h1>
      {scope !== undefined && (
        <p class="quiet">Your token is limited to {scope.join(', ')}. Other queues are left out.</p>
      )}
      <Section title="Needs attention">
        <Alerts overview={overview} />
      </Section>
      <Figures overview={overview} />
      <UrgentQueues {...props} />
      <ChartSection title="Finished tasks" path={[]} query={query}>
        <FinishedTasks range={readRange(query)} />
      </ChartSection>
      {scope === undefined && (
        <Section title="Nodes" aside={formatNodeCounts(cluster.nodes, nodes.degraded?.length ?? 0)}>
          {nodes.ids.length === 0 ? (
            <p class="quiet">
              None yet. Start a worker: <code>quorate worker --managers {location.origin}</code>
            </p>
          ) : (
            <NodeGrid nodes={nodes} />
          )}
        </Section>
      )}
      <div class="beside">
        <Section title="Managers">
          <Managers overview={overview} />
        </Section>
        <Section title="Recent events">
          {events.length === 0 ? (
            <p class="quiet">None.</p>
          ) : (
            <EventList events={events.slice(0, MAX_EVENTS)} />
          )}
        </Section>
      </div>
    </>
  );
}

const Alerts = ({ overview: { alerts, cluster } }: { readonly overview: Overview }) =>
  alerts.length === 0 ? (
    <p>
      <span class="state good">
        <i aria-hidden="true" />
        Nothing.
      </span>{' '}
      {pluralize(cluster.managers.length, 'manager')} and {pluralize(cluster.nodes.ready, 'node')}{' '}
      are healthy.
    </p>
  ) : (
    <ul class="alerts">
      {alerts.map(({ level, text, about }, index) => (
        // Keyed by index: the text has changing numbers, and a new key would make the link lose
        // focus.
        <li key={index}>
          <span class={`state ${level === 'bad' ? 'failed' : 'warn'}`}>
            <i aria-hidden="true" />
            {level === 'bad' ? 'Problem' : 'Warning'}
          </span>
          <p>
            {text} {about !== null && <a href={`/${about}`}>See why</a>}
          </p>
        </li>
      ))}
    </ul>
  );

function Figures({ overview: { at, cluster, finished, queues } }: { readonly overview: Overview }) {
  const { running, assigned } = cluster.tasks;
  const tasksIn = (state: string): string => linkTo(['tasks'], { state });
  const waitingFor = (pendingReason: string): string =>
    linkTo(['tasks'], { state: 'pending', pendingReason });
  const waiting: FigureRow[] = [
    ['Backlog', 'due, not started', queues.pending.backlog, linkTo(['queues'])],
    ['Paused', 'due, but paused', queues.pending.paused, waitingFor('paused')],
    ['Delayed', 'due later', queues.pending.delayed, waitingFor('scheduled')],
    ['Blocked', 'by other tasks', queues.pending.blocked, waitingFor('dependency')],
  ];
  // After a start or a failover, the manager needs several requests to count the past.
  const hour =
    finished.completeSince > at - HOUR_MS
      ? `since ${formatTime(finished.completeSince)}`
      : 'in the last hour';
  const rows: FigureRow[] = [
    ['Running', 'now', running + assigned, tasksIn('running')],
    ...waiting,
    ['Succeeded', hour, lastHour(finished.succeeded), tasksIn('succeeded')],
    ['Failed', hour, lastHour(finished.failed), linkTo(['failures'], { since: '1h' })],
  ];
  return (
    <dl class="figures">
      {rows.map(([name, note, value, link]) => (
        <Figure key={name} name={name} note={note} value={count(value)} link={link} />
      ))}
    </dl>
  );
}
type FigureRow = readonly [name: string, note: string, value: number, link: string];

function UrgentQueues({ overview, role, scope, refreshOverview }: ViewProps) {
  const { listed, total } = overview.queues;
  const aside = total > listed.length && (
    <>
      the {listed.length} most urgent of <a href={linkTo(['queues'])}>{count(total)} queues</a>
    </>
  );
  const canOperate = can({ role, scope }, 'updateQueue');
  return (
    <Section title="Queues" aside={aside}>
      <QueueTable queues={listed} canOperate={canOperate} onChange={refreshOverview} />
    </Section>
  );
}

const formatNodeCounts = (
  { ready, draining, lost }: Overview['cluster']['nodes'],
  degraded: number,
): string =>
  [
    `${count(ready)} ready${degraded > 0 ? ` (${count(degraded)} degraded)` : ''}`,
    draining > 0 && `${count(draining)} draining`,
    lost > 0 && `${count(lost)} lost`,
  ]
    .filter(Boolean)
    .join(', ');

function Managers({ overview: { managers, cluster } }: { readonly overview: Overview }) {
  const rows =
    managers?.map(({ name, role, lag, silentMs }) => ({
      name,
      role: silentMs > 0 && role !== 'leader' ? 'silent' : role,
      lag,
    })) ?? cluster.managers.map(({ name, role }) => ({ name, role, lag: null }));
  return (
    <table>
      <thead>
        <tr>
          <th>Name</th>
          <th>Role</th>
          <th class="number">Behind</th>
        </tr>
      </thead>
      <tbody>
        {rows.map(({ name, role, lag }) => (
          <tr key={name}>
            <th scope="row">{name}</th>
            <td>
              <State of={role} />
            </td>
            <td class="number">{lag === null ? '–' : count(lag)}</td>
          </tr>
        ))}
      </tbody>
    </table>
  );
}

const EventList = ({ events }: { readonly events: readonly EventView[] }) => (
  <ol class="news">
    {events.map((event) => (
      <li key={`${event.revision}.${event.index}`}>
        <time dateTime={new Date(event.at).toISOString()}>{formatTime(event.at)}</time>
        <span>
          <Subject event={event} /> {describeEvent(event)}
          {event.kind === 'task' && event.node !== null && ` on ${event.node}`}
          {event.actor !== null &&
            event.kind !== 'task' &&
            !event.actor.startsWith('worker ') &&
            event.actor !== 'anybody' && <small> by {event.actor}</small>}
        </span>
      </li>
    ))}
  </ol>
);

/** What an event is about, with a link if that has a page. */
function Subject({ event: { kind, id, handler } }: { readonly event: EventView }) {
  if (kind === 'cluster') return <>The cluster</>;
  if (kind === 'task')
    return (
      <>
        {handler ?? 'Task'} <TaskLink id={id} />
      </>
    );
  const page = PAGES.find(({ path, detail }) => detail && path === `${kind}s`);
  return (
    <>
      {kind.charAt(0).toUpperCase() + kind.slice(1)}{' '}
      {page === undefined ? id : <a href={linkTo([page.path, id])}>{id}</a>}
    </>
  );
}
