/**
 * Workers that crash, and the tasks suspected of causing it.
 *
 * A task that is lost twice in a row is *quarantined*: it must run alone on a node. If the worker
 * then crashes again, the task fails as *poisonous*. The managers recognize a crash by the worker's
 * `incarnation`, which has the form WORKER.START or WORKER.START.BOOT.
 *
 * `cluster.one(command, code)` applies a command and asserts the code of its outcome. `place()`
 * runs the scheduler, and returns the node of each task that it has assigned. `events` are those of
 * the latest batch, where `placeable` wakes the scheduler.
 */

import { nodeId, session } from '../../../../../src/model/ids.ts';
import { explain } from '../../../../../src/scheduler/explain/explain.ts';
import { nextDueMs } from '../../../../../src/scheduler/timers.ts';
import { Cluster, item } from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';

/** A node with four slots whose worker crashed twice while running these tasks, and has restarted. */
function afterTwoCrashes(ids: readonly string[], ranMs = 1000): Cluster {
  const cluster = new Cluster();
  restartWorker(cluster);
  for (const id of ids) cluster.submit(id, { backoff: { delay: 0 }, maxAttempts: 4 });
  cluster.place();
  restartWorker(cluster);
  cluster.place();
  for (const id of ids) cluster.report(id, 'running');
  cluster.wait(ranMs);
  restartWorker(cluster);
  return cluster;
}

let starts = 0;
/** Registers a new process for the node. If the node had a worker, that counts as a crash. */
const restartWorker = (cluster: Cluster, id = 'n') =>
  cluster.register(id, { capacity: { slots: 4 }, incarnation: `worker.${++starts}` });
const loseNode = (cluster: Cluster, id = 'n') =>
  cluster.one(
    {
      type: 'loseNode',
      nodeId: nodeId(id),
      session: session(cluster.node(id).session),
      reason: 'not heard for 6000 ms',
    },
    'ok',
  );
const explainTask = (cluster: Cluster, id: string) =>
  explain(cluster.state, cluster.task(id), { scheduler: cluster.scheduler });

t.test('one crash quarantines nothing, and a second one fails nothing', async (t) => {
  const cluster = new Cluster();
  restartWorker(cluster);
  for (const id of ['a', 'b']) cluster.submit(id);
  cluster.place();

  restartWorker(cluster);
  cluster.submit('new');
  t.same(cluster.place(), { a: 'n', b: 'n', new: 'n' });

  cluster.report('b', 'succeeded');
  restartWorker(cluster);
  t.match(cluster.task('a').status, { state: 'pending', quarantinedUntil: cluster.at + 60_000 });
  t.match(cluster.task('new').status, { state: 'pending', quarantinedUntil: 0 });
});

t.test('a poisonous task fails at its third crash, despite a backoff and a backlog', async (t) => {
  const cluster = new Cluster();
  restartWorker(cluster);
  cluster.submit('poison', { backoff: { delay: 600_000, maxDelay: 600_000 } });
  for (let n = 0; n < 10; n++) cluster.submit(`long-${n}`);

  // Twice the task shares the four slots with others. Then it runs alone.
  for (const jobs of [4, 4, 1]) {
    t.equal(Object.keys(cluster.place()).length, jobs);
    restartWorker(cluster);
  }
  t.match(cluster.task('poison').status.result, { error: /^poisonous: / });
  t.equal(cluster.task('long-0').status.lostAttempts, 2);
});

t.test(
  'after a second crash its tasks are retried one at a time, and one that crashes the worker alone fails',
  async (t) => {
    const cluster = afterTwoCrashes(['a', 'poison', 'b']);
    cluster.submit('new', { priority: 1000 });
    t.match(cluster.task('a').status, {
      state: 'pending',
      attempt: 2,
      attempts: [{ outcome: 'lost' }, { outcome: 'lost', reason: 'the worker crashed' }],
    });

    t.same(cluster.place(), { a: 'n' }, 'alone, and before any new task');
    t.same(cluster.place(), {});
    t.match(explainTask(cluster, 'new').nodes, [
      { fits: false, reasons: [{ code: 'nodeReserved', detail: /^task a runs there alone/ }] },
    ]);
    t.match(explainTask(cluster, 'b'), {
      summary: /must now run alone.*when other tasks end/,
      nodes: [{ reasons: [{ code: 'nodeNotEmpty' }] }],
    });
    cluster.report('a', 'succeeded');

    t.same(cluster.place(), { poison: 'n' });
    restartWorker(cluster);
    t.match(cluster.task('poison').status, {
      state: 'failed',
      attempt: 3,
      result: { error: /^poisonous: / },
      attempts: [
        { outcome: 'lost' },
        { outcome: 'lost' },
        { outcome: 'lost', reason: /^poisonous: / },
      ],
    });
    t.match(explainTask(cluster, 'poison').summary, /poisonous/);

    t.same(cluster.place(), { b: 'n' });
    cluster.report('b', 'succeeded');
    t.match(cluster.task('b').status, { attempt: 3, quarantinedUntil: 0 });
    t.same(cluster.place(), { new: 'n' });
  },
);

t.test(
  'one silent node raises no suspicion, but a task lost twice in a row is retried alone',
  async (t) => {
    const cluster = new Cluster();
    restartWorker(cluster);
    for (const id of ['a', 'poison', 'b'])
      cluster.submit(id, { backoff: { delay: 0 }, maxAttempts: 4 });
    cluster.place();

    loseNode(cluster);
    restartWorker(cluster);
    t.match(cluster.task('a').status, { state: 'pending', attempt: 1, quarantinedUntil: 0 });
    cluster.submit('new', { backoff: { delay: 0 } });
    t.same(
      cluster.place(),
      { a: 'n', poison: 'n', b: 'n', new: 'n' },
      'they run together as usual',
    );

    loseNode(cluster);
    restartWorker(cluster);
    t.same(cluster.place(), { a: 'n' }, 'each alone');
    cluster.report('a', 'succeeded');

    t.same(cluster.place(), { poison: 'n' });
    loseNode(cluster);
    t.match(
      cluster.task('poison').status,
      { state: 'pending', attempt: 3 },
      'silence is no evidence that a process ended',
    );
    t.match(cluster.task('new').status, { state: 'pending', attempt: 1, quarantinedUntil: 0 });
  },
);

t.test('a silent node neither convicts nor clears a task that ran alone', async (t) => {
  const cluster = afterTwoCrashes(['a', 'b']);
  cluster.place();

  loseNode(cluster);
  restartWorker(cluster);
  t.match(cluster.task('a').status, { state: 'pending', attempt: 3 });
  t.same(cluster.place(), { a: 'n' }, 'the tasks still run one at a time');
});

t.test('takeovers of its node by another worker never make a task poisonous', async (t) => {
  const cluster = afterTwoCrashes(['a']);
  t.same(cluster.place(), { a: 'n' });

  cluster.register('n', { incarnation: 'other.1' });
  t.match(cluster.task('a').status, { state: 'pending', result: null });

  t.same(cluster.place(), { a: 'n' });
  // This incarnation has no worker id at all.
  cluster.register('n', { incarnation: 'without' });
  t.match(cluster.task('a').status, { state: 'pending', attempt: 4 });
});

t.test('reboots never make a task poisonous, but a crash within one boot does', async (t) => {
  const cluster = new Cluster();
  cluster.register('n', { incarnation: 'worker.0.boot0' });
  for (const id of ['a', 'b']) cluster.submit(id, { backoff: { delay: 0 } });

  for (let boot = 1; boot <= 7; boot++) {
    t.same(cluster.place(), boot <= 2 ? { a: 'n', b: 'n' } : { a: 'n' });
    cluster.register('n', { incarnation: `worker.0.boot${boot}` });
    t.equal(cluster.stateOf('a'), 'pending');
  }
  t.equal(cluster.task('a').status.attempts.at(-1)?.reason, 'the machine was rebooted');

  cluster.place();
  cluster.register('n', { incarnation: 'worker.1.boot7' });
  t.match(cluster.task('a').status.result, { error: /^poisonous: / });
});

t.test('suspicion expires', async (t) => {
  const cluster = afterTwoCrashes(['a', 'b'], 10_000);
  const totalRanMs = 2 * 10_000;
  const untilMs = cluster.at + 60_000 + 2 * totalRanMs;
  t.equal(
    cluster.task('a').status.quarantinedUntil,
    untilMs,
    'a minute plus twice their running time',
  );

  cluster.submit('new');
  t.same(cluster.place(), { a: 'n' });

  cluster.wait(99_999).one({ type: 'tick' }, 'ok');
  t.same(cluster.place(), {});
  t.equal(nextDueMs(cluster.state), untilMs);

  cluster.wait(1).one({ type: 'tick' }, 'ok');
  t.same(cluster.events, [{ type: 'placeable' }]);
  t.same(cluster.place(), { b: 'n', new: 'n' }, 'a keeps running, and others may join it');

  restartWorker(cluster);
  t.match(
    cluster.task('a').status,
    { state: 'pending', quarantinedUntil: cluster.at + 60_000 + 2 * 100_000 },
    'it was not alone: nothing is proved',
  );
});

t.test('a quarantine lasts ten minutes at most, however long the tasks have run', async (t) => {
  const cluster = afterTwoCrashes(['a', 'b', 'c', 'd'], 86_400_000);
  t.equal(cluster.task('a').status.quarantinedUntil, cluster.at + 600_000);
});

t.test('any result that the worker reports clears the suspicion', async (t) => {
  for (const [end, staysQuarantined] of [
    ['failed', false],
    ['timedOut', false],
    ['released', true],
  ] as const) {
    const cluster = afterTwoCrashes(['a']);
    cluster.place();
    cluster.report('a', end);
    t.equal(cluster.task('a').status.quarantinedUntil > 0, staysQuarantined, end);
  }
});

t.test('if every node is busy, one is reserved for quarantined tasks', async (t) => {
  const cluster = afterTwoCrashes(['a', 'b']);
  cluster.one({ type: 'setDraining', nodeId: nodeId('n'), draining: true }, 'ok');
  cluster.register('m', { capacity: { slots: 2 } });
  cluster.register('l', { capacity: { slots: 2 }, labels: { large: 'yes' } });

  // Fill both slots of l, and one of the two slots of m.
  const large = [{ label: 'large', operator: 'exists' as const }];
  for (const id of ['l1', 'l2']) cluster.submit(id, { constraints: large });
  cluster.one(
    {
      type: 'assign',
      pairs: [
        { taskId: cluster.task('l1').id, nodeId: nodeId('l') },
        { taskId: cluster.task('l2').id, nodeId: nodeId('l') },
      ],
    },
    'assigned',
  );
  cluster.submit('m1');
  cluster.one(
    { type: 'assign', pairs: [{ taskId: cluster.task('m1').id, nodeId: nodeId('m') }] },
    'assigned',
  );
  cluster.submit('new');

  t.same(cluster.place(), {}, 'm has a free slot, and gets nothing');
  t.match(
    explainTask(cluster, 'new').nodes.find((node) => node.nodeId === 'm'),
    { reasons: [{ code: 'nodeReserved', detail: /so that task a can run there alone/ }] },
  );

  cluster.report('l1', 'succeeded');
  t.same(cluster.place(), { new: 'l' }, 'other nodes still get tasks');

  cluster.report('m1', 'succeeded');
  t.same(cluster.place(), { a: 'm' });

  cluster.report('l2', 'succeeded');
  cluster.report('new', 'succeeded');
  t.same(cluster.place(), { b: 'l' }, 'two at once, each alone on its worker');
});

t.test(
  'a stale plan never puts a quarantined task and another task on the same node',
  async (t) => {
    const cluster = afterTwoCrashes(['a', 'b']);
    cluster.submit('new');
    const pair = (id: string) => ({ taskId: cluster.task(id).id, nodeId: nodeId('n') });

    t.same(
      cluster
        .one({ type: 'assign', pairs: [pair('a'), pair('b'), pair('new')] }, 'assigned')
        .epochs.map(Boolean),
      [true, false, false],
    );

    cluster.report('a', 'succeeded');
    t.same(
      cluster
        .one({ type: 'assign', pairs: [pair('new'), pair('b')] }, 'assigned')
        .epochs.map(Boolean),
      [true, false],
    );

    cluster.one({ type: 'cancel', taskId: cluster.task('b').id, reason: '' }, 'ok');
    t.equal(cluster.stateOf('b'), 'cancelled');
  },
);

t.test('a task that excludes the only empty node does not keep others from it', async (t) => {
  const cluster = new Cluster();
  const options = { backoff: { delay: 0 }, maxAttempts: 4 };
  restartWorker(cluster, 'other');
  for (const id of ['a', 'b']) cluster.submit(id, options);
  cluster.place();

  restartWorker(cluster);
  // The node `other` rejects a and b, so they will avoid it from now on.
  const items = ['a', 'b'].map((id) => ({
    ...item(id, cluster.task(id).status.epoch, 'failed'),
    rejected: true as const,
  }));
  const { id: other, session: current } = cluster.node('other');
  cluster.one({ type: 'report', nodeId: other, session: current, items }, 'reported');

  loseNode(cluster, 'other');
  cluster.submit('c', options);
  t.same(cluster.place(), { a: 'n', b: 'n', c: 'n' });

  // Two crashes of n put all three tasks in quarantine.
  restartWorker(cluster);
  cluster.place();
  for (const id of ['a', 'b', 'c']) cluster.report(id, 'running');
  cluster.wait(1000);
  restartWorker(cluster);

  restartWorker(cluster, 'other');
  t.same(cluster.place(), { a: 'n', c: 'other' });
});
