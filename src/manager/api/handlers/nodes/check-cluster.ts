/**
 * A timeline is one line of a cluster's history. Each recovery or restore begins a new timeline.
 */

import { type ClusterRef, compareClusters } from '../../../../protocol/cluster-timeline.ts';
import { QuorateError } from '../../../../protocol/errors.ts';
import { verifyTimeline } from '../../../keys/recovery-signature.ts';
import { getTrustedCas } from '../../access/client-certificate.ts';
import type { HandlersOptions } from '../options.ts';
import { getClusterRef } from '../read-consistency.ts';

/**
 * Throws a QuorateError if the worker belongs to another cluster or a newer timeline.
 *
 * A manager that learns of a newer timeline must stop. If the manager is cut off from the managers
 * of that timeline, only a worker can bring the news. With TLS, the worker must prove its claim
 * with a signature. Without TLS, no proof is needed, because anybody could make the same claim on
 * the peer port.
 */
export function checkWorkerCluster(
  { replica, retire, ring }: Pick<HandlersOptions, 'replica' | 'retire' | 'ring'>,
  workerCluster: ClusterRef | undefined,
): void {
  if (workerCluster === undefined) return;

  const own = getClusterRef(replica);
  const order = compareClusters(own, workerCluster);
  if (order === 'other')
    throw new QuorateError(
      'wrongCluster',
      `this is cluster ${own.id} in timeline ${own.timeline}, and the worker belongs to ${workerCluster.id} in timeline ${workerCluster.timeline}`,
    );
  if (order !== 'newer') return;

  const usesTls = ring != null;
  if (usesTls && !verifyTimeline(workerCluster, getTrustedCas(replica, ring)))
    throw new QuorateError(
      'staleTimeline',
      `the worker claims timeline ${workerCluster.timeline} without the signature of a trusted CA, so this manager stays in timeline ${own.timeline}. If the cluster was recovered or restored, stop this manager; otherwise restart the worker`,
    );

  const text = `this manager is in timeline ${own.timeline} of its cluster, but timeline ${workerCluster.timeline} has begun: let it join again with quorate join --rejoin`;
  retire?.('staleTimeline', text);
  throw new QuorateError('staleTimeline', text);
}
