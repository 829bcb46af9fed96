/** The sections of a queue's page that explain its problems, counts and settings. */

import { formatOptions } from '../../../model/options/option.ts';
import { QUEUE_ROWS } from '../../../model/options/queue.ts';
import { isFull, type PendingReason, type RateLimit } from '../../../model/queue.ts';
import { isQuota, SPENT_QUOTA_ADVICE } from '../../../model/queues/rate-limit.ts';
import { listReasons, PENDING_CONDITIONS } from '../../../model/tasks/condition.ts';
import { pluralize } from '../../../model/text/counts.ts';
import { formatExactDuration } from '../../../model/text/durations.ts';
import type { Bottleneck, QueueView, StarvedBy } from '../../../protocol/schemas/queues.ts';
import { formatStarvation } from '../../../protocol/text/queues.ts';
import { formatReason } from '../../conditions.ts';
import { linkTo } from '../../router.ts';
import { capitalize, count, duration, formatDateTime } from '../../text.ts';
import { Ago, Section } from '../common.tsx';

const REMEDIES: { readonly [Code in Bottleneck['code']]: string } = {
  clusterPaused: 'No task starts until the cluster is resumed.',
  paused: 'No task starts until the queue is resumed.',
  postponed: 'To end the postponement early, resume the queue.',
  concurrency:
    'More workers would not help. To run more tasks at once, raise the concurrency limit.',
  rateLimit: 'More workers would not help. To start tasks faster, raise the rate limit.',
  halted: 'Retry that task, or continue without it: quorate queues resume QUEUE --after TASK.',
  groupPaused: 'To let those tasks start, resume the group in the list of groups below.',
  ordered: 'A slow or delayed task holds up the later tasks in the same group.',
  perGroup:
    'More workers would not help. The list of groups below shows who is held back, and by which tasks. If those tasks hang, cancel them or give them a timeout. If they are healthy, a higher limit for each group would help.',
  groupLimits:
    'More workers would not help. To start more of its tasks, raise the limits of that group in the list of groups below.',
  groupPostponed: 'To end the postponement early, resume the queue.',
  handlerConcurrency:
    'Larger workers would not help. Raise the concurrency of the handler in its code, or start more workers.',
  capacity:
    'More workers would help. A higher weight gives this queue more of the slots that become free. If long tasks of another queue hold the slots, limit that queue instead.',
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

export interface QueueProps {
  readonly queue: QueueView;
  readonly seesNodes: boolean;
}

/** Why tasks wait, and what would help. Nothing if the queue keeps up. */
export function Cause({ queue, seesNodes }: QueueProps) {
  const { bottleneck, settings } = queue;
  if (bottleneck == null && !isFull(queue)) return null;

  return (
    <Section title="Why tasks wait">
      {bottleneck != null && (
        <BottleneckAdvice queue={queue} bottleneck={bottleneck} seesNodes={seesNodes} />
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

function BottleneckAdvice({
  queue: { name, backlog, oldestDueAgeMs, settings },
  bottleneck: { code, detail, limitedBy, quotaSpentUntil, starvedBy },
  seesNodes,
}: QueueProps & { readonly bottleneck: Bottleneck }) {
  const isQuotaSpent = quotaSpentUntil !== undefined;
  const mayGroupQuotaBeSpent =
    code === 'perGroup' && limitedBy === undefined && isQuota(settings.perGroup.rateLimit);
  const isOwnRate = code === 'rateLimit' && limitedBy === undefined;
  const rate = isOwnRate && !isQuotaSpent ? settings.rateLimit : null;
  // The limit allows `max` starts in `per` milliseconds.
  const lastStartsInMs = rate === null ? null : (backlog * rate.per) / rate.max;

  const longestWait =
    code === 'groupPaused' ? '' : `, and the longest wait is ${duration(oldestDueAgeMs)}`;
  const isCausedByNodes = (code === 'capacity' && !starvedBy) || code === 'nodeSlowed';
  const backlogAddress = linkTo(['tasks'], {
    queue: name,
    state: 'backlog',
  });
  const tasksLink = backlog > 0 && <a href={backlogAddress}>Show the tasks</a>;

  return (
    <p>
      <b class="sentence">{detail}.</b>{' '}
      {backlog > 0 && `${pluralize(backlog, 'task is', 'tasks are')} due${longestWait}. `}
      {lastStartsInMs !== null &&
        `At this rate the last of them starts in about ${duration(lastStartsInMs)}. `}
      {starvedBy === undefined ? REMEDIES[code] : <Starvation starvedBy={starvedBy} />}{' '}
      {limitedBy !== undefined && (
        <>
          You can do that on{' '}
          <a href={linkTo(['queues', limitedBy])}>the page of queue {limitedBy}</a>.{' '}
        </>
      )}
      {isQuotaSpent &&
        `The quota is spent until ${formatDateTime(quotaSpentUntil)}. ${SPENT_QUOTA_ADVICE} `}
      {mayGroupQuotaBeSpent &&
        `Open a task to see whether its group has spent its quota, and until when. ${SPENT_QUOTA_ADVICE} `}
      {isCausedByNodes && seesNodes ? <a href={linkTo(['nodes'])}>Show the nodes</a> : tasksLink}
    </p>
  );
}

/** The page of the other queue has the button that sets the advised limit. */
const Starvation = ({ starvedBy }: { readonly starvedBy: StarvedBy }) => (
  <>
    {formatStarvation(starvedBy)}
    <br />
    <a href={linkTo(['queues', starvedBy.queue])}>Open queue {starvedBy.queue}</a> ·
  </>
);

const LATER_STATES = ['assigned', 'running', 'succeeded', 'failed', 'cancelled'] as const;

export function TaskCounts({ queue }: { readonly queue: QueueView }) {
  const { name, counts, pendingReasons } = queue;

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
    <Section
      title={queue.sharedLimit ? 'Its own tasks' : 'Tasks'}
      aside="finished tasks are counted until they are deleted"
    >
      <table>
        <tbody>
          {row('Pending', counts.pending, 'pending')}
          {reasons.map((reason) =>
            row(capitalize(formatReason(reason)), pendingReasons[reason], 'pending', reason),
          )}
          {LATER_STATES.map((state) => row(capitalize(state), counts[state], state))}
          {counts.kept !== undefined && (
            <tr>
              <th scope="row">Kept for failures and dependents</th>
              <td class="number">{count(counts.kept)}</td>
            </tr>
          )}
        </tbody>
      </table>
    </Section>
  );
}

const formatLimit = (max: number | null): string => (max === null ? 'no limit' : count(max));

function formatRate(rate: RateLimit | null): string {
  if (rate === null) return 'no limit';
  const text = `${count(rate.max)} per ${formatExactDuration(rate.per)}`;
  return rate.burst === null ? text : `${text}, burst ${count(rate.burst)}`;
}

export function Settings({ queue: { settings } }: { readonly queue: QueueView }) {
  const {
    concurrency,
    rateLimit,
    limitedBy = null,
    perGroup,
    ordered,
    maxPending,
    weight,
    retention,
    defaults,
    ...others
  } = settings;

  const retentionTexts = Object.entries(retention).flatMap(([outcome, ms]) =>
    ms === null ? [] : `${outcome} ${formatExactDuration(ms)}`,
  );
  const defaultTexts = Object.entries(defaults).map(
    ([option, value]) => `${option} ${JSON.stringify(value)}`,
  );

  const rows = {
    Concurrency: formatLimit(concurrency),
    Rate: formatRate(rateLimit),
    ...(limitedBy !== null && {
      'Limited by': <a href={linkTo(['queues', limitedBy])}>{limitedBy}</a>,
    }),
    'Concurrency of a group': ordered
      ? 'one at a time, in order'
      : formatLimit(perGroup.concurrency),
    'Rate of a group': formatRate(perGroup.rateLimit),
    'Max pending': formatLimit(maxPending),
    Weight: String(weight),
    Retention: retentionTexts.join(', ') || 'the default of the cluster',
    'Task defaults': defaultTexts.join(', ') || 'none',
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
