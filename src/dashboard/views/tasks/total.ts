import { type Condition, countCondition, isCondition } from '../../../model/task-condition.js';
import type { Overview } from '../../../protocol/schemas/overview.js';
import { callApi } from '../../api.js';
import { countConditions } from '../../conditions.js';
import { useLoader } from '../../hooks.js';
import type { Filter } from './filter.js';

const POLL_MS = 3000;

const readQueue = async ({ id }: { readonly id?: string | undefined }) =>
  id === undefined ? null : callApi('getQueue', { params: { id } });

/** The number of tasks in a state, or in all. Null if the managers have no counter for them. */
export type CountTasks = (state?: string, pendingReason?: string) => number | null;

/**
 * Returns a function that counts, for any state, the tasks that match the rest of the filter. Pass
 * null if the filter is invalid.
 */
export function useTaskCounts(filter: Filter | null, { cluster, queues }: Overview): CountTasks {
  const { queue: name, state: _, pendingReason: _reason, kind = 'job', ...others } = filter ?? {};
  const isCounted = filter !== null && kind === 'job' && Object.keys(others).length === 0;
  const { response: queue } = useLoader(readQueue, { id: isCounted ? name : undefined }, POLL_MS);
  if (!isCounted || (name !== undefined && queue === null)) return () => null;

  const reasons: Record<string, number> = { ...(queue?.pendingReasons ?? queues.delayed) };
  const countIn = (condition: Condition): number =>
    queue === null ? countConditions(queues)[condition] : countCondition(queue, condition);
  reasons['backlog'] = countIn('backlog');
  reasons['dependency'] = countIn('blocked');

  return (state, pendingReason) => {
    if (isCondition(state)) return pendingReason === undefined ? countIn(state) : null;
    if (pendingReason !== undefined) return reasons[pendingReason] ?? null;
    return Object.entries(queue?.counts ?? cluster.tasks)
      .filter(([each]) => each === (state ?? each))
      .reduce((sum, [, tasks]) => sum + tasks, 0);
  };
}
