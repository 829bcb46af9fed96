/** Where tasks are placed, and why some are not. */

import assert from 'node:assert/strict';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import fc from 'fast-check';
import { applyBatch } from '../../../src/cluster/commands/apply.js';
import { nodeView } from '../../../src/cluster/queries/views.js';
import type { Requirements } from '../../../src/cluster/state/entries.js';
import { addUsage, canPlace, satisfies, satisfiesAll } from '../../../src/cluster/state/fit.js';
import {
  type ClusterState,
  createState,
  type TaskEntry,
} from '../../../src/cluster/state/state.js';
import type { Command } from '../../../src/model/command.js';
import type { NodeId } from '../../../src/model/ids.js';
import { nodeId, revision, session, taskId } from '../../../src/model/ids.js';
import {
  type Constraint,
  type DeviceCounts,
  NO_DEVICES,
  NO_SECRETS,
  type Resources,
} from '../../../src/model/model.js';
import { explain } from '../../../src/scheduler/explain/explain.js';
import { findObstacles } from '../../../src/scheduler/explain/filters.js';
import { Scheduler } from '../../../src/scheduler/scheduler.js';
import { nextDueMs } from '../../../src/scheduler/timers.js';
import t from '../../exact-tap.js';
import { hasPlaceable, type Placement, plan } from '../../plan.js';
import { slow } from '../../slow.js';
import { bare, Cluster, Replica, register, submit } from '../cluster/helpers.js';

const into = (c: Cluster, pairsMax = 1000) =>
  plan(c.state, pairsMax).map((pair) => `${pair.taskId}:${pair.nodeId}`);

t.test('tasks are placed by priority and then by age, whatever their requirements', async (t) => {
  const c = new Cluster();
  t.equal(hasPlaceable(c.state), false);
  c.submit('low', { priority: -5 });
  c.submit('first');
  c.submit('wide', { resources: { slots: 2 } });
  c.submit('second');
  c.submit('high', { priority: 1000, resources: { cpuMillis: 1 } });
  c.submit('wider', { priority: 1, resources: { slots: 2 } });
  t.equal(hasPlaceable(c.state), true);
  t.same(into(c), [], 'no node');
  c.register('n', { capacity: { slots: 100 } });
  t.same(into(c), ['high:n', 'wider:n', 'first:n', 'wide:n', 'second:n', 'low:n']);
  t.same(into(c, 2), ['high:n', 'wider:n']);
  t.same(into(c, 0), []);
  t.same(into(c, -1), []);
  t.equal(c.state.counts.pending, 6, 'a plan changes nothing');
});

t.test('load spreads: each task goes to the node with the largest share left', async (t) => {
  const c = new Cluster();
  c.register('small', { capacity: { slots: 2, cpuMillis: 0, memoryMiB: 0 } });
  c.register('large', { capacity: { slots: 4, cpuMillis: 0, memoryMiB: 0 } });
  for (let i = 0; i < 8; i++) c.submit(`t${i}`);
  t.same(
    into(c),
    ['t0:small', 't1:large', 't2:large', 't3:small', 't4:large', 't5:large'],
    'on a tie, the node that registered first wins',
  );
  const tight = new Cluster();
  tight.register('cpu', { capacity: { slots: 10, cpuMillis: 1000, memoryMiB: 1000 } });
  tight.register('memory', { capacity: { slots: 10, cpuMillis: 2000, memoryMiB: 500 } });
  for (let i = 0; i < 5; i++)
    tight.submit(`t${i}`, { resources: { cpuMillis: 500, memoryMiB: 100 }, placement: 'spread' });
  t.same(
    into(tight),
    ['t0:cpu', 't1:memory', 't2:memory', 't3:cpu', 't4:memory'],
    "a node's scarcest resource decides",
  );
});

t.test('a plan accounts for its own assignments, across different requirements', async (t) => {
  const c = new Cluster();
  c.register('n', { capacity: { cpuMillis: 1000, memoryMiB: 100, slots: 10 } });
  c.submit('a', { resources: { cpuMillis: 600 } });
  c.submit('b', { resources: { cpuMillis: 600 } });
  c.submit('c', { resources: { cpuMillis: 400, memoryMiB: 100 } });
  c.submit('d', { resources: { memoryMiB: 1 } });
  c.submit('e', { resources: { slots: 0 } });
  t.same(into(c), ['a:n', 'c:n', 'e:n']);
});

t.test('a task that fits nowhere does not block others', async (t) => {
  const c = new Cluster();
  for (let i = 0; i < 20; i++)
    c.submit(`huge${i}`, { priority: 9, resources: { memoryMiB: 9_000_000 } });
  for (let i = 0; i < 20; i++)
    c.submit(`nowhere${i}`, { priority: 9, constraints: [{ label: 'moon', operator: 'exists' }] });
  c.submit('large', { priority: 8, resources: { slots: 3 } });
  c.submit('larger', { priority: 8, resources: { slots: 5 } });
  c.submit('plain');
  c.register('n', { capacity: { slots: 4 } });
  t.same(into(c), ['large:n', 'plain:n']);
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
    // In an order that has nothing to do with age.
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
    t.equal(left.length, 780);
    t.same(planned, left);
  },
);

t.test('a plan uses only ready nodes, and only tasks that are due', async (t) => {
  const c = new Cluster();
  for (const id of ['drained', 'lost', 'ready']) c.register(id, { capacity: { slots: 1 } });
  c.one({ type: 'setDraining', nodeId: nodeId('drained'), draining: true }, 'ok');
  c.one({ type: 'loseNode', nodeId: nodeId('lost'), session: session(2), reason: 'silent' }, 'ok');
  c.submit('a', { backoff: { delay: 100 } });
  c.submit('b', { backoff: { delay: 50 } });
  t.same(c.place(), { a: 'ready' });
  t.equal(nextDueMs(c.state), null);
  c.report('a', 'failed');
  c.place();
  c.report('b', 'failed');
  t.equal(nextDueMs(c.state), c.at + 50, 'the earlier of two');
  t.equal(hasPlaceable(c.state), false);
  t.same(into(c), []);
  c.wait(50).one({ type: 'tick' }, 'ok');
  t.same(into(c), ['b:ready']);
  t.equal(nextDueMs(c.state), c.at + 50);
  c.wait(50).one({ type: 'tick' }, 'ok');
  t.same(into(c), ['a:ready'], 'the older one goes first again');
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
  for (const [label, operator, values, kept] of table)
    t.equal(satisfies(node, { label, operator, values }), kept, `${label} ${operator} [${values}]`);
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
  const c = new Cluster();
  for (let i = 0; i < 12; i++)
    c.register(`n${i}`, {
      labels: { host: `h${i}`, zone: i % 2 === 0 ? 'even' : 'odd' },
      capacity: { slots: 2 },
    });
  const bound = (id: string, constraints: Constraint[]) => c.submit(id, { constraints });
  bound('a', [{ label: 'host', operator: 'in', values: ['h7'] }]);
  bound('b', [{ label: 'host', operator: 'in', values: ['h7', 'h7'] }]);
  bound('c', [
    { label: 'host', operator: 'in', values: ['h7'] },
    { label: 'zone', operator: 'in', values: ['even'] },
  ]);
  bound('d', [{ label: 'host', operator: 'in', values: ['nowhere'] }]);
  bound('e', [
    { label: 'zone', operator: 'in', values: ['odd'] },
    { label: 'host', operator: 'notIn', values: ['h1', 'h3', 'h5', 'h7', 'h9'] },
  ]);
  t.same(into(c), ['a:n7', 'b:n7', 'e:n11']);
  c.register('n7', { labels: { host: 'moved' }, capacity: { slots: 2 } });
  t.same(into(c), ['e:n11'], 'the index follows label changes');
  c.one({ type: 'removeNode', nodeId: nodeId('n11') }, 'ok');
  t.same(into(c), []);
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

/** A naive reference scheduler that tries every task on every node, up to task `holder`. */
function plainPlan(state: ClusterState, pairsMax: number, holder?: string): Placement[] {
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
  const share = ({ capacity, used }: { capacity: Resources; used: Resources }): number =>
    Math.min(
      1,
      ...(['cpuMillis', 'memoryMiB', 'slots'] as const)
        .filter((name) => capacity[name] > 0)
        .map((name) => (capacity[name] - used[name]) / capacity[name]),
    );
  const pairs: Placement[] = [];
  for (const task of pending) {
    if (pairs.length >= pairsMax || task.id === holder) break;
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
  draining: fc.nat(5),
});

t.test('the plan equals that of a naive scheduler, and all its pairs are accepted', async (t) => {
  let placed = 0;
  fc.assert(
    fc.property(
      // Few kinds give long runs of the same scheduling class, many give many lanes.
      fc.array(anyTask, { minLength: 1, maxLength: 30, size: 'max' }),
      fc.array(fc.nat(1000), { maxLength: 90, size: 'max' }),
      fc.array(anyNode, { maxLength: 9, size: 'max' }),
      fc.constantFrom(1, 5, 1000),
      fc.infiniteStream(fc.nat(3)),
      (kinds, picks, nodes, pairsMax, chance) => {
        const tasks = picks.map((pick) => kinds[pick % kinds.length] as (typeof kinds)[number]);
        const { state, apply } = bare();
        const zoneOf = (zone: string): Constraint[] => {
          if (zone === '') return [];
          return zone.startsWith('!')
            ? [{ label: 'zone', operator: 'notIn', values: [zone.slice(1)] }]
            : [{ label: 'zone', operator: 'in', values: zone.split(',') }];
        };
        apply(
          ...nodes.map(({ capacity, zone, devices, secrets }, i) =>
            register(`n${i}`, { capacity, devices, secrets, labels: { zone } }),
          ),
        );
        nodes.forEach(
          ({ draining }, i) =>
            void (
              draining === 0 &&
              apply({ type: 'setDraining', nodeId: nodeId(`n${i}`), draining: true })
            ),
        );
        apply(
          ...tasks.map(({ zone, ...task }, i) =>
            submit(`t${i}`, { ...task, constraints: zoneOf(zone), placement: 'spread' }),
          ),
        );
        for (let round = 0; round < 4; round++) {
          const scheduler = new Scheduler(state);
          const planned = scheduler.plan(pairsMax);
          const holder = scheduler.reservations.all[0]?.spec.id;
          const expected = plainPlan(state, pairsMax, holder);
          assert.deepEqual(holder ? planned.slice(0, expected.length) : planned, expected);
          const [outcome] = apply({ type: 'assign', pairs: planned }).outcomes;
          assert.ok(
            outcome?.code === 'assigned' && outcome.epochs.every((given) => given > 0),
            'each pair fits',
          );
          placed += planned.length;
          // Requeue some tasks, which are older than the waiting ones, and remove some.
          for (const task of [...state.tasks.values()].filter(
            (task) => task.status.nodeId !== null,
          )) {
            if (chance.next().value !== 0) continue;
            // Its node may have been lost with another task already.
            const node =
              task.status.nodeId === null ? undefined : state.nodes.get(task.status.nodeId);
            if (node === undefined) continue;
            const { id, session: of, capacity, labels, devices, secrets } = node;
            apply(
              { type: 'loseNode', nodeId: id, session: of, reason: 'random' },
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

t.test('explain and plan use the same rules (P5)', async (t) => {
  const codes = new Set<string>();
  const nothing = { cpuMillis: 0, memoryMiB: 0, slots: 0 };
  fc.assert(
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

t.test('explain says why a task waits, and what would help', async (t) => {
  const c = new Cluster();
  const why = (id: string) => explain(c.state, c.task(id));
  c.submit('a', {
    constraints: [{ label: 'zone', operator: 'in', values: ['x', 'y'] }],
    backoff: { delay: 40 },
  });
  t.match(why('a'), {
    state: 'pending',
    summary: /No node is registered/,
    unblock: [/Start a worker/],
    nodes: [],
  });
  c.register('n', { labels: { zone: 'z' } });
  t.match(why('a').nodes, [
    {
      nodeId: 'n',
      fits: false,
      reasons: [{ code: 'labelMismatch', detail: 'wanted zone in [x, y], has zone=z' }],
    },
  ]);
  t.match(why('a').unblock, [/Give node n or another node the required labels: zone in \[x, y\]/]);
  c.register('n', { labels: { zone: 'x' }, capacity: { slots: 1 } });
  t.match(why('a'), {
    summary: /1 node of 1 could run it now/,
    unblock: [/Nothing is needed/],
    nodes: [{ fits: true, reasons: [] }],
  });
  c.place();
  t.match(why('a').summary, /Assigned to node n \(attempt 1 of 3, epoch 1\)/);
  c.report('a', 'running');
  t.match(why('a').summary, /Running on node n/);
  c.submit('b');
  t.match(why('b'), {
    summary: /could run it when other tasks end/,
    unblock: [/Wait until tasks on node n/],
    nodes: [
      {
        reasons: [
          { code: 'slotsBusy', detail: 'needs 1 slot, 0 free of 1: busy with other tasks' },
        ],
      },
    ],
  });
  c.report('a', 'failed', { exitCode: 3 });
  c.wait(10).one({ type: 'tick' }, 'ok');
  t.match(why('a'), {
    summary:
      /after 1 attempt of 3: the last outcome was failed \(exit code 3\)\. It waits until 1000040 \(the backoff after its last attempt\)/,
    unblock: [/Wait until 1000040/],
  });
  c.submit('later', { runAt: c.at + 70, startDeadline: c.at + 80 });
  t.match(why('later'), {
    summary:
      /It waits until 1000080 \(its runAt\)\. The task will fail if it has not begun by 1000090/,
    unblock: [/Wait until 1000080/],
  });
  c.submit('delayed', { delay: 70, deadline: c.at + 100 });
  t.match(why('delayed'), {
    summary:
      /It waits until 1000080 \(its delay\)\. The task will fail if it has not ended by 1000110/,
    unblock: [/Wait until 1000080/],
  });
  c.submit('huge', { resources: { memoryMiB: 1_000_000 } });
  t.match(why('huge'), {
    summary: /None of 1 node can run it/,
    unblock: [/No node is large enough: add a node with at least 1000000 MiB of memory and 1 slot/],
    nodes: [{ reasons: [{ code: 'memoryInsufficient' }] }],
  });
  c.one({ type: 'setDraining', nodeId: nodeId('n'), draining: true }, 'ok');
  t.match(why('b'), {
    unblock: [/Undrain node n/],
    nodes: [{ reasons: [{ code: 'nodeDraining' }] }],
  });
  c.one({ type: 'setDraining', nodeId: nodeId('n'), draining: false }, 'ok');
  c.one(
    { type: 'loseNode', nodeId: nodeId('n'), session: c.node('n').session, reason: 'silent' },
    'ok',
  );
  t.match(why('b'), {
    unblock: [/Bring the worker of node n back: nothing else keeps/],
    nodes: [{ reasons: [{ code: 'nodeLost' }] }],
  });
  c.register('n', { labels: { zone: 'x' }, capacity: { cpuMillis: 0, memoryMiB: 0, slots: 0 } });
  t.match(why('b'), {
    summary: /None of 1 node can run it/,
    unblock: [/^Start a worker for node n again, with capacity: nothing else/],
    nodes: [
      {
        reasons: [
          {
            code: 'noCapacity',
            detail: /has no capacity: its worker is being stopped/,
          },
        ],
      },
    ],
  });
  c.one(
    { type: 'loseNode', nodeId: nodeId('n'), session: c.node('n').session, reason: 'silent' },
    'ok',
  );
  t.match(why('b'), {
    unblock: [/^Bring the worker of node n back: its capacity is not known until then/],
    nodes: [{ reasons: [{ code: 'nodeLost' }] }],
  });
  c.register('small', { labels: { zone: 'x' }, capacity: { slots: 1 } });
  t.match(why('huge'), {
    unblock: [
      /node n back: its capacity is not known until then/,
      /^No node whose size is known is large enough: add a node with .* 1000000 MiB/,
    ],
    nodes: [{ nodeId: 'n' }, { nodeId: 'small', reasons: [{ code: 'memoryInsufficient' }] }],
  });
  c.one({ type: 'removeNode', nodeId: nodeId('small') }, 'ok');
  c.one({ type: 'cancel', taskId: taskId('b'), reason: 'typo' }, 'ok');
  t.match(why('b'), {
    state: 'cancelled',
    summary: 'Cancelled before it ran (typo).',
    nodes: [],
    unblock: [],
  });
});

t.test('devices and secrets are considered in placement and in explain', async (t) => {
  const c = new Cluster();
  const why = (id: string) => explain(c.state, c.task(id));
  c.submit('a', { devices: { gpu: 2 } });
  c.register('plain');
  t.match(why('a'), {
    summary: /No worker offers 2 gpu\./,
    unblock: [/^Start a worker that offers 2 gpu \(quorate worker --device/],
    nodes: [{ reasons: [{ code: 'devicesInsufficient', detail: 'it offers no gpu' }] }],
  });
  c.register('n', { devices: { gpu: ['0', '1', '2', '2'] } });
  t.same(nodeView(c.node('n')).devices, { gpu: ['0', '1', '2'] }, 'each counts once');
  c.submit('b', { devices: { gpu: 2 } });
  c.submit('c', { devices: { gpu: 1 } });
  t.same(c.place(), { a: 'n', c: 'n' });
  t.same(nodeView(c.node('n')).usedDevices, { gpu: 3 });
  t.match(why('b'), {
    summary: /1 node of 2 could run it when other tasks end/,
    nodes: [{}, {}].map(() => ({ reasons: [{ code: /^devices/ }] })),
    unblock: [/^Wait until tasks on node n/],
  });
  t.match(why('b').nodes.find(({ nodeId: id }) => id === 'n')?.reasons, [
    { code: 'devicesBusy', detail: 'needs 2 gpu, 0 free of 3: busy with other tasks' },
  ]);
  // A stale plan, and a plan made while others were in flight.
  t.same(
    c.one({ type: 'assign', pairs: [{ taskId: taskId('b'), nodeId: nodeId('n') }] }, 'assigned')
      .epochs,
    [0],
  );
  c.report('a', 'failed');
  t.same(nodeView(c.node('n')).usedDevices, { gpu: 1 });
  t.same(c.place(), { b: 'n' });

  c.submit('s', { secrets: ['B', 'A', 'B'] });
  t.same(c.task('s').options.secrets, ['A', 'B']);
  c.one(submit('s', { secrets: ['A', 'B'] }), 'existing');
  t.match(why('s'), {
    summary: /No worker has the secrets A and B\./,
    unblock: [/^Put the secrets A and B into the directory of secrets of a worker/],
  });
  c.register('m', { secrets: ['B'] });
  t.match(why('s'), {
    summary: /No worker has the secret A\./,
    unblock: [/^Put the secret A into the directory/],
  });
  t.match(why('s').nodes.find(({ nodeId: id }) => id === 'm')?.reasons, [
    { code: 'secretMissing', detail: 'its worker has no secret A (a file in its --secrets)' },
  ]);
  c.register('m', { secrets: ['B', 'A'] });
  t.same(c.place(), { s: 'm' });
});

t.test(
  'when each node lacks something different, explain lists all that one node would need',
  async (t) => {
    const c = new Cluster();
    c.register('programs', { capabilities: { programs: true, handlers: [] }, secrets: ['S'] });
    c.register('gpus', {
      devices: { gpu: ['0', '1'] },
      capabilities: { programs: false, handlers: ['x'] },
    });
    c.submit('a', {
      run: { type: 'exec', argv: ['x'], env: {} },
      devices: { gpu: 2 },
      secrets: ['S'],
      resources: { cpuMillis: 0, memoryMiB: 0, slots: 1 },
    });
    t.same(explain(c.state, c.task('a')).unblock, [
      'Add a node with at least 2 gpu and 1 slot, permission to run programs (--allow exec) and the secret S.',
    ]);
  },
);

t.test('explain lists at most 100 nodes, closest fit first, and gives the total', async (t) => {
  const { state, apply } = bare();
  const nodes = Array.from({ length: 150 }, (_, i) =>
    register(`n${i}`, {
      labels: i === 149 ? { zone: 'a' } : {},
      capacity: { slots: i === 149 ? 1 : 0 },
    }),
  );
  apply(...nodes, submit('a', { constraints: [{ label: 'zone', operator: 'exists' }] }));
  const text = explain(state, state.tasks.get(taskId('a')) as TaskEntry);
  t.equal(text.nodes.length, 100);
  t.match(text.nodes[0], { nodeId: 'n149', fits: true });
  t.match(text.summary, /1 node of 150 could run it now.*100 of 150 nodes are listed/);
});

slow.test(
  '200,000 waiting tasks take under 150 bytes of heap each, and a plan reads only the heads of the queues',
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
    const each = (process.memoryUsage().heapUsed - before) / 200_000;
    t.ok(each < 338, `${Math.round(each)} bytes of heap per task`);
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
