import { isPreflightId } from '../../../model/tasks/kind.ts';
import { pluralize } from '../../../model/text/counts.ts';
import type {
  InstanceProblem,
  ServiceSummary,
  ServiceView,
} from '../../../protocol/schemas/services.ts';
import {
  formatHealthy,
  isDegradedAfterRollback,
  PROBLEM_TEXTS,
} from '../../../protocol/text/instances.ts';
import { describeProbationWait } from '../../../protocol/text/probation.ts';
import { linkTo } from '../../router.ts';
import { clusterNow, count, duration, stripColours } from '../../text.ts';
import { Advice, Ago, TaskLink } from '../common.tsx';
import { ErrorView } from '../error-view.tsx';
import { Progress } from '../workflows/progress.tsx';

const isRollingOut = ({ rollout }: ServiceView): boolean =>
  rollout.state === 'progressing' || rollout.state === 'rollingBack';

const hasFailingInstances = (service: ServiceView): boolean =>
  service.state === 'degraded' || (isRollingOut(service) && service.rollout.failures > 0);

/** The CSS class that gives the section its colour. */
function getTone(service: ServiceView): string {
  if (service.rollout.failure !== null || hasFailingInstances(service)) return 'bad';
  if (service.blocked !== null || service.problems !== undefined) return 'warn';
  return isRollingOut(service) ? '' : 'good';
}

/** The progress of the latest rollout, and why it is stuck or has failed. */
export function Rollout({ service }: { readonly service: ServiceView }) {
  const { rollout, blocked, instances } = service;
  // If the rollout's failure is shown, it must not be shown again as a problem.
  const problems = service.problems?.filter(
    ({ code, instanceId }) => code !== 'failed' || instanceId !== rollout.failure?.instanceId,
  );
  const waiting = instances.find(({ state }) => state === 'pending');
  const probationWait = describeProbationWait(service.probation);

  return (
    <section class={`callout service-rollout ${getTone(service)}`} aria-label="Rollout">
      <h2>
        {describeRollout(service)}{' '}
        <small>
          rollout started <Ago at={rollout.startedAt} />
        </small>
      </h2>
      <HealthyInstances service={service} />
      {blocked !== null && (
        <p>
          <b>Reason:</b> <Advice text={blocked} />.{' '}
          {waiting !== undefined && <a href={linkTo(['tasks', waiting.id])}>Show why it waits</a>}
        </p>
      )}
      {probationWait !== null && <p>The rollout is {probationWait}.</p>}
      {service.warnings?.map(({ text }) => (
        <p key={text}>
          <b>Warning:</b> {text}.
        </p>
      ))}
      {problems?.map((problem) => (
        <Problem key={problem.code} problem={problem} />
      ))}
      <RolloutFailure service={service} />
    </section>
  );
}

function Problem({ problem }: { readonly problem: InstanceProblem }) {
  const { code, instanceId, version, at, reason } = problem;
  if (code === 'failed') return <Failure failure={problem} />;
  return (
    <p>
      Instance <TaskLink id={instanceId} /> of version {version} {PROBLEM_TEXTS[code]} (for{' '}
      {duration(clusterNow() - at)}): {reason}
    </p>
  );
}

/** Why the rollout has failed, or the latest failure that counts against it. */
function RolloutFailure({ service }: { readonly service: ServiceView }) {
  const { version, rollout, failures, problems } = service;
  const { failure } = rollout;
  if (failure === null) {
    const latest = failures.findLast((one) => one.version === version);
    const isShown = problems?.some(({ code }) => code === 'failed');
    const counts = isRollingOut(service) && rollout.failures > 0;
    return latest !== undefined && counts && !isShown ? <Failure failure={latest} /> : null;
  }

  const details = (
    <>
      <Failure
        failure={failure}
        earlierFailures={rollout.failures - 1}
        isBeforeRolloutTask={failure.instanceId === service.beforeRolloutTaskId}
      />
      {failure.instanceId !== null && <Output text={failure.output} />}
    </>
  );
  if (!isDegradedAfterRollback(service)) return details;
  return (
    <details>
      <summary>Why version {failure.version} had failed</summary>
      {details}
    </details>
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
        Healthy instances of version {service.version}: {formatHealthy(updated, desired)}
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
export function describeRollout(service: ServiceSummary): string {
  const { state, counts, rollout, version, blocked, held } = service;
  if (state === 'degraded' && (rollout.state === 'complete' || rollout.state === 'rolledBack'))
    return `Version ${version} is ${counts.healthy === 0 ? 'down' : 'degraded'}`;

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
