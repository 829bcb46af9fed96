/** Workers that crash, and the tasks suspected of causing it. */

import { nodeId, session } from '../../../src/model/ids.js';
import { explain } from '../../../src/scheduler/explain/explain.js';
import { nextDueMs } from '../../../src/scheduler/timers.js';
import t from '../../exact-tap.js';
import { Cluster, item } from './helpers.js';

/** A node with four slots whose worker crashed twice while running these tasks, and has restarted. */
function afterDeath(ids: readonly string[], ranMs = 1000): Cluster {
  const c = new Cluster();
  dies(c);
  for (const id of ids) c.submit(id, { backoff: { delay: 0 }, maxAttempts: 4 });
  c.place();
  dies(c);
  c.place();
  for (const id of ids) c.report(id, 'running');
  c.wait(ranMs);
  dies(c);
  return c;
}
let starts = 0;
const dies = (c: Cluster, id = 'n') =>
  c.register(id, { capacity: { slots: 4 }, incarnation: `worker.${++starts}` });
const goesSilent = (c: Cluster, id = 'n') =>
  c.one(
    {
      type: 'loseNode',
      nodeId: nodeId(id),
      session: session(c.node(id).session),
      reason: 'not heard for 6000 ms',
    },
    'ok',
  );
const why = (c: Cluster, id: string) => explain(c.state, c.task(id), { scheduler: c.scheduler });

t.test('one crash quarantines nothing, and a second one fails nothing', async (t) => {
  const c = new Cluster();
  dies(c);
  for (const id of ['a', 'b']) c.submit(id);
  c.place();
  dies(c);
  c.submit('new');
  t.same(c.place(), { a: 'n', b: 'n', new: 'n' });
  c.report('b', 'succeeded');
  dies(c);
  t.match(c.task('a').status, { state: 'pending', quarantinedUntil: c.at + 60_000 });
  t.match(c.task('new').status, { state: 'pending', quarantinedUntil: 0 });
});

t.test('a poisonous task fails at its third crash, despite a backoff and a backlog', async (t) => {
  const c = new Cluster();
  dies(c);
  c.submit('poison', { backoff: { delay: 600_000, maxDelay: 600_000 } });
  for (let n = 0; n < 10; n++) c.submit(`long-${n}`);
  for (const jobs of [4, 4, 1]) {
    t.equal(Object.keys(c.place()).length, jobs);
    dies(c);
  }
  t.match(c.task('poison').status.result, { error: /^poisonous: / });
  t.equal(c.task('long-0').status.lostAttempts, 2);
});

t.test(
  'after a second crash its tasks are retried one at a time, and one that crashes the worker alone fails',
  async (t) => {
    const c = afterDeath(['a', 'poison', 'b']);
    c.submit('new', { priority: 1000 });
    t.match(c.task('a').status, {
      state: 'pending',
      attempt: 2,
      attempts: [{ outcome: 'lost' }, { outcome: 'lost', reason: 'the worker was restarted' }],
    });

    t.same(c.place(), { a: 'n' }, 'alone, and before any new task');
    t.same(c.place(), {});
    t.match(why(c, 'new').nodes, [
      { fits: false, reasons: [{ code: 'nodeReserved', detail: /^task a runs there alone/ }] },
    ]);
    t.match(why(c, 'b'), {
      summary: /must now run alone.*when other tasks end/,
      nodes: [{ reasons: [{ code: 'nodeNotEmpty' }] }],
    });
    c.report('a', 'succeeded');

    t.same(c.place(), { poison: 'n' });
    dies(c);
    t.match(c.task('poison').status, {
      state: 'failed',
      attempt: 3,
      result: { error: /^poisonous: / },
      attempts: [
        { outcome: 'lost' },
        { outcome: 'lost' },
        { outcome: 'lost', reason: /^poisonous: / },
      ],
    });
    t.match(why(c, 'poison').summary, /poisonous/);

    t.same(c.place(), { b: 'n' });
    c.report('b', 'succeeded');
    t.match(c.task('b').status, { attempt: 3, quarantinedUntil: 0 });
    t.same(c.place(), { new: 'n' });
  },
);

t.test(
  'one silent node raises no suspicion, but a task lost twice in a row is retried alone',
  async (t) => {
    const c = new Cluster();
    dies(c);
    for (const id of ['a', 'poison', 'b']) c.submit(id, { backoff: { delay: 0 }, maxAttempts: 4 });
    c.place();
    goesSilent(c);
    dies(c);
    t.match(c.task('a').status, { state: 'pending', attempt: 1, quarantinedUntil: 0 });
    c.submit('new', { backoff: { delay: 0 } });
    t.same(c.place(), { a: 'n', poison: 'n', b: 'n', new: 'n' }, 'they run together as usual');
    goesSilent(c);
    dies(c);
    t.same(c.place(), { a: 'n' }, 'each alone');
    c.report('a', 'succeeded');
    t.same(c.place(), { poison: 'n' });
    goesSilent(c);
    t.match(
      c.task('poison').status,
      { state: 'pending', attempt: 3 },
      'silence is no evidence that a process ended',
    );
    t.match(c.task('new').status, { state: 'pending', attempt: 1, quarantinedUntil: 0 });

    const alone = afterDeath(['a', 'b']);
    alone.place();
    goesSilent(alone);
    dies(alone);
    t.match(
      alone.task('a').status,
      { state: 'pending', attempt: 3 },
      'one silent node does not convict a task, even if it ran alone',
    );
    t.same(alone.place(), { a: 'n' }, 'but it is not cleared: still one at a time');
  },
);

t.test('takeovers of its node by another worker never make a task poisonous', async (t) => {
  const c = afterDeath(['a']);
  t.same(c.place(), { a: 'n' });
  c.register('n', { incarnation: 'other.1' });
  t.match(c.task('a').status, { state: 'pending', result: null });
  t.same(c.place(), { a: 'n' });
  c.register('n', { incarnation: 'without' });
  t.match(c.task('a').status, { state: 'pending', attempt: 4 });
});

t.test('reboots never make a task poisonous, but a crash within one boot does', async (t) => {
  const c = new Cluster();
  c.register('n', { incarnation: 'worker.0.boot0' });
  for (const id of ['a', 'b']) c.submit(id, { backoff: { delay: 0 } });
  for (let boot = 1; boot <= 7; boot++) {
    t.same(c.place(), boot <= 2 ? { a: 'n', b: 'n' } : { a: 'n' });
    c.register('n', { incarnation: `worker.0.boot${boot}` });
    t.equal(c.stateOf('a'), 'pending');
  }
  t.equal(c.task('a').status.attempts.at(-1)?.reason, 'the machine was rebooted');
  c.place();
  c.register('n', { incarnation: 'worker.1.boot7' });
  t.match(c.task('a').status.result, { error: /^poisonous: / });
});

t.test('suspicion expires', async (t) => {
  const c = afterDeath(['a', 'b'], 10_000);
  const untilMs = c.at + 60_000 + 2 * 20_000;
  t.equal(c.task('a').status.quarantinedUntil, untilMs, 'a minute plus twice their running time');
  c.submit('new');
  t.same(c.place(), { a: 'n' });
  c.wait(99_999).one({ type: 'tick' }, 'ok');
  t.same(c.place(), {});
  t.equal(nextDueMs(c.state), untilMs);
  c.wait(1).one({ type: 'tick' }, 'ok');
  t.same(c.events, [{ type: 'placeable' }]);
  t.same(c.place(), { b: 'n', new: 'n' }, 'a keeps running, and others may join it');
  dies(c);
  t.match(
    c.task('a').status,
    { state: 'pending', quarantinedUntil: c.at + 60_000 + 2 * 100_000 },
    'it was not alone: nothing is proved',
  );

  const long = afterDeath(['a', 'b', 'c', 'd'], 86_400_000);
  t.equal(long.task('a').status.quarantinedUntil, long.at + 600_000, 'ten minutes at most');
});

t.test('any result that the worker reports clears the suspicion', async (t) => {
  for (const [end, left] of [
    ['failed', false],
    ['timedOut', false],
    ['released', true],
  ] as const) {
    const c = afterDeath(['a']);
    c.place();
    c.report('a', end);
    t.equal(c.task('a').status.quarantinedUntil > 0, left, end);
  }
});

t.test('if every node is busy, one is reserved for quarantined tasks', async (t) => {
  const c = afterDeath(['a', 'b']);
  c.one({ type: 'setDraining', nodeId: nodeId('n'), draining: true }, 'ok');
  c.register('m', { capacity: { slots: 2 } });
  c.register('l', { capacity: { slots: 2 }, labels: { large: 'yes' } });
  const large = [{ label: 'large', operator: 'exists' as const }];
  for (const id of ['l1', 'l2']) c.submit(id, { constraints: large });
  c.one(
    {
      type: 'assign',
      pairs: [
        { taskId: c.task('l1').id, nodeId: nodeId('l') },
        { taskId: c.task('l2').id, nodeId: nodeId('l') },
      ],
    },
    'assigned',
  );
  c.submit('m1');
  c.one({ type: 'assign', pairs: [{ taskId: c.task('m1').id, nodeId: nodeId('m') }] }, 'assigned');
  c.submit('new');
  t.same(c.place(), {}, 'm has a free slot, and gets nothing');
  t.match(
    why(c, 'new').nodes.find((node) => node.nodeId === 'm'),
    { reasons: [{ code: 'nodeReserved', detail: /so that task a can run there alone/ }] },
  );
  c.report('l1', 'succeeded');
  t.same(c.place(), { new: 'l' }, 'other nodes still get tasks');
  c.report('m1', 'succeeded');
  t.same(c.place(), { a: 'm' });
  c.report('l2', 'succeeded');
  c.report('new', 'succeeded');
  t.same(c.place(), { b: 'l' }, 'two at once, each alone on its worker');
});

t.test(
  'a stale plan never puts a quarantined task and another task on the same node',
  async (t) => {
    const c = afterDeath(['a', 'b']);
    c.submit('new');
    const pair = (id: string) => ({ taskId: c.task(id).id, nodeId: nodeId('n') });
    t.same(
      c
        .one({ type: 'assign', pairs: [pair('a'), pair('b'), pair('new')] }, 'assigned')
        .epochs.map(Boolean),
      [true, false, false],
    );
    c.report('a', 'succeeded');
    t.same(
      c.one({ type: 'assign', pairs: [pair('new'), pair('b')] }, 'assigned').epochs.map(Boolean),
      [true, false],
    );
    c.one({ type: 'cancel', taskId: c.task('b').id, reason: '' }, 'ok');
    t.equal(c.stateOf('b'), 'cancelled');
  },
);

t.test('a task that excludes the only empty node does not keep others from it', async (t) => {
  const c = new Cluster();
  const options = { backoff: { delay: 0 }, maxAttempts: 4 };
  dies(c, 'other');
  for (const id of ['a', 'b']) c.submit(id, options);
  c.place();
  dies(c);
  const items = ['a', 'b'].map((id) => ({
    ...item(id, c.task(id).status.epoch, 'failed'),
    rejected: true as const,
  }));
  const { id: other, session: current } = c.node('other');
  c.one({ type: 'report', nodeId: other, session: current, items }, 'reported');
  goesSilent(c, 'other');
  c.submit('c', options);
  t.same(c.place(), { a: 'n', b: 'n', c: 'n' });
  dies(c);
  c.place();
  for (const id of ['a', 'b', 'c']) c.report(id, 'running');
  c.wait(1000);
  dies(c);
  dies(c, 'other');
  t.same(c.place(), { a: 'n', c: 'other' });
});
