/**
 * Delays and deadlines take effect at the time of a batch, identically on every replica and across
 * restarts.
 */

import { MAX_RELEASED_PER_BATCH } from '../../../src/cluster/state/queue.js';
import { nodeId, taskId } from '../../../src/model/ids.js';
import { nextDueMs } from '../../../src/scheduler/timers.js';
import t from '../../exact-tap.js';
import { checkInvariants } from '../../invariants.js';
import { bare, Cluster, register, submit } from './helpers.js';

const tick = { type: 'tick' } as const;

t.test('delay: counts from the submit, and a repeated submit is the same task', async (t) => {
  const c = new Cluster();
  c.register('n');
  c.submit('a', { delay: 1000 });
  const dueMs = c.at + 1000;
  t.equal(nextDueMs(c.state), dueMs);
  c.wait(500).one(submit('a', { delay: 1000 }), 'existing');
  t.same(c.place(), {});
  c.wait(500).one(tick, 'ok');
  t.same(c.place(), { a: 'n' });
  c.report('a', 'failed');
  t.equal(nextDueMs(c.state), c.at + 1000, 'a second attempt waits for its backoff only');
});

t.test(
  'startDeadline: a task that has not started fails, and one that has may be retried later',
  async (t) => {
    const c = new Cluster();
    const startDeadline = c.at + 100;
    c.register('n', { capacity: { slots: 1 } });
    c.submit('begun', { startDeadline, backoff: { delay: 0 } });
    c.submit('waits', { startDeadline });
    c.place();
    c.report('begun', 'running');
    t.equal(nextDueMs(c.state), startDeadline);
    c.wait(99).one(tick, 'ok');
    t.equal(c.stateOf('waits'), 'pending');
    c.wait(1).one(tick, 'ok');
    t.match(c.task('waits').status, {
      state: 'failed',
      attempts: [],
      result: { error: /^startDeadline: the task did not start/ },
    });
    t.match(c.events, [{ type: 'finished', taskId: 'waits', outcome: 'failed', ranMs: null }]);
    c.wait(50).report('begun', 'failed');
    t.equal(c.stateOf('begun'), 'pending');
    t.same(c.place(), { begun: 'n' });
    t.equal(nextDueMs(c.state), null);
  },
);

t.test(
  'a task that started in time is retried, even if its worker reported only the end of the first attempt',
  async (t) => {
    const c = new Cluster();
    c.register('n');
    c.submit('a', { startDeadline: c.at + 100, backoff: { delay: 200 } });
    c.place();
    c.report('a', 'failed');
    t.equal(nextDueMs(c.state), c.at + 200);
    c.wait(200).one(tick, 'ok');
    t.same(c.place(), { a: 'n' });
  },
);

t.test(
  'startDeadline: an attempt that was assigned but never ran does not count as a start',
  async (t) => {
    const c = new Cluster();
    c.register('n');
    c.submit('a', { startDeadline: c.at + 100 });
    c.place();
    c.wait(150).one(tick, 'ok');
    t.equal(c.stateOf('a'), 'assigned', 'its worker may be starting it');
    c.one(
      { type: 'loseNode', nodeId: nodeId('n'), session: c.node('n').session, reason: 'silent' },
      'ok',
    );
    c.register('m');
    t.same(
      c.one({ type: 'assign', pairs: [{ taskId: taskId('a'), nodeId: nodeId('m') }] }, 'assigned')
        .epochs,
      [0],
      'it can no longer be assigned',
    );
    t.match(c.task('a').status, { state: 'failed', result: { error: /^startDeadline/ } });
  },
);

t.test(
  'deadline: at the deadline the task fails in any state, and its worker stops it',
  async (t) => {
    const c = new Cluster();
    const deadline = c.at + 100;
    c.register('n', { capacity: { slots: 2 } });
    for (const id of ['runs', 'unwanted', 'waits']) c.submit(id, { deadline });
    c.place();
    c.report('runs', 'running');
    c.one({ type: 'cancel', taskId: taskId('unwanted'), reason: 'changed my mind' }, 'ok');
    c.wait(100).one(tick, 'ok');
    t.match(
      c.events.filter(({ type }) => type === 'stop'),
      [{ taskId: 'runs', reason: 'deadline' }, { taskId: 'unwanted' }],
    );
    t.equal(c.node('n').used.slots, 2, 'until their code has stopped');
    t.equal(nextDueMs(c.state), null);
    c.report('runs', 'timedOut', { output: 'so far', error: 'stopped' });
    c.report('unwanted', 'cancelled');
    t.equal(c.task('runs').status.result?.output, 'so far');
    t.match(c.task('runs').status, {
      state: 'failed',
      attempt: 1,
      attempts: [{ outcome: 'timedOut', reason: /^deadline: the task did not finish/ }],
      result: { error: /^deadline/ },
    });
    t.equal(c.stateOf('unwanted'), 'cancelled', 'a requested cancellation takes precedence');
    t.match(c.task('waits').status, { state: 'failed', result: { error: /^deadline/ } });
    t.same(c.node('n').used, { cpuMillis: 0, memoryMiB: 0, slots: 0 });
  },
);

t.test('a success exactly at the deadline is too late, and an earlier one counts', async (t) => {
  const c = new Cluster();
  c.register('n');
  for (const id of ['in-time', 'late']) c.submit(id, { deadline: c.at + 100 });
  c.place();
  const { epoch } = c.task('late').status;
  c.wait(99).report('in-time', 'succeeded');
  c.wait(1);
  t.equal(c.reportAs('n', c.node('n').session, 'late', epoch, 'succeeded'), 'accepted');
  t.same([c.stateOf('in-time'), c.stateOf('late')], ['succeeded', 'failed']);
});

t.test(
  'thousands of tasks that expire together fail in batches, and none is placed meanwhile',
  async (t) => {
    const { state, apply } = bare();
    const submits = Array.from({ length: 4500 }, (_, at) => submit(`t${at}`, { startDeadline: 3 }));
    apply(register('n', { capacity: { slots: 10_000 } }), ...submits);
    apply(tick);
    t.equal(state.counts.failed, 0);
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
  t.equal(state.queues.delayed.items.length, 4, 'it can be assigned before it has been moved');
  checkInvariants(state);
});
