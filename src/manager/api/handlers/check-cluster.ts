import { type ClusterMark, compareClusters } from '../../../protocol/timeline.js';
import { QuorateError } from '../../../protocol/errors.js';
import type { HandlersOptions } from './options.js';
import { clusterMarkOf } from './reads.js';

/**
 * Throws a QuorateError if the worker belongs to another cluster or a newer era. A manager that
 * learns of a newer era must stop. It may be cut off from the managers of that era, and then only
 * workers can tell it.
 */
export function meetWorker(
  { replica, over }: Pick<HandlersOptions, 'replica' | 'over'>,
  known: ClusterMark | undefined,
): void {
  const own = clusterMarkOf(replica);
  const order = known === undefined ? 'same' : compareClusters(own, known);
  if (order === 'other')
    throw new QuorateError(
      'wrongCluster',
      `this is cluster ${own.id} in era ${own.timeline}, and the worker belongs to ${known?.id} in era ${known?.timeline}`,
    );
  if (order !== 'newer') return;
  const text = `this manager is in era ${own.timeline} of its cluster, but era ${known?.timeline} has begun: let it join again with quorate join --again`;
  over?.('eraOver', text);
  throw new QuorateError('eraOver', text);
}
