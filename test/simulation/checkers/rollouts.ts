import { isDeepStrictEqual } from 'node:util';
import { observeAll, selectListed } from '../../../src/cluster/queries/services/services.ts';
import type { ClusterState } from '../../../src/cluster/state/state.ts';
import type { Command, CommandBatch, Outcome } from '../../../src/model/command.ts';
import { asRunning, getVersion, type Service } from '../../../src/model/service.ts';
import { fail } from '../../support/simulated/failure.ts';
import { type Live, listLive } from './services.ts';

const WRITER = 'svc-writer';

/** What one batch has done to one service. */
interface Change {
  readonly state: ClusterState;
  /** Only those that were accepted. */
  readonly commands: readonly Command[];
  readonly before: Snapshot;
  readonly after: Snapshot;
  /** The instances that the controller has stopped, as they were before. */
  readonly stopped: readonly Live[];
  /** The commands of users for this service. */
  readonly requests: readonly Command[];
}
interface Snapshot {
  readonly service: Service;
  readonly live: readonly Live[];
}

const isHuge = (service: Service): boolean =>
  getVersion(service).template.task.labels?.['fate'] === 'huge';
const countHealthy = (live: readonly Live[]): number =>
  live.filter((each) => each.isHealthy).length;
const getDefinition = ({ spreadBy, update, route }: Service) => ({ spreadBy, update, route });

/** Checks the five rules of src/cluster/commands/services/rollouts.ts. */
export class RolloutChecker {
  readonly stats = { silent: 0, unhealthy: 0, hopeless: 0, writerStarts: 0, volumeStarts: 0 };
  #last = new Map<string, Snapshot>();
  /** By service and version: the service when that version was last the desired one. */
  readonly #ran = new Map<string, Map<number, Service>>();
  #stoppingNodes = new Set<string>();
  /** What has really happened to the writer's data, whatever the managers know. */
  #data = { nodeId: null as string | null, versions: new Set<number>() };

  /** The directory in which a writer has run, by the id of the volume; and the ids that users deleted. */
  readonly #volumePaths = new Map<string, string>();
  readonly #deletedVolumes = new Set<string>();
  /** The ids of the volumes on which a writer has started whose assignment had a generation. */
  readonly reopenedVolumes = new Set<string>();

  /** Called after the batch has been applied. */
  batch(batch: CommandBatch, outcomes: readonly Outcome[], state: ClusterState): void {
    const commands = batch.commands.filter(
      (_, index) => 'revision' in (outcomes[index] as Outcome),
    );
    if (commands.some(({ type }) => type === 'deleteVolume'))
      for (const { id, state: phase } of state.volumes.byKey.values())
        if (phase === 'deleting') this.#deletedVolumes.add(id);

    const last = this.#last;
    this.#last = new Map();
    for (const command of commands)
      if (command.type === 'registerNode' && command.stopping)
        this.#stoppingNodes.add(command.nodeId);

    for (const [id, service] of state.services.byId) {
      const after = { service, live: listLive(state, id) };
      this.#last.set(id, after);
      checkDiscovery(state, after);

      const before = last.get(id);
      if (before === undefined || before.service.isRemoving) this.#ran.set(id, new Map());
      if (id === WRITER && (before === undefined || service.isRemoving))
        this.#data = { nodeId: null, versions: new Set() };
      if (before === undefined || service.isRemoving) continue;

      const stops = commands.flatMap((command) =>
        command.type === 'reconcileService' && command.id === id ? command.change.stop : [],
      );
      const stopped = before.live.filter(
        (old) =>
          stops.some((stop) => stop.id === old.id) &&
          !after.live.some((each) => each.id === old.id && !each.isStopping),
      );
      const requests = commands.filter((command) =>
        command.type === 'upsertService'
          ? command.settings.id === id
          : command.type !== 'reconcileService' &&
            command.type.endsWith('Service') &&
            (command as { id: string }).id === id,
      );

      const change = { state, commands, before, after, stopped, requests };
      this.#checkSilence(change);
      this.#checkRollback(change);

      // Otherwise it is unknown which definition applied to the change.
      if (requests.length > 0 || before.service.version !== service.version) continue;
      if (asRunning(before.service).version !== asRunning(service).version) continue;
      const running = { ...change, after: { ...after, service: asRunning(service) } };
      this.#checkGivenUp(running);
      this.#checkUnhealthy(running);
      this.#checkHopeless(running);
    }

    this.#stoppingNodes = new Set(
      [...state.nodes.values()].filter((node) => node.stopping).map(({ id }) => id),
    );
  }

  /** Rule 1: the silence of a node stops no instance. */
  #checkSilence({ commands, before, after, stopped }: Change): void {
    for (const old of before.live) {
      if (!old.isHealthy || old.isExclusive || stopped.includes(old)) continue;
      const [only, ...more] = commands.filter(
        (each) => 'nodeId' in each && each.nodeId === old.nodeId,
      );
      if (only?.type !== 'loseNode' || only.endsInstances || more.length > 0) continue;
      if (this.#stoppingNodes.has(only.nodeId)) continue;

      this.stats.silent++;
      if (!after.live.some(({ id }) => id === old.id))
        fail('serving instances stay', `${old.id} has ended only because its node is silent`);
    }
  }

  /** Rule 1: an instance on a silent node is given up only for one that serves. */
  #checkGivenUp({ state, before, after: { service, live }, stopped }: Change): void {
    const silent = stopped.find(({ isSilent }) => isSilent);
    if (silent === undefined) return;

    const left = before.live.filter(
      (instance) => !stopped.includes(instance) && !instance.isStopping && instance.isOnLeavingNode,
    );
    // A replacement may have failed between the plan and the change.
    const hasJustFailed =
      before.service.failures.some(({ at }) => state.nowMs - at < 1000) ||
      before.live.some(({ unhealthySince }) => unhealthySince !== null);
    const count = left.length + Math.max(countHealthy(before.live), countHealthy(live));
    if (service.replicas === null || (count < service.replicas && !hasJustFailed))
      fail('serving instances stay', `${silent.id} is given up, and nothing has replaced it`);
  }

  /** Rule 2: without a replacement, unhealthy instances are stopped late, and one at a time. */
  #checkUnhealthy({ state, before, after: { service, live }, stopped }: Change): void {
    if (before.live.some(({ unhealthySince }) => unhealthySince !== null)) this.stats.unhealthy++;

    const killed = stopped.filter(
      ({ id, unhealthySince }) =>
        unhealthySince !== null && state.services.instances.get(id)?.failure,
    );
    const [first] = killed;
    if (first === undefined) return;

    if (killed.length > 1)
      fail('failed checks', `${killed.map(({ id }) => id)} are killed at once`);

    const left = live.filter(({ isStopping }) => !isStopping).length;
    if (left >= (service.replicas ?? Number.POSITIVE_INFINITY)) return;
    if (state.nowMs - (first.unhealthySince as number) < service.update.healthyDeadline)
      if (before.live.length <= (service.replicas ?? Number.POSITIVE_INFINITY))
        fail('failed checks', `${first.id} is killed before it could recover`);
  }

  /** Rule 3: nothing is stopped for a version that fits nowhere. */
  #checkHopeless({ before, after: { service, live }, stopped }: Change): void {
    if (!isHuge(service)) return;
    const victim = stopped.find((instance) => instance.isHealthy && !instance.isOnLeavingNode);
    if (countHealthy(live) > 0) this.stats.hopeless++;
    if (victim === undefined) return;

    const others = before.live.filter(
      (instance) =>
        instance !== victim && (service.replicas !== null || instance.nodeId === victim.nodeId),
    );
    if (others.length < (service.replicas ?? 1))
      fail('hopeless updates', `${victim.id} is stopped for a version that fits nowhere`);
  }

  /** Rules 4 and 5: a rollback restores what ran, and is not automatic once data may have changed. */
  #checkRollback({ before, after: { service }, requests }: Change): void {
    const { id, version, replicas } = service;
    const ran = this.#ran.get(id) as Map<number, Service>;
    const target = ran.get(version);
    const isAutomatic = requests.length === 0;
    const isManual = requests.length === 1 && requests[0]?.type === 'rollbackService';

    if (version !== before.service.version && target !== undefined && (isAutomatic || isManual)) {
      if (!isDeepStrictEqual(getDefinition(service), getDefinition(target)))
        fail('rollbacks', `${id} has returned to version ${version} without its settings`);

      const kept = isAutomatic && target.replicas ? 0 : before.service.replicas;
      const expected = replicas && Math.max(target.replicas ?? 0, kept ?? 0);
      if (replicas !== expected)
        fail('rollbacks', `${id} has ${replicas} replicas after a rollback, not ${expected}`);

      const newer = [...this.#data.versions].filter((each) => each !== version);
      if (id === WRITER && isAutomatic && newer.length > 0)
        fail('one writer', `${id} is rolled back to version ${version}, although ${newer} has run`);
    }

    // What a mixed batch has done to the counts of earlier versions is unknown.
    const [request] = requests;
    const isScale =
      request?.type === 'scaleService' ||
      (request?.type === 'upsertService' &&
        version === before.service.version &&
        replicas !== before.service.replicas);
    if (requests.length > 1) ran.clear();
    else if (isScale) for (const [number, each] of ran) ran.set(number, { ...each, replicas });
    ran.set(version, service);

    const isSettled = ['complete', 'rolledBack'].includes(service.rollout.state);
    if (id === WRITER && isSettled) this.#data.versions.clear();
  }

  /** Called when a writer really starts on the volume, beside `running` others on its machine. */
  volumeOpened(id: string, path: string, running: number): void {
    this.stats.volumeStarts++;
    if (running > 0) fail('one writer', `a second writer starts in ${path}`);
    if (this.#deletedVolumes.has(id)) return;
    for (const [earlier, used] of this.#volumePaths)
      if (used !== path && !this.#deletedVolumes.has(earlier))
        fail('volumes keep their data', `a writer starts in ${path}, but its data is in ${used}`);
    this.#volumePaths.set(id, path);
  }

  /** Rule 5. Called when a writer really starts, beside `running` others on its machine. */
  writerStarted(id: string, version: number, nodeId: string, running: number): void {
    this.stats.writerStarts++;
    if (running > 0) fail('one writer', `${id} starts on ${nodeId} beside another writer`);

    const snapshot = this.#last.get(WRITER);
    if (!snapshot?.live.some((each) => each.id === id && !each.isStopping)) return;
    if (snapshot.service.isRemoving) return;

    this.#data.nodeId ??= nodeId;
    if (version !== snapshot.service.stableVersion) this.#data.versions.add(version);
    if (this.#data.nodeId !== nodeId)
      fail('one writer', `${id} starts on ${nodeId}, but its data is on ${this.#data.nodeId}`);
  }
}

/** Rule 1: the healthy instances are listed, or else those that were healthy on silent nodes. */
function checkDiscovery(state: ClusterState, { service, live }: Snapshot): void {
  const healthy = live.filter(({ isHealthy }) => isHealthy);
  const expected = healthy.length > 0 ? healthy : live.filter(({ isSilent }) => isSilent);
  const listed = selectListed(state, observeAll(state, service.id));
  const [listedIds, expectedIds] = [
    listed.map(({ instance }) => instance.id),
    expected.map(({ id }) => id),
  ];
  if (!isDeepStrictEqual(listedIds.sort(), expectedIds.sort()))
    fail('discovery', `${service.id} lists [${listedIds}], not [${expectedIds}]`);
}
