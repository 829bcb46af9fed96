import type { ClusterState } from '../../../src/cluster/state/state.ts';
import type { CommandBatch } from '../../../src/model/command.ts';
import type { TaskId } from '../../../src/model/ids.ts';
import { asRunning, getVersion, type Service } from '../../../src/model/service.ts';
import { fail } from '../../support/simulated/failure.ts';

export const isInstanceId = (id: string): boolean => id.startsWith('svc-');

/** An instance whose task has not finished. */
export interface Live {
  readonly id: TaskId;
  readonly version: number;
  readonly nodeId: string | null;
  readonly isExclusive: boolean;
  readonly isHealthy: boolean;
  readonly isOnLeavingNode: boolean;
  /** Its node is lost, and its last report was `healthy`. */
  readonly isSilent: boolean;
  readonly isStopping: boolean;
  /** It is stopping, and the controller has not stopped it within its `shutdownDelay`. */
  readonly isDraining: boolean;
  /** Since when it fails the check that it once passed, or null. */
  readonly unhealthySince: number | null;
}

/** Reads the tasks, and uses none of the controller's queries. */
export function listLive(
  { tasks, nodes, services, nowMs }: ClusterState,
  serviceId: string,
): Live[] {
  return [...services.instancesOf(serviceId).values()].flatMap(({ id, version, ...instance }) => {
    const task = tasks.get(id);
    if (task === undefined) return [];

    const nodeId = task.status.nodeId ?? instance.nodeId;
    const node = nodeId === null ? undefined : nodes.get(nodeId);
    const isStopping =
      task.status.cancelRequested || task.status.evicted || task.status.revocation !== null;
    const isRunning = task.status.state === 'running' && !isStopping;
    const status =
      isRunning && instance.status?.epoch === task.status.epoch ? instance.status : null;
    const isLost = node?.state === 'lost';
    const { shutdownDelay } = getVersion(services.byId.get(serviceId) as Service, version).template;
    const isDelayOver = nowMs > (instance.stopRequestedAt ?? 0) + shutdownDelay;

    return {
      id,
      version,
      nodeId,
      isExclusive: task.options.exclusive,
      isHealthy: status?.health === 'healthy' && !isLost,
      isOnLeavingNode: nodeId !== null && (node?.state !== 'ready' || node.stopping),
      isSilent: status?.health === 'healthy' && isLost,
      isStopping,
      isDraining: (isStopping || status?.health === 'stopping') && isDelayOver,
      unhealthySince:
        status?.health === 'unhealthy' && status.wasHealthy && !isLost ? status.since : null,
    };
  });
}

/** Returns what keeps a service from being as it should be, or null. */
export function findDeviation(state: ClusterState, service: Service): string | null {
  const { id, version, rollout, replicas, isRemoving } = service;
  const live = listLive(state, id);
  const isSettled =
    !isRemoving &&
    (rollout.state === 'complete' || rollout.state === 'rolledBack' || replicas === 0) &&
    live.length === (replicas ?? state.nodes.size) &&
    live.length === state.services.instancesOf(id).size &&
    (replicas !== null || new Set(live.map(({ nodeId }) => nodeId)).size === live.length) &&
    live.every((each) => each.isHealthy && each.version === version);
  return isSettled
    ? null
    : `${id} (${replicas ?? 'global'}, version ${version}, ${rollout.state}) has ${JSON.stringify(live)}`;
}

/** Checks each change of the controller against `maxSurge` and `maxUnavailable`. */
export class ServiceChecker {
  readonly stats = { starts: 0, stops: 0, atMaxSurge: 0, atMaxUnavailable: 0, rollbacks: 0 };
  #last = new Map<string, { readonly service: Service; readonly live: readonly Live[] }>();

  /** Called after the batch has been applied. */
  batch({ commands }: CommandBatch, state: ClusterState): void {
    const last = this.#last;
    this.#last = new Map();
    for (const [id, desired] of state.services.byId) {
      const service = asRunning(desired);
      const live = listLive(state, id);
      const early = live.find(({ version }) => getVersion(service, version).hold);
      if (early) fail('order', `${early.id} exists although its version is held`);
      this.#last.set(id, { service, live });
      if (live.length > 1 && live.some(({ isExclusive }) => isExclusive))
        fail('maxSurge', `an exclusive instance is not alone: ${JSON.stringify(live)}`);

      const before = last.get(id);
      if (before === undefined) continue;
      if (service.rollout.state === 'rolledBack' && before.service.rollout.state === 'rollingBack')
        this.stats.rollbacks++;

      // It is unknown which limits applied to the change.
      if (getLimits(before.service) !== getLimits(service)) continue;
      const stopped = commands.flatMap((command) =>
        command.type === 'reconcileService' && command.id === id ? command.change.stop : [],
      );
      this.#checkStarts(service, before.live, live);
      this.#checkStops(service, before.live, live, new Set(stopped.map((each) => each.id)));
    }
  }

  #checkStarts(
    { id, replicas, update, version }: Service,
    before: readonly Live[],
    after: Live[],
  ): void {
    const started = after.filter((each) => !before.some((old) => old.id === each.id));
    // Instances of the old version may keep the number that it had.
    if (!started.some((each) => each.version === version)) return;
    this.stats.starts += started.length;

    const counted = after.filter(
      (each) =>
        !(each.isDraining && update.maxSurge > 0) &&
        !each.isOnLeavingNode &&
        !before.some((old) => old.id === each.id && old.isOnLeavingNode),
    );
    const isBeside = (each: Live): boolean =>
      counted.some((other) => other !== each && other.nodeId === each.nodeId);
    if (replicas === null && !started.some(isBeside)) return;

    const surge = counted.length - (replicas ?? new Set(counted.map((each) => each.nodeId)).size);
    if (surge > update.maxSurge)
      fail('maxSurge', `${id} has ${surge} extra instances, and may have ${update.maxSurge}`);
    if (surge === update.maxSurge) this.stats.atMaxSurge++;
  }

  #checkStops(service: Service, before: readonly Live[], after: Live[], ids: Set<TaskId>): void {
    const { id, replicas, update, isRemoving } = service;
    const stopped = before.filter(
      (old) =>
        old.isHealthy &&
        ids.has(old.id) &&
        !after.some((each) => each.id === old.id && each.isHealthy),
    );
    this.stats.stops += stopped.length;
    if (stopped.length === 0 || isRemoving || getVersion(service).template.task.exclusive) return;
    if (stopped.some(({ isExclusive }) => isExclusive)) return;

    // What failed in the same batch may have done so after the change.
    const left = [...before, ...after].filter((each) => each.isHealthy && !stopped.includes(each));
    const unavailable =
      replicas === null
        ? stopped.filter(
            ({ nodeId, isOnLeavingNode }) =>
              !isOnLeavingNode && !left.some((each) => each.nodeId === nodeId),
          ).length
        : replicas - new Set(left.map((each) => each.id)).size;

    // A rollback without room may stop one instance, as the update did.
    const isRollback = stopped.every(({ version }) => version > service.version);
    if (unavailable > Math.max(update.maxUnavailable, Number(isRollback)))
      fail(
        'maxUnavailable',
        `${id} lacks ${unavailable} instances after a stop, and may lack ${update.maxUnavailable}`,
      );
    if (unavailable === update.maxUnavailable) this.stats.atMaxUnavailable++;
  }
}

const getLimits = ({ replicas, update, isRemoving }: Service): string =>
  JSON.stringify([replicas, update, isRemoving]);
