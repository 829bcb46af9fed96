/**
 * Delays and deadlines take effect at the time of a batch, identically on every replica and across
 * restarts.
 *
 * `Cluster` applies commands to three replicas that must agree. `one(command, code)` asserts the
 * outcome, `place` runs the scheduler and returns the node of each task that it assigns, and `wait`
 * advances `at`, the time of the next batch. Attempts are numbered from 1 by their epoch, and the
 * epoch 0 means a refused assignment. `bare` is a single replica, whose batches have the times 1,
 * 2, 3 and so on.
 */

import { MAX_RELEASED_PER_BATCH } from '../../../../../src/cluster/state/queues/waiting-tasks.ts';
import { nodeId, taskId } from '../../../../../src/model/ids.ts';
import { nextDueMs } from '../../../../../src/scheduler/timers.ts';
import { bare, Cluster, register, submit } from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';
import { checkInvariants } from '../../../../support/invariants/state.ts';

const tick = { type: 'tick' } as const;

t.test('delay: counts from the submit, and a repeated submit is the same task', async (t) => {
  const cluster = new Cluster();
  cluster.register('n');
  cluster.submit('a', { delay: 1000 });
  const dueMs = cluster.at + 1000;
  t.equal(nextDueMs(cluster.state), dueMs);

  cluster.wait(500).one(submit('a', { delay: 1000 }), 'existing');
  t.same(cluster.place(), {});

  cluster.wait(500).one(tick, 'ok');
  t.same(cluster.place(), { a: 'n' });

  cluster.report('a', 'failed');
  t.equal(
    nextDueMs(cluster.state),
    cluster.at + 1000,
    'a second attempt waits for its backoff only',
  );
});

t.test(
  'startDeadline: a task that has not started fails, and one that has may be retried later',
  async (t) => {
    const cluster = new Cluster();
    const startDeadline = cluster.at + 100;
    cluster.register('n', { capacity: { slots: 1 } });
    cluster.submit('begun', { startDeadline, backoff: { delay: 0 } });
    cluster.submit('waits', { startDeadline });
    cluster.place();
    cluster.report('begun', 'running');
    t.equal(nextDueMs(cluster.state), startDeadline);

    cluster.wait(99).one(tick, 'ok');
    t.equal(cluster.stateOf('waits'), 'pending');

    cluster.wait(1).one(tick, 'ok');
    t.match(cluster.task('waits').status, {
      state: 'failed',
      attempts: [],
      result: { error: /^startDeadline: the task did not start/ },
    });
    t.match(cluster.events, [
      { type: 'finished', taskId: 'waits', outcome: 'failed', ranMs: null },
    ]);

    cluster.wait(50).report('begun', 'failed');
    t.equal(cluster.stateOf('begun'), 'pending');
    t.same(cluster.place(), { begun: 'n' });
    t.equal(nextDueMs(cluster.state), null);
  },
);

t.test(
  'a task that started in time is retried, even if its worker reported only the end of the first attempt',
  async (t) => {
    const cluster = new Cluster();
    cluster.register('n');
    cluster.submit('a', { startDeadline: cluster.at + 100, backoff: { delay: 200 } });
    cluster.place();
    cluster.report('a', 'failed');
    t.equal(nextDueMs(cluster.state), cluster.at + 200);

    cluster.wait(200).one(tick, 'ok');
    t.same(cluster.place(), { a: 'n' });
  },
);

t.test(
  'startDeadline: an attempt that was assigned but never ran does not count as a start',
  async (t) => {
    const cluster = new Cluster();
    cluster.register('n');
    cluster.submit('a', { startDeadline: cluster.at + 100 });
    cluster.place();

    cluster.wait(150).one(tick, 'ok');
    t.equal(cluster.stateOf('a'), 'assigned', 'its worker may be starting it');

    cluster.one(
      {
        type: 'loseNode',
        nodeId: nodeId('n'),
        session: cluster.node('n').session,
        reason: 'silent',
      },
      'ok',
    );
    cluster.register('m');
    t.same(
      cluster.one(
        { type: 'assign', pairs: [{ taskId: taskId('a'), nodeId: nodeId('m') }] },
        'assigned',
      ).epochs,
      [0],
      'it can no longer be assigned',
    );
    t.match(cluster.task('a').status, { state: 'failed', result: { error: /^startDeadline/ } });
  },
);

t.test(
  'deadline: at the deadline the task fails in any state, and its worker stops it',
  async (t) => {
    const cluster = new Cluster();
    const deadline = cluster.at + 100;
    cluster.register('n', { capacity: { slots: 2 } });
    for (const id of ['runs', 'unwanted', 'waits']) cluster.submit(id, { deadline });
    cluster.place();
    cluster.report('runs', 'running');
    cluster.one({ type: 'cancel', taskId: taskId('unwanted'), reason: 'changed my mind' }, 'ok');

    cluster.wait(100).one(tick, 'ok');
    t.match(
      cluster.events.filter(({ type }) => type === 'stop'),
      [{ taskId: 'runs', reason: 'deadline' }, { taskId: 'unwanted' }],
    );
    t.equal(cluster.node('n').used.slots, 2, 'until their code has stopped');
    t.equal(nextDueMs(cluster.state), null);

    cluster.report('runs', 'timedOut', { output: 'so far', error: 'stopped' });
    cluster.report('unwanted', 'cancelled');
    t.equal(cluster.task('runs').status.result?.output, 'so far');
    t.match(cluster.task('runs').status, {
      state: 'failed',
      attempt: 1,
      attempts: [{ outcome: 'timedOut', reason: /^deadline: the task did not finish/ }],
      result: { error: /^deadline/ },
    });
    t.equal(cluster.stateOf('unwanted'), 'cancelled', 'a requested cancellation takes precedence');
    t.match(cluster.task('waits').status, { state: 'failed', result: { error: /^deadline/ } });
    t.same(cluster.node('n').used, { cpuMillis: 0, memoryMiB: 0, slots: 0 });
  },
);

t.test('a success exactly at the deadline is too late, and an earlier one counts', async (t) => {
  const cluster = new Cluster();
  cluster.register('n');
  for (const id of ['in-time', 'late']) cluster.submit(id, { deadline: cluster.at + 100 });
  cluster.place();
  const { epoch } = cluster.task('late').status;

  cluster.wait(99).report('in-time', 'succeeded');
  cluster.wait(1);
  t.equal(cluster.reportAs('n', cluster.node('n').session, 'late', epoch, 'succeeded'), 'accepted');
  t.same([cluster.stateOf('in-time'), cluster.stateOf('late')], ['succeeded', 'failed']);
});

t.test(
  'thousands of tasks that expire together fail in batches, and none is placed meanwhile',
  async (t) => {
    const { state, apply } = bare();
    const submits = Array.from({ length: 4500 }, (_, at) => submit(`t${at}`, { startDeadline: 3 }));
    apply(register('n', { capacity: { slots: 10_000 } }), ...submits);

    apply(tick);
    t.equal(state.counts.failed, 0);

    // From time 3 on, each batch fails 2,000 tasks.
    for (const failed of [2000, 4000, 4500]) {
      const last = { taskId: taskId('t4499'), nodeId: nodeId('n') };
      t.same(apply({ type: 'assign', pairs: [last] }).outcomes, [
        { code: 'assigned', epochs: [0] },
      ]);
      t.equal(state.counts.failed, failed);
    }
    t.equal(nextDueMs(state), null);
  },
);

t.test('when more tasks become due than one batch handles, the next batch continues', async (t) => {
  const { state, apply } = bare();
  const many = 2 * MAX_RELEASED_PER_BATCH + 5;
  apply(
    ...Array.from({ length: many }, (_, at) => submit(`t${at}`, { delay: 1 })),
    register('n', {}),
  );

  apply(tick);
  t.equal(state.queues.delayed.items.length, MAX_RELEASED_PER_BATCH + 5);
  checkInvariants(state);
  t.equal(nextDueMs(state), 2, 'a tick is due at once');

  const last = taskId(`t${many - 1}`);
  t.match(apply({ type: 'assign', pairs: [{ taskId: last, nodeId: nodeId('n') }] }), {
    outcomes: [{ epochs: [1] }],
  });
  // Five tasks were left after the second batch, and one of them is now assigned.
  t.equal(state.queues.delayed.items.length, 4, 'it can be assigned before it has been moved');
  checkInvariants(state);
});
