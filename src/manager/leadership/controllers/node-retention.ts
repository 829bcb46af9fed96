import { isLeftByInstance } from '../../../cluster/queries/services/instance-nodes.ts';
import type { ClusterState, NodeEntry } from '../../../cluster/state/state.ts';
import { downtimeSince } from '../../../model/dates.ts';
import type { MonotonicTime } from '../../../model/time.ts';
import type { Controller, ControllerContext } from './controller.ts';

/** The number of nodes that one call checks. */
const MAX_NODES_PER_TICK = 1000;
const SCAN_INTERVAL_MS = 5000;

/**
 * Removes the nodes that have been lost for too long, and those that an ended instance has left
 * behind. PERF: one scan per SCAN_INTERVAL_MS, spread over ticks.
 */
export function nodeRetentionController({ host, liveness }: ControllerContext): Controller {
  let nextAt: MonotonicTime = 0;
  let cursor: Iterator<NodeEntry> | null = null;

  /** Continues the scan, and returns the lost nodes in its next slice. */
  const scanLostNodes = ({ nodes }: ClusterState, nowMs: MonotonicTime): NodeEntry[] => {
    const lost: NodeEntry[] = [];
    cursor ??= nodes.values();
    for (let checked = 0; checked < MAX_NODES_PER_TICK; checked++) {
      const { value: node, done } = cursor.next();
      if (done === true) {
        cursor = null;
        nextAt = nowMs + SCAN_INTERVAL_MS;
        break;
      }
      if (node.state === 'lost') lost.push(node);
    }
    return lost;
  };

  const logRemoval = (message: string, nodes: readonly NodeEntry[]): void => {
    if (nodes.length > 0)
      host.logger.log('info', message, { nodes: nodes.length, first: nodes[0]?.id });
  };

  return {
    *reconcile(state, now) {
      const { clockSegments, services } = state;
      // Remove nothing while many nodes are silent: operators need the list then, and the cause is
      // probably the network near this manager.
      if (liveness.inOutageGrace || now.monotonic < nextAt) return;

      const expired: NodeEntry[] = [];
      const leftBehind: NodeEntry[] = [];
      for (const node of scanLostNodes(state, now.monotonic)) {
        // The time during which all managers were down does not count.
        const lostAt = node.updatedAt + downtimeSince(clockSegments, node.updatedAt);
        const isLostTooLong = lostAt + host.config.limits.lostNodeRetentionMs <= now.cluster;
        if (isLostTooLong && !hasReplica(services, node)) expired.push(node);
        else if (isLeftByInstance(state, node, host.lookup)) leftBehind.push(node);
      }
      if (expired.length + leftBehind.length === 0) return;

      logRemoval('removing nodes that have been lost for too long', expired);
      logRemoval('removing the nodes of instances that have ended', leftBehind);
      yield {
        commands: [...expired, ...leftBehind].map(({ id, session }) => ({
          type: 'removeNode',
          nodeId: id,
          session,
        })),
      };
    },
  };
}

/**
 * Whether a replica is still assigned to this lost node. Such a replica has not been replaced, so
 * it must be kept in case the node returns.
 */
const hasReplica = (services: ClusterState['services'], { assigned }: NodeEntry): boolean =>
  [...assigned.values()].some(
    // `replicas` is null for a service that runs on every node, whose instances do not count.
    ({ options }) => services.byId.get(options.serviceId ?? '')?.replicas !== null,
  );
