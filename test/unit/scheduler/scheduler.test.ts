/**
 * Which tasks a plan places, in what order, and on which nodes.
 *
 * `cluster.one(command, code)` applies a command and checks its outcome. `cluster.place()` makes a
 * plan and applies it. `bare()` is a cluster state without replicas.
 */

import assert from 'node:assert/strict';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import * as fc from 'fast-check';
import { applyBatch } from '../../../src/cluster/commands/apply.ts';
import type { Requirements } from '../../../src/cluster/state/entries.ts';
import {
  addUsage,
  canPlace,
  satisfies,
  satisfiesAll,
} from '../../../src/cluster/state/nodes/placement.ts';
import { type ClusterState, createState } from '../../../src/cluster/state/state.ts';
import type { AssignedPair, Command } from '../../../src/model/command.ts';
import type { NodeId } from '../../../src/model/ids.ts';
import { nodeId, revision, session, taskId } from '../../../src/model/ids.ts';
import {
  type Constraint,
  type DeviceCounts,
  NO_DEVICES,
  NO_SECRETS,
  type Resources,
} from '../../../src/model/task.ts';
import { findObstacles } from '../../../src/scheduler/explain/filters.ts';
import { Scheduler } from '../../../src/scheduler/scheduler.ts';
import { nextDueMs } from '../../../src/scheduler/timers.ts';
import { bare, Cluster, Replica, register, submit } from '../../support/cluster/replicas.ts';
import t from '../../support/exact-tap.ts';
import { hasPlaceable, plan } from '../../support/scheduler/plan.ts';
import { slow } from '../../support/slow.ts';

/** Plans without applying the plan, and returns the pairs as "task:node". */
const planPairs = (cluster: Cluster, maxPairs = 1000) =>
  plan(cluster.state, maxPairs).map((pair) => `${pair.taskId}:${pair.nodeId}`);

t.test('tasks are placed by priority and then by age, whatever their requirements', async (t) => {
  const cluster = new Cluster();
  t.equal(hasPlaceable(cluster.state), false);

  cluster.submit('low', { priority: -5 });
  cluster.submit('first');
  cluster.submit('wide', { resources: { slots: 2 } });
  cluster.submit('second');
  cluster.submit('high', { priority: 1000, resources: { cpuMillis: 1 } });
  cluster.submit('wider', { priority: 1, resources: { slots: 2 } });
  t.equal(hasPlaceable(cluster.state), true);
  t.same(planPairs(cluster), [], 'no node');

  cluster.register('n', { capacity: { slots: 100 } });
  t.same(planPairs(cluster), ['high:n', 'wider:n', 'first:n', 'wide:n', 'second:n', 'low:n']);
  t.same(planPairs(cluster, 2), ['high:n', 'wider:n']);
  t.same(planPairs(cluster, 0), []);
  t.same(planPairs(cluster, -1), []);
  t.equal(cluster.state.counts.pending, 6, 'a plan changes nothing');
});

t.test('load spreads: each task goes to the node with the largest share left', async (t) => {
  const cluster = new Cluster();
  cluster.register('small', { capacity: { slots: 2, cpuMillis: 0, memoryMiB: 0 } });
  cluster.register('large', { capacity: { slots: 4, cpuMillis: 0, memoryMiB: 0 } });
  for (let i = 0; i < 8; i++) cluster.submit(`t${i}`);

  t.same(
    planPairs(cluster),
    ['t0:small', 't1:large', 't2:large', 't3:small', 't4:large', 't5:large'],
    'on a tie, the node that registered first wins',
  );
});

t.test("a node's share left is that of its scarcest resource", async (t) => {
  const tight = new Cluster();
  tight.register('cpu', { capacity: { slots: 10, cpuMillis: 1000, memoryMiB: 1000 } });
  tight.register('memory', { capacity: { slots: 10, cpuMillis: 2000, memoryMiB: 500 } });
  for (let i = 0; i < 5; i++)
    tight.submit(`t${i}`, { resources: { cpuMillis: 500, memoryMiB: 100 }, placement: 'spread' });
  t.same(
    planPairs(tight),
    ['t0:cpu', 't1:memory', 't2:memory', 't3:cpu', 't4:memory'],
    "a node's scarcest resource decides",
  );
});

t.test('a plan accounts for its own assignments, across different requirements', async (t) => {
  const cluster = new Cluster();
  cluster.register('n', { capacity: { cpuMillis: 1000, memoryMiB: 100, slots: 10 } });
  cluster.submit('a', { resources: { cpuMillis: 600 } });
  cluster.submit('b', { resources: { cpuMillis: 600 } });
  cluster.submit('c', { resources: { cpuMillis: 400, memoryMiB: 100 } });
  cluster.submit('d', { resources: { memoryMiB: 1 } });
  cluster.submit('e', { resources: { slots: 0 } });

  t.same(planPairs(cluster), ['a:n', 'c:n', 'e:n']);
});

t.test('a task that fits nowhere does not block others', async (t) => {
  const cluster = new Cluster();
  for (let i = 0; i < 20; i++)
    cluster.submit(`huge${i}`, { priority: 9, resources: { memoryMiB: 9_000_000 } });
  for (let i = 0; i < 20; i++)
    cluster.submit(`nowhere${i}`, {
      priority: 9,
      constraints: [{ label: 'moon', operator: 'exists' }],
    });
  cluster.submit('large', { priority: 8, resources: { slots: 3 } });
  cluster.submit('larger', { priority: 8, resources: { slots: 5 } });
  cluster.submit('plain');
  cluster.register('n', { capacity: { slots: 4 } });

  t.same(planPairs(cluster), ['large:n', 'plain:n']);
});

t.test(
  'the oldest task still goes first after hundreds are requeued from many nodes and some are removed',
  async (t) => {
    const replica = new Replica();
    const { state } = replica;
    const apply = (...commands: Command[]) =>
      replica.apply({ at: state.revision + 1, commands }, state.revision + 1);
    const ids = Array.from({ length: 400 }, (_, i) => `t${i}`);
    const nodes = Array.from({ length: 20 }, (_, i) => `n${i}`);

    apply(
      ...ids.map((id) => submit(id)),
      ...nodes.map((id) => register(id, { capacity: { slots: 20 } })),
    );
    apply({
      type: 'assign',
      pairs: ids.map((id, i) => ({ taskId: taskId(id), nodeId: nodeId(`n${(i * 7) % 20}`) })),
    });
    t.equal(state.counts.assigned, 400);

    apply(...ids.map((id) => submit(`later-${id}`)));
    // Lose all nodes, in an order that has nothing to do with age, and cancel 20 scattered tasks.
    for (let i = 0; i < 20; i++) {
      const node = state.nodes.get(nodeId(`n${(i * 13 + 5) % 20}`));
      apply({
        type: 'loseNode',
        nodeId: node?.id as never,
        session: node?.session as never,
        reason: 'silent',
      });
      apply({
        type: 'cancel',
        taskId: taskId(`t${i * 20 + (i % 3)}`),
        reason: 'leaves from within the heap',
      });
    }

    apply(register('big', { capacity: { slots: 10_000 } }));
    const planned = plan(state, 10_000).map((pair) => pair.taskId as string);
    const left = [...ids, ...ids.map((id) => `later-${id}`)].filter((id) =>
      state.tasks.has(taskId(id)),
    );
    t.equal(left.length, 780, '800 were submitted, and 20 cancelled');
    t.same(planned, left);
  },
);

t.test('a plan uses only ready nodes, and only tasks that are due', async (t) => {
  const cluster = new Cluster();
  for (const id of ['drained', 'lost', 'ready']) cluster.register(id, { capacity: { slots: 1 } });
  cluster.one({ type: 'setDraining', nodeId: nodeId('drained'), draining: true }, 'ok');
  cluster.one(
    { type: 'loseNode', nodeId: nodeId('lost'), session: session(2), reason: 'silent' },
    'ok',
  );
  cluster.submit('a', { backoff: { delay: 100 } });
  cluster.submit('b', { backoff: { delay: 50 } });

  t.same(cluster.place(), { a: 'ready' });
  t.equal(nextDueMs(cluster.state), null);

  cluster.report('a', 'failed');
  cluster.place();
  cluster.report('b', 'failed');
  t.equal(nextDueMs(cluster.state), cluster.at + 50, 'the earlier of two');
  t.equal(hasPlaceable(cluster.state), false);
  t.same(planPairs(cluster), []);

  cluster.wait(50).one({ type: 'tick' }, 'ok');
  t.same(planPairs(cluster), ['b:ready']);
  t.equal(nextDueMs(cluster.state), cluster.at + 50);

  cluster.wait(50).one({ type: 'tick' }, 'ok');
  t.same(planPairs(cluster), ['a:ready'], 'the older one goes first again');
});

t.test('label constraints match according to their operators', async (t) => {
  const labels = { zone: 'a', empty: '', constructor: 'x' };
  const table: [string, Constraint['operator'], string[], boolean][] = [
    ['zone', 'in', ['a', 'b'], true],
    ['zone', 'in', ['b'], false],
    ['zone', 'in', [], false],
    ['zone', 'notIn', ['a'], false],
    ['zone', 'notIn', ['b'], true],
    ['zone', 'notIn', [], true],
    ['zone', 'exists', [], true],
    ['zone', 'notExists', [], false],
    ['gpu', 'in', ['a'], false],
    ['gpu', 'in', [''], false],
    ['gpu', 'notIn', ['a'], true],
    ['gpu', 'notIn', [''], true],
    ['gpu', 'exists', [], false],
    ['gpu', 'notExists', [], true],
    ['empty', 'in', [''], true],
    ['empty', 'exists', [], true],
    ['constructor', 'in', ['x'], true],
    ['toString', 'exists', [], false],
    ['toString', 'notExists', [], true],
  ];
  const node = { id: 'n' as NodeId, labels, capabilities: null };

  for (const [label, operator, values, matches] of table)
    t.equal(
      satisfies(node, { label, operator, values }),
      matches,
      `${label} ${operator} [${values}]`,
    );

  t.equal(satisfiesAll(node, []), true);
  t.equal(
    satisfiesAll(node, [
      { label: 'zone', operator: 'exists', values: [] },
      { label: 'gpu', operator: 'exists', values: [] },
    ]),
    false,
    'all constraints must hold',
  );
});

t.test('tasks bound to hosts find them through the index of labels', async (t) => {
  const cluster = new Cluster();
  for (let i = 0; i < 12; i++)
    cluster.register(`n${i}`, {
      labels: { host: `h${i}`, zone: i % 2 === 0 ? 'even' : 'odd' },
      capacity: { slots: 2 },
    });

  const submitBound = (id: string, constraints: Constraint[]) =>
    cluster.submit(id, { constraints });
  submitBound('a', [{ label: 'host', operator: 'in', values: ['h7'] }]);
  submitBound('b', [{ label: 'host', operator: 'in', values: ['h7', 'h7'] }]);
  submitBound('c', [
    { label: 'host', operator: 'in', values: ['h7'] },
    { label: 'zone', operator: 'in', values: ['even'] },
  ]);
  submitBound('d', [{ label: 'host', operator: 'in', values: ['nowhere'] }]);
  submitBound('e', [
    { label: 'zone', operator: 'in', values: ['odd'] },
    { label: 'host', operator: 'notIn', values: ['h1', 'h3', 'h5', 'h7', 'h9'] },
  ]);

  t.same(planPairs(cluster), ['a:n7', 'b:n7', 'e:n11']);

  cluster.register('n7', { labels: { host: 'moved' }, capacity: { slots: 2 } });
  t.same(planPairs(cluster), ['e:n11'], 'the index follows label changes');

  cluster.one({ type: 'removeNode', nodeId: nodeId('n11') }, 'ok');
  t.same(planPairs(cluster), []);
});

t.test('a constraint that selects hundreds of nodes by a label with many values', async (t) => {
  const { state, apply } = bare();
  const racks = Array.from({ length: 40 }, (_, n) => `r${n}`);
  for (let n = 0; n < 400; n++) apply(register(`n${n}`, { labels: { rack: `r${n % 40}` } }));
  apply(submit('a', { constraints: [{ label: 'rack', operator: 'in', values: racks.slice(1) }] }));

  const [placement] = plan(state, 10);
  t.equal(placement?.taskId, 'a');
  t.not(Number(placement?.nodeId.slice(1)) % 40, 0, 'not in the first rack');
});

/** A naive reference scheduler that tries every task on every node, until task `stopAtId`. */
function naivePlan(state: ClusterState, maxPairs: number, stopAtId?: string): AssignedPair[] {
  const left = new Map(
    [...state.nodes.values()].map((node) => [
      node,
      { ...node, used: { ...node.used }, usedDevices: new Map(node.usedDevices) },
    ]),
  );
  const pending = [...state.tasks.values()].filter(
    (task) => task.status.state === 'pending' && task.status.backoffUntil <= state.nowMs,
  );
  pending.sort((a, b) => b.options.priority - a.options.priority || a.queuedSeq - b.queuedSeq);

  /** The free fraction of the node's scarcest resource. */
  const share = ({ capacity, used }: { capacity: Resources; used: Resources }): number =>
    Math.min(
      1,
      ...(['cpuMillis', 'memoryMiB', 'slots'] as const)
        .filter((name) => capacity[name] > 0)
        .map((name) => (capacity[name] - used[name]) / capacity[name]),
    );

  const pairs: AssignedPair[] = [];
  for (const task of pending) {
    if (pairs.length >= maxPairs || task.id === stopAtId) break;
    const [best] = [...left.values()]
      .filter((node) => canPlace(node, task))
      .sort((a, b) => share(b) - share(a) || a.session - b.session);
    if (best === undefined) continue;
    addUsage(best, task, 1);
    pairs.push({ taskId: task.id, nodeId: best.id });
  }
  return pairs;
}

const amount = fc.constantFrom(0, 0, 1, 2, 3);
const anyTask = fc.record({
  priority: fc.constantFrom(0, 0, 0, 1, -1),
  resources: fc.record({
    cpuMillis: amount,
    memoryMiB: amount,
    slots: fc.constantFrom(0, 1, 1, 1, 2),
  }),
  zone: fc.constantFrom('', '', 'a', 'b', 'a,b', '!a'),
  devices: fc.constantFrom<DeviceCounts>(NO_DEVICES, NO_DEVICES, { gpu: 1 }, { gpu: 2, fpga: 1 }),
  secrets: fc.constantFrom<readonly string[]>(NO_SECRETS, NO_SECRETS, ['A'], ['A', 'B']),
});
const anyNode = fc.record({
  capacity: fc.record({ cpuMillis: fc.nat(40), memoryMiB: fc.nat(40), slots: fc.nat(40) }),
  zone: fc.constantFrom('a', 'b', 'c'),
  devices: fc.constantFrom(
    {},
    { gpu: ['0', '1', '2'] },
    { gpu: ['0', '1', '2', '3', '4'], fpga: ['x'] },
  ),
  secrets: fc.constantFrom([], ['A'], ['A', 'B']),
  // The node drains if this is 0, which is one case in six.
  draining: fc.nat(5),
});

/** Parses the `zone` of `anyTask`: '' is any zone, 'a,b' is a or b, and '!a' is any zone but a. */
function toZoneConstraints(zone: string): Constraint[] {
  if (zone === '') return [];
  return zone.startsWith('!')
    ? [{ label: 'zone', operator: 'notIn', values: [zone.slice(1)] }]
    : [{ label: 'zone', operator: 'in', values: zone.split(',') }];
}

t.test('the plan equals that of a naive scheduler, and all its pairs are accepted', async (t) => {
  let placed = 0;
  await fc.assert(
    fc.property(
      // The kinds of task, the kind of each task, the nodes, the size of a plan, and dice rolls.
      fc.array(anyTask, { minLength: 1, maxLength: 30, size: 'max' }),
      fc.array(fc.nat(1000), { maxLength: 90, size: 'max' }),
      fc.array(anyNode, { maxLength: 9, size: 'max' }),
      fc.constantFrom(1, 5, 1000),
      fc.iterator(fc.nat(3), { minLength: Number.POSITIVE_INFINITY }),
      (kinds, picks, nodes, maxPairs, chance) => {
        const tasks = picks.map((pick) => kinds[pick % kinds.length] as (typeof kinds)[number]);
        const { state, apply } = bare();

        apply(
          ...nodes.map(({ capacity, zone, devices, secrets }, i) =>
            register(`n${i}`, { capacity, devices, secrets, labels: { zone } }),
          ),
        );
        for (const [i, { draining }] of nodes.entries()) {
          if (draining === 0)
            apply({ type: 'setDraining', nodeId: nodeId(`n${i}`), draining: true });
        }
        apply(
          ...tasks.map(({ zone, ...task }, i) =>
            submit(`t${i}`, { ...task, constraints: toZoneConstraints(zone), placement: 'spread' }),
          ),
        );

        for (let round = 0; round < 4; round++) {
          const scheduler = new Scheduler(state);
          const planned = scheduler.plan(maxPairs);

          // The naive scheduler knows no reservations, so the plans agree only up to the first.
          const holder = scheduler.reservations.all[0]?.spec.id;
          const expected = naivePlan(state, maxPairs, holder);
          assert.deepEqual(holder ? planned.slice(0, expected.length) : planned, expected);

          const [outcome] = apply({ type: 'assign', pairs: planned }).outcomes;
          // A pair that is refused gets the epoch 0.
          assert.ok(
            outcome?.code === 'assigned' && outcome.epochs.every((given) => given > 0),
            'each pair fits',
          );
          placed += planned.length;

          // Lose and register some nodes. This requeues tasks that are older than the waiting ones.
          const assigned = [...state.tasks.values()].filter((task) => task.status.nodeId !== null);
          for (const task of assigned) {
            if (chance.next().value !== 0) continue;
            // Its node may have been lost with another task already.
            const node =
              task.status.nodeId === null ? undefined : state.nodes.get(task.status.nodeId);
            if (node === undefined) continue;
            const { id, session: nodeSession, capacity, labels, devices, secrets } = node;
            apply(
              { type: 'loseNode', nodeId: id, session: nodeSession, reason: 'random' },
              register(id, { capacity, labels, devices, secrets }),
            );
          }
        }
      },
    ),
    { seed: 11, numRuns: 150 },
  );
  t.ok(placed > 2000, `${placed} pairs`);
});

t.test('explain and plan use the same rules', async (t) => {
  const codes = new Set<string>();
  const nothing = { cpuMillis: 0, memoryMiB: 0, slots: 0 };
  await fc.assert(
    fc.property(
      anyTask,
      fc.oneof(
        { weight: 9, arbitrary: anyNode },
        { weight: 1, arbitrary: anyNode.map((node) => ({ ...node, capacity: nothing })) },
      ),
      fc.record({ cpuMillis: amount, memoryMiB: amount, slots: amount }),
      fc.constantFrom('ready', 'draining', 'lost'),
      fc.constantFrom(
        null,
        { programs: true, handlers: ['a'] },
        { programs: false, handlers: ['a', 'b'] },
      ),
      fc.constantFrom<Requirements['run']>({ type: 'exec' }, { type: 'handler', name: 'b' }),
      fc.nat(2),
      (task, { capacity, zone, devices, secrets }, used, state, capabilities, run, gpus) => {
        const constraints: Constraint[] =
          task.zone === '' ? [] : [{ label: 'zone', operator: 'in', values: [task.zone] }];
        const offer = {
          id: nodeId('n'),
          labels: { zone },
          capacity,
          used,
          state,
          capabilities,
          devices,
          secrets,
          usedDevices: new Map([['gpu', gpus]]),
          kept: null,
          failureRates: [],
        };
        const node = offer as unknown as Parameters<typeof canPlace>[0];

        const requirements: Requirements = {
          run,
          options: {
            ...task,
            constraints,
            queue: '',
            kind: 'job',
            volumes: [],
            pinnedNodeId: null,
            serviceId: null,
            application: '',
            placement: 'auto',
          },
        };

        const reasons = findObstacles(node, requirements);
        for (const { code, detail } of reasons) {
          codes.add(code);
          assert.ok(detail.length > 10);
        }
        assert.equal(reasons.length === 0, canPlace(node, requirements));
      },
    ),
    { seed: 12, numRuns: 2000 },
  );

  // The random cases have met each of these obstacles.
  t.same([...codes].sort(), [
    'cpuBusy',
    'cpuInsufficient',
    'devicesBusy',
    'devicesInsufficient',
    'handlerMissing',
    'labelMismatch',
    'memoryBusy',
    'memoryInsufficient',
    'noCapacity',
    'nodeDraining',
    'nodeLost',
    'programsNotAllowed',
    'secretMissing',
    'slotsBusy',
    'slotsInsufficient',
  ]);
});

slow.test(
  '200,000 waiting tasks take under 338 bytes of heap each, and plans fill every slot',
  async (t) => {
    setFlagsFromString('--expose-gc');
    const gc = runInNewContext('gc') as () => void;
    gc();
    const before = process.memoryUsage().heapUsed;

    const state = createState();
    let index = 0;
    const apply = (...commands: Command[]) =>
      applyBatch(
        state,
        { at: 1_700_000_000_000 + ++index, commands },
        revision(index),
        () => undefined,
      );

    for (let n = 0; n < 200_000; n += 100) {
      apply(
        ...Array.from({ length: 100 }, (_, i) =>
          submit(`0190f8a0-1234-7abc-8def-${String(n + i).padStart(12, '0')}`, {
            run: { type: 'handler', name: 'digest', input: { path: `/srv/files/${n + i}.bin` } },
          }),
        ),
      );
    }

    gc();
    const bytesPerTask = (process.memoryUsage().heapUsed - before) / 200_000;
    t.ok(bytesPerTask < 338, `${Math.round(bytesPerTask)} bytes of heap per task`);
    t.equal(state.queues.classes.size, 1);

    apply(...Array.from({ length: 200 }, (_, i) => register(`n${i}`, { capacity: { slots: 10 } })));
    t.equal(plan(state, 2000).length, 2000);

    let placed = 0;
    for (let pairs = plan(state, 1000); pairs.length > 0; pairs = plan(state, 1000)) {
      apply({ type: 'assign', pairs });
      placed += pairs.length;
    }
    t.equal(placed, 2000);
    t.ok(
      [...state.nodes.values()].every(({ used }) => used.slots === 10),
      'every slot is taken',
    );
    t.same(plan(state, 1000), []);
  },
);
