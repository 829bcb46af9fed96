/*
 * Services and deployments on one `Replica`, without Raft, disks or timers, so that a story takes a
 * few milliseconds. The API's handlers, the planner, the scheduler and `apply` are real.
 *
 * Nothing happens by itself. A call of the API only changes the state. `settle` then lets the leader
 * and the workers act until they have nothing more to do, and time passes only in `elapse` and `run`.
 * The name of a program or an image decides what a worker reports:
 *
 * - `crash` exits at once. So does anything that gets a secret with the value `crash`.
 * - `slow` stays in the state `starting`, and `locked` waits for its mount.
 * - Any other instance is healthy at once. A migration or a job runs until the test ends it.
 */

import assert from 'node:assert/strict';
import {
  type ObservedInstance,
  observeAll,
} from '../../../src/cluster/queries/services/services.ts';
import type { NodeEntry, TaskEntry } from '../../../src/cluster/state/state.ts';
import type { CallContext } from '../../../src/manager/api/api.ts';
import { deploymentHandlers } from '../../../src/manager/api/handlers/deployments/deployments.ts';
import type { HandlersOptions } from '../../../src/manager/api/handlers/options.ts';
import { parseSchedule } from '../../../src/manager/api/handlers/schedules/spec.ts';
import { serviceHandlers } from '../../../src/manager/api/handlers/services/services.ts';
import { deploymentController } from '../../../src/manager/leadership/controllers/deployments.ts';
import { EVERYTHING, type Scope } from '../../../src/model/access/scope.ts';
import type { Command, Outcome, ReportItem } from '../../../src/model/command.ts';
import { nodeId, taskId } from '../../../src/model/ids.ts';
import { findValue } from '../../../src/model/secret.ts';
import { getVersion, type InstanceStatus, type Service } from '../../../src/model/service.ts';
import { getStopCause } from '../../../src/model/tasks/attempts.ts';
import { must } from '../../../src/model/util/invariant.ts';
import { VERSIONS } from '../../../src/model/versions.ts';
import { RELEASE_MARK } from '../../../src/model/worker-features.ts';
import type { ScheduleBody } from '../../../src/protocol/schemas/schedules.ts';
import type { Manifest, ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import { Scheduler } from '../../../src/scheduler/scheduler.ts';
import { findObstacle } from '../../../src/scheduler/services/obstacles.ts';
import { planService } from '../../../src/scheduler/services/reconcile.ts';
import type { ServiceContext } from '../../../src/scheduler/services/spread.ts';
import { item, Replica, register, submit } from '../cluster/replicas.ts';
import { configOf, founded } from '../manager/bootstrapped.ts';
import { SimRandom } from '../simulated/random.ts';

export const SECOND = 1000;
/** The defaults of `define`. They are short, so that a story needs few steps. */
export const UPDATE = { minHealthyTime: SECOND, healthyDeadline: 20_000, progressDeadline: 30_000 };

const MAX_ROUNDS = 20;
const CAPABILITIES = {
  programs: true,
  containers: true,
  handlers: ['job'],
  features: [RELEASE_MARK],
};
const CONFIG = configOf(founded(1), 1, { clusterId: 'state' });

export type NodeOptions = Parameters<typeof register>[1] & { slots?: number; zone?: string };
type Health = InstanceStatus['health'];
type Handlers = ReturnType<typeof serviceHandlers> & ReturnType<typeof deploymentHandlers>;

export class StateCluster {
  readonly replica = new Replica();
  nowMs = 1_700_000_000_000;
  /** Stopped instances do not end while this is set. */
  holdsStops = false;
  /** Preflights do not end while this is set. */
  holdsPreflights = false;
  /** While this is set, no new instance becomes healthy. */
  holdsStarts = false;
  /** Every instance on this node exits at once. */
  brokenNodeId = '';
  /** What the leader knows beside the state. */
  readonly leader = { outageEndedAt: 0, pausedAt: 0, disconnected: [''], lowOnDisk: [''] };
  /** The reason for each stop so far. */
  readonly stopReasons: string[] = [];

  readonly #nodeOptions = new Map<string, NodeOptions>();
  readonly #options = this.#createOptions();
  readonly #handlers = { ...serviceHandlers(this.#options), ...deploymentHandlers(this.#options) };
  readonly #scheduler = new Scheduler(this.state, {
    isConnected: (id) => this.context.isConnected(id),
  }).attach();

  /** The nodes are named n1, n2, ... A number stands for a node with that many slots. */
  constructor(...nodes: (number | NodeOptions)[]) {
    for (const [index, node] of nodes.entries())
      this.join(`n${index + 1}`, typeof node === 'number' ? { slots: node } : node);
  }

  get state() {
    return this.replica.state;
  }

  get context(): ServiceContext {
    const { outageEndedAt, pausedAt, disconnected, lowOnDisk } = this.leader;
    return {
      state: this.state,
      nowMs: this.nowMs,
      outageEndedAt,
      pausedAt,
      isConnected: (id) => !disconnected.includes(id),
      hasLowDisk: (id) => lowOnDisk.includes(id),
      loads: new Map(),
    };
  }

  /** The handlers need only these parts of a manager. A proposal is applied at once. */
  #createOptions(): HandlersOptions {
    const { state, finished, readPayload } = this.replica;
    const replica = {
      state,
      finished,
      readPayload,
      config: CONFIG,
      members: { managers: [], versions: { own: VERSIONS } },
      leadership: {
        time: { nowMs: () => this.nowMs },
        watches: new Map(),
        bindAddresses: new Map(),
        nodeProblems: new Map(),
      },
      work: { resume: () => undefined },
      read: () => undefined,
      clusterMs: () => this.nowMs,
      propose: (commands: Command[]) => commands.map((command) => this.propose(command)),
    };
    return { replica, config: CONFIG, random: new SimRandom(1) } as unknown as HandlersOptions;
  }

  // What users do.

  propose(command: Command): Outcome {
    const { outcomes } = this.replica.applyUnchecked({ at: this.nowMs, commands: [command] });
    return must(outcomes[0], 'a command has an outcome');
  }

  /** Like `propose`, for a command that must not be refused. */
  accept(command: Command): void {
    const outcome = this.propose(command);
    assert.ok('revision' in outcome || outcome.code === 'assigned', JSON.stringify(outcome));
  }

  call<Name extends keyof Handlers>(
    name: Name,
    input: object,
    context: Partial<CallContext> = {},
  ): ReturnType<Handlers[Name]> {
    const request = { params: {}, query: {}, body: {}, ...input };
    return this.#handlers[name](request as never, context as never) as never;
  }

  apply(file: Manifest, query: object = {}, context: Partial<CallContext> = {}) {
    return this.call('apply', { body: file, query: { source: '/a.yaml', ...query } }, context);
  }

  parseSchedule(body: ScheduleBody) {
    return parseSchedule(this.#options, body, null);
  }

  /** Applies a service that belongs to no application, and settles. */
  async define(definition: ServiceDefinition, id = 'web'): Promise<void> {
    const update = { ...UPDATE, ...definition.update };
    await this.apply({ services: { [id]: { ...definition, update } } });
    this.settle();
  }

  /** Like `define`, but also waits until the rollout is complete. */
  async rollOut(definition: ServiceDefinition, id = 'web'): Promise<void> {
    await this.define(definition, id);
    this.until(() => this.service(id).rollout.state === 'complete');
  }

  scale(replicas: number, id = 'web'): void {
    this.accept({ type: 'scaleService', id, replicas });
    this.settle();
  }

  drain(id: string): void {
    this.accept({ type: 'setDraining', nodeId: nodeId(id), draining: true });
    this.settle();
  }

  /** Starts a job that takes slots of this node until the test ends it. Returns the job's id. */
  occupy(id: string, slots: number): string {
    const jobId = `job-${this.state.revision}`;
    const constraints = [{ label: 'host', operator: 'in' as const, values: [id] }];
    this.accept(
      submit(jobId, { run: { type: 'handler', name: 'job' }, constraints, resources: { slots } }),
    );
    this.settle();
    assert.equal(this.#task(jobId).status.nodeId, id, 'the job has room');
    return jobId;
  }

  /** Submits a task for the workers of `startWorker`, and returns its id. */
  submitWork(): string {
    const id = `work-${this.state.revision}`;
    this.accept(submit(id, { maxAttempts: 3 }));
    this.settle();
    return id;
  }

  /** Leaves the state no space for another instance. */
  fillState(): void {
    this.accept({ type: 'updateSettings', settings: { maxStateBytes: 1 } });
  }

  createVolume(name: string, id = 'n1'): void {
    this.accept({ type: 'createVolume', id: name, nodeId: nodeId(id), isPinned: true });
    this.join(id);
  }

  // What workers do.

  /** Registers a node. A node that registers again keeps its options and its attempts. */
  join(id: string, changes: NodeOptions = {}): void {
    const options = { ...this.#nodeOptions.get(id), ...changes };
    this.#nodeOptions.set(id, options);

    const { slots = 4, zone, labels, capacity, ...spec } = options;
    const attempts = [...(this.state.nodes.get(nodeId(id))?.assigned.values() ?? [])];
    const volumes = [...this.state.volumes.byName.values()].filter((each) => each.nodeId === id);
    this.accept(
      register(id, {
        address: id,
        capabilities: CAPABILITIES,
        labels: { host: id, ...(zone && { zone }), ...labels },
        capacity: { slots, ...capacity },
        volumes: volumes.map((volume) => ({ name: volume.name, id: volume.id })),
        held: attempts.map((task) => [task.id, task.status.epoch]),
        ...spec,
      }),
    );
  }

  lose(id: string): void {
    const { session } = this.#node(id);
    this.accept({ type: 'loseNode', nodeId: nodeId(id), session, reason: `node ${id} was lost` });
    this.settle();
  }

  /** Reports the health of the instance that `instances` shows as `label`. */
  setHealth(label: string, health: Health, id = 'web'): void {
    const task = this.#task(this.find(label, id).instance.id);
    this.#report(task, this.#toHealthReport(task, health));
    this.settle();
  }

  crash(label: string, id = 'web'): void {
    this.exit(this.find(label, id).instance.id, 1);
  }

  /** The process of a task ends. */
  exit(id: string, exitCode = 0): void {
    this.reportExit(id, exitCode);
    this.settle();
  }

  /** Like `exit`, but the leader has yet to react. */
  reportExit(id: string, exitCode: number): void {
    const task = this.#task(id);
    const state = exitCode === 0 ? 'succeeded' : 'failed';
    this.#report(task, item(id, task.status.epoch, state, { exitCode }));
  }

  /** The worker names the image that an instance runs. Its digest consists of this digit. */
  reportImage(id: string, digit: string): void {
    const task = this.#task(id);
    this.#report(task, this.#toHealthReport(task, 'healthy', `sha256:${digit.repeat(64)}`));
  }

  /** A worker for the handler `work` registers from inside this instance. */
  startWorker(instanceId: string): void {
    const { id, status } = this.#task(instanceId);
    this.join(`worker-${status.epoch}`, {
      capabilities: { programs: false, handlers: ['work'] },
      instance: { taskId: id, epoch: status.epoch },
    });
    this.settle();
  }

  startWorkerIn(label: string, id = 'web'): void {
    this.startWorker(this.find(label, id).instance.id);
  }

  /** Lets the instances end that `holdsStops` has held. */
  releaseStops(): void {
    this.holdsStops = false;
    this.settle();
  }

  // Time.

  /** Lets the leader and the workers act until they have nothing more to do. No time passes. */
  settle(): void {
    for (let round = 0; round < MAX_ROUNDS; round++) {
      const { revision } = this.state;
      this.reconcileServices();
      this.advanceDeployments();
      this.assign();
      this.runWorkers();
      if (this.state.revision === revision) return;
    }
    assert.fail('the leader keeps proposing changes');
  }

  /** Settles, jumps ahead, and settles again. */
  elapse(ms: number): void {
    this.settle();
    this.#jump(ms);
  }

  /** Lets time pass in steps of a second. */
  run(seconds: number): void {
    this.settle();
    for (let second = 0; second < seconds; second++) this.#jump(SECOND);
  }

  until(isDone: () => boolean): void {
    this.settle();
    for (let second = 0; second < MAX_ROUNDS && !isDone(); second++) this.#jump(SECOND);
    if (isDone()) return;

    const seen = [...this.state.services.byId.keys()].map((id) => `${id}: ${this.instances(id)}`);
    assert.fail(`waited in vain for ${isDone}: ${seen.join(', ')}`);
  }

  #jump(ms: number): void {
    this.nowMs += ms;
    this.propose({ type: 'tick' });
    this.settle();
  }

  // The single steps of `settle`.

  reconcileServices(): void {
    const { context } = this;
    const commands = [...this.state.services.byId.values()].flatMap((service): Command[] => {
      const change = planService(context, service);
      if (change === null) return [];
      this.stopReasons.push(...change.stop.map(({ reason }) => reason));
      return [{ type: 'reconcileService', id: service.id, revision: service.revision, change }];
    });
    for (const command of commands) this.propose(command);
  }

  advanceDeployments(): void {
    const now = { cluster: this.nowMs, monotonic: 0 };
    for (const { commands } of deploymentController().reconcile(this.state, now))
      for (const command of commands) this.accept(command);
  }

  assign(): void {
    const pairs = this.#scheduler.plan(1000, this.nowMs);
    if (pairs.length > 0) this.accept({ type: 'assign', pairs });
  }

  runWorkers(): void {
    for (const node of this.state.nodes.values()) {
      if (node.state === 'lost') continue;
      for (const task of [...node.assigned.values()]) {
        const report = this.#chooseReport(task);
        if (report !== null) this.#report(task, report);
      }
    }
  }

  #chooseReport(task: TaskEntry): ReportItem | null {
    const { id, options, status } = task;
    const isInstance = options.kind === 'instance';
    if (getStopCause(task) !== null)
      return isInstance && this.holdsStops ? null : item(id, status.epoch, 'cancelled');
    if (id.includes(':preflight') && !this.holdsPreflights)
      return item(id, status.epoch, 'succeeded');

    if (status.state !== 'assigned') return null;
    return isInstance ? this.#startInstance(task) : item(id, status.epoch, 'running');
  }

  #startInstance(task: TaskEntry): ReportItem {
    const { id, status } = task;
    const instance = must(this.state.services.instances.get(id), 'the task is an instance');
    const program = this.programOf(instance);
    const hasWrongSecret = this.secretsOf(instance).includes('crash');
    if (program === 'crash' || hasWrongSecret || status.nodeId === this.brokenNodeId)
      return item(id, status.epoch, 'failed', { exitCode: 3, output: 'boom' });

    if (program === 'locked') return this.#toHealthReport(task, 'waiting');
    const isSlow = program === 'slow' || this.holdsStarts;
    return this.#toHealthReport(task, isSlow ? 'starting' : 'healthy');
  }

  #toHealthReport({ id, status }: TaskEntry, health: Health, imageDigest?: string): ReportItem {
    const { serviceId, version } = must(this.state.services.instances.get(id), 'it is an instance');
    const { template } = getVersion(this.service(serviceId), version);
    const ports = Object.fromEntries(template.ports.map(({ name }) => [name, 20_000]));
    const host = `${status.nodeId}`;
    const instance = {
      health,
      message: 'checked',
      host,
      ports,
      ...(imageDigest && { imageDigest }),
    };
    return { taskId: id, epoch: status.epoch, state: 'running', progress: null, instance };
  }

  #report({ status }: TaskEntry, report: ReportItem): void {
    const { id, session } = this.#node(`${status.nodeId}`);
    this.accept({ type: 'report', nodeId: id, session, items: [report] });
  }

  // What a test can look at.

  service(id = 'web'): Service {
    return must(this.state.services.byId.get(id), `service ${id} exists`);
  }

  /**
   * The instances of a service, as in `v1@n1 v2@n1:starting v2:pending`. Each has its version, its
   * node if it has one, and its state unless it is healthy.
   */
  instances(id = 'web'): string {
    return observeAll(this.state, id).map(toLabel).sort().join(' ');
  }

  /** The oldest instance that `instances` shows as `label`. */
  find(label: string, id = 'web'): ObservedInstance {
    const found = observeAll(this.state, id).find((observed) => toLabel(observed) === label);
    return must(found, `${id} has ${label} among ${this.instances(id)}`);
  }

  /** The nodes that keep room for the service, with one entry for each replica. */
  places(id = 'web'): string {
    const { places = [] } = this.service(id);
    return places.flatMap((place) => new Array(place.replicas).fill(place.nodeId)).join(' ');
  }

  /** The change that the leader would propose now. */
  plan(id = 'web') {
    return planService(this.context, this.service(id));
  }

  obstacle(id = 'web', scope: Scope = EVERYTHING): string | null {
    return findObstacle(this.state, this.service(id), this.nowMs, scope);
  }

  programOf({ serviceId, version }: ObservedInstance['instance']): string {
    const { run } = getVersion(this.service(serviceId), version).template.task;
    if (run.type === 'container') return run.image;
    return run.type === 'exec' ? run.argv.join(' ') : run.type;
  }

  /** The values of the secrets that the instance's version has pinned. */
  secretsOf({ serviceId, version }: ObservedInstance['instance']): string[] {
    const { secrets = {} } = getVersion(this.service(serviceId), version);
    const { byId } = this.state.secrets;
    return Object.entries(secrets).map(([id, pin]) => findValue(byId.get(id), pin) ?? 'lost');
  }

  #node(id: string): NodeEntry {
    return must(this.state.nodes.get(nodeId(id)), `node ${id} exists`);
  }

  #task(id: string): TaskEntry {
    return must(this.state.tasks.get(taskId(id)), `task ${id} is unfinished`);
  }
}

function toLabel({ instance, state, nodeId: node }: ObservedInstance): string {
  const place = node === null ? '' : `@${node}`;
  return `v${instance.version}${place}${state === 'healthy' ? '' : `:${state}`}`;
}
