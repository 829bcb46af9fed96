import { findEligibleNodes, observeAll } from '../../cluster/queries/services/services.js';
import { getLabel } from '../../cluster/state/nodes/placement.js';
import type { ClusterState, NodeEntry } from '../../cluster/state/state.js';
import { type Alert, createAlert } from '../../model/alert.js';
import { getVersion, type Service, toInstanceSpec } from '../../model/service.js';
import type { ServiceStatus } from '../summaries/services.js';

const MAX_ALERTS = 5;

/**
 * Names the settled services that are spread unevenly: one zone has at least two more instances
 * than another zone that has a matching node. PERF: O(nodes) for each service with `spreadBy`.
 */
export function computeSpreadAlerts(
  state: ClusterState,
  summaries: readonly ServiceStatus[],
  maxNamed = MAX_ALERTS,
): Alert[] {
  return summaries
    .filter(({ state: phase, counts }) => phase === 'ready' && counts.total === counts.desired)
    .sort((a, b) => (a.id < b.id ? -1 : 1))
    .flatMap(({ id }) => findSpreadAlert(state, state.services.byId.get(id) as Service) ?? [])
    .slice(0, maxNamed);
}

function findSpreadAlert(state: ClusterState, service: Service): Alert | null {
  const { id, spreadBy } = service;
  if (spreadBy === null) return null;

  const byName = [...countByZone(state, service, spreadBy)].sort();
  const zones = byName.map(([name, count]) => ({ name, count })).sort((a, b) => b.count - a.count);
  const most = zones[0];
  const least = zones.at(-1);
  if (most === undefined || least === undefined || most.count - least.count < 2) return null;

  const text = `Service ${id} has ${most.count} instances in ${spreadBy}=${most.name}, and ${least.count} in ${spreadBy}=${least.name}: to spread the instances evenly, make sure that the nodes have room, then scale the service up and down again.`;
  return createAlert('spreadUneven', id, text, `services/${id}`);
}

/**
 * Counts the healthy instances in each zone, which is a value of the node label `spreadBy`. A zone
 * without instances is listed if it has a node that could run the service.
 */
function countByZone(state: ClusterState, service: Service, spreadBy: string): Map<string, number> {
  const counts = new Map<string, number>();
  const add = (node: NodeEntry, count: number): void => {
    const zone = getLabel(node, spreadBy) ?? '';
    if (zone !== '' || count > 0) counts.set(zone, (counts.get(zone) ?? 0) + count);
  };

  for (const node of findEligibleNodes(state, toInstanceSpec(service, getVersion(service))))
    add(node, 0);
  for (const { instance, state: health } of observeAll(state, service.id)) {
    const nodeId = state.tasks.get(instance.id)?.status.nodeId;
    const node = nodeId && state.nodes.get(nodeId);
    if (node && health === 'healthy') add(node, 1);
  }

  return counts;
}
