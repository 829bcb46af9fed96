/*
 * The rollout of the service `mailer` on one replica of the state. Nothing happens by itself: the
 * test starts each worker, runs each task and moves the clock. So a test can bring about a situation
 * in which only one rule decides, and takes a few milliseconds. fleet.ts has real workers instead.
 */

import assert from 'node:assert/strict';
import {
  findRolloutExclusion,
  isKeptForProbation,
  isPreferredInRollout,
  movesFailingSteps,
  needsRouting,
} from '../../../src/cluster/queries/services/probation.ts';
import { hashString } from '../../../src/cluster/state/util/id-hash.ts';
import { describeProbation } from '../../../src/manager/services/probation-view.ts';
import { EVERYTHING, type Scope } from '../../../src/model/access/scope.ts';
import type { Command, Outcome, ReportItem } from '../../../src/model/command.ts';
import { nodeId, type TaskId, taskId } from '../../../src/model/ids.ts';
import {
  DEFAULT_UPDATE,
  type Service,
  type ServiceChange,
  type ServiceSettings,
} from '../../../src/model/service.ts';
import { getTally } from '../../../src/model/services/probation.ts';
import type { AttemptOutcome } from '../../../src/model/task.ts';
import { must } from '../../../src/model/util/invariant.ts';
import { RELEASE_MARK } from '../../../src/model/worker-features.ts';
import { Scheduler } from '../../../src/scheduler/scheduler.ts';
import { NO_CHANGE, planService } from '../../../src/scheduler/services/reconcile.ts';
import { item, Replica, register, submit } from '../cluster/replicas.ts';
import { assign, type Entry, type Options, program, putService } from '../cluster/story.ts';

type Registration = Parameters<typeof register>[1];

export interface WorkerOptions extends Registration {
  readonly serviceId?: string;
  /** Default: the desired version of the service. */
  readonly version?: number;
  /** Default: `mail` and `report`. */
  readonly handlers?: string[];
  readonly slots?: number;
}

export interface Failure {
  readonly state?: 'failed' | 'timedOut' | 'cancelled';
  readonly error?: string;
  readonly code?: string;
  readonly nonRetryable?: boolean;
  readonly rejected?: boolean;
  readonly retryAfterMs?: number;
}

export const NON_RETRYABLE: Failure = { nonRetryable: true };
export const BAD_SCHEMA: Failure = { rejected: true, nonRetryable: true };
export const MISMATCH: Failure = { code: 'stepMismatch', nonRetryable: true };
export const STEP_MOVE: Failure = { code: 'stepMoved' };
export const ONCE: Options = { maxAttempts: 1 };
export const REPORT: Options = { run: { type: 'handler', name: 'report' } };
export const WITHOUT_PROBATION = { update: { ...DEFAULT_UPDATE, probation: false } } as const;
export const ERROR = 'user is undefined';

const SERVICE_ID = 'mailer';

export class Rollout {
  readonly #replica = new Replica();
  readonly state = this.#replica.state;
  readonly scheduler = new Scheduler(this.state).attach();
  nowMs = 1_000_000;
  readonly #settings: Partial<ServiceSettings>;
  /** The instance of each worker whose instance has not ended, by the worker's name. */
  readonly #instanceIds = new Map<string, TaskId>();
  #jobCount = 0;

  /** Completes the rollout of version 1, whose only worker is named `old`. */
  constructor(settings: Partial<ServiceSettings> = {}, old: WorkerOptions = {}) {
    this.#settings = settings;
    const capabilities = { programs: true, handlers: [], features: [RELEASE_MARK] };
    this.apply(register('host', { capabilities, capacity: { slots: 100, cpuMillis: 100_000 } }));
    this.update().startWorker('old', old).wait(60_000).complete();
  }

  /** Also applies version 2, whose first worker is named `new` and has just registered. */
  static begin(settings: Partial<ServiceSettings> = {}, old: WorkerOptions = {}): Rollout {
    return new Rollout(settings, old).update().startWorker('new');
  }

  apply(command: Command): Outcome {
    const batch = { at: this.nowMs, commands: [command] };
    const outcome = must(this.#replica.applyUnchecked(batch).outcomes[0], 'there is an outcome');
    assert.ok('revision' in outcome || outcome.code === 'assigned', JSON.stringify(outcome));
    return outcome;
  }

  wait(ms: number): this {
    this.nowMs += ms;
    this.apply({ type: 'tick' });
    return this;
  }

  // --- services ---

  getService(id = SERVICE_ID): Service {
    return must(this.state.services.byId.get(id), 'the service exists');
  }

  get service(): Service {
    return this.getService();
  }

  /** Applies a new version, of the mailer unless `settings` has another id. */
  update(settings: Partial<ServiceSettings> = {}, template = {}): this {
    const task = program({ run: { type: 'exec', argv: [`build-${this.state.revision}`] } });
    const merged = { ...this.#settings, ...settings };
    this.apply(putService(settings.id ?? SERVICE_ID, merged, { task, ...template }));
    return this;
  }

  /** What the service controller would do now, once its bookkeeping and its preflights are done. */
  plan(): ServiceChange {
    const context = {
      state: this.state,
      nowMs: this.nowMs,
      outageEndedAt: 0,
      pausedAt: 0,
      isConnected: () => true,
      loads: new Map(),
    };
    const change = planService(context, this.service) ?? NO_CHANGE;
    const { hasServed, hasHoldAction } = change;
    if (!hasServed && !hasHoldAction) return change;

    this.change({ hasServed, ...(hasHoldAction && { hasHoldAction }) });
    for (const { taskId: id } of this.service.preflights ?? []) {
      if (this.state.tasks.has(id)) this.succeed(this.run(id, 'host'));
    }
    return this.plan();
  }

  change(fields: Partial<ServiceChange>, id = SERVICE_ID): this {
    const { revision } = this.getService(id);
    this.apply({ type: 'reconcileService', id, revision, change: { ...NO_CHANGE, ...fields } });
    return this;
  }

  complete(id = SERVICE_ID): this {
    return this.change({ isDone: true, hasServed: true }, id);
  }

  /** Fails the rollout, which begins its rollback. */
  abort(id = SERVICE_ID): this {
    return this.change({ failure: 'a reason of the test' }, id);
  }

  /** Begins a rollback by hand. */
  rollBack(id = SERVICE_ID, version = 1): this {
    this.apply({ type: 'rollbackService', id, version, requestId: `at-${this.state.revision}` });
    return this;
  }

  // --- workers ---

  /** Adds an instance, which stays pending. */
  addInstance(name: string, { serviceId = SERVICE_ID, version }: WorkerOptions = {}): this {
    const placement = { nodeId: null, zone: null, restarts: 0 };
    const start = [{ ...placement, version: version ?? this.getService(serviceId).version }];
    this.change({ start }, serviceId);
    this.#instanceIds.set(name, taskId(`${serviceId}:${this.state.queuedSeq}`));
    return this;
  }

  /** Starts a healthy instance, whose worker does not register. */
  startInstance(name: string, options: WorkerOptions = {}): this {
    this.addInstance(name, options).run(this.getInstanceId(name), 'host');
    return this.setHealth(name, 'healthy');
  }

  setHealth(name: string, health: 'starting' | 'healthy' | 'unhealthy'): this {
    const instance = { health, message: null, host: 'host', ports: {} };
    this.#report(this.getInstanceId(name), 'running', { instance });
    return this;
  }

  startWorker(name: string, options: WorkerOptions = {}): this {
    return this.startInstance(name, options).register(name, options);
  }

  /** Registers a worker. It belongs to no service unless an instance has the same name. */
  register(name: string, options: WorkerOptions = {}): this {
    const {
      serviceId: _,
      version: __,
      handlers = ['mail', 'report'],
      slots = 20,
      ...rest
    } = options;
    const id = this.#instanceIds.get(name);
    const instance = id && { taskId: id, epoch: this.getTask(id).status.epoch };
    const variant = `v${id && this.state.services.instances.get(id)?.version}`;
    const assigned = this.state.nodes.get(nodeId(name))?.assigned.values() ?? [];

    this.apply(
      register(name, {
        capabilities: { programs: false, handlers, variant, features: [RELEASE_MARK] },
        capacity: { slots, cpuMillis: 100_000 },
        held: [...assigned].map((task): [string, number] => [task.id, task.status.epoch]),
        ...(instance && { instance }),
        ...rest,
      }),
    );
    return this;
  }

  /** Asks the instance to stop. Its worker has not noticed that yet. */
  stopInstance(name: string): this {
    const id = this.getInstanceId(name);
    const { serviceId } = must(this.state.services.instances.get(id), 'the instance exists');
    return this.change(
      { stop: [{ id, reason: 'a reason of the test', isHealthy: true }] },
      serviceId,
    );
  }

  /** The instance's process ends, and with it the worker. Without `stopInstance`, that is a crash. */
  endInstance(name: string): this {
    const id = this.getInstanceId(name);
    this.#report(id, this.getTask(id).status.cancelRequested ? 'cancelled' : 'failed');
    this.#instanceIds.delete(name);
    return this.state.nodes.has(nodeId(name)) ? this.loseNode(name) : this;
  }

  loseNode(name: string): this {
    const { id, session, state } = this.getNode(name);
    if (state !== 'lost') this.apply({ type: 'loseNode', nodeId: id, session, reason: 'silent' });
    return this;
  }

  removeNode(name: string): this {
    this.loseNode(name).apply({ type: 'removeNode', nodeId: nodeId(name) });
    return this;
  }

  getInstanceId(name: string): TaskId {
    return must(this.#instanceIds.get(name), 'the instance exists');
  }

  getNode(name: string) {
    return must(this.state.nodes.get(nodeId(name)), 'the node exists');
  }

  // --- tasks ---

  /** By default, the task runs the handler `mail`, and has three attempts without a backoff. */
  submit(options: Options = {}): TaskId {
    const id = taskId(`job-${++this.#jobCount}`);
    const run = { type: 'handler', name: 'mail' } as const;
    this.apply(submit(id, { run, backoff: { delay: 0 }, ...options }));
    return id;
  }

  /** Submits a task whose id assigns it to this version. */
  submitFor(version: 'old' | 'new', options: Options = {}): TaskId {
    const remainder = version === 'new' ? 0 : 1;
    while (hashString(`job-${this.#jobCount + 1}`) % 2 !== remainder) this.#jobCount++;
    return this.submit(options);
  }

  run(id: TaskId, worker: string): TaskId {
    this.apply(assign(id, worker));
    assert.equal(this.getTask(id).status.state, 'assigned', `${id} may start on ${worker}`);
    return id;
  }

  start(worker: string, options: Options = {}): TaskId {
    return this.run(this.submit(options), worker);
  }

  /** Lets the scheduler place all tasks that it can, and returns their workers in that order. */
  place(): string[] {
    const pairs = this.scheduler.plan(100);
    this.apply({ type: 'assign', pairs });
    for (const pair of pairs) assert.equal(this.getTask(pair.taskId).status.nodeId, pair.nodeId);
    return pairs.map((pair) => pair.nodeId);
  }

  succeed(id: TaskId): TaskId {
    this.#report(id, 'succeeded');
    return id;
  }

  /** Returns the outcome of the run, or `failed for good`. A move has the outcome `rejected`. */
  fail(id: TaskId, failure: Failure = {}): AttemptOutcome | 'failed for good' | null {
    const { state = 'failed', error = ERROR, code, nonRetryable = false } = failure;
    const { rejected, retryAfterMs } = failure;
    const errors = [{ name: 'Error', message: error, ...(code && { code }) }];
    const hints = {
      ...(rejected && { rejected }),
      ...(retryAfterMs && { postpone: { delay: retryAfterMs, queue: false } }),
    };
    this.#report(id, state, hints, { error, errors, nonRetryable });

    const task = this.state.tasks.get(id);
    return task === undefined ? 'failed for good' : (task.status.attempts.at(-1)?.outcome ?? null);
  }

  failOn(worker: string, id: TaskId, failure: Failure = {}) {
    return this.fail(this.run(id, worker), failure);
  }

  /** Submits a task, which fails once on each of these workers. */
  submitFailed(workers: readonly string[], options: Options = {}): TaskId {
    const id = this.submit(options);
    for (const worker of workers) this.failOn(worker, id);
    return id;
  }

  /** As soon as the new version's pause is over, a task fails there. It is not retried. */
  failOnNew(failure = NON_RETRYABLE, options: Options = {}): this {
    this.wait(Math.max(0, this.tally.pausedUntil - this.nowMs));
    this.fail(this.start('new', options), failure);
    return this;
  }

  /** A task succeeds on the old version, and another task then fails on the new version. */
  strike(...failing: Parameters<Rollout['failOnNew']>): this {
    this.succeed(this.start('old'));
    return this.failOnNew(...failing);
  }

  /** Passes the handler `mail`. */
  pass(worker = 'new'): this {
    for (let i = 0; i < 3; i++) this.succeed(this.start(worker));
    return this;
  }

  /** Passes the woken tasks of the handler `mail`. */
  passWoken(): this {
    for (let i = 0; i < 3; i++) this.succeed(this.run(this.submitWoken(), 'new'));
    return this;
  }

  /** Submits a task that wakes on the new version, has a `stepMismatch` there, and is pending again. */
  mismatch(options: Options = {}): TaskId {
    const id = this.submitWoken('old', options);
    this.failOn('new', id, MISMATCH);
    return id;
  }

  write(id: TaskId, entry: Omit<Entry, 'seen'>): TaskId {
    const write = { seq: this.state.revision, entries: [{ ...entry, seen: 0 }], values: [] };
    this.#report(id, 'running', { write });
    return id;
  }

  finishStep(id: TaskId, name = 'send', tries = 1): TaskId {
    return this.write(id, { kind: 'step', name, tries });
  }

  /** The step has further tries. */
  failStep(id: TaskId, name = 'send', tries = 1, error = ERROR): TaskId {
    return this.write(id, { kind: 'backoff', name, tries, error, delay: 0 });
  }

  /** Ends the run as a wait does. The task wakes at once. */
  suspend(id: TaskId, error: string | null = null): TaskId {
    const length = this.getTask(id).status.history?.length ?? 0;
    this.#report(id, 'released', { suspend: { length } }, { error });
    return id;
  }

  /** Submits a task, which finishes a step on this worker, and then wakes from a wait. */
  submitWoken(worker = 'old', options: Options = {}): TaskId {
    return this.suspend(this.finishStep(this.start(worker, options), 'prepare'));
  }

  getTask(id: TaskId) {
    return must(this.state.tasks.get(id), 'the task is unfinished');
  }

  #report(id: TaskId, state: ReportItem['state'], fields = {}, result = {}): void {
    const { status } = this.getTask(id);
    const node = this.getNode(must(status.nodeId, 'the task is on a node'));
    const items = [{ ...item(id, status.epoch, state, result), ...fields }];
    const outcome = this.apply({ type: 'report', nodeId: node.id, session: node.session, items });
    assert.deepEqual(outcome.code === 'reported' && outcome.verdicts, ['accepted']);
  }

  // --- what probation says ---

  /** Why the task stays off the worker, or else whether the task prefers that worker. */
  route(id: TaskId, worker = 'new'): string {
    const [task, node] = [this.getTask(id), this.getNode(worker)];
    const unlessExcluded = isPreferredInRollout(this.state, task, node, false)
      ? 'preferred'
      : 'open';
    const route = findRolloutExclusion(this.state, task, node)?.cause ?? unlessExcluded;

    if (['preferred', 'limited', 'retry', 'oneAttempt'].includes(route))
      assert.ok(needsRouting(this.service, task), `the scheduler asks about ${id}`);
    return route;
  }

  /** The route of a task that is submitted now, and then cancelled. */
  routeNew(options: Options = {}, worker = 'new'): string {
    const id = this.submit(options);
    const route = this.route(id, worker);
    this.cancel(id);
    return route;
  }

  cancel(id: TaskId): this {
    this.apply({ type: 'cancel', taskId: id, reason: '' });
    return this;
  }

  /** Whether the worker of this running task is told to leave a failing step to the other version. */
  movesSteps(id: TaskId): boolean {
    const task = this.getTask(id);
    return movesFailingSteps(this.state, task, this.getNode(task.status.nodeId ?? ''));
  }

  keeps(version = 1): boolean {
    return isKeptForProbation(this.service, version, this.nowMs);
  }

  /** The evidence about the new tasks of the handler `mail`. */
  get tally() {
    return this.#getTally(false);
  }

  get wokenTally() {
    return this.#getTally(true);
  }

  #getTally(isWoken: boolean) {
    const probation = must(this.service.probation, 'a probation has begun');
    return getTally(probation, { handler: 'mail', isWoken });
  }

  describe(scope: Scope = EVERYTHING) {
    return describeProbation(this.state, this.service, this.nowMs, scope);
  }

  /** The state of the handler `mail`, as users see it. */
  get mailState(): string | undefined {
    return this.describe()?.handlers.find(({ handler }) => handler === 'mail')?.state;
  }
}
