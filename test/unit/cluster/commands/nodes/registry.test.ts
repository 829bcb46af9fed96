/**
 * The life cycle of nodes: registration, draining, loss, return and removal.
 *
 * Each registration gets a new *session* number, and each assignment a new *epoch*. A worker
 * registers with its `incarnation`, which identifies its process, and with the attempts that it has
 * `held`, as pairs of task and epoch. The response says which of them to `keep`.
 *
 * `cluster.one(command, code)` applies a command and asserts the code of its outcome. `place()`
 * runs the scheduler, and returns the node of each task that it has assigned. `events` are those of
 * the latest batch, where `placeable` wakes the scheduler.
 */

import { nodeView } from '../../../../../src/cluster/queries/views.ts';
import type { Command } from '../../../../../src/model/command.ts';
import { nodeId, session } from '../../../../../src/model/ids.ts';
import { Cluster } from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';

const drain = (id: string, draining = true): Command => ({
  type: 'setDraining',
  nodeId: nodeId(id),
  draining,
});
const lose = (id: string, ofSession: number): Command => ({
  type: 'loseNode',
  nodeId: nodeId(id),
  session: session(ofSession),
  reason: 'silent for 6000 ms',
});
const remove = (id: string): Command => ({ type: 'removeNode', nodeId: nodeId(id) });

/** The events that report the loss of the attempts of `withBusyNode()`. */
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
  const cluster = new Cluster();
  t.same(cluster.register('n', { labels: { zone: 'b', disk: 'ssd' } }), {
    code: 'registered',
    session: 1,
    keep: [],
    revision: 1,
  });
  t.equal(cluster.register('m').session, 2);

  cluster.wait(7);
  t.equal(cluster.register('n', { labels: { zone: 'c' }, capacity: { slots: 9 } }).session, 3);
  t.same(cluster.events, [{ type: 'nodeChanged', nodeId: 'n', session: 3 }]);
  t.same(nodeView(cluster.node('n')), {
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
function withBusyNode(): Cluster {
  const cluster = new Cluster();
  for (const id of ['a', 'b', 'c', 'd']) cluster.submit(id);
  cluster.register('n');
  cluster.place();
  cluster.report('a', 'running');
  cluster.report('b', 'running');
  return cluster;
}
const states = (cluster: Cluster) =>
  ['a', 'b', 'c', 'd'].map((id) => cluster.stateOf(id)).join(' ');

t.test(
  'when the same worker registers again, held and undelivered attempts continue, and the others are lost',
  async (t) => {
    const cluster = withBusyNode();
    const { keep } = cluster.register('n', {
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
    t.equal(states(cluster), 'running pending assigned assigned', 'b was held under a wrong epoch');
    t.match(cluster.task('b').status.attempts[0], {
      outcome: 'lost',
      reason: 'the worker does not have it any more',
    });
    t.same(cluster.node('n').used.slots, 3);
  },
);

t.test(
  'when a new worker registers for a node, only the attempts that it claims continue',
  async (t) => {
    const cluster = withBusyNode();
    const { keep } = cluster.register('n', { incarnation: 'second', held: [['d', 4]] });
    t.same(keep, [{ taskId: 'd', epoch: 4 }]);
    t.equal(states(cluster), 'pending pending pending assigned');
    t.match(cluster.task('c').status.attempts[0], {
      outcome: 'lost',
      reason: 'the worker was restarted',
    });
    t.same(cluster.place(), { a: 'n', b: 'n', c: 'n' }, 'the others run again beside it');
  },
);

t.test(
  'a worker that resumes after a failover does not take its node back from a newer worker',
  async (t) => {
    const cluster = withBusyNode();
    /** Registers again, and names the session that the worker had before. */
    const resume = (incarnation: string, ofSession: number): Command => ({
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
      session: session(ofSession),
    });

    const first = cluster.node('n').incarnation;
    cluster.one(resume(first, 1), 'registered');
    cluster.register('n', { incarnation: 'second' });
    cluster.place();
    const before = states(cluster);
    t.match(before, /assigned/);

    t.same(cluster.one(resume(first, 2), 'sessionSuperseded'), {
      code: 'sessionSuperseded',
      nodeId: 'n',
    });
    t.match(cluster.node('n'), { incarnation: 'second', session: 3 });
    t.equal(states(cluster), before, 'and nothing is lost');
    cluster.one(resume('second', 3), 'registered');

    // Once the node is removed, there is no newer worker to protect.
    cluster.one(remove('n'), 'ok');
    cluster.one(resume(first, 2), 'registered');
  },
);

t.test('a node cannot claim the attempt of another node', async (t) => {
  const cluster = withBusyNode();
  t.same(cluster.register('m', { held: [['a', 1]] }).keep, []);
  t.equal(cluster.task('a').status.nodeId, 'n');
});

t.test('the tasks of a lost node run elsewhere, and the node returns empty', async (t) => {
  const cluster = withBusyNode();
  t.same(cluster.one(lose('m', 1), 'nodeNotFound'), { code: 'nodeNotFound', nodeId: 'm' });
  cluster.one(lose('n', 2), 'stale');

  cluster.one(lose('n', 1), 'ok');
  t.same(cluster.events, [
    ...lostAttempts('node n was lost: silent for 6000 ms'),
    { type: 'nodeChanged', nodeId: 'n', session: 1 },
    { type: 'placeable' },
  ]);
  t.equal(cluster.node('n').state, 'lost');
  t.equal(states(cluster), 'pending pending pending pending');

  cluster.one(lose('n', 1), 'stale');
  t.same(cluster.place(), {});

  cluster.register('m');
  t.same(cluster.place(), { a: 'm', b: 'm', c: 'm', d: 'm' });

  t.same(
    cluster.register('n', {
      held: [
        ['a', 1],
        ['b', 2],
      ],
    }).keep,
    [],
    'its attempts are superseded',
  );
  t.equal(cluster.node('n').state, 'ready');
});

t.test('a node that has registered again is not lost for its earlier silence', async (t) => {
  const cluster = withBusyNode();
  cluster.register('n', {
    held: [
      ['a', 1],
      ['b', 2],
    ],
  });
  cluster.one(lose('n', 1), 'stale');
  t.equal(cluster.node('n').state, 'ready');
  t.equal(states(cluster), 'running running assigned assigned');
});

t.test(
  'a draining node keeps its attempts, gets no new ones, and still drains after it is lost and returns',
  async (t) => {
    const cluster = withBusyNode();
    t.same(cluster.one(drain('m'), 'nodeNotFound'), { code: 'nodeNotFound', nodeId: 'm' });

    cluster.one(drain('n'), 'ok');
    t.same(cluster.events, [{ type: 'nodeChanged', nodeId: 'n', session: 1 }]);

    cluster.one(drain('n'), 'ok');
    t.same(cluster.events, [], 'repeating it changes nothing');

    t.equal(cluster.report('a', 'succeeded'), 'accepted');
    cluster.submit('e');
    t.same(cluster.place(), {});

    cluster.one(lose('n', 1), 'ok');
    cluster.register('n');
    t.equal(cluster.node('n').state, 'draining');
    t.same(cluster.place(), {});

    cluster.one(lose('n', 2), 'ok');
    cluster.one(drain('n', false), 'ok');
    t.equal(cluster.node('n').state, 'lost', 'an operator cannot revive a lost node');

    cluster.register('n');
    t.equal(cluster.node('n').state, 'ready');
    t.same(Object.keys(cluster.place()), ['b', 'c', 'd', 'e']);

    cluster.one(drain('n'), 'ok');
    cluster.one(drain('n', false), 'ok');
    t.equal(cluster.node('n').state, 'ready');
  },
);

t.test('undraining a node triggers placement', async (t) => {
  const cluster = new Cluster();
  cluster.register('n');
  cluster.one(drain('n'), 'ok');
  cluster.submit('a');

  cluster.one(drain('n', false), 'ok');
  t.same(cluster.events.at(-1), { type: 'placeable' });
});

t.test('a node that has long been lost is purged, unless it has returned meanwhile', async (t) => {
  const cluster = withBusyNode();
  /** The leader's cleanup, which applies only to a node that was lost in this session. */
  const forget = (ofSession: number): Command => ({
    type: 'removeNode',
    nodeId: nodeId('n'),
    session: session(ofSession),
  });

  cluster.one(forget(1), 'stale');
  t.equal(states(cluster), 'running running assigned assigned', 'it is not lost');

  cluster.one(lose('n', 1), 'ok');
  cluster.one(forget(2), 'stale');
  cluster.register('n');
  cluster.one(forget(1), 'stale');
  t.equal(cluster.node('n').state, 'ready');

  cluster.one(lose('n', 2), 'ok');
  cluster.one(forget(2), 'ok');
  cluster.one(forget(2), 'nodeNotFound');
});

t.test('removing a node ends its attempts', async (t) => {
  const cluster = withBusyNode();
  cluster.one(remove('n'), 'ok');
  t.same(cluster.events, [
    ...lostAttempts('node n was removed'),
    { type: 'nodeRemoved', nodeId: 'n' },
    { type: 'placeable' },
  ]);
  t.equal(states(cluster), 'pending pending pending pending');
  t.match(cluster.task('a').status.attempts[0], { outcome: 'lost', reason: 'node n was removed' });

  t.same(cluster.one(remove('n'), 'nodeNotFound'), { code: 'nodeNotFound', nodeId: 'n' });
  t.equal(
    cluster.register('n', { held: [['a', 1]] }).session,
    2,
    'it can register again as a new node',
  );
  t.equal(cluster.node('n').draining, false);
});

t.test(
  'when capacity drops below usage, running attempts continue and no new ones are placed',
  async (t) => {
    const cluster = withBusyNode();
    cluster.register('n', {
      capacity: { slots: 1 },
      held: [
        ['a', 1],
        ['b', 2],
        ['c', 3],
        ['d', 4],
      ],
    });
    cluster.submit('e');
    t.same(cluster.place(), {});
    t.same(nodeView(cluster.node('n')).used.slots, 4);

    for (const id of ['a', 'b', 'c']) cluster.report(id, 'succeeded');
    t.same(cluster.place(), {});

    cluster.report('d', 'succeeded');
    t.same(cluster.place(), { e: 'n' });
  },
);
