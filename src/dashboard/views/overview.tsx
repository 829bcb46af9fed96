import type { EventView } from '../../protocol/events.js';
import type { Overview } from '../../protocol/overview-schemas.js';
import { linkTo } from '../router.js';
import type { ViewProps } from '../view-props.js';
import { FinishedChart } from '../components/finished-chart.js';
import { NodeGrid } from '../components/node-grid.js';
import { Section, State, TaskLink } from '../components/common.js';
import { formatTime, count, pluralize, describeEvent } from '../text.js';

const HOUR_STEPS = 60;
const lastHour = (counts: readonly number[]): number =>
  counts.slice(-HOUR_STEPS).reduce((sum, each) => sum + each, 0);

export function OverviewPage({ overview, events }: ViewProps) {
  const { cluster, nodes, finished, alerts } = overview;
  const { tasks } = cluster;
  return (
    <>
      <h1 class="hidden">Overview</h1>
      <Section title="Needs attention">
        {alerts.length === 0 ? (
          <p class="well">
            Nothing. {pluralize(cluster.managers.length, 'manager')} and{' '}
            {pluralize(cluster.nodes.ready, 'node')} are healthy.
          </p>
        ) : (
          <ul class="alerts">
            {alerts.map(({ level, text, about }) => (
              <li key={text} class={level}>
                {text} {about !== null && <a href={`/${about}`}>See why</a>}
              </li>
            ))}
          </ul>
        )}
      </Section>
      <dl class="figures">
        <Figure
          name="Running"
          value={tasks.running + tasks.assigned}
          link={linkTo(['tasks'], { state: 'running' })}
        />
        <Figure
          name="Waiting"
          value={tasks.pending}
          link={linkTo(['tasks'], { state: 'pending' })}
        />
        <Figure
          name="Succeeded in the last hour"
          value={lastHour(finished.succeeded)}
          link={linkTo(['tasks'], { state: 'succeeded' })}
        />
        <Figure
          name="Failed in the last hour"
          value={lastHour(finished.failed)}
          link={linkTo(['failures'])}
        />
      </dl>
      <Section title="Finished tasks" aside="the last six hours">
        <FinishedChart finished={finished} />
      </Section>
      <Section title="Nodes" aside={formatNodeCounts(cluster.nodes)}>
        {nodes.ids.length === 0 ? (
          <p class="quiet">
            None yet. Start a worker: <code>quorate worker --managers {location.origin}</code>
          </p>
        ) : (
          <NodeGrid nodes={nodes} />
        )}
      </Section>
      <div class="beside">
        <Section title="Managers">
          <Managers overview={overview} />
        </Section>
        <Section title="Recent events">
          {events.length === 0 ? (
            <p class="quiet">None.</p>
          ) : (
            <EventList events={events.slice(0, 10)} />
          )}
        </Section>
      </div>
    </>
  );
}

const Figure = ({
  name,
  value,
  link,
}: {
  readonly name: string;
  readonly value: number;
  readonly link: string;
}) => (
  <div>
    <dt>{name}</dt>
    <dd>
      <a href={link}>{count(value)}</a>
    </dd>
  </div>
);

const formatNodeCounts = ({ ready, draining, lost }: Overview['cluster']['nodes']): string =>
  [
    `${count(ready)} ready`,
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
          {event.kind === 'task' ? (
            <>
              {event.handler ?? 'Task'} <TaskLink id={event.id} />
            </>
          ) : (
            `${event.kind === 'cluster' ? 'The cluster' : `${event.kind[0]?.toUpperCase()}${event.kind.slice(1)} ${event.id}`}`
          )}{' '}
          {describeEvent(event)}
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
