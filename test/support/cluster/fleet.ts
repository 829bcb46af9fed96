/** Nodes that run and fail tasks in virtual time, over the real `apply` and a leader's scheduler. */
import assert from 'node:assert/strict';
import { type SpecRequest, specFromRequest } from '../../../src/cluster/commands/tasks/spec.ts';
import { findDegradedNodes } from '../../../src/cluster/queries/nodes/failing-nodes.ts';
import type { Command } from '../../../src/model/command.ts';
import { taskId } from '../../../src/model/ids.ts';
import { DEFAULT_UPDATE, type Service } from '../../../src/model/service.ts';
import type { Task } from '../../../src/model/task.ts';
import { RELEASE_MARK } from '../../../src/model/worker-features.ts';
import { Scheduler } from '../../../src/scheduler/scheduler.ts';
import { planService } from '../../../src/scheduler/services/reconcile.ts';
import { nextDueMs } from '../../../src/scheduler/timers.ts';
import { item, Replica, register, submit } from './replicas.ts';

/** How an attempt ends. */
export type Fate = 'ok' | 'fail' | 'failForGood' | 'reject';
export const START = 1_000_000;
const HANDLERS = ['work', 'other', ...Array.from({ length: 100 }, (_, i) => `h${i}`)];
export type Options = Partial<SpecRequest>;
/** The options of a task for the handler `name`. */
export const run = (name: string): Options => ({ run: { type: 'handler', name } });
/** The options of a task that may run only on the given nodes. */
export const on = (...values: string[]): Options => ({
  constraints: [{ label: 'host', operator: 'in', values }],
});

/** Successes take `runMs`, everything else `failMs`. Tasks are numbered from 1. */
export class Fleet {
  readonly replica = new Replica();
  readonly everDegraded = new Set<string>();
  /** The number of attempts that each node has started. */
  readonly starts: Record<string, number> = {};
  /** Decides how each attempt will end, at the moment when it starts. */
  fate: (node: string, task: Task, elapsedMs: number) => Fate = () => 'ok';
  runMs = 20_000;
  failMs = 10;
  at = START;
  #scheduler = new Scheduler(this.state).attach();
  #ends: { at: number; report: Command }[] = [];

  constructor(nodes: number, variant: (index: number) => string = () => '', slots = 10) {
    for (let i = 0; i < nodes; i++) {
      const capabilities = {
        programs: true,
        handlers: HANDLERS,
        variant: variant(i),
        features: [RELEASE_MARK],
      };
      const labels = { host: `n${i}` };
      this.apply(register(`n${i}`, { capacity: { slots }, capabilities, labels }));
    }
  }

  get state() {
    return this.replica.state;
  }

  apply(...commands: Command[]) {
    return this.replica.applyUnchecked({ at: this.at, commands });
  }

  submit(count: number, options: Options | ((index: number) => Options) = {}): this {
    const get = typeof options === 'function' ? options : () => options;
    const first = this.state.queuedSeq + 1;
    this.apply(...Array.from({ length: count }, (_, i) => submit(`t${first + i}`, get(i))));
    return this;
  }

  /** Starts a service whose instance takes all slots of the node, once its tasks have ended. */
  fill(host: string): this {
    const { run, options } = specFromRequest(
      { run: { type: 'exec', argv: ['serve'] }, resources: { slots: 10 }, ...on(host) },
      taskId(''),
    );
    const { resources, constraints } = options;
    const task = { id: taskId(''), run, resources, constraints };

    const id = 'web';
    this.apply({
      type: 'upsertService',
      settings: { id, queue: id, replicas: 1, spreadBy: null, update: DEFAULT_UPDATE, route: null },
      template: { task, ports: [], healthCheck: null, shutdownDelay: 0 },
      tokenId: '',
    });

    const service = this.state.services.byId.get(id) as Service;
    const context = {
      state: this.state,
      nowMs: this.at,
      outageEndedAt: 0,
      pausedAt: 0,
      isConnected: () => true,
      loads: new Map(),
    };
    const change = planService(context, service);
    assert.ok(change);
    this.apply({ type: 'reconcileService', id, revision: service.revision, change });
    return this;
  }

  restart(): this {
    this.replica.restart();
    this.#scheduler = new Scheduler(this.state).attach();
    return this;
  }

  /** Runs until all tasks have finished, or for `ms`. */
  run(ms = 3_000_000): this {
    for (const until = this.at + ms; this.state.tasks.size > 0 && this.at < until;) {
      while (this.#place() || this.#scheduler.hasMore);
      this.at = Math.min(until, nextDueMs(this.state) ?? until, ...this.#ends.map(({ at }) => at));
      this.apply(...this.#ends.filter(({ at }) => at <= this.at).map(({ report }) => report));
      this.#ends = this.#ends.filter(({ at }) => at > this.at);
      for (const { id } of findDegradedNodes(this.state)) this.everDegraded.add(id);
    }
    return this;
  }

  /** The number of attempts on each node. */
  loads(): number[] {
    return [...this.state.nodes.values()].map(({ assigned }) => assigned.size);
  }

  #place(): boolean {
    const pairs = this.#scheduler.plan(1000, this.at);
    if (pairs.length > 0) this.apply({ type: 'assign', pairs });
    for (const { taskId, nodeId } of pairs) {
      const node = this.state.nodes.get(nodeId);
      const task = node?.assigned.get(taskId);
      assert.ok(node && task, 'a new plan fits');
      if (task.options.kind === 'instance') continue;
      this.starts[nodeId] = (this.starts[nodeId] ?? 0) + 1;

      const fate = this.fate(nodeId, task, this.at - START);
      const rejected = fate === 'reject';
      const end = item(taskId, task.status.epoch, fate === 'ok' ? 'succeeded' : 'failed', {
        nonRetryable: rejected || fate === 'failForGood',
      });
      const items = [{ ...end, rejected }];
      const report = { type: 'report', nodeId, session: node.session, items } as const;
      this.#ends.push({ at: this.at + (fate === 'ok' ? this.runMs : this.failMs), report });
    }
    return pairs.length > 0;
  }
}

export const failIf = (condition: boolean): Fate => (condition ? 'fail' : 'ok');

/** A number from 0 to 1 that depends on `n` alone. */
export const draw = (n: number): number => Math.abs(Math.sin(n) * 1e4) % 1;

/** Two nodes, of which n1 is full for good. */
export function createHalfFull(): Fleet {
  return Object.assign(new Fleet(2), { runMs: 1e9 }).submit(10, on('n1')).run(1);
}
