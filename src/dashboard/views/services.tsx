import { useState } from 'preact/hooks';
import { summarizeError } from '../../model/error-text.js';
import type { ServiceSummary } from '../../protocol/schemas/services.js';
import { Ago, ErrorMessage, State } from '../components/common.js';
import { describeRollout } from '../components/service/status.js';
import { Field } from '../components/form.js';
import { Volumes } from '../components/volumes.js';
import { useQuery } from '../hooks.js';
import { linkTo } from '../router.js';
import { count } from '../text.js';
import type { ViewProps } from '../view-props.js';

const POLL_MS = 3000;
const MAX_ROWS = 100;

/** Lower for a service that needs attention sooner. */
const rank = ({ state, blocked, rollout }: ServiceSummary): number =>
  state === 'degraded'
    ? 0
    : blocked !== null || rollout.failure !== null
      ? 1
      : state === 'ready'
        ? 3
        : 2;

export function Services({ scope }: ViewProps) {
  const { response, error } = useQuery('listServices', {}, POLL_MS);
  const [name, setName] = useState('');
  const all = response?.services ?? [];
  const matches = (text: string): boolean => text.toLowerCase().includes(name.trim().toLowerCase());
  const services = all.filter(({ id }) => matches(id)).sort((a, b) => rank(a) - rank(b));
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
            : `No services${scope === undefined ? '' : ' in your queues'} yet. Create them with quorate apply FILE.`}
        </p>
      )}
      {services.length > 0 && (
        <table class="service-list stacked">
          <thead>
            <tr>
              <th>Service</th>
              <th>State</th>
              <th>Healthy</th>
              <th>Version</th>
              <th>Rollout</th>
            </tr>
          </thead>
          <tbody>
            {services.slice(0, MAX_ROWS).map((service) => (
              <Row key={service.id} service={service} />
            ))}
          </tbody>
        </table>
      )}
      {services.length > MAX_ROWS && (
        <p class="quiet">
          These are {MAX_ROWS} of {count(services.length)}, with those in trouble first. Find others
          by their name.
        </p>
      )}
      <Volumes
        filter={(volume) => matches(volume.name) || matches(volume.nodeId)}
        showsNodes={scope === undefined}
      />
    </>
  );
}

function Row({ service }: { readonly service: ServiceSummary }) {
  const { id, state, counts, version, rollout, blocked } = service;
  const reason = blocked ?? (rollout.failure && summarizeError(rollout.failure.reason));
  return (
    <tr>
      <th scope="row">
        <a href={linkTo(['services', id])}>{id}</a>
      </th>
      <td>
        <State of={state} />
      </td>
      <td data-label="Healthy">
        {count(counts.healthy)} of {count(counts.desired)}
      </td>
      <td data-label="Version">{version}</td>
      <td class="full">
        <span class={reason === null ? undefined : 'error'}>{describeRollout(service)}</span>{' '}
        <small>
          <Ago at={rollout.failure?.at ?? rollout.startedAt} />
        </small>
        {reason !== null && <p class="quiet">{reason}</p>}
      </td>
    </tr>
  );
}
