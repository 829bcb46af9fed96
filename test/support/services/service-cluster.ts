import { isDeepStrictEqual } from 'node:util';
import type { NodeEntry } from '../../../src/cluster/state/state.ts';
import type { ApiHandlers, CallContext } from '../../../src/manager/api/api.ts';
import type { Caller } from '../../../src/manager/shared/roles.ts';
import type { Role } from '../../../src/model/access/credentials.ts';
import type { NodeId } from '../../../src/model/ids.ts';
import type { ApplicationHosts } from '../../../src/model/services/addresses.ts';
import { isSameVolume, type VolumeRef } from '../../../src/model/volume.ts';
import { RELEASE_MARK } from '../../../src/model/worker-features.ts';
import type { ServiceDefinition, ServiceView } from '../../../src/protocol/schemas/services.ts';
import type { Assignment } from '../../../src/protocol/schemas/workers.ts';
import { type Reader, running, VirtualCluster } from '../manager/virtual-cluster.ts';

/** Virtual time passes in steps of this length, and the workers act between two steps. */
const STEP_MS = 50;
const MAX_POLL_MS = 500;
const HEARTBEAT_MS = 1000;
const DEFAULT_SLOTS = 10;

/** A worker whose attempts do what the test says. Only instances react to a stop. */
export interface FakeWorker {
  readonly id: string;
  readonly session: number;
  readonly reader: Reader;
  /** The running attempts, by epoch. */
  readonly attempts: Map<number, Assignment>;
  /** The epochs of the attempts that the leader has asked the worker to stop. */
  readonly stopping: Set<number>;
  reportedAt: number;
  readonly rejoin: () => Promise<void>;
  /** After an upgrade, the leader closes the worker's stream so that the worker registers again. */
  hasSeenUpgrade: boolean;
}

/**
 * The context of a call whose token has this role, and is limited to `queues` if they are given.
 */
export const callerOf = (role: Role, queues?: string[]): Partial<CallContext> => {
  const caller: Caller = { name: role, role, boundTo: null, token: role, authorization: null };
  return { caller: { ...caller, ...(queues && { queues }) } };
};

/**
 * One real manager and fake workers, on virtual time. The name of a program or an image decides
 * what a worker reports:
 *
 * - `crash` exits at once. So does anything that gets a secret with the value `crash`.
 * - `slow` stays in the state `starting`.
 * - `missing` cannot be pulled.
 * - `large` has a preflight (the pull before an update) that runs until the test ends it.
 * - `locked` waits for its mount.
 * - Any other instance is healthy at once, and any other task runs until the test ends it.
 */
export class ServiceCluster {
  readonly sim: VirtualCluster;
  readonly workers = new Map<string, FakeWorker>();
  /** When each instance started. */
  readonly startTimes: number[] = [];
  /** Stopped instances do not end while this is set. */
  holdsStops = false;
  /** While this is set, the workers send heartbeats, but report nothing about their attempts. */
  isBlocked = false;
  /** While this is set, a new instance keeps pulling its image, and so reports no health. */
  holdsPulls = false;
  /** While this is set, no new instance becomes healthy. */
  isDependencyDown = false;
  /** The digest to which every tag points, if any. */
  digest: string | undefined;
  /** Every instance on this node exits at once. */
  brokenNodeId = '';
  /** The node of each preflight so far. */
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
  static async open(zones: readonly string[], slots = DEFAULT_SLOTS): Promise<ServiceCluster> {
    const cluster = new ServiceCluster(await VirtualCluster.open());
    for (const [index, zone] of zones.entries()) await cluster.join(`w${index + 1}`, zone, slots);
    return cluster;
  }

  /** Starts `count` workers in the zone `a`, named w1, w2, ... */
  static withWorkers(count: number, { slots = DEFAULT_SLOTS } = {}): Promise<ServiceCluster> {
    return ServiceCluster.open(new Array<string>(count).fill('a'), slots);
  }

  get state() {
    return this.sim.leader.replica.state;
  }

  get nowMs(): number {
    return this.sim.scheduler.nowMs;
  }

  /** Calls a route of the leader, and lets time pass until it answers. The workers do not act. */
  call<Name extends Parameters<VirtualCluster['call']>[1]>(
    name: Name,
    input: Parameters<VirtualCluster['call']>[2] = {},
    context: Partial<CallContext> = {},
  ): ReturnType<ApiHandlers[Name]> {
    return this.sim.wait(this.sim.call(this.sim.leader, name, input, context) as never) as never;
  }

  /**
   * Registers a worker. `extra` overrides fields of the registration. A worker that registers again
   * still holds its attempts, and drops those that the leader does not keep.
   */
  async join(id: string, zone: string, slots = DEFAULT_SLOTS, extra: object = {}): Promise<void> {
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
          features: [RELEASE_MARK],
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
    this.workers.set(id, {
      id,
      session,
      reader,
      attempts,
      stopping: new Set(),
      reportedAt: 0,
      rejoin: () => this.join(id, zone, slots, extra),
      hasSeenUpgrade: false,
    });
  }

  /** Registers a worker in the zone `a`, with these fields in its registration. */
  joinWith(id: string, fields: object): Promise<void> {
    return this.join(id, 'a', DEFAULT_SLOTS, fields);
  }

  /** Crashes the manager, starts it again, and waits until it leads. No worker rejoins by itself. */
  async restartManager({ downMs = 0 } = {}): Promise<void> {
    const { sim } = this;
    const { leader } = sim;
    sim.crash(leader);
    if (downMs > 0) await sim.elapse(downMs);

    await sim.wait(sim.boot(leader));
    await sim.until(() => sim.leading !== null, 'there is a leader');
  }

  /** The attempts that run on all workers, except for silent workers. */
  listAssignments(): Assignment[] {
    return [...this.workers.values()].flatMap(({ attempts }) => [...attempts.values()]);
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

  /** Lets time pass until the view of the service satisfies `isDone`, and returns that view. */
  async until(id: string, isDone: (view: ServiceView) => boolean, withinMs = 30_000) {
    const deadline = this.nowMs + withinMs;
    while (true) {
      const view = await this.get(id);
      if (isDone(view)) return view;
      if (this.nowMs > deadline)
        throw new Error(`not within ${withinMs} ms: ${JSON.stringify(view).slice(0, 3000)}`);
      await this.#elapseUntilChange();
    }
  }

  /** Waits until the state changes. A view can also change with the time alone, so the wait is short. */
  async #elapseUntilChange(): Promise<void> {
    const getRevision = () => this.sim.leading?.replica.state.revision;
    const [revision, deadline] = [getRevision(), this.nowMs + MAX_POLL_MS];
    do await this.elapse(STEP_MS);
    while (getRevision() === revision && this.nowMs < deadline);
  }

  /** Lets time pass, while the workers follow their orders and send heartbeats. */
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

  async setHealth(instanceId: string, health: string, message?: string): Promise<void> {
    for (const worker of this.workers.values())
      for (const attempt of worker.attempts.values())
        if (attempt.taskId === instanceId)
          await this.report(worker, [toHealthReport(worker, attempt, health, undefined, message)]);
  }

  /** The process of a running task ends with the exit code 0. */
  succeed(id: string): Promise<void> {
    return this.exit(id, 0);
  }

  /** The process of a running task or instance ends with the exit code 1. */
  crash(id: string): Promise<void> {
    return this.exit(id, 1);
  }

  /** Crashes the first instance of a service. */
  async crashInstanceOf(serviceId: string): Promise<void> {
    const view = await this.get(serviceId);
    await this.crash(firstIdOf(view));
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

  /** Pauses the cluster as a restore does. Unlike other pauses, this also holds back instances. */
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

  /** Starts an attempt, and returns the worker's first report about it. */
  #start(worker: FakeWorker, assignment: Assignment): unknown {
    const { taskId, epoch, run } = assignment;
    const givenName = getProgramOrImage(assignment);
    if (assignment.preflight) {
      this.preflights.push(worker.id);
      return this.#answerPreflight(worker, assignment, givenName);
    }

    const hasWrongSecret = Object.values(assignment.secretValues ?? {}).includes('crash');
    const name = worker.id === this.brokenNodeId || hasWrongSecret ? 'crash' : givenName;
    if (run.type === 'exec') this.startTimes.push(this.nowMs);
    if (name === 'crash' || name === 'missing') {
      const result = name === 'crash' ? { exitCode: 3, output: 'boom' } : { error: 'no image' };
      return { taskId, epoch, state: 'failed', result };
    }

    worker.attempts.set(epoch, assignment);
    if (assignment.instance === undefined || this.holdsPulls) return running(taskId, epoch);
    return toHealthReport(worker, assignment, this.#getFirstHealth(name), this.digest);
  }

  #getFirstHealth(name: string | undefined): string {
    if (name === 'locked') return 'waiting';
    return name === 'slow' || this.isDependencyDown ? 'starting' : 'healthy';
  }

  /** Ends the attempts that were told to stop, and returns the reports about them. */
  #finishStops({ attempts, stopping }: FakeWorker): unknown[] {
    const items: unknown[] = [];
    for (const epoch of stopping) {
      const taskId = attempts.get(epoch)?.taskId;
      const state = this.#preempted.has(epoch) ? 'released' : 'cancelled';
      if (taskId !== undefined) items.push({ taskId, epoch, state });
      attempts.delete(epoch);
      stopping.delete(epoch);
    }
    return items;
  }

  /** The worker follows the orders that have arrived, and reports what has happened. */
  async #step(worker: FakeWorker): Promise<void> {
    const { reader, attempts, stopping } = worker;
    if (reader.done && worker.hasSeenUpgrade) return worker.rejoin();

    const items: unknown[] = [];
    const oldVolumes = this.disks.get(worker.id) ?? [];
    let newVolumes = oldVolumes;

    for (const line of reader.lines.splice(0)) {
      if (line.type !== 'set' && line.type !== 'change') continue;

      if (line.type === 'set' && line.volumes && worker.id !== this.brokenNodeId) {
        const { create, setAside = [] } = line.volumes;
        const deleted = [...line.volumes.delete, ...setAside];
        const isKept = (volume: VolumeRef) => !deleted.some((other) => isSameVolume(volume, other));
        newVolumes = [...oldVolumes.filter(isKept), ...create];
      }
      if (line.hosts) this.hosts.set(worker.id, { ...this.hosts.get(worker.id), ...line.hosts });

      const assignments = line.type === 'set' ? line.assignments : line.start;
      for (const assignment of assignments) {
        if (!attempts.has(assignment.epoch)) items.push(this.#start(worker, assignment));
      }
      for (const { epoch, preempted } of line.stop) {
        stopping.add(epoch);
        if (preempted) this.#preempted.add(epoch);
      }
    }

    if (!this.holdsStops) items.push(...this.#finishStops(worker));
    const isHeartbeatDue = this.nowMs - worker.reportedAt >= HEARTBEAT_MS;
    if (items.length > 0 || isHeartbeatDue) await this.report(worker, this.isBlocked ? [] : items);

    // A worker announces a change of its volumes by registering again.
    if (isDeepStrictEqual(newVolumes, oldVolumes)) return;
    this.disks.set(worker.id, newVolumes);
    const { labels, capacity } = this.state.nodes.get(worker.id as NodeId) as NodeEntry;
    await this.join(worker.id, labels['zone'] as string, capacity.slots);
  }
}

function getProgramOrImage({ run }: Assignment): string | undefined {
  if (run.type === 'exec') return run.argv[0];
  return run.type === 'container' ? run.image : undefined;
}

function toHealthReport(
  { id }: FakeWorker,
  { taskId, epoch, instance }: Assignment,
  health: string,
  digest?: string,
  message: string | null = null,
) {
  const ports = Object.fromEntries(
    (instance?.allPorts ?? instance?.ports ?? []).map(({ name }) => [name, 20_000 + epoch]),
  );
  const status = {
    health,
    message,
    host: id,
    ports,
    imageDigest: instance?.imageDigest ?? digest,
  };
  return { taskId, epoch, state: 'running', progress: null, instance: status };
}

/** The nodes of the healthy instances, sorted. */
export const nodesOf = ({ instances }: ServiceView): string[] =>
  instances.flatMap(({ state, nodeId }) => (state === 'healthy' ? [nodeId as string] : [])).sort();

/** The id of the service's first instance. */
export const firstIdOf = (view: ServiceView): string => idsOf(view)[0] as string;
export const idsOf = ({ instances }: ServiceView): string[] => instances.map(({ id }) => id);
