import { type ClusterRef, compareClusters } from '../../../protocol/timeline.js';
import { QuorateError } from '../../../protocol/errors.js';
import type { HandlersOptions } from './options.js';
import { getClusterRef } from './reads.js';

/**
 * Throws a QuorateError if the worker belongs to another cluster or a newer timeline. A manager
 * that learns of a newer timeline must stop. It may be cut off from the managers of that timeline,
 * and then only workers can tell it.
 */
export function checkWorkerCluster(
  { replica, retire }: Pick<HandlersOptions, 'replica' | 'retire'>,
  workerCluster: ClusterRef | undefined,
): void {
  const own = getClusterRef(replica);
  const order = workerCluster === undefined ? 'same' : compareClusters(own, workerCluster);
  if (order === 'other')
    throw new QuorateError(
      'wrongCluster',
      `this is cluster ${own.id} in timeline ${own.timeline}, and the worker belongs to ${workerCluster?.id} in timeline ${workerCluster?.timeline}`,
    );
  if (order !== 'newer') return;
  const text = `this manager is in timeline ${own.timeline} of its cluster, but timeline ${workerCluster?.timeline} has begun: let it join again with quorate join --rejoin`;
  retire?.('staleTimeline', text);
  throw new QuorateError('staleTimeline', text);
}
