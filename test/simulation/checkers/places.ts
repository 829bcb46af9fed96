import type { ClusterState } from '../../../src/cluster/state/state.ts';
import type { NodeId } from '../../../src/model/ids.ts';
import type { Service } from '../../../src/model/service.ts';
import type { Resources, Task } from '../../../src/model/task.ts';
import { fail } from '../../support/simulated/failure.ts';
import { type Live, listLive } from './services.ts';

const RULE = 'a replica keeps its place';
const RESOURCES = ['cpuMillis', 'slots'] as const;

interface Placed extends Live {
  readonly nodeId: NodeId;
  readonly resources: Resources;
  readonly hasServed: boolean;
}

interface Seen {
  readonly service: Service;
  readonly placed: readonly Placed[];
  /** The instances that have ended, and whose replicas have no other one yet. */
  readonly gaps: readonly Placed[];
}

/**
 * When an instance of a replica ends, no job may take its room before the next instance starts, and
 * the replica must not move without a cause. The checker derives both from the tasks, not from the
 * stored places.
 */
export class PlaceChecker {
  readonly stats = { gaps: 0, returns: 0, returnsToFullNode: 0 };
  #last = new Map<string, Seen>();
  #epoch = 0;

  /** Called after each batch. */
  batch(state: ClusterState): void {
    const last = this.#last;
    this.#last = new Map();
    for (const [id, service] of state.services.byId) {
      const placed = listPlaced(state, id);
      const gaps = this.#findGaps(state, service, placed, last.get(id));
      this.#last.set(id, { service, placed, gaps });

      const isEmpty = (service.replicas === 0 || service.isRemoving) && !listLive(state, id).length;
      const hasJustChanged = service.revision === state.revision;
      const hadInstances = Boolean(last.get(id)?.placed.length);
      if (isEmpty && hasJustChanged && service.places?.length && !hadInstances)
        fail(RULE, `${id} has no replicas, but keeps ${JSON.stringify(service.places)}`);
    }

    const gaps = [...this.#last.values()].flatMap((each) => each.gaps);
    for (const { id, assigned, used, capacity, stopping } of state.nodes.values())
      for (const name of stopping ? [] : RESOURCES) {
        const here = gaps.filter(({ nodeId }) => nodeId === id);
        const needed = here.reduce((sum, { resources }) => sum + resources[name], 0);
        if (needed === 0 || used[name] + needed <= capacity[name]) continue;
        for (const { id: taskId, status, options } of assigned.values())
          if (status.epoch > this.#epoch && options.resources[name] > 0)
            fail(
              RULE,
              `${taskId} has taken the ${name} of ${here.map((each) => each.id)} on ${id}`,
            );
      }

    this.#epoch = state.epoch;
  }

  #findGaps(
    state: ClusterState,
    service: Service,
    placed: readonly Placed[],
    seen?: Seen,
  ): Placed[] {
    const { replicas, isRemoving, update, version, stableVersion } = service;
    if (seen?.service.replicas !== replicas || isRemoving) return [];

    const isIn = (all: readonly Placed[], { id }: Placed) =>
      all.some((instance) => instance.id === id);
    const ended = seen.placed.filter((instance) => instance.hasServed && !isIn(placed, instance));
    const gaps = [...seen.gaps, ...ended].filter(({ nodeId }) => state.nodes.has(nodeId));

    for (const instance of placed.filter((candidate) => !isIn(seen.placed, candidate))) {
      const index = gaps.findIndex(({ nodeId }) => nodeId === instance.nodeId);
      const node = state.nodes.get(instance.nodeId);
      if (index >= 0 && node !== undefined) {
        gaps.splice(index, 1);
        this.stats.returns++;
        if (RESOURCES.some((name) => node.used[name] === node.capacity[name]))
          this.stats.returnsToFullNode++;
      } else if (replicas !== null) {
        if (replicas === 1 && version === stableVersion) checkMove(state, gaps[0], instance);
        // It is unknown which of the replicas has moved.
        return [];
      }
    }

    // An instance that a surge has replaced, or that was one too many, leaves no gap.
    const isSurging = update.maxSurge > 0 && version !== stableVersion;
    if (replicas !== null && (isSurging || placed.length + gaps.length > replicas)) return [];

    const isOnlyOne = (gap: Placed): boolean =>
      [...placed, ...gaps].every((instance) => instance === gap || instance.nodeId !== gap.nodeId);
    const open = replicas === null ? gaps.filter(isOnlyOne) : gaps;
    this.stats.gaps += open.filter((instance) => ended.includes(instance)).length;
    return open;
  }
}

function checkMove({ nodes, services }: ClusterState, from: Placed | undefined, to: Placed): void {
  const { restarts = 0, createdAt = 0 } = services.instances.get(to.id) ?? {};
  const node = from && nodes.get(from.nodeId);
  if (node?.state !== 'ready' || node.stopping || node.updatedAt >= createdAt - 5000) return;
  if (restarts <= 2 && !from?.isStopping)
    fail(RULE, `${to.id} is on ${to.nodeId}, although ${from?.id} has left room on ${node.id}`);
}

const listPlaced = (state: ClusterState, serviceId: string): Placed[] =>
  listLive(state, serviceId).flatMap((instance) => {
    const nodeId = instance.nodeId as NodeId;
    const task: Task | undefined = state.nodes.get(nodeId)?.assigned.get(instance.id);
    const hasServed = state.services.instances.get(instance.id)?.status?.wasHealthy === true;
    return task ? { ...instance, nodeId, resources: task.options.resources, hasServed } : [];
  });
