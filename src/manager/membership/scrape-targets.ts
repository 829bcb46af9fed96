import type { ClusterState } from '../../cluster/state/state.ts';
import type { Node } from '../../model/node.ts';
import { hasJoined, type ManagerEntry } from './address-book.ts';

/** A manager or worker that Prometheus should scrape. */
export interface ScrapeTarget {
  readonly component: 'manager' | 'worker';
  readonly name: string;
  /** A URL without a path, such as `https://10.0.0.1:7101`. */
  readonly address: string;
  /** The labels that the user has given to the manager or node. */
  readonly labels: { readonly [name: string]: string };
}

/**
 * Whether a node is gone because somebody wanted that: the node was drained, or its worker was
 * asked to stop and ended before it could remove the node.
 */
export const isStoppedOnPurpose = ({ state, draining, stopping }: Node): boolean =>
  state === 'lost' && Boolean(draining || stopping);

/**
 * A node that was lost by accident stays in the list, so that Prometheus raises an alert for it.
 */
export function listScrapeTargets(
  managers: readonly ManagerEntry[],
  { nodes }: ClusterState,
): ScrapeTarget[] {
  const isReplaced = ({ id }: ManagerEntry): boolean =>
    managers.some(({ replaces }) => replaces === id);
  const managerTargets = managers
    .filter((entry) => hasJoined(entry) && !isReplaced(entry))
    .map(
      ({ api, name, labels }): ScrapeTarget => ({
        component: 'manager',
        name,
        address: api,
        labels,
      }),
    );

  const workerTargets = [...nodes.values()]
    .filter((node) => node.metrics !== null && !isStoppedOnPurpose(node))
    .sort((a, b) => (a.id < b.id ? -1 : 1))
    .map(
      ({ id, metrics, labels }): ScrapeTarget => ({
        component: 'worker',
        name: id,
        address: `http://${metrics}`,
        labels,
      }),
    );

  return [...managerTargets, ...workerTargets];
}
