import type { AssignedPair, Command, ReportItem } from '../../../../src/model/command.js';
import { epoch, taskId } from '../../../../src/model/ids.js';
import t from '../../../exact-tap.js';
import { slow } from '../../../slow.js';
import { item, submit } from '../helpers.js';
import { A, assign, cancel, deleteTask, N, STATE_FULL, Story, stale, times } from './story.js';

const UNASSIGNED = { code: 'assigned', epochs: [0] } as const;
const update = { type: 'updateTask', taskId: A, priority: 5 } as const;
const timeout = (of: number): Command => ({ type: 'timeoutAttempt', taskId: A, epoch: epoch(of) });
const expire = (of: number): Command => ({ type: 'expireLease', taskId: A, epoch: epoch(of) });

t.test('cancel, update and delete each need a task in the right state', async () => {
  const c = new Story();
  const missing = { code: 'taskNotFound', taskId: 'a' } as const;
  for (const command of [cancel('a'), update, deleteTask('a')]) c.refuses(command, missing);
  c.start('a').refuses(update, { code: 'taskNotPending', state: 'running' });
  c.refuses(deleteTask('a'), { code: 'taskNotFinished', state: 'running' });
  c.end('a', 'failed').refuses(cancel('a'), { code: 'taskFinished', state: 'failed' });
  c.refuses(update, { code: 'taskNotPending', state: 'failed' });
  c.accepts(deleteTask('a', 1000));
  for (const command of [cancel('a'), update, deleteTask('a')]) c.refuses(command, missing);
});

t.test('a cancel that spares started tasks needs a task that has not started', async () => {
  const c = new Story();
  const command = { ...cancel('a'), unlessStarted: true } as const;
  c.refuses(command, { code: 'taskNotFound', taskId: 'a' });
  c.start('a').refuses(command, stale(/task a has started/));
  c.report('a', 'released');
  c.accepts(command);

  c.register('n', { capabilities: { programs: true, handlers: ['work'], features: ['prefetch'] } });
  const prefetched = { taskId: taskId('b'), nodeId: N, prefetched: true } as const;
  c.accepts(submit('b')).one({ type: 'assign', pairs: [prefetched] }, 'assigned');
  c.accepts({ ...command, taskId: prefetched.taskId });
});

t.test('before version 5, a cancel does not spare a started task', async () => {
  const c = new Story();
  for (const { state } of [c.leader, c.follower, c.restarted])
    state.version = { number: 4, release: '0.7.0', next: null };
  const command = { ...cancel('a'), unlessStarted: true } as const;
  c.start('a').accepts(command).end('a', 'cancelled');
  c.refuses(command, { code: 'taskFinished', state: 'cancelled' });
});

t.test('a cancel that spares joined tasks needs a task that nobody has joined', async () => {
  const c = new Story();
  const submitAs = (id: string, callerId: string) => ({ ...submit(id), callerId });
  const giveUp = (id: string) => ({ ...cancel(id), unlessJoined: true }) as const;

  c.accepts(submitAs('a', 'ann')).accepts(submitAs('a', 'bob')).accepts(submitAs('a', 'ann'));
  c.refuses(giveUp('a'), stale(/another caller has joined task a/));
  // One replica restarts after every batch, so the joined task also runs after a restart.
  c.run('a').accepts(cancel('a')).end('a', 'cancelled');
  c.refuses(giveUp('a'), { code: 'taskFinished' });

  c.accepts(submitAs('b', 'ann')).accepts(submitAs('b', 'ann')).accepts(giveUp('b'));
});

t.test('before version 6, a task does not remember its caller', async (t) => {
  const c = new Story();
  for (const { state } of [c.leader, c.follower, c.restarted])
    state.version = { number: 5, release: '0.8.0', next: null };

  const command = { ...submit('a'), callerId: 'ann' };
  t.equal(c.accepts(command).task('a').status.creator, null);
});

t.test('an update neither passes a deadline nor grows a full state', async () => {
  const c = new Story();
  c.accepts(submit('a', { startDeadline: c.at + 100 }), submit('b'));
  c.refuses(
    { ...update, runAt: c.at + 100 },
    { code: 'deadlineExceeded', deadline: 'startDeadline' },
  );
  c.fill().refuses(update, STATE_FULL);
  c.fill(9).accepts(
    { ...update, runAt: 0 },
    { ...update, runAt: c.at + 99 },
    { ...update, taskId: taskId('b'), runAt: c.at + 100 },
  );
});

t.test('an assignment that has become impossible gets no epoch', async () => {
  const c = new Story();
  c.start('running').accepts(
    submit('a'),
    submit('delayed', { delay: 10 }),
    submit('large', { resources: { slots: 16 } }),
  );
  for (const id of ['unknown', 'running', 'delayed', 'large']) c.refuses(assign(id), UNASSIGNED);
  c.refuses(assign('a', 'unknown'), UNASSIGNED);
});

t.test('a refused assignment also refuses the prefetched ones behind it', async (t) => {
  const pair = (id: string) => ({ taskId: taskId(id), nodeId: N });
  const behind = (second: AssignedPair): Command => ({
    type: 'assign',
    pairs: [pair('large'), second],
  });
  const start = (): Story => {
    const c = new Story();
    c.register('n', {
      capabilities: { programs: true, handlers: ['work'], features: ['prefetch'] },
    });
    return c.accepts(submit('a'), submit('b'), submit('large', { resources: { slots: 1000 } }));
  };
  const c = start();
  c.refuses(behind({ ...pair('a'), prefetched: true }), { code: 'assigned', epochs: [0, 0] });
  c.apply({ type: 'assign', pairs: [{ ...pair('a'), prefetched: true }] }, behind(pair('b')));
  t.same([c.stateOf('a'), c.stateOf('b')], ['assigned', 'assigned']);
});

t.test('a task is not assigned again to a node that has rejected it', async (t) => {
  const c = new Story();
  c.start('a').register('m', { labels: { other: 'kind' } });
  c.accepts(c.reportOf({ ...item('a', 1, 'failed'), rejected: true } as ReportItem));
  c.refuses(assign('a'), UNASSIGNED);
  t.same(c.place(), { a: 'm' });
});

t.test('a task in quarantine shares its node with no other', async () => {
  const c = new Story();
  c.start('a').register('n', { incarnation: 'worker.1' });
  c.run('a').register('n', { incarnation: 'worker.2' });
  c.start('b').refuses(assign('a'), UNASSIGNED);
  c.end('b', 'succeeded').run('a').accepts(submit('c')).refuses(assign('c'), UNASSIGNED);
});

slow.test('an overdue task is not assigned while one batch cannot fail all of them', async () => {
  const c = new Story();
  c.accepts(
    ...times(2000, (i) => submit(`t${i}`, { deadline: c.at + 1 })),
    submit('a', { deadline: c.at + 2 }),
  );
  c.wait(2).refusesAfter([], assign('a'), UNASSIGNED);
});

t.test('only the current attempt times out, and only if it should have stopped', async () => {
  const c = new Story();
  c.refuses(timeout(1), stale(/not under epoch 1/));
  c.start('a').refuses(timeout(1), stale(/has no timeout/));
  c.report('a', 'released');
  c.refuses(timeout(1), stale(/not under epoch 1/));
  c.run('a')
    .accepts(cancel('a'))
    .refuses(timeout(1), stale(/not under epoch 1/));
  c.accepts(timeout(2));
});

t.test('only the lease of a revoked attempt expires', async () => {
  const c = new Story();
  c.refuses(expire(1), stale(/no revoked attempt/));
  c.start('a', { exclusive: true, timeout: 1000 }).refuses(expire(1), stale(/no revoked attempt/));
  c.accepts(timeout(1), c.lossOf()).refuses(timeout(1), stale(/has left its node/));
  c.refuses(expire(2), stale(/no revoked attempt/));
  c.accepts(expire(1));
});
