/**
 * Refused commands about existing tasks: cancels, updates, assignments and timeouts.
 *
 * Each assignment gets the next *epoch*, starting at 1. The epoch 0 stands for a refusal.
 *
 * A `Story` is a cluster in memory with one node, `n`. `refuses` asserts the outcome of a command,
 * and that nothing has changed. `refusesAfter` puts other commands before it in the same batch.
 * `start` submits and starts a task. `run` starts a pending task. `fill(factor = 1)` limits the
 * state to that multiple of its present size.
 */

import type { AssignedPair, Command, ReportItem } from '../../../../src/model/command.ts';
import { epoch, taskId } from '../../../../src/model/ids.ts';
import { item, submit } from '../../../support/cluster/replicas.ts';
import {
  A,
  assign,
  cancel,
  deleteTask,
  N,
  STATE_FULL,
  Story,
  stale,
  times,
} from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';
import { slow } from '../../../support/slow.ts';

const UNASSIGNED = { code: 'assigned', epochs: [0] } as const;
const update = { type: 'updateTask', taskId: A, priority: 5 } as const;
const timeout = (ofEpoch: number): Command => ({
  type: 'timeoutAttempt',
  taskId: A,
  epoch: epoch(ofEpoch),
});
const expire = (ofEpoch: number): Command => ({
  type: 'expireLease',
  taskId: A,
  epoch: epoch(ofEpoch),
});

t.test('cancel, update and delete each need a task in the right state', async () => {
  const cluster = new Story();
  const missing = { code: 'taskNotFound', taskId: 'a' } as const;
  for (const command of [cancel('a'), update, deleteTask('a')]) cluster.refuses(command, missing);

  cluster.start('a').refuses(update, { code: 'taskNotPending', state: 'running' });
  cluster.refuses(deleteTask('a'), { code: 'taskNotFinished', state: 'running' });

  cluster.end('a', 'failed').refuses(cancel('a'), { code: 'taskFinished', state: 'failed' });
  cluster.refuses(update, { code: 'taskNotPending', state: 'failed' });

  cluster.accepts(deleteTask('a', 1000));
  for (const command of [cancel('a'), update, deleteTask('a')]) cluster.refuses(command, missing);
});

t.test('a cancel that spares started tasks needs a task that has not started', async () => {
  const cluster = new Story();
  const command = { ...cancel('a'), unlessStarted: true } as const;
  cluster.refuses(command, { code: 'taskNotFound', taskId: 'a' });
  cluster.start('a').refuses(command, stale(/task a has started/));
  cluster.report('a', 'released');
  cluster.accepts(command);

  // A prefetched task is on a node, but has not started.
  cluster.register('n', {
    capabilities: { programs: true, handlers: ['work'], features: ['prefetch'] },
  });
  const prefetched = { taskId: taskId('b'), nodeId: N, prefetched: true } as const;
  cluster.accepts(submit('b')).one({ type: 'assign', pairs: [prefetched] }, 'assigned');
  cluster.accepts({ ...command, taskId: prefetched.taskId });
});

t.test('a cancel that spares joined tasks needs a task that nobody has joined', async () => {
  const cluster = new Story();
  // A caller joins a task by submitting the id that another caller has submitted before.
  const submitAs = (id: string, callerId: string) => ({ ...submit(id), callerId });
  const giveUp = (id: string) => ({ ...cancel(id), unlessJoined: true }) as const;

  cluster.accepts(submitAs('a', 'ann')).accepts(submitAs('a', 'bob')).accepts(submitAs('a', 'ann'));
  cluster.refuses(giveUp('a'), stale(/another caller has joined task a/));
  // One replica restarts after every batch, so the joined task also runs after a restart.
  cluster.run('a').accepts(cancel('a')).end('a', 'cancelled');
  cluster.refuses(giveUp('a'), { code: 'taskFinished' });

  cluster.accepts(submitAs('b', 'ann')).accepts(submitAs('b', 'ann')).accepts(giveUp('b'));
});

t.test('an update neither passes a deadline nor grows a full state', async () => {
  const cluster = new Story();
  cluster.accepts(submit('a', { startDeadline: cluster.at + 100 }), submit('b'));

  cluster.refuses(
    { ...update, runAt: cluster.at + 100 },
    { code: 'deadlineExceeded', deadline: 'startDeadline' },
  );
  cluster.fill().refuses(update, STATE_FULL);
  cluster
    .fill(9)
    .accepts(
      { ...update, runAt: 0 },
      { ...update, runAt: cluster.at + 99 },
      { ...update, taskId: taskId('b'), runAt: cluster.at + 100 },
    );
});

t.test('an assignment that has become impossible gets no epoch', async () => {
  const cluster = new Story();
  cluster
    .start('running')
    .accepts(
      submit('a'),
      submit('delayed', { delay: 10 }),
      submit('large', { resources: { slots: 16 } }),
    );

  for (const id of ['unknown', 'running', 'delayed', 'large'])
    cluster.refuses(assign(id), UNASSIGNED);
  cluster.refuses(assign('a', 'unknown'), UNASSIGNED);
});

t.test('a refused assignment also refuses the prefetched ones behind it', async (t) => {
  const pair = (id: string) => ({ taskId: taskId(id), nodeId: N });
  const behind = (second: AssignedPair): Command => ({
    type: 'assign',
    pairs: [pair('large'), second],
  });
  const start = (): Story => {
    const cluster = new Story();
    cluster.register('n', {
      capabilities: { programs: true, handlers: ['work'], features: ['prefetch'] },
    });
    return cluster.accepts(
      submit('a'),
      submit('b'),
      submit('large', { resources: { slots: 1000 } }),
    );
  };

  const cluster = start();
  cluster.refuses(behind({ ...pair('a'), prefetched: true }), { code: 'assigned', epochs: [0, 0] });

  cluster.apply({ type: 'assign', pairs: [{ ...pair('a'), prefetched: true }] }, behind(pair('b')));
  t.same([cluster.stateOf('a'), cluster.stateOf('b')], ['assigned', 'assigned']);
});

t.test('a task is not assigned again to a node that has rejected it', async (t) => {
  const cluster = new Story();
  cluster.start('a').register('m', { labels: { other: 'kind' } });
  cluster.accepts(cluster.reportOf({ ...item('a', 1, 'failed'), rejected: true } as ReportItem));

  cluster.refuses(assign('a'), UNASSIGNED);
  t.same(cluster.place(), { a: 'm' });
});

t.test('a task in quarantine shares its node with no other', async () => {
  const cluster = new Story();
  // The worker restarts twice while it runs `a`, which puts the task in quarantine.
  cluster.start('a').register('n', { incarnation: 'worker.1' });
  cluster.run('a').register('n', { incarnation: 'worker.2' });

  cluster.start('b').refuses(assign('a'), UNASSIGNED);
  cluster.end('b', 'succeeded').run('a').accepts(submit('c')).refuses(assign('c'), UNASSIGNED);
});

slow.test('an overdue task is not assigned while one batch cannot fail all of them', async () => {
  const cluster = new Story();
  cluster.accepts(
    ...times(2000, (i) => submit(`t${i}`, { deadline: cluster.at + 1 })),
    submit('a', { deadline: cluster.at + 2 }),
  );
  cluster.wait(2).refusesAfter([], assign('a'), UNASSIGNED);
});

t.test('only the current attempt times out, and only if it should have stopped', async () => {
  const cluster = new Story();
  cluster.refuses(timeout(1), stale(/not under epoch 1/));
  cluster.start('a').refuses(timeout(1), stale(/has no timeout/));

  cluster.report('a', 'released');
  cluster.refuses(timeout(1), stale(/not under epoch 1/));

  cluster
    .run('a')
    .accepts(cancel('a'))
    .refuses(timeout(1), stale(/not under epoch 1/));
  cluster.accepts(timeout(2));
});

t.test('only the lease of a revoked attempt expires', async () => {
  const cluster = new Story();
  cluster.refuses(expire(1), stale(/no revoked attempt/));
  cluster
    .start('a', { exclusive: true, timeout: 1000 })
    .refuses(expire(1), stale(/no revoked attempt/));

  cluster.accepts(timeout(1), cluster.lossOf()).refuses(timeout(1), stale(/has left its node/));
  cluster.refuses(expire(2), stale(/no revoked attempt/));
  cluster.accepts(expire(1));
});
