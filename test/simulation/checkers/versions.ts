import type { ClusterState } from '../../../src/cluster/state/state.ts';
import type { CommandBatch, Outcome } from '../../../src/model/command.ts';
import { asRunning, getVersion, type Service } from '../../../src/model/service.ts';
import { fail } from '../../support/simulated/failure.ts';
import { type Live, listLive } from './services.ts';

const RECOVERY_MS = 600_000;

const isMissing = (service: Service): boolean =>
  getVersion(service).template.task.labels?.['fate'] === 'missing';

/** Checks what a version must wait for, and how long it may take to start. */
export class VersionChecker {
  readonly stats = { preflightFailures: 0, appliedTogether: 0, recoveries: 0 };
  #last = new Map<string, { readonly service: Service; readonly live: readonly Live[] }>();
  /** By dependent: its version, and the versions of its file that have yet to complete. */
  readonly #awaited = new Map<string, { version: number; others: Map<string, number> }>();
  /** The instances whose version has been the stable one ever since they were created. */
  readonly #proven = new Set<string>();

  /** Called after the batch has been applied. */
  batch(batch: CommandBatch, outcomes: readonly Outcome[], state: ClusterState): void {
    const commands = batch.commands.filter((_, index) => outcomes[index]?.code === 'ok');
    for (const command of commands)
      if (command.type === 'applyManifest')
        this.#recordFile(
          command.parts.flatMap((part) => (part.type === 'upsertService' ? part.settings.id : [])),
          state,
        );

    const stopped = commands
      .flatMap((command) => (command.type === 'reconcileService' ? command.change.stop : []))
      .map(({ id }) => id);

    const last = this.#last;
    this.#last = new Map();
    for (const [id, service] of state.services.byId) {
      const live = listLive(state, id);
      const before = last.get(id) ?? { service, live: [] };
      this.#last.set(id, { service, live });
      if (service.isRemoving) {
        this.#awaited.delete(id);
        continue;
      }

      this.#checkOrder(state, service);
      this.#checkDeadlines(state, service, before.live, live);
      if (service.failureCount > before.service.failureCount)
        if (service.failures.at(-1)?.instanceId.includes(':preflight:'))
          this.stats.preflightFailures++;
      if (before.service.version === service.version && isMissing(service))
        checkNoStop(service, before.live, live, stopped);
    }
  }

  #recordFile(ids: readonly string[], { services: { byId } }: ClusterState): void {
    for (const id of ids) {
      this.#awaited.delete(id);
      const service = byId.get(id);
      if (service === undefined || getVersion(service).hold?.taskId !== null) continue;

      const reached = new Set(service.dependsOn);
      const others = new Map<string, number>();
      for (const name of reached) {
        const other = byId.get(name);
        for (const next of other?.dependsOn ?? []) reached.add(next);
        if (ids.includes(name) && other?.rollout.state === 'progressing')
          others.set(name, other.version);
      }

      this.stats.appliedTogether += others.size;
      this.#awaited.set(id, { version: service.version, others });
    }
  }

  /** A version neither migrates nor starts before the dependencies of its file have completed. */
  #checkOrder({ services }: ClusterState, service: Service): void {
    const awaited = this.#awaited.get(service.id);
    if (awaited?.version !== service.version) return;
    for (const [id, version] of awaited.others)
      if ((services.byId.get(id)?.stableVersion ?? 0) >= version) awaited.others.delete(id);
      else if (getVersion(service).hold?.taskId !== null)
        fail('order', `${service.id} goes ahead, but version ${version} of ${id} is not complete`);
  }

  /** An instance of a proven version has ten minutes to become healthy. */
  #checkDeadlines(state: ClusterState, service: Service, before: readonly Live[], live: Live[]) {
    for (const { id, version } of live) {
      if (version !== service.stableVersion) this.#proven.delete(id);
      else if (!before.some((each) => each.id === id)) {
        this.#proven.add(id);
        this.stats.recoveries++;
      }

      const { status, createdAt = 0 } = state.services.instances.get(id) ?? {};
      const isLate = status?.health === 'unhealthy' && !status.wasHealthy;
      if (isLate && this.#proven.has(id) && /^not healthy within/.test(status.message ?? ''))
        if (state.nowMs - createdAt < RECOVERY_MS)
          fail('recovery', `${id} is proven, and is given up: ${status.message}`);
    }
  }
}

/** Only surplus instances are stopped for a version whose program or image does not exist. */
function checkNoStop(service: Service, before: readonly Live[], after: Live[], stopped: string[]) {
  for (const old of before) {
    if (!old.isHealthy || old.isOnLeavingNode || !stopped.includes(old.id)) continue;
    if (after.some((each) => each.id === old.id && !each.isStopping)) continue;

    const others = before.filter(
      (each) => each !== old && (service.replicas !== null || each.nodeId === old.nodeId),
    );
    if (others.length < Math.min(service.replicas ?? 1, asRunning(service).replicas ?? 1))
      fail('preflight', `${old.id} is stopped for a version that cannot start`);
  }
}
