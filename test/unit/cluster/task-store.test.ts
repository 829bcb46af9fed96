/**
 * A dehydrated backlog is kept in memory as encoded records. Dehydrating must never change
 * behaviour.
 */
import assert from 'node:assert/strict';
import fc from 'fast-check';
import t from '../../exact-tap.js';
import type { Command } from '../../../src/model/command.js';
import { hashString } from '../../../src/cluster/state/id-hash.js';
import { type TaskId, taskId } from '../../../src/model/ids.js';
import { checkInvariants } from '../../invariants.js';
import type { Task } from '../../../src/model/model.js';
import { TASKS_PER_UNFINISHED_PACK } from '../../../src/model/model.js';
import { StateRestorer } from '../../../src/cluster/state/restore.js';
import { type ClusterState, createState } from '../../../src/cluster/state/state.js';
import { longestWaitSinceMs } from '../../../src/cluster/state/walk.js';
import { findTask, taskView } from '../../../src/cluster/queries/views.js';
import { explain } from '../../../src/scheduler/explain.js';
import { Scheduler } from '../../../src/scheduler/scheduler.js';
import { plan } from '../../../src/scheduler/plan.js';
import { bare, handler, item, register, Replica, submit, readInline } from './helpers.js';

const dehydratedPacks = (state: ClusterState): number =>
  [...state.tasks.inspect().packs.values()].filter(({ dehydrated }) => dehydrated !== null).length;
const many = (
  from: number,
  to: number,
  request: (n: number) => Parameters<typeof submit>[1] = () => ({}),
): Command[] =>
  Array.from({ length: to - from }, (_, at) => submit(`t${from + at}`, request(from + at)));
const ids = (n: number): TaskId[] => Array.from({ length: n }, (_, at) => taskId(`t${at}`));
const large = { type: 'exec', argv: ['x'.repeat(3000)] } as const;

t.test(
  'tasks far back in the queue are dehydrated when their pack is full, and those near the front are not',
  async (t) => {
    const { state, apply } = bare(40);
    apply(...many(0, 40));
    t.equal(dehydratedPacks(state), 0, 'no more than 40 wait');
    apply(...many(40, 46));
    t.equal(dehydratedPacks(state), 0, 'the last pack may still grow');
    apply(...many(46, 80));
    t.same(
      [...state.tasks.inspect().packs.values()].map(({ first, dehydrated }) => [
        first,
        dehydrated !== null,
      ]),
      [
        [0, false],
        [16, false],
        [32, true],
        [48, true],
        [64, true],
        [80, false],
      ],
    );
    for (const { dehydrated, tasks } of state.tasks.inspect().packs.values())
      t.equal(tasks.length === 0, dehydrated !== null);
    checkInvariants(state);
  },
);

t.test('reading a dehydrated task returns it unchanged, and leaves it dehydrated', async (t) => {
  const { state, apply } = bare(0);
  const request = {
    run: { type: 'handler', name: 'digest', input: { of: ['ü', 1, null] } },
    priority: 3,
    maxAttempts: 7,
  } as const;
  apply(...many(0, 20), submit('u', request), ...many(20, 60));
  const plain = bare(Number.POSITIVE_INFINITY);
  plain.apply(...many(0, 20), submit('u', request), ...many(20, 60));
  const dehydrated = dehydratedPacks(state);
  t.equal(dehydrated, 3);
  const none = () => undefined;
  for (const id of [...ids(60), taskId('u')])
    t.same(
      taskView(findTask(state, id, none) as Task, readInline),
      taskView(findTask(plain.state, id, none) as Task, readInline),
      `${id} looks the same`,
    );
  t.equal(findTask(state, taskId('t60'), none), null);
  t.equal(
    longestWaitSinceMs(state.queues, state.paused),
    longestWaitSinceMs(plain.state.queues, plain.state.paused),
    'the head of the queue may be dehydrated',
  );
  t.same(
    new Set([...state.tasks.values()].map(({ spec }) => spec.id)),
    new Set([...ids(60), taskId('u')]),
  );
  t.equal([...state.tasks.values()].length, 61, 'each once');
  t.equal(dehydratedPacks(state), dehydrated, 'nothing was hydrated');
});

t.test('planning reads dehydrated tasks without changing the state', async (t) => {
  const request = (n: number) => ({ priority: n % 3 });
  const { state, apply } = bare(0);
  const plain = bare(Number.POSITIVE_INFINITY);
  for (const each of [apply, plain.apply])
    each(register('n', { capacity: { slots: 50 } }), ...many(0, 100, request));
  const dehydrated = dehydratedPacks(state);
  t.ok(dehydrated > 5);
  const pairs = plan(state, 1000);
  t.equal(pairs.length, 50);
  t.same(pairs, plan(plain.state, 1000));
  t.equal(dehydratedPacks(state), dehydrated);
});

t.test('a repeated submit of a dehydrated task finds the same task, or a conflict', async (t) => {
  const { state, apply } = bare(0);
  apply(...many(0, 32));
  t.equal(dehydratedPacks(state), 2);
  const { outcomes } = apply(submit('t3'), submit('t3', { priority: 1 }));
  t.same(
    outcomes.map(({ code }) => code),
    ['existing', 'taskConflict'],
  );
  t.equal(dehydratedPacks(state), 2);
  t.equal(state.tasks.size, 32);
});

t.test(
  'a cancel hydrates one pack, and the rest of the pack is dehydrated again when it is written',
  async (t) => {
    const replica = new Replica(0);
    replica.apply({ at: 1, commands: many(0, 64) }, 1);
    t.equal(dehydratedPacks(replica.state), 4);
    replica.apply({ at: 2, commands: [{ type: 'cancel', taskId: taskId('t20'), reason: '' }] }, 2);
    t.equal(dehydratedPacks(replica.state), 3);
    replica.take();
    replica.durable();
    t.equal(dehydratedPacks(replica.state), 4, 'the remaining fifteen are dehydrated again');
    const left = replica.state.tasks.inspect().packs.get(16)?.dehydrated?.record;
    t.equal(
      left?.buffer.byteLength,
      left?.byteLength,
      'the rest of a pack retains no other memory',
    );
    checkInvariants(replica.state);
    const stored = replica.dump();
    replica.restart();
    t.equal(replica.dump(), stored);
    t.equal(dehydratedPacks(replica.state), 4);
    t.equal(replica.state.tasks.get(taskId('t20')), undefined);
    t.equal(replica.state.tasks.size, 63);
  },
);

t.test('tasks loaded at startup are dehydrated at once, and retain no larger buffer', async (t) => {
  const source = new Replica(0);
  source.apply({ at: 1, commands: many(0, 64) }, 1);
  source.take();
  source.durable();
  const state = createState(0);
  const restore = new StateRestorer(state);
  for (const [key, value] of [...source.records]
    .filter(([key]) => /^[mt]/.test(key))
    .sort(([a], [b]) => (a < b ? -1 : 1))) {
    const page = Buffer.alloc(1 << 20);
    page.set(value, 5000);
    restore.add(key, page.subarray(5000, 5000 + value.length));
  }
  restore.finish();
  checkInvariants(state);
  t.equal(dehydratedPacks(state), 4);
  for (const { dehydrated } of state.tasks.inspect().packs.values())
    t.ok((dehydrated?.record.buffer.byteLength ?? 0) < 8192);
  t.equal(state.tasks.size, 64);
});

t.test('explain counts the tasks ahead of a dehydrated task', async (t) => {
  const { state, apply } = bare(0);
  apply(...many(0, 100));
  apply(register('n', {}));
  const scheduler = new Scheduler(state);
  scheduler.plan(0);
  for (const n of [0, 70, 99])
    t.equal(
      explain(state, state.tasks.get(taskId(`t${n}`)) as Task, { scheduler }).position,
      n + 1,
    );
});

t.test(
  'a pack with mixed priorities and requirements is dehydrated in parts, and its tasks keep their queue positions',
  async (t) => {
    const mixed = (n: number) => ({
      priority: [0, 5, -3][n % 3] as number,
      resources: { slots: 1 + (n % 2) },
      ...(n % 7 === 0 ? { run: large } : {}),
    });
    const states = [0, Number.POSITIVE_INFINITY].map((behind) => {
      const { state, apply } = bare(behind);
      apply(
        ...many(0, 200, mixed),
        register('n', { capacity: { cpuMillis: 0, memoryMiB: 0, slots: 70 } }),
      );
      checkInvariants(state);
      return { state, apply };
    });
    const [dehydrating, plain] = states as [(typeof states)[0], (typeof states)[0]];
    t.ok(dehydratedPacks(dehydrating.state) > 10);
    const pairs = plan(plain.state, 1000);
    t.same(plan(dehydrating.state, 1000), pairs, 'the same tasks go first');
    checkInvariants(dehydrating.state);
    for (const { state, apply } of states) {
      apply({ type: 'assign', pairs });
      checkInvariants(state);
      t.same(plan(state, 10), []);
    }
  },
);

t.test('two tasks with the same hash are both found, in one pack or in two', async (t) => {
  const seen = new Map<number, TaskId>();
  const alike: TaskId[] = [];
  for (let at = 0; alike.length < 4; at++) {
    const id = taskId(`c${at}`);
    const other = seen.get(hashString(id));
    if (other !== undefined) alike.push(other, id);
    seen.set(hashString(id), id);
  }
  const [a, b, c, d] = alike as [TaskId, TaskId, TaskId, TaskId];
  const { state, apply } = bare(0);
  apply(
    submit(a, { priority: 1 }),
    submit(b, { priority: 2 }),
    submit(c, { priority: 3 }),
    ...many(0, 13),
    submit(d, { priority: 4 }),
    ...many(13, 40),
  );
  const priorities = () => alike.map((id) => state.tasks.get(id)?.spec.priority);
  t.ok(dehydratedPacks(state) >= 2);
  t.same(priorities(), [1, 2, 3, 4]);
  apply({ type: 'cancel', taskId: a, reason: '' });
  t.same(priorities(), [undefined, 2, 3, 4]);
  t.equal(state.tasks.getForUpdate(b)?.spec.id, b);
  apply({ type: 'cancel', taskId: d, reason: '' });
  t.same(priorities(), [undefined, 2, 3, undefined]);
  checkInvariants(state);
});

/** An abstract step, which is turned into a command that fits the current state. */
const step = fc.oneof(
  {
    weight: 5,
    arbitrary: fc.record({
      do: fc.constant('submit' as const),
      count: fc.integer({ min: 1, max: 40 }),
      kind: fc.nat(5),
    }),
  },
  {
    weight: 2,
    arbitrary: fc.record({
      do: fc.constant('place' as const),
      pairs: fc.integer({ min: 1, max: 30 }),
    }),
  },
  {
    weight: 2,
    arbitrary: fc.record({
      do: fc.constant('end' as const),
      every: fc.integer({ min: 1, max: 3 }),
      outcome: fc.constantFrom('succeeded', 'failed', 'released'),
    }),
  },
  { weight: 2, arbitrary: fc.record({ do: fc.constant('cancel' as const), pick: fc.nat(500) }) },
  { weight: 1, arbitrary: fc.record({ do: fc.constant('again' as const), pick: fc.nat(500) }) },
  { weight: 1, arbitrary: fc.record({ do: fc.constant('explain' as const), pick: fc.nat(500) }) },
  { weight: 1, arbitrary: fc.record({ do: fc.constant('write' as const), who: fc.nat(3) }) },
  { weight: 1, arbitrary: fc.record({ do: fc.constant('restart' as const), who: fc.nat(3) }) },
);
type Step = typeof step extends fc.Arbitrary<infer Value> ? Value : never;
const KINDS: Parameters<typeof submit>[1][] = [
  {},
  {},
  { priority: 2 },
  { resources: { slots: 2 } },
  { run: large },
  { constraints: [{ label: 'zone', operator: 'exists' }], run: { type: 'exec', argv: ['true'] } },
];

t.test(
  'random backlogs: replicas with different dehydrating thresholds behave identically',
  async (t) => {
    let most = 0;
    const lengths = [Number.POSITIVE_INFINITY, 0, 5, 60];
    const run = (steps: readonly Step[]): void => {
      const replicas = lengths.map((length) => new Replica(length));
      const [plain] = replicas as [Replica, ...Replica[]];
      let index = 0;
      let next = 0;
      const apply = (...commands: Command[]): void => {
        index++;
        const applied = replicas.map((replica) =>
          replica.apply({ at: 1000 * index, commands }, index),
        );
        for (const other of applied)
          assert.deepEqual(other, applied[0], 'the same outcomes and events');
      };
      apply(
        register('n1', { capacity: { cpuMillis: 0, memoryMiB: 0, slots: 12 } }),
        register('n2', { capacity: { slots: 8 }, labels: { zone: 'a' } }),
      );
      for (const [at, now] of steps.entries()) {
        if (now.do === 'submit') {
          const kind = KINDS[now.kind] as Parameters<typeof submit>[1];
          const from = next;
          next += now.count;
          apply(
            ...Array.from({ length: now.count }, (_, at) =>
              submit(`t${from + at}`, {
                run: handler,
                maxAttempts: 2,
                backoff: { delay: 1500 },
                ...(at % 5 === 0 ? KINDS[at % 6] : kind),
              }),
            ),
          );
        } else if (now.do === 'place') {
          const plans = replicas.map(({ state }) => plan(state, now.pairs));
          for (const other of plans) assert.deepEqual(other, plans[0], 'the same plan');
          apply({ type: 'assign', pairs: plans[0] as ReturnType<typeof plan> });
        } else if (now.do === 'end') {
          const reports = [...plain.state.nodes.values()].map((node): Command => {
            const chosen = [...node.assigned.values()].filter((_, at) => at % now.every === 0);
            return {
              type: 'report',
              nodeId: node.id,
              session: node.session,
              items: chosen.map(({ spec, epoch }) => item(spec.id, epoch, now.outcome as 'failed')),
            };
          });
          apply(...reports);
        } else if (now.do === 'cancel')
          apply({
            type: 'cancel',
            taskId: taskId(`t${now.pick % Math.max(1, next)}`),
            reason: 'random',
          });
        else if (now.do === 'again')
          apply(
            submit(`t${now.pick % Math.max(1, next)}`, {
              run: handler,
              maxAttempts: 2,
              backoff: { delay: 1500 },
            }),
          );
        else if (now.do === 'explain') {
          const id = taskId(`t${now.pick % Math.max(1, next)}`);
          const text = replicas.map(({ state, finished }) => {
            const task = findTask(state, id, finished);
            // The summary is not compared: it describes the position of a requeued task differently
            // after a restart.
            return task === null ? null : { ...explain(state, task), summary: '' };
          });
          for (const other of text) assert.deepEqual(other, text[0], 'the same explanation');
        } else {
          const replica = replicas[now.who] as Replica;
          if (now.do === 'restart') replica.restart();
          else {
            replica.take();
            replica.durable();
          }
        }
        for (const replica of replicas) checkInvariants(replica.state);
        // States that diverge stay different, and comparing whole states is the most expensive step
        // here.
        if (at % 5 === 0 || at === steps.length - 1) {
          const dump = plain.dump();
          for (const replica of replicas) assert.equal(replica.dump(), dump, 'the same state');
        }
        assert.equal(dehydratedPacks(plain.state), 0);
        most = Math.max(most, dehydratedPacks((replicas[1] as Replica).state));
      }
    };
    fc.assert(fc.property(fc.array(step, { minLength: 10, maxLength: 40, size: 'max' }), run), {
      seed: 20_241_124,
      numRuns: 60,
    });
    t.ok(most > 10, `${most} packs were dehydrated at once`);
  },
);

t.test('the queue stays intact when its dehydrated head is removed, from either end', async (t) => {
  const { state, apply } = bare(0);
  apply(...many(0, 4 * TASKS_PER_UNFINISHED_PACK));
  // Cancel all tasks, from last to first.
  for (const id of ids(4 * TASKS_PER_UNFINISHED_PACK).reverse()) {
    apply({ type: 'cancel', taskId: id, reason: '' });
    checkInvariants(state);
  }
  t.equal(state.tasks.size, 0);
  t.equal(state.queues.classes.size, 0);
});
