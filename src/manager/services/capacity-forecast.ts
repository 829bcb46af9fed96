/**
 * Predicts whether the services of a file will fit on the nodes, so that `quorate apply` can tell
 * the user. The services are checked in the order of the file, and each uses up room that the later
 * services cannot have. Jobs are ignored, because they will end.
 */

import { findEligibleNodes, getInstanceLoad } from '../../cluster/queries/services/services.ts';
import { findVolumeObstacle } from '../../cluster/queries/volumes.ts';
import type { NodeLoad } from '../../cluster/state/entries.ts';
import { addUsage, canPlace } from '../../cluster/state/nodes/placement.ts';
import type { ClusterState, NodeEntry } from '../../cluster/state/state.ts';
import { findSingleWriterMount, toInstanceSpec } from '../../model/service.ts';
import { withOptions } from '../../model/tasks/spec.ts';
import { volumesOf } from '../../model/volume.ts';
import { describeMisfit, describeNodeShortage } from '../../scheduler/services/obstacles.ts';
import { fitInstances } from '../../scheduler/services/spread.ts';
import type { ParsedService } from './definition.ts';
import type { Change } from './diff.ts';

type Fit = NonNullable<Change['fit']>;
/** The planned load of nodes. A node that is missing here has the load of its current instances. */
type Loads = Map<NodeEntry, NodeLoad>;

/** The nodes that could run a service if they had room, and what each instance needs there. */
interface Candidates {
  readonly nodes: NodeEntry[];
  readonly spec: ReturnType<typeof toInstanceSpec>;
  /** A mount that only one instance on each node may write to, if the service has such a mount. */
  readonly mount: ReturnType<typeof findSingleWriterMount>;
}

const misfit = (detail: string): Fit => ({ fits: false, detail });
const getLoad = (loads: Loads, node: NodeEntry): NodeLoad =>
  loads.get(node) ?? getInstanceLoad(node);

/** Checks whether the service fits, and replaces its current instances in `loads` with new ones. */
export function planFit(
  state: ClusterState,
  service: ParsedService,
  replacesInstances: boolean,
  loads: Loads,
): Fit {
  const candidates = findCandidates(state, service);
  if (typeof candidates === 'string') return misfit(candidates);

  const { nodes, spec, mount } = candidates;
  const { id, replicas, update } = service.settings;
  const isGlobal = replicas === null;
  const desired = isGlobal ? nodes.length : replicas;

  // A surge starts a new instance beside the old instances, so check it before releasing their
  // load.
  const hasRoom = (node: NodeEntry): boolean => canPlace(node, spec, getLoad(loads, node));
  const canSurge = isGlobal ? nodes.every(hasRoom) : nodes.some(hasRoom);
  const existing = state.services.instancesOf(id).size;
  releaseLoad(state, id, loads);

  if (mount !== undefined && nodes.length < desired) return misfit(describeNodeShortage(mount));
  const maxPerNode = isGlobal || mount !== undefined ? 1 : desired;
  const count = fitInstances(nodes, spec, loads, desired, maxPerNode);
  if (count < desired)
    return misfit(
      `only ${count} of ${desired} instances fit on the matching nodes: add a node, or ask for less`,
    );

  const hasSurplusInstances = existing > desired;
  const mayStopFirst = update.maxUnavailable !== 0 || hasSurplusInstances;
  const needsSurge = replacesInstances && existing > 0 && !mayStopFirst;
  if (needsSurge && !canSurge)
    return misfit(
      'there is no room for a new instance beside the old ones: add a node, or set update.maxSurge to 0',
    );
  return { fits: true, detail: `${desired} of ${desired} instances fit` };
}

/** Returns the candidates, or the reason why no node can run the service. */
function findCandidates(
  state: ClusterState,
  { settings, template }: ParsedService,
): Candidates | string {
  const { id, replicas, queue } = settings;
  const allVolumes = volumesOf(template.task);
  // A volume that will be created on first use does not restrict the choice of nodes yet.
  const volumes = allVolumes.filter(
    ({ name }) =>
      state.volumes.byName.get(name)?.state === 'created' || !state.settings.autoCreateVolumes,
  );
  const obstacle = replicas === 0 ? null : findVolumeObstacle(state, volumes);
  if (obstacle !== null) return obstacle;

  const instanceSpec = toInstanceSpec(settings, { template, tokenId: '' });
  const spec = withOptions(instanceSpec, { volumes, application: '' });
  const mount = findSingleWriterMount(spec);

  // Once every replica has data in its mount, the service stays on the nodes that have this data.
  const dataNodeIds = (mount && state.services.byId.get(id)?.dataNodeIds) ?? [];
  const isBoundToData = replicas !== null && dataNodeIds.length >= replicas;
  const isAllowed = (node: NodeEntry): boolean => !isBoundToData || dataNodeIds.includes(node.id);
  const nodes = findEligibleNodes(state, spec).filter(isAllowed);

  const noNodeKeepsVolumes = nodes.length > 0 && nodes.every((node) => node.volumes === null);
  if (allVolumes.length > 0 && noNodeKeepsVolumes)
    return 'no matching node keeps volumes: see quorate worker --volumes';
  if (nodes.length > 0 || replicas === 0) return { nodes, spec, mount };

  const subject = isBoundToData ? 'no ready node with its data' : 'no ready node';
  const allowedNodes = [...state.nodes.values()].filter(isAllowed);
  return `${subject} can run it: ${describeMisfit(allowedNodes, spec, queue)}`;
}

/** Subtracts the resources of a service's current instances from `loads`. */
export function releaseLoad(state: ClusterState, id: string, loads: Loads): void {
  for (const instance of state.services.instancesOf(id).values()) {
    const task = state.tasks.get(instance.id);
    if (task === undefined || task.options.serviceId !== id) continue;
    const { nodeId, revocation } = task.status;
    const node = nodeId === null ? undefined : state.nodes.get(nodeId);
    // A revoked attempt has already been taken off its node.
    if (node === undefined || revocation) continue;

    const load = getLoad(loads, node);
    loads.set(node, load);
    addUsage(load, task, -1);
  }
}
