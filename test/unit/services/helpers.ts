import { isDeepStrictEqual } from 'node:util';
import type { NodeEntry } from '../../../src/cluster/state/state.js';
import type { Caller } from '../../../src/manager/api/access/roles.js';
import type { ApiHandlers, CallContext } from '../../../src/manager/api/api.js';
import type { Role } from '../../../src/model/access.js';
import type { ApplicationHosts } from '../../../src/model/addresses.js';
import { FEATURES } from '../../../src/model/features.js';
import type { NodeId } from '../../../src/model/ids.js';
import type { ClusterVersion } from '../../../src/model/versions.js';
import { isSameVolume, type VolumeRef } from '../../../src/model/volume.js';
import type { ServiceDefinition, ServiceView } from '../../../src/protocol/schemas/services.js';
import type { Assignment } from '../../../src/protocol/schemas/workers.js';
import { type Reader, running, VirtualCluster } from '../manager/helpers.js';

const STEP_MS = 50;
const MAX_POLL_MS = 500;
const HEARTBEAT_MS = 1000;

/** A worker whose attempts do what the test says. Only instances react to a stop. */
export interface FakeWorker {
  readonly id: string;
  readonly session: number;
  readonly reader: Reader;
  /** By epoch. */
  readonly attempts: Map<number, Assignment>;
  readonly stopping: Set<number>;
  reportedAt: number;
}

export const callerOf = (role: Role, queues?: string[]): Partial<CallContext> => {
  const caller: Caller = { name: role, role, boundTo: null, token: role, authorization: null };
  return { caller: { ...caller, ...(queues && { queues }) } };
};

/**
 * One manager and fake workers, on virtual time. The program `crash` exits at once, `slow` stays
 * in the state `starting`, and any other is healthy. The same holds for images; `missing` cannot be
 * pulled, and `locked` waits for its mount. A secret with the value `crash` acts like that program.
 */
export class ServiceCluster {
  readonly sim: VirtualCluster;
  readonly workers = new Map<string, FakeWorker>();
  /** When each instance started. */
  readonly startTimes: number[] = [];
  /** Stopped instances do not end while this is set. */
  holdsStops = false;
  /** While this is set, no new instance becomes healthy. */
  isDependencyDown = false;
  /** The digest to which every tag points, if any. */
  digest: string | undefined;
  /** Every instance on this node exits at once. */
  brokenNodeId = '';
  /** The node of each preflight so far. That of the image `large` runs until the test ends it. */
  readonly preflights: string[] = [];
  /** Every preflight on these nodes fails. */
  offlineNodeIds: string[] = [];
  /** The volumes of each worker. It creates and deletes them as it is told, unless it is broken. */
  readonly disks = new Map<string, readonly VolumeRef[]>();
  /** The host names that each worker has been sent. */
  readonly hosts = new Map<string, ApplicationHosts>();
  readonly #preempted = new Set<number>();
  readonly #silent = new Map<string, FakeWorker>();

  constructor(sim: VirtualCluster) {
    this.sim = sim;
  }

  /** Starts a worker in each of `zones`, named w1, w2, ... */
  static async open(zones: readonly string[], slots = 10): Promise<ServiceCluster> {
    const cluster = new ServiceCluster(await VirtualCluster.open());
    for (const [index, zone] of zones.entries()) await cluster.join(`w${index + 1}`, zone, slots);
    return cluster;
  }

  get state() {
    return this.sim.leader.replica.state;
  }

  get nowMs(): number {
    return this.sim.scheduler.nowMs;
  }

  call<Name extends Parameters<VirtualCluster['call']>[1]>(
    name: Name,
    input: Parameters<VirtualCluster['call']>[2] = {},
    context: Partial<CallContext> = {},
  ): ReturnType<ApiHandlers[Name]> {
    return this.sim.wait(this.sim.call(this.sim.leader, name, input, context) as never) as never;
  }

  /** Sets the cluster version of all managers, once they have applied what is under way. */
  async setVersion(version: ClusterVersion): Promise<void> {
    await this.elapse(200);
    for (const { replica } of this.sim.managers) replica.state.version = version;
  }

  /** A worker that has been here before still holds its attempts, and drops those not kept. */
  async join(id: string, zone: string, slots = 10, extra: object = {}): Promise<void> {
    const before = this.workers.get(id) ?? this.#silent.get(id);
    const held = [...(before?.attempts.values() ?? [])];
    const { session, keep } = await this.call('registerNode', {
      body: {
        id,
        address: id,
        labels: { zone },
        capabilities: {
          programs: true,
          containers: true,
          handlers: ['work'],
          features: Object.keys(FEATURES),
        },
        capacity: { cpuMillis: 0, memoryMiB: 0, slots },
        incarnation: `${id}.1`,
        volumes: this.disks.get(id) ?? [],
        held: held.map(({ taskId, epoch }) => ({ taskId, epoch })),
        ...extra,
      },
    });
    const reader = await this.sim.watch(this.sim.leader, id, session);
    void reader.drain();
    const kept = held.filter(({ epoch }) => keep.some((each) => each.epoch === epoch));
    const attempts = new Map(kept.map((each) => [each.epoch, each]));
    this.workers.set(id, { id, session, reader, attempts, stopping: new Set(), reportedAt: 0 });
  }

  /** The worker falls silent, and its connection stays open. */
  kill(id: string): void {
    this.#silent.set(id, this.workers.get(id) as FakeWorker);
    this.workers.delete(id);
  }

  apply(id: string, definition: ServiceDefinition, context: Partial<CallContext> = {}) {
    const body = { services: { [id]: { command: ['serve'], ...definition } } };
    return this.call('apply', { body, query: { source: '/a.yaml' } }, context);
  }

  get(id: string): Promise<ServiceView> {
    return this.call('getService', { params: { id } });
  }

  /** Applies a definition, and waits for its rollout. */
  async deploy(id: string, definition: ServiceDefinition): Promise<ServiceView> {
    await this.apply(id, { ...definition, update: { minHealthyTime: 500, ...definition.update } });
    return this.until(id, ({ state }) => state === 'ready');
  }

  async until(id: string, isDone: (view: ServiceView) => boolean, withinMs = 30_000) {
    for (const deadline = this.nowMs + withinMs; ; await this.#elapseUntilChange()) {
      const view = await this.get(id);
      if (isDone(view)) return view;
      if (this.nowMs > deadline)
        throw new Error(`not within ${withinMs} ms: ${JSON.stringify(view).slice(0, 3000)}`);
    }
  }

  /** Waits until the state changes. A view can also change with the time alone, so the wait is short. */
  async #elapseUntilChange(): Promise<void> {
    const getRevision = () => this.sim.leading?.replica.state.revision;
    const [revision, deadline] = [getRevision(), this.nowMs + MAX_POLL_MS];
    do await this.elapse(STEP_MS);
    while (getRevision() === revision && this.nowMs < deadline);
  }

  async elapse(ms: number): Promise<void> {
    const deadline = this.nowMs + ms;
    while (this.nowMs < deadline) {
      for (const worker of this.workers.values())
        if (this.#hasWork(worker)) await this.#step(worker);
      await this.#elapseIdleSteps(deadline);
    }
  }

  #hasWork({ reader, stopping, reportedAt }: FakeWorker): boolean {
    const mustStop = stopping.size > 0 && !this.holdsStops;
    return reader.lines.length > 0 || mustStop || this.nowMs - reportedAt >= HEARTBEAT_MS;
  }

  /** Lets one step pass, and then every further step in which no worker would do anything. */
  async #elapseIdleSteps(deadline: number): Promise<void> {
    const { scheduler } = this.sim;
    let stepEndsAt = this.nowMs;
    const beginStep = (): void => {
      stepEndsAt = this.nowMs + STEP_MS;
      scheduler.at(STEP_MS, null, 'sleep', () => {});
    };

    beginStep();
    await scheduler.run(() => {
      if (this.nowMs < stepEndsAt) return false;
      const isOver =
        this.nowMs >= deadline || [...this.workers.values()].some((each) => this.#hasWork(each));
      if (!isOver) beginStep();
      return isOver;
    });
  }

  async report(worker: FakeWorker, items: unknown[]): Promise<void> {
    worker.reportedAt = this.nowMs;
    await this.sim.wait(this.sim.report(this.sim.leader, worker.id, worker.session, items));
  }

  async setHealth(instanceId: string, health: string): Promise<void> {
    for (const worker of this.workers.values())
      for (const each of worker.attempts.values())
        if (each.taskId === instanceId) await this.report(worker, [toHealth(worker, each, health)]);
  }

  /** The process of a running task ends with the exit code 0. */
  succeed(id: string): Promise<void> {
    return this.exit(id, 0);
  }

  /** The process of a running task or instance ends with the exit code 1. */
  crash(id: string): Promise<void> {
    return this.exit(id, 1);
  }

  /** The worker that runs this task or instance reports that its process has ended. */
  async exit(id: string, exitCode: number): Promise<void> {
    const state = exitCode === 0 ? 'succeeded' : 'failed';
    for (const worker of this.workers.values()) {
      for (const { taskId, epoch } of worker.attempts.values()) {
        if (taskId !== id) continue;
        worker.attempts.delete(epoch);
        await this.report(worker, [{ taskId, epoch, state, result: { exitCode } }]);
      }
    }
  }

  /** The pause with which a restored cluster starts. */
  async pauseAsRestored(): Promise<void> {
    const command = { type: 'pause', queue: null, includesServices: true } as const;
    await this.sim.wait(this.sim.leader.replica.propose([command], 1));
  }

  scale(id: string, replicas: number) {
    return this.call('scaleService', { params: { id }, body: { replicas } });
  }

  rollback(id: string, body: { version?: number } = {}, context: Partial<CallContext> = {}) {
    return this.call('rollbackService', { params: { id }, body }, context);
  }

  /** The ids of the instances that discovery lists. */
  async listed(id: string): Promise<string[]> {
    const { endpoints } = await this.call('listEndpoints', { params: { id } });
    return endpoints.map((each) => each.id);
  }

  /** Waits until the service has exactly its instances, and all are available. */
  settle(id: string, withinMs = 30_000): Promise<ServiceView> {
    const isSettled = ({ state, counts, instances }: ServiceView): boolean =>
      state === 'ready' && counts.available === instances.length && counts.total === counts.desired;
    return this.until(id, isSettled, withinMs);
  }

  #answerPreflight(worker: FakeWorker, assignment: Assignment, name: unknown): unknown {
    const { taskId, epoch, imageDigest = this.digest ?? '' } = assignment;
    if (name === 'missing' || this.offlineNodeIds.includes(worker.id))
      return { taskId, epoch, state: 'failed', result: { error: 'no image' } };
    if (name !== 'large')
      return { taskId, epoch, state: 'succeeded', result: { output: imageDigest } };
    worker.attempts.set(epoch, assignment);
    return running(taskId, epoch);
  }

  async #step(worker: FakeWorker): Promise<void> {
    const { reader, attempts, stopping } = worker;
    const items: unknown[] = [];
    const disk = this.disks.get(worker.id) ?? [];
    let changed = disk;
    for (const line of reader.lines.splice(0)) {
      if (line.type === 'set' && line.volumes && worker.id !== this.brokenNodeId) {
        const { create, setAside = [] } = line.volumes;
        const deleted = [...line.volumes.delete, ...setAside];
        const isKept = (each: VolumeRef) => !deleted.some((other) => isSameVolume(each, other));
        changed = [...disk.filter(isKept), ...create];
      }
      if (line.type !== 'set' && line.type !== 'change') continue;
      if (line.hosts) this.hosts.set(worker.id, { ...this.hosts.get(worker.id), ...line.hosts });
      for (const assignment of line.type === 'set' ? line.assignments : line.start) {
        const { taskId, epoch, run } = assignment;
        if (attempts.has(epoch)) continue;
        const given = run.type === 'exec' ? run.argv[0] : run.type === 'container' && run.image;
        if (assignment.preflight) {
          this.preflights.push(worker.id);
          items.push(this.#answerPreflight(worker, assignment, given));
          continue;
        }
        const hasWrongSecret = Object.values(assignment.secretValues ?? {}).includes('crash');
        const name = worker.id === this.brokenNodeId || hasWrongSecret ? 'crash' : given;
        if (run.type === 'exec') this.startTimes.push(this.nowMs);
        if (name === 'crash' || name === 'missing') {
          const result = name === 'crash' ? { exitCode: 3, output: 'boom' } : { error: 'no image' };
          items.push({ taskId, epoch, state: 'failed', result });
          continue;
        }
        attempts.set(epoch, assignment);
        const isSlow = name === 'slow' || this.isDependencyDown;
        const health = name === 'locked' ? 'waiting' : isSlow ? 'starting' : 'healthy';
        if (assignment.instance === undefined) items.push(running(taskId, epoch));
        else items.push(toHealth(worker, assignment, health, this.digest));
      }
      for (const { epoch } of line.stop) stopping.add(epoch);
      for (const { epoch, preempted } of line.stop) if (preempted) this.#preempted.add(epoch);
    }
    for (const epoch of this.holdsStops ? [] : stopping) {
      const taskId = attempts.get(epoch)?.taskId;
      const state = this.#preempted.has(epoch) ? 'released' : 'cancelled';
      if (taskId !== undefined) items.push({ taskId, epoch, state });
      attempts.delete(epoch);
      stopping.delete(epoch);
    }
    if (items.length > 0 || this.nowMs - worker.reportedAt >= HEARTBEAT_MS)
      await this.report(worker, items);
    if (isDeepStrictEqual(changed, disk)) return;
    this.disks.set(worker.id, changed);
    const { labels, capacity } = this.state.nodes.get(worker.id as NodeId) as NodeEntry;
    await this.join(worker.id, labels['zone'] as string, capacity.slots);
  }
}

function toHealth(
  { id }: FakeWorker,
  { taskId, epoch, instance }: Assignment,
  health: string,
  digest?: string,
) {
  const ports = Object.fromEntries(
    (instance?.allPorts ?? instance?.ports ?? []).map(({ name }) => [name, 20_000 + epoch]),
  );
  const status = {
    health,
    message: null,
    host: id,
    ports,
    imageDigest: instance?.imageDigest ?? digest,
  };
  return { taskId, epoch, state: 'running', progress: null, instance: status };
}

/** The nodes of the healthy instances, sorted. */
export const nodesOf = ({ instances }: ServiceView): string[] =>
  instances.flatMap(({ state, nodeId }) => (state === 'healthy' ? [nodeId as string] : [])).sort();

export const idsOf = ({ instances }: ServiceView): string[] => instances.map(({ id }) => id);
