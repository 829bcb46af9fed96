/** Broken nodes and rejections, over the real `apply` and a leader's scheduler. */
import assert from 'node:assert/strict';
import t from '../../exact-tap.js';
import type { SpecRequest } from '../../../src/cluster/commands/spec.js';
import { describeTrouble, findDegradedNodes } from '../../../src/cluster/queries/trouble.js';
import type { Command } from '../../../src/model/command.js';
import { nodeId } from '../../../src/model/ids.js';
import type { Task } from '../../../src/model/model.js';
import { Scheduler } from '../../../src/scheduler/scheduler.js';
import { nextDueMs } from '../../../src/scheduler/timers.js';
import { item, register, Replica, submit } from './helpers.js';

type Fate = 'ok' | 'fail' | 'reject';
const START = 1_000_000;

/** Successes take `runMs`, everything else 10 ms. Tasks are numbered from 1. */
class Fleet {
  readonly replica = new Replica();
  readonly everDegraded = new Set<string>();
  readonly starts: Record<string, number> = {};
  fate: (node: string, task: Task, elapsedMs: number) => Fate = () => 'ok';
  runMs = 20_000;
  at = START;
  #scheduler = new Scheduler(this.state).attach();
  #ends: { at: number; report: Command }[] = [];

  constructor(nodes: number, variant: (index: number) => string = () => '') {
    for (let i = 0; i < nodes; i++) {
      const capabilities = { programs: false, handlers: ['work', 'other'], variant: variant(i) };
      this.apply(register(`n${i}`, { capacity: { slots: 10 }, capabilities }));
    }
  }

  get state() {
    return this.replica.state;
  }

  apply(...commands: Command[]) {
    return this.replica.applyUnchecked({ at: this.at, commands });
  }

  submit(count: number, options: Partial<SpecRequest> = {}): this {
    const first = this.state.queuedSeq + 1;
    this.apply(...Array.from({ length: count }, (_, i) => submit(`t${first + i}`, options)));
    return this;
  }

  restart(): this {
    this.replica.restart();
    this.#scheduler = new Scheduler(this.state).attach();
    return this;
  }

  /** Runs until all tasks have finished, or for `ms`. */
  run(ms = 3_000_000): this {
    for (const until = this.at + ms; this.state.tasks.size > 0 && this.at < until; ) {
      while (this.#place() || this.#scheduler.hasMore);
      this.at = Math.min(until, nextDueMs(this.state) ?? until, ...this.#ends.map(({ at }) => at));
      this.apply(...this.#ends.filter(({ at }) => at <= this.at).map(({ report }) => report));
      this.#ends = this.#ends.filter(({ at }) => at > this.at);
      for (const { id } of findDegradedNodes(this.state)) this.everDegraded.add(id);
    }
    return this;
  }

  #place(): boolean {
    const pairs = this.#scheduler.plan(1000, this.at);
    if (pairs.length > 0) this.apply({ type: 'assign', pairs });
    for (const { taskId, nodeId } of pairs) {
      const node = this.state.nodes.get(nodeId);
      const task = node?.assigned.get(taskId);
      assert.ok(node && task, 'a new plan fits');
      this.starts[nodeId] = (this.starts[nodeId] ?? 0) + 1;
      const fate = this.fate(nodeId, task, this.at - START);
      const rejected = fate === 'reject';
      const end = item(taskId, task.status.epoch, fate === 'ok' ? 'succeeded' : 'failed', {
        nonRetryable: rejected,
      });
      const items = [{ ...end, rejected }];
      const report = { type: 'report', nodeId, session: node.session, items } as const;
      this.#ends.push({ at: this.at + (fate === 'ok' ? this.runMs : 10), report });
    }
    return pairs.length > 0;
  }
}

const failIf = (condition: boolean): Fate => (condition ? 'fail' : 'ok');

t.test('broken nodes are degraded, and no task fails for good', async (t) => {
  const cases: [string[], number, Partial<SpecRequest>][] = [
    [['n0'], 20_000, {}],
    [['n0'], 200_000, {}],
    [['n3'], 1000, { backoff: { delay: 0 } }],
    [['n0'], 20_000, { maxAttempts: 2 }],
    [['n0'], 20_000, { resources: { memoryMiB: 100 } }],
    [['n0', 'n1', 'n2'], 20_000, {}],
  ];
  for (const [broken, runMs, options] of cases) {
    const fleet = new Fleet(4);
    const name = JSON.stringify([broken, runMs, options]);
    fleet.runMs = runMs;
    fleet.fate = (node) => failIf(broken.includes(node));
    fleet.submit(300, options).run(1500).restart().run();
    t.equal(fleet.state.counts.succeeded, 300, name);
    t.same([...fleet.everDegraded].sort(), broken, name);
  }
});

t.test('a degraded node gets only probes of that work, and recovers by itself', async (t) => {
  const fleet = new Fleet(4);
  fleet.fate = (node, task) => failIf(node === 'n0' && task.options.priority === 0);
  fleet.submit(200).run().restart();
  t.match(describeTrouble(fleet.state), [/^Node n0 is degraded for handler work:/]);
  fleet.starts['n0'] = 0;
  fleet.submit(40, { run: { type: 'handler', name: 'other' }, priority: 1 }).run();
  t.equal(fleet.starts['n0'], 10);
  fleet.submit(300).run(100_000);
  t.equal(fleet.starts['n0'], 14, 'one probe in 30 s');
  fleet.fate = () => 'ok';
  fleet.run(50_001);
  t.same(describeTrouble(fleet.state), []);
  t.equal(fleet.run().state.counts.succeeded, 540);
});

t.test('a broken node is found even if tasks are never retried', async (t) => {
  const fleet = new Fleet(4);
  fleet.runMs = 100;
  fleet.fate = (node) => failIf(node === 'n0');
  for (let i = 0; i < 50; i++) fleet.submit(4, { maxAttempts: 1 }).run();
  t.same([...fleet.everDegraded], ['n0']);
  t.ok(fleet.state.counts.failed < 25);
  t.equal(fleet.state.epoch, 200, 'no task started twice');
});

t.test('a broken node does not get every task of a quiet cluster', async (t) => {
  for (const resources of [{}, { memoryMiB: 100 }]) {
    const fleet = new Fleet(4);
    fleet.runMs = 2000;
    fleet.fate = (node) => failIf(node === 'n0');
    for (let i = 0; i < 200; i++) {
      fleet.at += 5000;
      fleet.apply();
      fleet.submit(1, { maxAttempts: 1, resources }).run();
    }
    t.same([...fleet.everDegraded], ['n0']);
    t.ok(fleet.state.counts.failed < 40, `${fleet.state.counts.failed} of 200 fail`);
  }
});

t.test('a repaired node recovers although the other nodes have room', async (t) => {
  for (const resources of [{}, { memoryMiB: 100 }]) {
    const fleet = new Fleet(4);
    fleet.fate = (node) => failIf(node === 'n3');
    fleet.submit(200, { resources }).run();
    t.equal(findDegradedNodes(fleet.state).length, 1);
    fleet.fate = () => 'ok';
    for (let i = 0; i < 3; i++) fleet.submit(1, { resources }).run();
    t.same(describeTrouble(fleet.state), []);
  }
});

t.test('bad tasks that fit on one node only do not degrade it', async (t) => {
  const fleet = new Fleet(2);
  fleet.apply(register('large', { capacity: { memoryMiB: 1e6 } }));
  fleet.runMs = 100;
  fleet.fate = (_, task) => failIf(task.options.resources.memoryMiB > 100);
  for (let i = 0; i < 30; i++)
    for (const memoryMiB of [100, 1e6]) fleet.submit(1, { resources: { memoryMiB } }).run();
  t.same([fleet.state.counts.failed, ...fleet.everDegraded], [30]);
});

t.test('bad tasks and shared outages degrade no node', async (t) => {
  const scramble = (n: number): number => (Math.imul(n * n, 0x9e3779b1) >>> 8) % 100;
  const fates: Record<string, Fleet['fate']> = {
    'all tasks are bad': () => 'fail',
    'every fourth is bad': (_, { queuedSeq }) => failIf(queuedSeq % 4 === 0),
    'most are bad': (_, { queuedSeq }) => failIf(scramble(queuedSeq) < 80),
    'a burst is bad': (_, { queuedSeq }) => failIf(queuedSeq > 35 && queuedSeq < 150),
    'attempts fail at random': (_, task) => failIf(scramble(task.status.epoch) < 30),
    'first attempts fail': (_, task) => failIf(task.status.attempt === 1),
    'an outage': (_, __, ms) => failIf(ms > 3000 && ms < 15_000),
    'repeated outages': (_, __, ms) => failIf(ms % 9000 < 2500),
  };
  for (const [name, fate] of Object.entries(fates))
    for (const batch of [200, 4]) {
      const fleet = new Fleet(4);
      fleet.runMs = 2000;
      fleet.fate = fate;
      for (let i = 0; i < 200; i += batch) fleet.submit(batch).run(500);
      fleet.run(60_000);
      t.same([fleet.state.tasks.size, ...fleet.everDegraded], [0], `${name}, ${batch} at a time`);
    }
});

t.test('a broken node fails only a bounded part of a long backlog', async (t) => {
  const fleet = new Fleet(2);
  fleet.fate = (node) => failIf(node === 'n0');
  fleet.submit(2000, { backoff: { delay: 0 } }).run(10_000);
  t.ok((fleet.starts['n0'] as number) < 600);
});

t.test('a rejected task waits for a node that differs, at no cost', async (t) => {
  for (const [nodes, variant] of [
    [30, 'new'],
    [4, ''],
  ] as const) {
    const fleet = new Fleet(nodes, (i) => (i === 2 ? variant : ''));
    fleet.fate = (node) => (node === 'n2' ? 'ok' : 'reject');
    fleet.submit(100, { maxAttempts: 1 }).run(1000).restart().run();
    t.equal(fleet.state.counts.succeeded, 100);
  }
});

t.test('a rejected task fails when no node is left to try, or after eight moves', async (t) => {
  for (const [nodes, starts] of [
    [1, 1],
    [3, 3],
    [30, 9],
  ] as const) {
    const fleet = new Fleet(nodes);
    fleet.fate = () => 'reject';
    t.match(fleet.submit(1).run().state, { epoch: starts, counts: { failed: 1 } });
  }
  const fleet = new Fleet(2);
  fleet.fate = (node) => (node === 'n1' ? 'ok' : 'reject');
  fleet.submit(30).run(1000);
  fleet.apply({ type: 'setDraining', nodeId: nodeId('n1'), draining: true });
  t.equal(fleet.run(1000).state.counts.failed, 20, 'the node that they waited for is gone');
});
