/**
 * Real managers and real workers in virtual time. Only the machine is fake: when it is told to start
 * an instance, the fleet starts a worker with the handlers of that instance's program, such as `v1`.
 */

import { LocalTransport } from '../../../src/client/transport/local.ts';
import { BodyBudget } from '../../../src/manager/api/http/body-budget.ts';
import { Replies } from '../../../src/manager/api/http/replies.ts';
import { LocalServer } from '../../../src/manager/api/local.ts';
import { describeProbation } from '../../../src/manager/services/probation-view.ts';
import { EVERYTHING } from '../../../src/model/access/scope.ts';
import { nodeId, session } from '../../../src/model/ids.ts';
import { isRollingOut, type RolloutState } from '../../../src/model/service.ts';
import { must } from '../../../src/model/util/invariant.ts';
import type { Handlers } from '../../../src/protocol/handlers.ts';
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import type { TaskRequest } from '../../../src/protocol/schemas/task-requests.ts';
import type { Assignment } from '../../../src/protocol/schemas/workers.ts';
import { formatRun } from '../../../src/protocol/text/run.ts';
import { sleep } from '../../../src/shared/clock.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import type { ConnectionPort, HeartbeatConfig } from '../../../src/worker/connection/port.ts';
import { Worker } from '../../../src/worker/worker.ts';
import { VirtualCluster } from '../manager/virtual-cluster.ts';
import { ServiceCluster } from '../services/service-cluster.ts';
import type { Process } from '../simulated/scheduler.ts';

const ADDRESS = 'http://quorate.invalid';
const STEP_MS = 200;
const MAX_WAIT_MS = 600_000;
const HOST_SLOTS = 50;

interface RunningWorker {
  readonly worker: Worker;
  readonly program: string;
  readonly process: Process;
  readonly transport: { current: LocalTransport; heartbeat: HeartbeatConfig | null };
  phase: 'running' | 'closing' | 'closed';
}

export interface FleetOptions {
  readonly managers?: number;
  /** Of each worker. */
  readonly slots?: number;
  readonly service?: ServiceDefinition;
  /** The program whose workers do not name their instance, like some third-party workers. */
  readonly programWithoutInstance?: string;
}

export class Fleet {
  readonly cluster: ServiceCluster;
  /** The ids of all submitted jobs. */
  readonly jobIds: string[] = [];
  readonly #programs: Record<string, Handlers>;
  readonly #options: FleetOptions;
  /** By the id of the instance. */
  readonly #workers = new Map<string, RunningWorker>();
  #loads: { readonly everyMs: number; dueAt: number; submit(): Promise<unknown> }[] = [];

  constructor(cluster: ServiceCluster, programs: Record<string, Handlers>, options: FleetOptions) {
    this.cluster = cluster;
    this.#programs = programs;
    this.#options = options;
  }

  /** Starts a cluster in which the service `shop.worker` runs the program `v1`. */
  static async open(programs: Record<string, Handlers>, options: FleetOptions = {}) {
    const sim = await VirtualCluster.open({ managers: options.managers ?? 1 });
    const fleet = new Fleet(new ServiceCluster(sim), programs, options);
    await fleet.cluster.join('host', 'a', HOST_SLOTS);
    await fleet.rollOut('v1', { update: { ...options.service?.update, minHealthyTime: 500 } });
    return fleet;
  }

  get nowMs(): number {
    return this.cluster.nowMs;
  }

  get service() {
    return must(this.cluster.state.services.byId.get('shop.worker'), 'the service exists');
  }

  /** The state of each handler in the latest probation. */
  get states(): Record<string, string> {
    const { state } = this.cluster;
    const handlers =
      describeProbation(state, this.service, state.nowMs, EVERYTHING)?.handlers ?? [];
    return Object.fromEntries(handlers.map((each) => [each.handler, each.state]));
  }

  /** The programs of the workers that take tasks, sorted. */
  get programs(): string[] {
    const running = [...this.#workers.values()].filter(({ phase }) => phase === 'running');
    return running.map(({ program }) => program).sort();
  }

  /** For handlers that take time. */
  sleep(ms: number): Promise<void> {
    return this.cluster.sim.scheduler.sleep(ms);
  }

  apply(program: string, fields: ServiceDefinition = {}, others = {}) {
    const worker = { command: [program], replicas: 2, ...this.#options.service, ...fields };
    return this.cluster.call('apply', { body: { name: 'shop', services: { worker, ...others } } });
  }

  async rollOut(...file: Parameters<Fleet['apply']>): Promise<RolloutState> {
    await this.apply(...file);
    return this.untilRolledOut();
  }

  async untilRolledOut(): Promise<RolloutState> {
    await this.until(() => ![...this.cluster.state.services.byId.values()].some(isRollingOut));
    return this.service.rollout.state;
  }

  /** Applies the program, and waits until its first worker has registered. */
  async begin(...file: Parameters<Fleet['apply']>): Promise<void> {
    await this.apply(...file);
    await this.until(() => this.service.probation?.version === this.service.version);
  }

  /** The job's input is its number. */
  async submit(name = 'mail', options: Partial<TaskRequest> = {}): Promise<string> {
    const input = this.jobIds.length;
    const id = `job-${input}`;
    this.jobIds.push(id);
    const body = { id, run: { type: 'handler', name, input }, ...options };
    await this.cluster.call('submitTask', { body });
    return id;
  }

  /** Submits jobs whenever time passes, until `finish` is called. */
  addLoad(perSecond: number, ...job: Parameters<Fleet['submit']>): void {
    const submit = () => this.submit(...job);
    this.#loads.push({ everyMs: 1000 / perSecond, dueAt: this.nowMs, submit });
  }

  getTask(id: string) {
    return this.cluster.call('getTask', { params: { id } });
  }

  async explain(id: string): Promise<string> {
    return (await this.cluster.call('explainTask', { params: { id } })).summary;
  }

  /** Ends the load, waits for all jobs, and returns the errors of those that have not succeeded. */
  async finish(): Promise<string[]> {
    this.#loads = [];
    await this.until(() => this.jobIds.every((id) => !this.cluster.state.tasks.has(id as never)));
    this.cluster.sim.checkAll();

    const errors: string[] = [];
    for (const id of this.jobIds) {
      const { state, result } = await this.getTask(id);
      if (state !== 'succeeded') errors.push(`${id}: ${result?.error}`);
    }
    return errors;
  }

  /** Ends all workers, so that none of them stays in memory. */
  async close(): Promise<void> {
    for (const { worker, phase } of this.#workers.values()) {
      if (phase !== 'closed')
        await this.cluster.sim.wait(worker.close({ timeout: 0, stopTimeout: 0 }));
    }
  }

  async elapse(ms: number): Promise<void> {
    const endsAt = this.nowMs + ms;
    await this.until(() => this.nowMs >= endsAt);
  }

  async until(isDone: () => boolean): Promise<void> {
    const deadline = this.nowMs + MAX_WAIT_MS;
    while (!isDone()) {
      if (this.nowMs > deadline) {
        const { rollout, probation } = this.service;
        throw new Error(`waited in vain: ${JSON.stringify([this.programs, rollout, probation])}`);
      }
      await this.#step();
    }
  }

  /** Crashes the leader, and connects the machine and the workers to the next leader. */
  async failOver(): Promise<void> {
    const { sim } = this.cluster;
    const { leader } = sim;
    sim.crash(leader);
    await sim.until(() => sim.leading !== null, 'there is a new leader');
    await sim.wait(sim.boot(leader));

    for (const { transport, process } of this.#workers.values()) {
      const broken = transport.current;
      transport.current = this.#connect(process);
      await broken.close();
    }
    await this.cluster.join('host', 'a', HOST_SLOTS);

    // The workers reconnect one by one. Until then, a task would go to whichever worker is first.
    const isConnected = ({ transport: { heartbeat }, phase }: RunningWorker): boolean =>
      phase !== 'running' ||
      heartbeat === null ||
      sim.leader.replica.leadership?.watches.get(nodeId(heartbeat.nodeId)) !== undefined;
    await this.until(() => [...this.#workers.values()].every(isConnected));
  }

  /** Ends the processes of a program at once, without any report about their tasks. */
  async crash(program: string): Promise<void> {
    for (const [id, running] of this.#workers) {
      if (running.program !== program || running.phase === 'closed') continue;
      running.phase = 'closed';
      running.process.end();
      await running.transport.current.close();
      await this.cluster.crash(id);
    }
  }

  async #step(): Promise<void> {
    const { cluster, nowMs } = this;
    this.#followInstances();
    for (const { transport, phase } of this.#workers.values()) {
      const { heartbeat } = transport;
      if (heartbeat === null || phase === 'closed') continue;
      const { leadership } = cluster.sim.leader.replica;
      leadership?.recordHeartbeat(nodeId(heartbeat.nodeId), session(heartbeat.session));
    }

    for (const load of this.#loads) {
      for (; load.dueAt <= nowMs; load.dueAt += load.everyMs) await load.submit();
    }
    await cluster.elapse(STEP_MS);
  }

  /** Starts and closes workers. An instance ends only when its worker has closed. */
  #followInstances(): void {
    const { attempts, stopping } = must(this.cluster.workers.get('host'), 'the machine runs');
    for (const assignment of attempts.values()) {
      const program = formatRun(assignment.run);
      if (program in this.#programs && !this.#workers.has(assignment.taskId))
        this.startWorker(program, assignment);
    }

    const stillRunning = new Set([...attempts.values()].map(({ taskId }) => taskId));
    for (const epoch of stopping) stillRunning.delete(attempts.get(epoch)?.taskId ?? '');
    for (const [id, running] of this.#workers) {
      if (running.phase !== 'running' || id === 'outside' || stillRunning.has(id)) continue;
      running.phase = 'closing';
      void running.worker.close({ timeout: 20_000, stopTimeout: 0 }).then(() => {
        running.phase = 'closed';
      });
    }

    const isClosing = [...this.#workers.values()].some(({ phase }) => phase === 'closing');
    this.cluster.holdsStops = stopping.size === 0 || isClosing;
  }

  /** Without an instance, the worker belongs to no service. */
  startWorker(program: string, instance?: Assignment): void {
    const id = instance?.taskId ?? 'outside';
    const clockOptions = { clockRate: 1, clockStartMs: 0, wallStartMs: 1_700_000_000_000 };
    const process = this.cluster.sim.scheduler.newProcess(id, clockOptions);
    const transport = { current: this.#connect(process), heartbeat: null };
    const omitsInstance = program === this.#options.programWithoutInstance;

    const worker = new Worker({
      nodeId: id.replace(':', '-'),
      capacity: { cpuMillis: 1000, memoryMiB: 1024, slots: this.#options.slots ?? 20 },
      handlers: must(this.#programs[program], 'the program exists'),
      managers: [ADDRESS],
      connection: toConnection(transport, process, omitsInstance ? undefined : instance),
      clock: process.clock,
      logger: silentLogger,
    });
    this.#workers.set(id, { worker, program, process, transport, phase: 'running' });
    void worker.start();
  }

  #connect({ clock: workerClock }: Process): LocalTransport {
    const { handlers, replica, config, process } = this.cluster.sim.leader;
    const [{ work }, { clock }, { maxBodyBytes }] = [replica, process, config.limits];
    const bodies = new BodyBudget(maxBodyBytes);
    const replies = new Replies(silentLogger, clock, work, maxBodyBytes);
    const server = new LocalServer({ handlers, work, authorizer: null, bodies, replies, clock });

    const post = server.connect((response) => transport.onResponse(response));
    const transport: LocalTransport = new LocalTransport(post, workerClock);
    return transport;
  }
}

/** A real worker finds its instance in the environment, which all workers of a test would share. */
function toConnection(
  transport: RunningWorker['transport'],
  process: Process,
  own?: Assignment,
): ConnectionPort {
  const instance = own && { taskId: own.taskId, epoch: own.epoch };
  let hasFailed = false;
  return {
    call(address, route, input, options) {
      const body = route === 'registerNode' ? { ...(input.body as object), instance } : input.body;
      return transport.current.call(address, route, { ...input, body } as typeof input, options);
    },
    watch: (...call) => transport.current.watch(...call),
    setHeartbeat(config) {
      transport.heartbeat = config;
    },
    // Without a pause, a worker would spin until `failOver` connects it to the next leader.
    async findLeader() {
      if (hasFailed) await sleep(process.clock, STEP_MS);
      hasFailed = false;
      return ADDRESS;
    },
    holdLease() {
      throw new Error('handlers cannot be exclusive');
    },
    markFailed() {
      hasFailed = true;
    },
    addManagers() {},
    summary: () => 'in memory',
    permanentError: () => null,
    async close() {},
  };
}

export const works = (): string => 'sent';
export const throws = (): never => {
  throw new TypeError('user is undefined');
};
/** `v2` is broken, and `v3` is its repair. */
export const MAILERS = { v1: { mail: works }, v2: { mail: throws }, v3: { mail: works } };

/** Like `Fleet.open`, and closes the fleet when the test ends. */
export async function openFleet(
  t: { teardown(close: () => Promise<void>): void },
  ...options: Parameters<typeof Fleet.open>
): Promise<Fleet> {
  const fleet = await Fleet.open(...options);
  t.teardown(() => fleet.close());
  return fleet;
}

/** How long the latest rollout ran before it failed. */
export const getVerdictMs = ({ service: { rollout } }: Fleet): number =>
  must(rollout.failure, 'the rollout has failed').at - rollout.startedAt;
