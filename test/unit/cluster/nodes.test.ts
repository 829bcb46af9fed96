/** The life cycle of nodes: registration, draining, loss, return and removal. */

import { nodeView } from '../../../src/cluster/queries/views.js';
import type { Command } from '../../../src/model/command.js';
import { nodeId, session } from '../../../src/model/ids.js';
import t from '../../exact-tap.js';
import { Cluster } from './helpers.js';

const drain = (id: string, draining = true): Command => ({
  type: 'setDraining',
  nodeId: nodeId(id),
  draining,
});
const lose = (id: string, of: number): Command => ({
  type: 'loseNode',
  nodeId: nodeId(id),
  session: session(of),
  reason: 'silent for 6000 ms',
});
const remove = (id: string): Command => ({ type: 'removeNode', nodeId: nodeId(id) });

/** The events for the attempts of `busy()`. */
const lostAttempts = (reason: string) =>
  [...'abcd'].flatMap((taskId) => [
    {
      type: 'attemptFailed',
      nodeId: 'n',
      taskId,
      queue: 'work',
      work: 'handler work',
      outcome: 'lost',
      reason,
    },
    { type: 'tried', queue: 'work', group: '', outcome: 'failedAgain' },
  ]);

t.test('every registration gets a new session, and sets labels and capacity', async (t) => {
  const c = new Cluster();
  t.same(c.register('n', { labels: { zone: 'b', disk: 'ssd' } }), {
    code: 'registered',
    session: 1,
    keep: [],
    revision: 1,
  });
  t.equal(c.register('m').session, 2);
  c.wait(7);
  t.equal(c.register('n', { labels: { zone: 'c' }, capacity: { slots: 9 } }).session, 3);
  t.same(c.events, [{ type: 'nodeChanged', nodeId: 'n', session: 3 }]);
  t.same(nodeView(c.node('n')), {
    id: 'n',
    state: 'ready',
    capabilities: null,
    labels: { zone: 'c' },
    capacity: { cpuMillis: 4000, memoryMiB: 8000, slots: 9 },
    used: { cpuMillis: 0, memoryMiB: 0, slots: 0 },
    devices: {},
    usedDevices: {},
    secrets: [],
    limits: false,
    tasks: 0,
    incarnation: 'first',
    metrics: null,
    address: null,
    stopping: false,
    restarting: false,
    paused: false,
    slowed: [],
    degraded: [],
    stuckTasks: 0,
    drainDeadline: 0,
    session: 3,
    registeredAt: 1_000_000,
    updatedAt: 1_000_007,
    revision: 3,
  });
});

/** Four tasks on n: a and b running, c and d assigned, epochs 1 to 4. */
function busy(): Cluster {
  const c = new Cluster();
  for (const id of ['a', 'b', 'c', 'd']) c.submit(id);
  c.register('n');
  c.place();
  c.report('a', 'running');
  c.report('b', 'running');
  return c;
}
const states = (c: Cluster) => ['a', 'b', 'c', 'd'].map((id) => c.stateOf(id)).join(' ');

t.test(
  'when the same worker registers again, held and undelivered attempts continue, and the others are lost',
  async (t) => {
    const c = busy();
    const { keep } = c.register('n', {
      held: [
        ['a', 1],
        ['a', 1],
        ['c', 3],
        ['b', 1],
        ['nobody', 2],
      ],
    });
    t.same(keep, [
      { taskId: 'a', epoch: 1 },
      { taskId: 'c', epoch: 3 },
    ]);
    t.equal(states(c), 'running pending assigned assigned', 'b was held under a wrong epoch');
    t.match(c.task('b').status.attempts[0], {
      outcome: 'lost',
      reason: 'the worker does not have it any more',
    });
    t.same(c.node('n').used.slots, 3);
  },
);

t.test(
  'when a new worker registers for a node, only the attempts that it claims continue',
  async (t) => {
    const c = busy();
    const { keep } = c.register('n', { incarnation: 'second', held: [['d', 4]] });
    t.same(keep, [{ taskId: 'd', epoch: 4 }]);
    t.equal(states(c), 'pending pending pending assigned');
    t.match(c.task('c').status.attempts[0], {
      outcome: 'lost',
      reason: 'the worker was restarted',
    });
    t.same(c.place(), { a: 'n', b: 'n', c: 'n' }, 'the others run again beside it');
  },
);

t.test(
  'a worker that resumes after a failover does not take its node back from a newer worker',
  async (t) => {
    const c = busy();
    const again = (incarnation: string, of: number): Command => ({
      type: 'registerNode',
      nodeId: nodeId('n'),
      labels: {},
      capabilities: null,
      capacity: { cpuMillis: 0, memoryMiB: 0, slots: 10 },
      devices: {},
      volumes: null,
      secrets: [],
      limits: false,
      incarnation,
      metrics: null,
      address: null,
      stopping: false,
      restarting: false,
      paused: false,
      held: [],
      session: session(of),
    });
    const first = c.node('n').incarnation;
    c.one(again(first, 1), 'registered');
    c.register('n', { incarnation: 'second' });
    c.place();
    const before = states(c);
    t.match(before, /assigned/);
    t.same(c.one(again(first, 2), 'sessionSuperseded'), { code: 'sessionSuperseded', nodeId: 'n' });
    t.match(c.node('n'), { incarnation: 'second', session: 3 });
    t.equal(states(c), before, 'and nothing is lost');
    c.one(again('second', 3), 'registered');
    c.one(remove('n'), 'ok');
    c.one(again(first, 2), 'registered');
  },
);

t.test('a node cannot claim the attempt of another node', async (t) => {
  const c = busy();
  t.same(c.register('m', { held: [['a', 1]] }).keep, []);
  t.equal(c.task('a').status.nodeId, 'n');
});

t.test('the tasks of a lost node run elsewhere, and the node returns empty', async (t) => {
  const c = busy();
  t.same(c.one(lose('m', 1), 'nodeNotFound'), { code: 'nodeNotFound', nodeId: 'm' });
  c.one(lose('n', 2), 'stale');
  c.one(lose('n', 1), 'ok');
  t.same(c.events, [
    ...lostAttempts('node n was lost: silent for 6000 ms'),
    { type: 'nodeChanged', nodeId: 'n', session: 1 },
    { type: 'placeable' },
  ]);
  t.equal(c.node('n').state, 'lost');
  t.equal(states(c), 'pending pending pending pending');
  c.one(lose('n', 1), 'stale');
  t.same(c.place(), {});
  c.register('m');
  t.same(c.place(), { a: 'm', b: 'm', c: 'm', d: 'm' });
  t.same(
    c.register('n', {
      held: [
        ['a', 1],
        ['b', 2],
      ],
    }).keep,
    [],
    'its attempts are superseded',
  );
  t.equal(c.node('n').state, 'ready');
});

t.test('a node that has registered again is not lost for its earlier silence', async (t) => {
  const c = busy();
  c.register('n', {
    held: [
      ['a', 1],
      ['b', 2],
    ],
  });
  c.one(lose('n', 1), 'stale');
  t.equal(c.node('n').state, 'ready');
  t.equal(states(c), 'running running assigned assigned');
});

t.test(
  'a draining node keeps its attempts, gets no new ones, and still drains after it is lost and returns',
  async (t) => {
    const c = busy();
    t.same(c.one(drain('m'), 'nodeNotFound'), { code: 'nodeNotFound', nodeId: 'm' });
    c.one(drain('n'), 'ok');
    t.same(c.events, [{ type: 'nodeChanged', nodeId: 'n', session: 1 }]);
    c.one(drain('n'), 'ok');
    t.same(c.events, [], 'repeating it changes nothing');
    t.equal(c.report('a', 'succeeded'), 'accepted');
    c.submit('e');
    t.same(c.place(), {});
    c.one(lose('n', 1), 'ok');
    c.register('n');
    t.equal(c.node('n').state, 'draining');
    t.same(c.place(), {});
    c.one(lose('n', 2), 'ok');
    c.one(drain('n', false), 'ok');
    t.equal(c.node('n').state, 'lost', 'an operator cannot revive a lost node');
    c.register('n');
    t.equal(c.node('n').state, 'ready');
    t.same(Object.keys(c.place()), ['b', 'c', 'd', 'e']);
    c.one(drain('n'), 'ok');
    c.one(drain('n', false), 'ok');
    t.equal(c.node('n').state, 'ready');
  },
);

t.test('undraining a node triggers placement', async (t) => {
  const c = new Cluster();
  c.register('n');
  c.one(drain('n'), 'ok');
  c.submit('a');
  c.one(drain('n', false), 'ok');
  t.same(c.events.at(-1), { type: 'placeable' });
});

t.test('a node that has long been lost is purged, unless it has returned meanwhile', async (t) => {
  const c = busy();
  const forget = (of: number): Command => ({
    type: 'removeNode',
    nodeId: nodeId('n'),
    session: session(of),
  });
  c.one(forget(1), 'stale');
  t.equal(states(c), 'running running assigned assigned', 'it is not lost');
  c.one(lose('n', 1), 'ok');
  c.one(forget(2), 'stale');
  c.register('n');
  c.one(forget(1), 'stale');
  t.equal(c.node('n').state, 'ready');
  c.one(lose('n', 2), 'ok');
  c.one(forget(2), 'ok');
  c.one(forget(2), 'nodeNotFound');
});

t.test('removing a node ends its attempts', async (t) => {
  const c = busy();
  c.one(remove('n'), 'ok');
  t.same(c.events, [
    ...lostAttempts('node n was removed'),
    { type: 'nodeRemoved', nodeId: 'n' },
    { type: 'placeable' },
  ]);
  t.equal(states(c), 'pending pending pending pending');
  t.match(c.task('a').status.attempts[0], { outcome: 'lost', reason: 'node n was removed' });
  t.same(c.one(remove('n'), 'nodeNotFound'), { code: 'nodeNotFound', nodeId: 'n' });
  t.equal(c.register('n', { held: [['a', 1]] }).session, 2, 'it can register again as a new node');
  t.equal(c.node('n').draining, false);
});

t.test(
  'when capacity drops below usage, running attempts continue and no new ones are placed',
  async (t) => {
    const c = busy();
    c.register('n', {
      capacity: { slots: 1 },
      held: [
        ['a', 1],
        ['b', 2],
        ['c', 3],
        ['d', 4],
      ],
    });
    c.submit('e');
    t.same(c.place(), {});
    t.same(nodeView(c.node('n')).used.slots, 4);
    for (const id of ['a', 'b', 'c']) c.report(id, 'succeeded');
    t.same(c.place(), {});
    c.report('d', 'succeeded');
    t.same(c.place(), { e: 'n' });
  },
);
