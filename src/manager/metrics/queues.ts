import { countDemands } from '../../cluster/queries/queues/demand.ts';
import { collectQueueNames, listQueueNames } from '../../cluster/queries/queues/queues.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import type { MetricsPage, Sample } from '../../metrics/page.ts';
import { MAX_QUEUES, QUEUE_SETTINGS } from '../../model/queue.ts';
import { handlerOf } from '../../model/task.ts';
import type { QueueView } from '../../protocol/schemas/queues.ts';
import { MAX_QUEUE_LABELS } from '../leadership/leader-counts.ts';
import type { Replica } from '../replica/replica.ts';
import { oncePerScrape } from './samples.ts';

/**
 * The label that all queues beyond MAX_QUEUE_LABELS share, except in `queue_demand_tasks`. The name
 * of a real queue cannot contain brackets.
 */
const OTHERS = '(others)';

/**
 * The handlers of unfinished jobs, then those of workers, with repeats. null stands for programs.
 */
export function* listHandlers({ queues, nodes }: ClusterState): Iterable<string | null> {
  for (const { classes } of queues.byName.values()) {
    for (const { run } of classes) yield handlerOf(run);
  }
  for (const { capabilities } of nodes.values()) {
    if (capabilities === null || capabilities.programs || capabilities.containers) yield null;
    yield* capabilities?.handlers ?? [];
  }
}

/** The queues with tasks or settings, then those that workers serve by default, with repeats. */
export const listKnownQueues = (state: ClusterState): string[] => [
  ...state.queues.byName.keys(),
  ...listServedQueues(state),
];

/** Adds the gauges by queue. Only the leader exports them, because they need the scheduler. */
export function addQueueMetrics({ counter, gauge }: MetricsPage, replica: Replica): void {
  const read = oncePerScrape(() => readQueues(replica));
  const byQueue = (getValue: (views: QueueView[]) => number) => (): Sample[] =>
    read().map(([queue, views]) => [{ queue }, getValue(views)]);

  gauge(
    'queue_tasks',
    'Tasks by queue and state; finished tasks count for as long as they are kept; on the leader only',
    ['queue', 'state'],
    () => toCountSamples(read(), 'state', 'counts'),
  );
  gauge(
    'queue_pending_tasks',
    'Pending tasks by queue and reason; on the leader only',
    ['queue', 'reason'],
    () => toCountSamples(read(), 'reason', 'pendingReasons'),
  );
  gauge(
    'queue_retrying_tasks',
    'Tasks that wait for the next try after a failed attempt or step, by queue; on the leader only',
    ['queue'],
    byQueue((views) => views.reduce((sum, view) => sum + (view.retrying ?? 0), 0)),
  );
  counter(
    'queue_attempts_total',
    `Attempts that ended while this manager was the leader, with the failed tries and successful retries of steps; postponed ones do not count, and queues beyond ${MAX_QUEUE_LABELS} are counted as (others)`,
    ['queue', 'outcome'],
    () => {
      const { attempts } = replica.role.counts;
      attempts.declare(listKnownQueues(replica.state));
      return [...attempts.byName].flatMap(([queue, counts]) =>
        Object.entries(counts).map(([outcome, count]): Sample => [{ queue, outcome }, count]),
      );
    },
  );
  gauge(
    'queue_demand_tasks',
    'Tasks that would run now if there were enough workers, within the limits of their queue and its share of a shared limit; on the leader only',
    ['queue'],
    () => readDemand(replica),
  );
  gauge(
    'queue_oldest_due_age_seconds',
    'How long the oldest due task of each queue has been waiting; on the leader only',
    ['queue'],
    byQueue((views) => views.reduce((max, view) => Math.max(max, view.oldestDueAgeMs), 0) / 1000),
  );
}

type CountsField = 'counts' | 'pendingReasons';

/** A value of the label `queue`, and the queues that it stands for. Only OTHERS has several. */
type QueueGroup = readonly [queue: string, views: QueueView[]];

/** One sample for each group and each key of `field`. The key becomes the value of `label`. */
function toCountSamples(
  groups: readonly QueueGroup[],
  label: string,
  field: CountsField,
): Sample[] {
  const samples: Sample[] = [];
  for (const [queue, views] of groups) {
    for (const [key, sum] of sumCounts(views, field)) samples.push([{ queue, [label]: key }, sum]);
  }
  return samples;
}

/** Adds up the counts of the queues that share a label. */
function sumCounts(views: readonly QueueView[], field: CountsField): Map<string, number> {
  const sums = new Map<string, number>();
  for (const view of views) {
    for (const [key, count] of Object.entries(view[field]))
      sums.set(key, (sums.get(key) ?? 0) + count);
  }
  return sums;
}

function readDemand(replica: Replica): Sample[] {
  const { leadership, state } = replica;
  if (leadership === null) return [];

  // An autoscaler may read a missing series as zero, so no queue with work shares a label.
  const names = new Set(state.queues.byName.keys());
  for (const name of [...listServedQueues(state), ...collectQueueNames(state)]) {
    if (names.size < MAX_QUEUES) names.add(name);
  }

  const demands = countDemands(state, replica.clusterMs());
  return Array.from(names, (queue): Sample => [{ queue }, demands.get(queue) ?? 0]);
}

/**
 * The queues that workers serve by default. Their series begin at zero before any task exists, as
 * far as the limit on labels allows.
 */
function listServedQueues({ nodes }: ClusterState): Set<string> {
  const names = new Set<string>();
  for (const { capabilities } of nodes.values()) {
    for (const name of capabilities?.handlers ?? []) names.add(name);
  }
  return names;
}

/** The queues under each label. Queues with settings get a label first, then the fullest queues. */
function readQueues({ leadership, state }: Replica): QueueGroup[] {
  if (leadership === null) return [];
  const hasDefaults = (settings: QueueView['settings']): boolean => settings === QUEUE_SETTINGS;
  const rank = ({ settings, counts }: QueueView): number =>
    hasDefaults(settings) ? counts.pending + counts.assigned + counts.running : Number.MAX_VALUE;

  const names = new Set(listQueueNames(state));
  for (const name of listServedQueues(state)) if (names.size < MAX_QUEUE_LABELS) names.add(name);
  const views = [...names].map((name): QueueView => leadership.countQueue(name));

  views.sort((a, b) => rank(b) - rank(a));
  const others = views.splice(MAX_QUEUE_LABELS);
  const labelled = views.map((view): QueueGroup => [view.name, [view]]);
  return others.length === 0 ? labelled : [...labelled, [OTHERS, others]];
}
