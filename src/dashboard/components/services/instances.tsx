import type { InstanceView, ServiceView } from '../../../protocol/schemas/services.ts';
import type { TaskUsage } from '../../../protocol/schemas/usage.ts';
import { formatHealthy, listAddresses } from '../../../protocol/text/instances.ts';
import { linkTo } from '../../router.ts';
import { clusterNow, count, duration } from '../../text.ts';
import { Section, State } from '../common.tsx';
import { type Column, nodeColumn, Table } from '../table.tsx';
import { usageColumns } from '../usage.tsx';

export function Instances({
  service: { id, instances, counts },
  usage,
  showsNodes,
}: {
  readonly service: ServiceView;
  readonly usage: readonly TaskUsage[] | undefined;
  readonly showsNodes: boolean;
}) {
  return (
    <Section title="Instances" aside={`${formatHealthy(counts.healthy, counts.desired)} healthy`}>
      {instances.length === 0 && <p class="quiet">None.</p>}
      <Table
        class="service-instances stacked"
        columns={listColumns(showsNodes, usage)}
        rows={instances}
        keyOf={({ id }) => id}
      />
      {counts.total > instances.length && (
        <p class="quiet">
          These are {instances.length} of {count(counts.total)}, starting with the instances that
          are not healthy. <a href={linkTo(['tasks'], { serviceId: id })}>Show all as tasks</a>
        </p>
      )}
    </Section>
  );
}

function Health({ state, draining, message, restartAt }: InstanceView) {
  const note = restartAt === null ? message : `replaced in ${duration(restartAt - clusterNow())}`;
  return (
    <>
      <State of={draining ? 'draining' : state} /> {note !== null && <small>{note}</small>}
    </>
  );
}

const listColumns = (
  showsNodes: boolean,
  usage: readonly TaskUsage[] | undefined,
): Column<InstanceView>[] => [
  { title: 'Instance', cellClass: 'id', cell: ({ id }) => id },
  { title: 'Health', cell: (instance) => <Health {...instance} /> },
  { title: 'Version', isLabelled: true, cell: ({ version }) => version },
  { title: 'Restarts', isLabelled: true, cell: ({ restarts }) => restarts },
  ...usageColumns(usage),
  nodeColumn(showsNodes),
  {
    title: 'Address',
    cellClass: 'full',
    isLabelled: true,
    cell: (instance) => <code>{listAddresses(instance, ' ').join(', ') || '–'}</code>,
  },
  { title: 'Age', isLabelled: true, cell: ({ createdAt }) => duration(clusterNow() - createdAt) },
  {
    title: 'Output',
    class: 'number',
    cell: ({ id }) => (
      <a href={linkTo(['tasks', id])} aria-label={`Logs of ${id}`}>
        Logs
      </a>
    ),
  },
];
