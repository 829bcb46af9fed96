/** The page of one service, with its rollout, instances and versions. */

import { useState } from 'preact/hooks';
import { listRouters } from '../../model/services/route.ts';
import { formatRelease } from '../../model/text/differences.ts';
import type { ServiceView } from '../../protocol/schemas/services.ts';
import { ConfirmButton } from '../components/action-button.tsx';
import { Ago, ErrorMessage, Section, State } from '../components/common.tsx';
import { FactList } from '../components/fact-list.tsx';
import { Form } from '../components/form.tsx';
import { Changes } from '../components/services/changes.tsx';
import { Deployments } from '../components/services/deployments.tsx';
import { History } from '../components/services/history.tsx';
import { Instances } from '../components/services/instances.tsx';
import { Probation } from '../components/services/probation.tsx';
import { Rollout } from '../components/services/rollout.tsx';
import { MemoryTrends, useUsage } from '../components/usage.tsx';
import { Volumes } from '../components/volumes.tsx';
import { useAction, useQuery } from '../hooks.ts';
import { can } from '../rights.ts';
import { linkTo } from '../router.ts';
import { count, formatDateTime } from '../text.ts';
import type { DetailProps } from '../view-props.ts';
import { createRequestId, write } from '../write.ts';

const POLL_MS = 2000;
const MAX_INSTANCES = 50;

interface Props {
  readonly service: ServiceView;
  readonly action: ReturnType<typeof useAction>;
}

export function Service({ id, role, scope }: DetailProps) {
  const params = { id };
  const query = { maxInstances: MAX_INSTANCES };
  const { response: service, error, refresh } = useQuery('getService', { params, query }, POLL_MS);
  const usage = useUsage({
    serviceId: id,
    limit: Math.min(1000, Math.max(MAX_INSTANCES, service?.counts.total ?? 0)),
  });
  const action = useAction(refresh);

  if (service === null || error?.code === 'serviceNotFound')
    return (
      <>
        <h1>{id}</h1>
        {error === null ? <p role="status">Loading…</p> : <ErrorMessage error={error} />}
      </>
    );

  const canChange = can({ role, scope }, 'scaleService') && service.state !== 'removing';
  const restart = () => write('restartService', { params, body: { requestId: createRequestId() } });

  return (
    <>
      <div class="title">
        <h1>{id}</h1>
        <State of={service.state} />
        {canChange && (
          <div class="buttons service-actions">
            {service.mode === 'replicated' && <Scale service={service} action={action} />}
            <ConfirmButton text="Restart" disabled={action.busy} act={() => action.run(restart)} />
          </div>
        )}
      </div>
      <ErrorMessage error={action.error} />
      <Rollout service={service} />
      {service.probation && <Probation {...service.probation} />}
      <Instances service={service} usage={usage?.tasks} showsNodes={scope === undefined} />
      <MemoryTrends tasks={usage?.tasks} />
      <Volumes
        filter={({ name }) => service.definition.volumes?.some((use) => use.name === name) === true}
        showsNodes={scope === undefined}
      />
      {service.application && <Deployments applications={[service.application]} />}
      <div class="beside service-beside">
        <History service={service} />
        <div>
          <Versions service={service} canChange={canChange} action={action} />
          <Details service={service} />
        </div>
      </div>
    </>
  );
}

/** Sets the number of replicas. Scaling to zero takes two clicks, and does not work with Enter. */
function Scale({ service: { id, counts, definition }, action }: Props) {
  // Null until the user types, so that the field follows the service's current number.
  const [typed, setTyped] = useState<string | null>(null);
  const replicas = typed === null || typed === '' ? counts.desired : Number(typed);
  const scale = (): void =>
    action.run(async () => {
      await write('scaleService', { params: { id }, body: { replicas } });
      setTyped(null);
    });
  const disabled = action.busy || replicas === counts.desired;

  return (
    <Form act={() => replicas > 0 && scale()} onInput={action.clearError}>
      <label>
        Replicas
        <input
          type="number"
          required
          min={0}
          max={definition.exclusive ? 1 : undefined}
          value={typed ?? counts.desired}
          onInput={(event) => setTyped(event.currentTarget.value)}
        />
      </label>
      {replicas === 0 && !disabled ? (
        <ConfirmButton text="Stop all" act={scale} />
      ) : (
        <button type="submit" disabled={disabled}>
          Scale
        </button>
      )}
    </Form>
  );
}

/** The tag of a version that is known to be of no use, or null. */
function findWarningTag(
  { version: current }: ServiceView,
  { number, neverStarted, hasFailed }: ServiceView['versions'][number],
): string | null {
  if (hasFailed) return 'failed';
  return number !== current && neverStarted ? 'abandoned' : null;
}

function Versions({ service, action, canChange }: Props & { readonly canChange: boolean }) {
  const { id, versions, version: current } = service;
  const newestFirst = versions
    .toReversed()
    .map((version) => ({ ...version, warning: findWarningTag(service, version) }));
  const rollOut = (version: number) =>
    write('rollbackService', { params: { id }, body: { version, requestId: createRequestId() } });

  return (
    <Section title="Versions">
      <ol class="service-versions">
        {newestFirst.map(({ number, createdAt, changes, healthy, warning, ...release }, index) => (
          <li key={number}>
            <div>
              <b>Version {number}</b> {number === current && <span class="tag">current</span>}
              {healthy > 0 && <span class="tag">serving</span>}
              {warning !== null && <span class="tag error">{warning}</span>}{' '}
              <small>
                <Ago at={createdAt} />
              </small>
              <code>{formatRelease(release)}</code>
            </div>
            {canChange && number !== current && !release.neverStarted && (
              <ConfirmButton
                text={
                  number < current && release.hasServed && warning === null
                    ? `Roll back to ${number}`
                    : `Roll out ${number} again`
                }
                disabled={action.busy}
                act={() => action.run(() => rollOut(number))}
              />
            )}
            <Changes changes={changes} previous={newestFirst[index + 1]?.number} />
          </li>
        ))}
      </ol>
    </Section>
  );
}

function describeHealthCheck(check: NonNullable<ServiceView['definition']['healthCheck']>): string {
  if (check.http !== undefined) return `GET ${check.http}`;
  if (check.command) return check.command.join(' ');
  return check.disable ? 'None' : 'TCP';
}

function Details({ service }: Pick<Props, 'service'>) {
  const { mode, queue, createdAt, failureCount, definition } = service;
  const { healthCheck, spreadBy, route, exclusive } = definition;
  return (
    <Section title="Details">
      <FactList
        facts={{
          Application: service.application,
          Mode: mode === 'global' ? 'one instance on each matching node' : exclusive && 'exclusive',
          Queue: <a href={linkTo(['queues', queue])}>{queue}</a>,
          'Health check': healthCheck && describeHealthCheck(healthCheck),
          'Spread by': spreadBy,
          Route:
            route &&
            listRouters(route)
              .map(({ rule }) => rule)
              .join(', '),
          Failures: `${count(failureCount)} in all`,
          Created: formatDateTime(createdAt),
        }}
      />
    </Section>
  );
}
