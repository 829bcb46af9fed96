/** The start page, which sums up the whole cluster. */

import { formatStore } from '../../model/backups/store.ts';
import { CONDITIONS } from '../../model/tasks/condition.ts';
import { pluralize } from '../../model/text/counts.ts';
import type { Overview } from '../../protocol/schemas/overview.ts';
import {
  formatFailureTolerance,
  formatManagerLog,
  formatManagerRole,
} from '../../protocol/text/managers.ts';
import { Channels } from '../components/channels.tsx';
import { Advice, Section, State } from '../components/common.tsx';
import { EventList } from '../components/event-list.tsx';
import { type Figure, FigureList } from '../components/figure.tsx';
import { NodeGrid } from '../components/node-grid.tsx';
import { QueueTable } from '../components/queues/table.tsx';
import { Runbook } from '../components/runbook.tsx';
import { type Column, Table } from '../components/table.tsx';
import { ChartSection, Outcomes, readRange } from '../components/throughput.tsx';
import { countConditions, toListFilter } from '../conditions.ts';
import { selectNews } from '../recent-events.ts';
import { can } from '../rights.ts';
import { linkTo } from '../router.ts';
import { capitalize, count, duration, formatTime } from '../text.ts';
import type { ViewProps } from '../view-props.ts';

const sumOf = (counts: readonly number[]): number => counts.reduce((sum, value) => sum + value, 0);

export function OverviewPage(props: ViewProps) {
  const { overview, events, query, scope } = props;
  const { cluster, nodes } = overview;
  const seesWholeCluster = scope === undefined;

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
      <ChartSection title="History" path={[]} query={query}>
        <div class="charts">
          <Outcomes range={readRange(query)} />
        </div>
      </ChartSection>
      {seesWholeCluster && (
        <Section title="Nodes" aside={formatNodeCounts(cluster.nodes, nodes)}>
          {nodes.ids.length === 0 ? (
            <p class="quiet">
              None yet. Start a worker: <code>quorate worker --managers {location.origin}</code>
            </p>
          ) : (
            <NodeGrid nodes={nodes} />
          )}
        </Section>
      )}
      {seesWholeCluster && (
        <Section title="Backups">
          <LastBackup overview={overview} />
        </Section>
      )}
      <div class="beside">
        <Section title="Managers">
          <Managers overview={overview} />
          {cluster.failureTolerance !== undefined && (
            <p class="quiet">{capitalize(formatFailureTolerance(cluster.failureTolerance))}.</p>
          )}
        </Section>
        <Section title="Recent events">
          {events.length === 0 ? (
            <p class="quiet">None.</p>
          ) : (
            <EventList events={selectNews(events)} />
          )}
          <p class="quiet news">
            <a href={linkTo(['events'])}>More events</a>
          </p>
        </Section>
      </div>
      {seesWholeCluster && <Channels />}
    </>
  );
}

const Alerts = ({ overview: { alerts, cluster } }: { readonly overview: Overview }) =>
  alerts.length === 0 ? (
    <p>
      <State of="good">Nothing.</State> {pluralize(cluster.managers.length, 'manager')} and{' '}
      {pluralize(cluster.nodes.ready, 'node')} are healthy.
    </p>
  ) : (
    <ul class="alerts">
      {alerts.map(({ code, subject, level, text, about }) => (
        <li key={`${code} ${subject}`}>
          <State of={level === 'bad' ? 'failed' : 'warn'}>
            {level === 'bad' ? 'Problem' : 'Warning'}
          </State>
          <div>
            <p>
              <Advice text={text} /> {about !== null && <a href={`/${about}`}>See why</a>}
            </p>
            <Runbook code={code} />
          </div>
        </li>
      ))}
    </ul>
  );

function Figures({ overview: { cluster, finished, queues } }: { readonly overview: Overview }) {
  const { running, assigned } = cluster.tasks;
  const tasksIn = (state: string): string => linkTo(['tasks'], { state });

  const { paused } = queues.pending;
  const notes = {
    backlog: paused > 0 ? `due, ${count(paused)} paused` : 'due, not started',
    retrying: 'after a failure',
    delayed: 'due later',
    suspended: 'by their handlers',
    blocked: 'by other tasks',
  };
  // A condition says why a task waits. Each figure is a name, a note, a value and a link.
  const waiting = CONDITIONS.map(
    (condition): Figure => [
      capitalize(condition),
      notes[condition],
      count(countConditions(queues)[condition]),
      linkTo(['tasks'], toListFilter(condition)),
    ],
  );

  // The counts may cover less than an hour, for example if the manager has just started.
  const hour =
    finished.completeSince > finished.startAt
      ? `since ${formatTime(finished.completeSince)}`
      : 'in the last hour';
  const rows: Figure[] = [
    ['Running', 'now', count(running + assigned), tasksIn('running')],
    ...waiting,
    ['Succeeded', hour, count(sumOf(finished.succeeded)), tasksIn('succeeded')],
    ['Failed', hour, count(sumOf(finished.failed)), linkTo(['failures'], { since: '1h' })],
  ];
  return <FigureList rows={rows} />;
}

function UrgentQueues({ overview, role, scope, controlsQueues, refreshOverview }: ViewProps) {
  const { listed, total } = overview.queues;
  const aside = total > listed.length && (
    <>
      the {listed.length} most urgent of <a href={linkTo(['queues'])}>{count(total)} queues</a>
    </>
  );
  const canOperate = can({ role, scope, controlsQueues }, 'updateQueue');
  return (
    <Section title="Queues" aside={aside}>
      <QueueTable queues={listed} canOperate={canOperate} onChange={refreshOverview} />
    </Section>
  );
}

function formatNodeCounts(
  { ready, draining, lost }: Overview['cluster']['nodes'],
  { degraded = [], crashing = [] }: Overview['nodes'],
): string {
  let text = `${count(ready)} ready`;
  if (degraded.length > 0) text += ` (${count(degraded.length)} degraded)`;
  if (draining > 0) text += `, ${count(draining)} draining`;
  if (lost > 0) text += `, ${count(lost)} lost`;
  if (crashing.length > 0) text += `; ${count(crashing.length)} crashing`;
  return text;
}

function LastBackup({ overview: { at, cluster } }: { readonly overview: Overview }) {
  const store = cluster.backupStore;
  if (store === undefined)
    return (
      <p class="quiet">
        No store for backups is set. To keep backups off these machines, run{' '}
        <code>quorate backup store set s3://BUCKET/PREFIX</code>
      </p>
    );

  const place = <code>{formatStore(store)}</code>;
  if (store.isReadOnly) return <p>This cluster is an independent copy, and only reads {place}.</p>;
  if (store.last === null) return <p>No backup has reached {place} yet.</p>;
  return (
    <p>
      The last backup was made {duration(Math.max(0, at - store.last.createdAt))} ago, and is in{' '}
      {place}.
    </p>
  );
}

/** Raft's names for the two rounds of an election mean nothing to a user. */
const describeRole = (role: string): string =>
  role === 'preCandidate' || role === 'candidate' ? 'electing' : role;

function Managers({ overview: { managers, cluster } }: { readonly overview: Overview }) {
  // Only the leader knows each manager's lag, and for how long it has been disconnected
  // (`silentMs`). If a follower has answered, `managers` is null.
  const rows =
    managers?.map((manager) => ({
      ...manager,
      role: formatManagerRole(manager),
      log: formatManagerLog(manager),
    })) ?? cluster.managers.map(({ name, role }) => ({ name, role: describeRole(role), log: '' }));

  const columns: Column<(typeof rows)[number]>[] = [
    { title: 'Name', cell: ({ name }) => name },
    { title: 'Role', cell: ({ role }) => <State of={role} /> },
    { title: 'Log', class: 'number', cell: ({ log }) => log || '–' },
  ];
  return <Table columns={columns} rows={rows} keyOf={({ name }) => name} />;
}
