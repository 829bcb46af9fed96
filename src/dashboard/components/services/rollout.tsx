import { isPreflightId } from '../../../model/tasks/kind.ts';
import { pluralize } from '../../../model/text/counts.ts';
import type { ServiceSummary, ServiceView } from '../../../protocol/schemas/services.ts';
import { describeProbationWait } from '../../../protocol/text/probation.ts';
import { linkTo } from '../../router.ts';
import { count, stripColours } from '../../text.ts';
import { Ago, TaskLink } from '../common.tsx';
import { ErrorView } from '../error-view.tsx';
import { Progress } from '../workflows/progress.tsx';

const isRollingOut = ({ rollout }: ServiceView): boolean =>
  rollout.state === 'progressing' || rollout.state === 'rollingBack';

const hasFailingInstances = (service: ServiceView): boolean =>
  service.state === 'degraded' || (isRollingOut(service) && service.rollout.failures > 0);

/** The CSS class that gives the section its colour. */
function getTone(service: ServiceView): string {
  if (service.rollout.failure !== null || hasFailingInstances(service)) return 'bad';
  if (service.blocked !== null) return 'warn';
  return isRollingOut(service) ? '' : 'good';
}

/** The progress of the latest rollout, and why it is stuck or has failed. */
export function Rollout({ service }: { readonly service: ServiceView }) {
  const { rollout, blocked, failures, instances } = service;

  // If the whole rollout has failed, its failure is shown instead of the latest failure.
  const showsLatestFailure = rollout.failure === null && hasFailingInstances(service);
  const latestFailure = showsLatestFailure ? failures.at(-1) : undefined;
  const unhealthy = instances.find(({ state, message }) => state !== 'healthy' && message !== null);
  const waiting = instances.find(({ state }) => state === 'pending');
  const probationWait = describeProbationWait(service.probation);

  return (
    <section class={`callout service-rollout ${getTone(service)}`} aria-label="Rollout">
      <h2>
        {describeRollout(service)}{' '}
        <small>
          started <Ago at={rollout.startedAt} />
        </small>
      </h2>
      <HealthyInstances service={service} />
      {blocked !== null && (
        <p>
          <b>Reason:</b> {blocked}.{' '}
          {waiting !== undefined && <a href={linkTo(['tasks', waiting.id])}>Show why it waits</a>}
        </p>
      )}
      {probationWait !== null && <p>The rollout is {probationWait}.</p>}
      {service.warnings?.map(({ text }) => (
        <p key={text}>
          <b>Warning:</b> {text}.
        </p>
      ))}
      {unhealthy !== undefined && (
        <p>
          The health check of <TaskLink id={unhealthy.id} /> fails: {unhealthy.message}
        </p>
      )}
      {latestFailure !== undefined && <Failure failure={latestFailure} />}
      {rollout.failure !== null && (
        <>
          <Failure
            failure={rollout.failure}
            earlierFailures={rollout.failures - 1}
            isBeforeRolloutTask={rollout.failure.instanceId === service.beforeRolloutTaskId}
          />
          {rollout.failure.instanceId !== null && <Output text={rollout.failure.output} />}
        </>
      )}
    </section>
  );
}

function HealthyInstances({ service }: { readonly service: ServiceView }) {
  const { desired, updated, healthy } = service.counts;
  // `updated` counts the healthy instances of the new version. The bar is made for the tasks of a
  // workflow, so those instances are drawn as succeeded tasks.
  const counts = { succeeded: Math.min(updated, desired), pending: Math.max(0, desired - updated) };
  return (
    <div class="flow-summary">
      {(isRollingOut(service) || updated < desired) && <Progress counts={counts} />}
      <p>
        {count(updated)} of {pluralize(desired, 'instance')} of version {service.version}{' '}
        {updated === 1 ? 'is' : 'are'} healthy
        {healthy > updated && `, and ${count(healthy - updated)} of other versions`}.
        {service.counts.unregistered !== undefined &&
          ' The rollout is waiting for a new worker to register.'}
      </p>
    </div>
  );
}

const Failure = ({
  failure: { instanceId, version, nodeId, at, reason },
  earlierFailures = 0,
  isBeforeRolloutTask = false,
}: {
  readonly failure: Omit<NonNullable<ServiceView['rollout']['failure']>, 'output'>;
  readonly earlierFailures?: number;
  readonly isBeforeRolloutTask?: boolean;
}) => (
  <div>
    <p>
      {instanceId === null ? (
        'The rollout'
      ) : (
        <>
          {isBeforeRolloutTask || isPreflightId(instanceId) ? 'Task' : 'Instance'}{' '}
          <TaskLink id={instanceId} />
        </>
      )}{' '}
      of version {version} failed <Ago at={at} />
      {nodeId !== null && ` on ${nodeId}`}
      {earlierFailures > 0 && `, after ${pluralize(earlierFailures, 'other')}`}:
    </p>
    <ErrorView error={reason} />
  </div>
);

const Output = ({ text }: { readonly text: string }) =>
  text.trim() === '' ? (
    <p class="quiet">It printed nothing.</p>
  ) : (
    <figure>
      <figcaption class="quiet">Its last output</figcaption>
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the arrow keys scroll it */}
      <pre tabIndex={0}>{stripColours(text).trimEnd()}</pre>
    </figure>
  );

/** The latest rollout in a few words. */
export function describeRollout({ rollout, version, blocked, held }: ServiceSummary): string {
  // `blocked` says why the rollout makes no progress. That is expected while the version is `held`,
  // for example until its dependencies are ready.
  const obstructed = held ? 'Waiting to roll out' : 'Stuck rolling out';
  const failed = `Version ${rollout.failure?.version ?? version} failed`;
  return {
    progressing: `${blocked === null ? 'Rolling out' : obstructed} version ${version}`,
    complete: `Version ${version} is rolled out`,
    rollingBack: `${failed}, rolling back to version ${version}`,
    rolledBack: `${failed} and was rolled back`,
    failed: `${failed}, and cannot be rolled back`,
  }[rollout.state];
}
