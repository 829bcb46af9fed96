import { type Condition, countCondition, isCondition } from '../../../model/tasks/condition.ts';
import type { Overview } from '../../../protocol/schemas/overview.ts';
import { countConditions } from '../../conditions.ts';
import { useQuery } from '../../hooks.ts';
import { type Filter, includesState } from './filter.ts';

const POLL_MS = 3000;

/** The number of tasks in a state, or in all. Null if the managers have no counter for them. */
export type CountTasks = (state?: string, pendingReason?: string) => number | null;

/** The managers count only jobs, and only by their queue, state and pending reason. */
export function hasCounters({ kind = 'job', ...others }: Filter): boolean {
  const countedBy = ['queue', 'state', 'pendingReason'];
  return kind === 'job' && Object.keys(others).every((name) => countedBy.includes(name));
}

const sumStates = (counts: Readonly<Record<string, number>>, wanted?: string): number =>
  Object.entries(counts)
    .filter(([state]) => includesState(wanted, state))
    .reduce((sum, [, tasks]) => sum + tasks, 0);

/**
 * Returns a function that counts, for any state, the tasks that match the rest of the filter. Pass
 * null if the filter is invalid.
 */
export function useTaskCounts(filter: Filter | null, { cluster, queues }: Overview): CountTasks {
  const isCounted = filter !== null && hasCounters(filter);
  const queueName = isCounted ? filter.queue : undefined;
  const input = queueName === undefined ? null : { params: { id: queueName } };
  const { response: queue } = useQuery('getQueue', input, POLL_MS);
  const isLoadingQueue = queueName !== undefined && queue === null;
  if (!isCounted || isLoadingQueue) return () => null;

  // If the filter names no queue, use the overview's counters for the whole cluster.
  const byState = queue?.counts ?? cluster.tasks;
  const countIn = (condition: Condition): number =>
    queue === null ? countConditions(queues)[condition] : countCondition(queue, condition);
  const byReason: Record<string, number> = {
    ...(queue?.pendingReasons ?? queues.delayed),
    dependency: countIn('blocked'),
  };

  return (state, pendingReason) => {
    // `state` can also be a condition of unfinished tasks, such as `delayed` or `retrying`.
    if (isCondition(state)) return pendingReason === undefined ? countIn(state) : null;
    if (pendingReason !== undefined) return byReason[pendingReason] ?? null;
    return sumStates(byState, state);
  };
}
