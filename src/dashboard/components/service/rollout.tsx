import { isPreflightId } from '../../../model/kind.js';
import type { ServiceView } from '../../../protocol/schemas/services.js';
import { linkTo } from '../../router.js';
import { count, pluralize, stripColours } from '../../text.js';
import { Ago, TaskLink } from '../common.js';
import { ErrorView } from '../error-view.js';
import { Progress } from '../workflow/progress.js';
import { describeRollout } from './status.js';

/** The progress of the latest rollout, and why it is stuck or has failed. */
export function Rollout({ service }: { readonly service: ServiceView }) {
  const { rollout, counts, version, blocked, failures } = service;
  const { desired, updated, healthy } = counts;

  const isRunning = rollout.state === 'progressing' || rollout.state === 'rollingBack';
  const isTroubled = service.state === 'degraded' || (isRunning && rollout.failures > 0);
  const latest = rollout.failure === null && isTroubled ? failures.at(-1) : undefined;
  const unchecked = service.instances.find(
    ({ state, message }) => state !== 'healthy' && message !== null,
  );
  const waiting = service.instances.find(({ state }) => state === 'pending');

  const tone =
    rollout.failure !== null || isTroubled
      ? 'bad'
      : blocked !== null
        ? 'warn'
        : isRunning
          ? ''
          : 'good';

  return (
    <section class={`callout service-rollout ${tone}`} aria-label="Rollout">
      <h2>
        {describeRollout(service)}{' '}
        <small>
          started <Ago at={rollout.startedAt} />
        </small>
      </h2>
      <div class="flow-summary">
        {(isRunning || updated < desired) && (
          <Progress
            counts={{
              succeeded: Math.min(updated, desired),
              pending: Math.max(0, desired - updated),
            }}
          />
        )}
        <p>
          {count(updated)} of {pluralize(desired, 'instance')} of version {version}{' '}
          {updated === 1 ? 'is' : 'are'} healthy
          {healthy > updated && `, and ${count(healthy - updated)} of other versions`}.
        </p>
      </div>
      {blocked !== null && (
        <p>
          <b>Reason:</b> {blocked}.{' '}
          {waiting !== undefined && <a href={linkTo(['tasks', waiting.id])}>Show why it waits</a>}
        </p>
      )}
      {service.warnings?.map(({ text }) => (
        <p key={text}>
          <b>Warning:</b> {text}.
        </p>
      ))}
      {unchecked !== undefined && (
        <p>
          The health check of <TaskLink id={unchecked.id} /> fails: {unchecked.message}
        </p>
      )}
      {latest !== undefined && <Failure failure={latest} />}
      {rollout.failure !== null && (
        <>
          <Failure
            failure={rollout.failure}
            earlier={rollout.failures - 1}
            isTask={rollout.failure.instanceId === service.beforeRolloutTaskId}
          />
          {rollout.failure.instanceId !== null && <Output text={rollout.failure.output} />}
        </>
      )}
    </section>
  );
}

const Failure = ({
  failure: { instanceId, version, nodeId, at, reason },
  earlier = 0,
  isTask = false,
}: {
  readonly failure: Omit<NonNullable<ServiceView['rollout']['failure']>, 'output'>;
  readonly earlier?: number;
  readonly isTask?: boolean;
}) => (
  <div>
    <p>
      {instanceId === null ? (
        'The rollout'
      ) : (
        <>
          {isTask || isPreflightId(instanceId) ? 'Task' : 'Instance'} <TaskLink id={instanceId} />
        </>
      )}{' '}
      of version {version} failed <Ago at={at} />
      {nodeId !== null && ` on ${nodeId}`}
      {earlier > 0 && `, after ${pluralize(earlier, 'other')}`}:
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
