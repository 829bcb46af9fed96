import type { ClusterState, TaskCounts } from '../../cluster/state/state.js';
import { EVERYTHING, inScope, type Scope } from '../../model/access/scope.js';

/**
 * How many tasks are in each state, in the queues of `scope`, or in all queues if it is undefined.
 */
export function countTasks({ counts, queues, finished }: ClusterState, scope: Scope): TaskCounts {
  if (scope === EVERYTHING) return { ...counts };
  const sum = { pending: 0, assigned: 0, running: 0, succeeded: 0, failed: 0, cancelled: 0 };
  const add = (queue: string, part: Partial<TaskCounts>): void => {
    if (!inScope(scope, queue)) return;
    for (const state of Object.keys(sum) as (keyof TaskCounts)[]) sum[state] += part[state] ?? 0;
  };
  for (const [name, queue] of queues.byName) add(name, queue.counts);
  for (const [name, outcomes] of finished.byQueue) add(name, outcomes);
  return sum;
}
