import type { Overview } from '../../../protocol/schemas/overview.js';
import type { QueueView } from '../../../protocol/schemas/queues.js';
import { callApi } from '../../api.js';
import { useLoader } from '../../hooks.js';
import type { Filter } from './filter.js';

const POLL_MS = 3000;

const readQueue = async ({ id }: { readonly id?: string | undefined }) =>
  id === undefined ? null : callApi('getQueue', { params: { id } });

/** The number of tasks that match, or null if the managers have no counter for this filter. */
export function useTotal(filter: Filter, { cluster, queues }: Overview): number | null {
  const { queue: name, state, pendingReason, kind = 'job', ...others } = filter;
  const isCounted = kind === 'job' && Object.keys(others).length === 0;
  const { response: queue } = useLoader(readQueue, { id: isCounted ? name : undefined }, POLL_MS);
  if (!isCounted || (name !== undefined && queue === null)) return null;
  if (pendingReason === 'backlog')
    return queue?.backlog ?? queues.pending.backlog + queues.pending.paused;
  if (pendingReason !== undefined)
    return queue?.pendingReasons[pendingReason as keyof QueueView['pendingReasons']] ?? null;
  return Object.entries(queue?.counts ?? cluster.tasks)
    .filter(([each]) => each === (state ?? each))
    .reduce((sum, [, tasks]) => sum + tasks, 0);
}
