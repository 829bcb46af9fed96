import { type ClusterRef, compareClusters } from '../../../protocol/timeline.js';
import { QuorateError } from '../../../protocol/errors.js';
import type { HandlersOptions } from './options.js';
import { clusterMarkOf } from './reads.js';

/**
 * Throws a QuorateError if the worker belongs to another cluster or a newer timeline. A manager that
 * learns of a newer timeline must stop. It may be cut off from the managers of that timeline, and then only
 * workers can tell it.
 */
export function meetWorker(
  { replica, over }: Pick<HandlersOptions, 'replica' | 'over'>,
  known: ClusterRef | undefined,
): void {
  const own = clusterMarkOf(replica);
  const order = known === undefined ? 'same' : compareClusters(own, known);
  if (order === 'other')
    throw new QuorateError(
      'wrongCluster',
      `this is cluster ${own.id} in timeline ${own.timeline}, and the worker belongs to ${known?.id} in timeline ${known?.timeline}`,
    );
  if (order !== 'newer') return;
  const text = `this manager is in timeline ${own.timeline} of its cluster, but timeline ${known?.timeline} has begun: let it join again with quorate join --rejoin`;
  over?.('staleTimeline', text);
  throw new QuorateError('staleTimeline', text);
}
