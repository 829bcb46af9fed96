import type { EventView } from '../../protocol/events.js';
import type { Overview } from '../../protocol/overview-schemas.js';
import { linkTo } from '../router.js';
import type { Seen } from '../view-props.js';
import { EndedChart } from '../components/finished-chart.js';
import { NodeField } from '../components/node-grid.js';
import { Section, State, TaskLink } from '../components/common.js';
import { clockTime, count, counted, didText } from '../text.js';

const HOUR_STEPS = 60;
const lastHour = (counts: readonly number[]): number =>
  counts.slice(-HOUR_STEPS).reduce((sum, each) => sum + each, 0);

export function Now({ overview, events }: Seen) {
  const { cluster, nodes, finished, alerts } = overview;
  const { tasks } = cluster;
  return (
    <>
      <h1 class="hidden">Now</h1>
      <Section title="Needs attention">
        {alerts.length === 0 ? (
          <p class="well">
            Nothing. {counted(cluster.managers.length, 'manager')} and{' '}
            {counted(cluster.nodes.ready, 'node')} are healthy.
          </p>
        ) : (
          <ul class="wanting">
            {alerts.map(({ level, text, about }) => (
              <li key={text} class={level}>
                {text} {about !== null && <a href={`#/${about}`}>See why</a>}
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
      <Section title="Ended tasks" aside="the last six hours">
        <EndedChart finished={finished} />
      </Section>
      <Section title="Nodes" aside={nodeText(cluster.nodes)}>
        {nodes.ids.length === 0 ? (
          <p class="quiet">
            None yet. Start a worker: <code>quorate worker --managers {location.origin}</code>
          </p>
        ) : (
          <NodeField nodes={nodes} />
        )}
      </Section>
      <div class="beside">
        <Section title="Managers">
          <Managers overview={overview} />
        </Section>
        <Section title="Recent events">
          {events.length === 0 ? <p class="quiet">None.</p> : <News events={events.slice(0, 10)} />}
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

const nodeText = ({ ready, draining, lost }: Overview['cluster']['nodes']): string =>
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

const News = ({ events }: { readonly events: readonly EventView[] }) => (
  <ol class="news">
    {events.map((event) => (
      <li key={`${event.revision}.${event.index}`}>
        <time dateTime={new Date(event.at).toISOString()}>{clockTime(event.at)}</time>
        <span>
          {event.kind === 'task' ? (
            <>
              {event.handler ?? 'Task'} <TaskLink id={event.id} />
            </>
          ) : (
            `${event.kind === 'cluster' ? 'The cluster' : `${event.kind[0]?.toUpperCase()}${event.kind.slice(1)} ${event.id}`}`
          )}{' '}
          {didText(event)}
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
