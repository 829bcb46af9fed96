import { RANGES } from '../../../shared/queue-history.js';
import { implement } from '../../api.js';
import { requireQueueInScope } from '../../access/roles.js';
import type { HandlersOptions } from '../options.js';
import { untilConsistent } from '../reads.js';
import { FinishedCounts } from './finished-counts.js';

/** Beyond this, the one that was read longest ago is dropped. */
const MAX_COUNTERS = 200;

export function throughputHandlers({ replica }: HandlersOptions) {
  /** By range and scope, in the order of their last use. */
  const counters = new Map<string, FinishedCounts>();
  return implement({
    getThroughput: async ({ query: { queue, range = '1h', consistency } }, { caller }) => {
      if (queue !== undefined) requireQueueInScope(caller, queue);
      await untilConsistent(replica, consistency);
      const scope = queue === undefined ? caller?.queues : [queue];
      const key = `${range} ${scope?.join() ?? ''}`;
      const counter = counters.get(key) ?? new FinishedCounts(scope, RANGES[range]);
      counters.delete(key);
      counters.set(key, counter);
      if (counters.size > MAX_COUNTERS) counters.delete(counters.keys().next().value as string);
      return counter.read(replica.state, replica.finished, replica.dateMs());
    },
  });
}
