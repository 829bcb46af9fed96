import { formatExactDuration } from '../../../model/durations.js';
import { formatOptions } from '../../../model/options/option.js';
import { QUEUE_ROWS } from '../../../model/options/queue.js';
import { isFull, type PendingReason, type RateLimit } from '../../../model/queue.js';
import { isQuota, SPENT_QUOTA_ADVICE } from '../../../model/rate.js';
import { listReasons, PENDING_CONDITIONS } from '../../../model/task-condition.js';
import type { Bottleneck, QueueView } from '../../../protocol/schemas/queues.js';
import { formatReason } from '../../conditions.js';
import { linkTo } from '../../router.js';
import { capitalize, count, duration, formatDateTime, pluralize } from '../../text.js';
import { Ago, Section } from '../common.js';

const REMEDIES: { readonly [Code in Bottleneck['code']]: string } = {
  clusterPaused: 'No task starts until the cluster is resumed.',
  paused: 'No task starts until the queue is resumed.',
  postponed: 'To end the postponement early, resume the queue.',
  concurrency:
    'More workers would not help. To run more tasks at once, raise the concurrency limit.',
  rateLimit: 'More workers would not help. To start tasks faster, raise the rate limit.',
  halted: 'Retry that task, or continue without it: quorate queues resume QUEUE --after TASK.',
  ordered: 'A slow or delayed task holds up the later tasks in the same group.',
  perGroup:
    'More workers would not help. The list of groups below shows who is held back, and by which tasks. If those tasks hang, cancel them or give them a timeout. If they are healthy, a higher limit for each group would help.',
  capacity:
    'More workers would help. You can also give this queue a higher weight than the other queues.',
  nodeSlowed: 'Open the page of the slowed node to see its errors.',
  noSuchNode: 'Open a pending task to see what the nodes are missing.',
};

/** A warning that is shown only if nearly all attempts in the queue are failing. */
export const Failing = ({ queue: { name, failingSince } }: { readonly queue: QueueView }) =>
  failingSince === undefined ? null : (
    <Section title="Nearly all attempts are failing">
      <p>
        The failures began <Ago at={failingSince} />.{' '}
        <a href={linkTo(['failures'], { queue: name })}>Show the errors</a>
      </p>
    </Section>
  );

/** Why tasks wait, and what would help. Nothing if the queue keeps up. */
export function Cause({
  queue,
  seesNodes,
}: {
  readonly queue: QueueView;
  readonly seesNodes: boolean;
}) {
  const { name, bottleneck, backlog, oldestDueAgeMs, settings } = queue;
  if (bottleneck == null && !isFull(queue)) return null;

  const spentUntil = bottleneck?.quotaSpentUntil;
  const rate =
    bottleneck?.code === 'rateLimit' && spentUntil === undefined ? settings.rateLimit : null;
  return (
    <Section title="Why tasks wait">
      {bottleneck != null && (
        <p>
          <b class="sentence">{bottleneck.detail}.</b>{' '}
          {backlog > 0 &&
            `${pluralize(backlog, 'task is', 'tasks are')} due, and the longest wait is ${duration(oldestDueAgeMs)}. `}
          {rate !== null &&
            `At this rate the last of them starts in about ${duration((backlog * rate.per) / rate.max)}. `}
          {REMEDIES[bottleneck.code]}{' '}
          {spentUntil !== undefined &&
            `The quota is spent until ${formatDateTime(spentUntil)}. ${SPENT_QUOTA_ADVICE} `}
          {bottleneck.code === 'perGroup' &&
            isQuota(settings.perGroup.rateLimit) &&
            `Open a task to see whether its group has spent its quota, and until when. ${SPENT_QUOTA_ADVICE} `}
          {['capacity', 'nodeSlowed'].includes(bottleneck.code) && seesNodes ? (
            <a href={linkTo(['nodes'])}>Show the nodes</a>
          ) : (
            backlog > 0 && (
              <a
                href={linkTo(['tasks'], {
                  queue: name,
                  state: 'pending',
                  pendingReason: 'backlog',
                })}
              >
                Show the tasks
              </a>
            )
          )}
        </p>
      )}
      {isFull(queue) && (
        <p>
          <b>The queue is full.</b> It rejects submits while it has{' '}
          {pluralize(settings.maxPending ?? 0, 'pending task')} or more.
        </p>
      )}
    </Section>
  );
}

const LATER_STATES = ['assigned', 'running', 'succeeded', 'failed', 'cancelled'] as const;

export function TaskCounts({ queue }: { readonly queue: QueueView }) {
  const { name, counts, bottleneck } = queue;
  const { limit, capacity } = queue.pendingReasons;
  // At the moment when the rate limit allows a start, the manager reports all tasks as waiting for
  // capacity. Count them as held by the limit, which is the real cause.
  const pendingReasons =
    bottleneck?.code === 'rateLimit'
      ? { ...queue.pendingReasons, limit: limit + capacity, capacity: 0 }
      : queue.pendingReasons;

  const row = (label: string, tasks: number, state: string, pendingReason?: PendingReason) => (
    <tr key={label} class={pendingReason && 'part'}>
      <th scope="row">
        <a href={linkTo(['tasks'], { queue: name, state, pendingReason })}>{label}</a>
      </th>
      <td class="number">{count(tasks)}</td>
    </tr>
  );
  const reasons = PENDING_CONDITIONS.flatMap(listReasons).filter(
    (reason) => pendingReasons[reason] > 0,
  );

  return (
    <Section title="Tasks" aside="finished tasks are counted until they are deleted">
      <table>
        <tbody>
          {row('Pending', counts.pending, 'pending')}
          {reasons.map((reason) =>
            row(capitalize(formatReason(reason)), pendingReasons[reason], 'pending', reason),
          )}
          {LATER_STATES.map((state) => row(capitalize(state), counts[state], state))}
        </tbody>
      </table>
    </Section>
  );
}

const formatLimit = (max: number | null): string => (max === null ? 'no limit' : count(max));
const formatRate = (rate: RateLimit | null): string =>
  rate === null
    ? 'no limit'
    : `${count(rate.max)} per ${formatExactDuration(rate.per)}${rate.burst === null ? '' : `, burst ${count(rate.burst)}`}`;

export function Settings({ queue: { settings } }: { readonly queue: QueueView }) {
  const {
    concurrency,
    rateLimit,
    perGroup,
    ordered,
    maxPending,
    weight,
    retention: kept,
    defaults: usual,
    ...others
  } = settings;

  const retention = Object.entries(kept).flatMap(([outcome, ms]) =>
    ms === null ? [] : `${outcome} ${formatExactDuration(ms)}`,
  );
  const defaults = Object.entries(usual).map(
    ([option, value]) => `${option} ${JSON.stringify(value)}`,
  );

  const rows = {
    Concurrency: formatLimit(concurrency),
    Rate: formatRate(rateLimit),
    'Concurrency of a group': ordered
      ? 'one at a time, in order'
      : formatLimit(perGroup.concurrency),
    'Rate of a group': formatRate(perGroup.rateLimit),
    'Max pending': formatLimit(maxPending),
    Weight: String(weight),
    Retention: retention.join(', ') || 'the default of the cluster',
    'Task defaults': defaults.join(', ') || 'none',
    ...Object.fromEntries(
      formatOptions(QUEUE_ROWS, others, formatDateTime).map(([label, text]) => [
        capitalize(label),
        text,
      ]),
    ),
  };

  return (
    <Section title="Settings">
      <table class="queue-settings">
        <tbody>
          {Object.entries(rows).map(([name, value]) => (
            <tr key={name}>
              <th scope="row">{name}</th>
              <td>{value}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </Section>
  );
}
