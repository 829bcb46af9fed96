import type { InstanceView, ServiceView } from '../../../protocol/schemas/services.js';
import { linkTo } from '../../router.js';
import { clusterNow, count, duration } from '../../text.js';
import { NodeLink, Section, State } from '../common.js';

const listAddresses = ({ host, ports }: InstanceView): string[] =>
  Object.entries(ports).map(
    ([name, port]) => `${name} ${host?.includes(':') ? `[${host}]` : host}:${port}`,
  );

export function Instances({
  service: { id, instances, counts },
  showsNodes,
}: {
  readonly service: ServiceView;
  readonly showsNodes: boolean;
}) {
  return (
    <Section
      title="Instances"
      aside={`${count(counts.healthy)} of ${count(counts.desired)} healthy`}
    >
      {instances.length === 0 ? (
        <p class="quiet">None.</p>
      ) : (
        <table class="service-instances stacked">
          <thead>
            <tr>
              <th>Instance</th>
              <th>Health</th>
              <th>Version</th>
              <th>Restarts</th>
              <th>Node</th>
              <th>Address</th>
              <th>Age</th>
              <th class="number">Output</th>
            </tr>
          </thead>
          <tbody>
            {instances.map((each) => (
              <Row key={each.id} instance={each} showsNodes={showsNodes} />
            ))}
          </tbody>
        </table>
      )}
      {counts.total > instances.length && (
        <p class="quiet">
          These are {instances.length} of {count(counts.total)}, with those that are not healthy
          first. <a href={linkTo(['tasks'], { serviceId: id })}>Show all as tasks</a>
        </p>
      )}
    </Section>
  );
}

function Row({
  instance,
  showsNodes,
}: {
  readonly instance: InstanceView;
  readonly showsNodes: boolean;
}) {
  const { id, state, version, restarts, nodeId, message, createdAt, restartAt } = instance;
  const note = restartAt === null ? message : `replaced in ${duration(restartAt - clusterNow())}`;
  return (
    <tr>
      <th scope="row" class="id">
        {id}
      </th>
      <td>
        <State of={state} /> {note !== null && <small>{note}</small>}
      </td>
      <td data-label="Version">{version}</td>
      <td data-label="Restarts">{restarts}</td>
      <td class="full" data-label="Node">
        <NodeLink id={nodeId} isLinked={showsNodes} />
      </td>
      <td class="full" data-label="Address">
        <code>{listAddresses(instance).join(', ') || '–'}</code>
      </td>
      <td data-label="Age">{duration(clusterNow() - createdAt)}</td>
      <td class="number">
        <a href={linkTo(['tasks', id])} aria-label={`Logs of ${id}`}>
          Logs
        </a>
      </td>
    </tr>
  );
}
