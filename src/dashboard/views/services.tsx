import { useState } from 'preact/hooks';
import { qualify } from '../../model/application.ts';
import { summarizeError } from '../../model/tasks/error-text.ts';
import type { ServiceSummary } from '../../protocol/schemas/services.ts';
import {
  describeProblem,
  formatHealthy,
  isDegradedAfterRollback,
} from '../../protocol/text/instances.ts';
import { Ago, ErrorMessage, PageLink, State } from '../components/common.tsx';
import { Field } from '../components/form.tsx';
import { Deployments } from '../components/services/deployments.tsx';
import { describeRollout } from '../components/services/rollout.tsx';
import { byApplication, type Column, Table } from '../components/table.tsx';
import { usageColumns, useUsage } from '../components/usage.tsx';
import { Volumes } from '../components/volumes.tsx';
import { useQuery } from '../hooks.ts';
import { count } from '../text.ts';
import type { ViewProps } from '../view-props.ts';

const POLL_MS = 3000;
const MAX_ROWS = 100;

/** Lower for a service that needs attention sooner. */
function rank({ state, blocked, rollout }: ServiceSummary): number {
  if (state === 'degraded') return 0;
  if (blocked !== null || rollout.failure !== null) return 1;
  if (state !== 'ready') return 2;
  return 3;
}

export function Services({ scope }: ViewProps) {
  const { response, error } = useQuery('listServices', {}, POLL_MS);
  // Only the totals of the services are needed, so ask for no single instances.
  const usage = useUsage({ kind: 'instance', limit: 0 });
  const [name, setName] = useState('');

  const all = response?.services ?? [];
  const matches = (text: string): boolean => text.toLowerCase().includes(name.trim().toLowerCase());
  const services = all
    .filter(({ application, id }) => matches(qualify(application, id)))
    .sort((a, b) => rank(a) - rank(b));
  const applications = new Set(services.flatMap(({ application }) => application || []));
  const scopeNote = scope === undefined ? '' : ' in your queues';

  return (
    <>
      <h1>Services</h1>
      <ErrorMessage error={error} />
      <div class="filter">
        <Field label="Name" placeholder="of a service or volume" value={name} onChange={setName} />
      </div>
      {response !== null && services.length === 0 && (
        <p class="quiet">
          {all.length > 0
            ? 'No such services.'
            : `No services${scopeNote} yet. Create them with quorate apply FILE.`}
        </p>
      )}
      <Table
        class="service-list stacked"
        columns={[...COLUMNS, ...usageColumns(usage?.services), ROLLOUT_COLUMN]}
        rows={services.slice(0, MAX_ROWS)}
        groupOf={byApplication(services)}
        keyOf={({ id }) => id}
      />
      {services.length > MAX_ROWS && (
        <p class="quiet">
          These are {MAX_ROWS} of {count(services.length)}, starting with the services that have
          problems. Find others by their name.
        </p>
      )}
      <Deployments applications={[...applications].sort()} />
      <Volumes
        filter={(volume) =>
          matches(qualify(volume.application, volume.name)) || matches(volume.nodeId)
        }
        showsNodes={scope === undefined}
      />
    </>
  );
}

const COLUMNS: Column<ServiceSummary>[] = [
  { title: 'Service', cell: ({ id }) => <PageLink page="services" id={id} /> },
  { title: 'State', cell: ({ state }) => <State of={state} /> },
  {
    title: 'Healthy',
    isLabelled: true,
    cell: ({ counts }) => formatHealthy(counts.healthy, counts.desired),
  },
  { title: 'Version', isLabelled: true, cell: ({ version }) => version },
];
const ROLLOUT_COLUMN: Column<ServiceSummary> = {
  title: 'Rollout',
  cellClass: 'full',
  cell: (service) => <Rollout service={service} />,
};

function Rollout({ service }: { readonly service: ServiceSummary }) {
  const { rollout, blocked, problems } = service;
  const problem = problems?.[0] && describeProblem(problems[0]);
  const failure = isDegradedAfterRollback(service) ? null : rollout.failure;
  const reason = blocked ?? problem ?? (failure && summarizeError(failure.reason));
  // A good version fails its first health checks too, while it starts.
  const isOnlyStarting = problems?.every(({ code }) => code === 'notHealthyYet') ?? true;
  const isBad = blocked !== null || failure !== null || !isOnlyStarting;
  return (
    <>
      <span class={isBad ? 'error' : undefined}>{describeRollout(service)}</span>{' '}
      <small>
        {service.state === 'degraded' && 'last rollout '}
        <Ago at={rollout.failure?.at ?? rollout.startedAt} />
      </small>
      {reason !== null && <p class="quiet">{reason}</p>}
    </>
  );
}
