/**
 * Manual retries of finished tasks. If an id has finished twice, the newer result counts, wherever
 * it is stored.
 */

import type { Command } from '../../../src/model/command.js';
import { nodeId, taskId } from '../../../src/model/ids.js';
import t from '../../exact-tap.js';
import { Cluster, item, submit } from './helpers.js';

const retry = (id: string): Command => ({ type: 'retry', taskId: taskId(id) });
const cancel = (id: string): Command => ({ type: 'cancel', taskId: taskId(id), reason: '' });

/** Submits a task, and lets its only attempt fail. */
function failed(c: Cluster, id: string): void {
  c.submit(id, { maxAttempts: 1 });
  c.place();
  c.report(id, 'failed', { error: `${id} went wrong` });
}

t.test(
  'a retried task gets all its attempts again, queues after waiting tasks, and keeps its history',
  async (t) => {
    const c = new Cluster();
    c.register('n', { capacity: { slots: 1 } });
    c.submit('a', { maxAttempts: 2, backoff: { delay: 0 } });
    for (let attempt = 1; attempt <= 2; attempt++) {
      c.place();
      c.report('a', 'failed');
    }
    const { at: submittedAt, revision: submittedRevision } = c.task('a').submitted;
    c.submit('b');
    c.wait(60_000).one(retry('a'), 'ok');
    t.match(c.task('a'), {
      status: {
        state: 'pending',
        attempt: 0,
        retriedAt: c.at,
        result: null,
        finishedAt: null,
        finishedSeq: 0,
      },
      submitted: { at: submittedAt, revision: submittedRevision },
    });
    t.equal(c.task('a').status.attempts.length, 2, 'the earlier attempts are still visible');
    t.match(c.state.counts, { pending: 2, failed: 0 });
    c.one(retry('a'), 'ok');
    t.equal(c.state.counts.pending, 2, 'two requests cause one retry');
    t.match(c.one(submit('a', { maxAttempts: 2, backoff: { delay: 0 } }), 'existing'), {
      state: 'pending',
      revision: submittedRevision,
    });
    t.same(c.place(), { b: 'n' });
    c.report('b', 'succeeded');
    c.wait(10).place();
    t.match(
      c.events,
      [{ type: 'assigned', taskId: 'a', waitedMs: 10 }],
      'its wait counts from the retry request',
    );
    c.report('a', 'failed');
    c.place();
    t.match(c.task('a').status, { state: 'assigned', attempt: 2 });
    c.report('a', 'succeeded');
    t.match(c.state.counts, { pending: 0, failed: 0, succeeded: 2 });
    c.one(retry('a'), 'taskFinished');
    c.one(retry('never'), 'taskNotFound');
  },
);

t.test(
  'the older result is purged completely and counted once, whether or not it shares a pack with the newer one',
  async (t) => {
    for (const between of [0, 70]) {
      const c = new Cluster();
      c.register('n');
      failed(c, 'a');
      c.apply(
        ...Array.from({ length: between }, (_, at) => [submit(`x${at}`), cancel(`x${at}`)]).flat(),
      );
      c.one(retry('a'), 'ok');
      c.one({ type: 'purge', upTo: 1 }, 'ok');
      t.match(c.state.counts, { pending: 1, failed: 0, cancelled: between });
      c.place();
      c.report('a', 'failed');
      c.one(retry('a'), 'ok');
      c.place();
      c.report('a', 'succeeded');
      t.equal(c.stateOf('a'), 'succeeded');
      c.one({ type: 'purge', upTo: between + 2 }, 'ok');
      t.match(c.state.counts, { pending: 0, failed: 0, succeeded: 1, cancelled: 0 });
      t.equal(c.stateOf('a'), 'succeeded');
      c.one({ type: 'purge', upTo: between + 3 }, 'ok');
      t.same(Object.values(c.state.counts), [0, 0, 0, 0, 0, 0]);
      c.one(retry('a'), 'taskNotFound');
      t.equal(c.state.finished.index.size, 0);
    }
  },
);

t.test(
  'retry handles a cancelled task, one that never ran, and one that missed its deadline',
  async (t) => {
    const c = new Cluster();
    c.submit('unwanted');
    c.submit('late', { startDeadline: c.at + 10 });
    c.submit('too-slow', { deadline: c.at + 10 });
    c.one(cancel('unwanted'), 'ok');
    c.one(retry('unwanted'), 'ok');
    t.equal(c.stateOf('unwanted'), 'pending');
    c.wait(10).one({ type: 'tick' }, 'ok');
    t.match(c.one(retry('late'), 'deadlineExceeded'), { deadline: 'startDeadline' });
    t.match(c.one(retry('too-slow'), 'deadlineExceeded'), { deadline: 'deadline' });
    t.equal(c.state.counts.failed, 2);
  },
);

t.test('retrying a task in backoff ends the backoff', async (t) => {
  const c = new Cluster();
  c.register('n');
  c.submit('a', { backoff: { delay: 60_000 } });
  c.place();
  c.report('a', 'failed');
  t.same(c.place(), {});
  c.one(retry('a'), 'ok');
  t.match(c.events, [{ type: 'placeable' }]);
  t.same(c.place(), { a: 'n' });
  t.equal(c.task('a').status.attempt, 2, 'the attempt count is not reset');
  c.one(retry('a'), 'ok');
  t.same(c.events, [], 'retrying a running task changes nothing');
});

t.test(
  'jitter: tasks that fail together are retried at different times, the same on every replica',
  async (t) => {
    const c = new Cluster();
    const ids = Array.from({ length: 200 }, (_, at) => `t${at}`);
    c.register('n', { capacity: { slots: 400 } });
    c.apply(...ids.map((id) => submit(id, { backoff: { delay: 1000, maxDelay: 0, jitter: 0.5 } })));
    c.place();
    const epochs = ids.map((id) => c.task(id).status.epoch);
    c.one(
      {
        type: 'report',
        nodeId: nodeId('n'),
        session: c.node('n').session,
        items: ids.map((id, at) => item(id, epochs[at] as number, 'failed')),
      },
      'reported',
    );
    const pauses = ids.map((id) => c.task(id).status.backoffUntil - c.at);
    t.ok(
      Math.min(...pauses) < 520 &&
        Math.min(...pauses) >= 500 &&
        Math.max(...pauses) > 980 &&
        Math.max(...pauses) <= 1000,
      `${Math.min(...pauses)} to ${Math.max(...pauses)} ms`,
    );
    const quarters = [500, 625, 750, 875].map(
      (from) => pauses.filter((ms) => ms >= from && ms < from + 125).length,
    );
    t.ok(
      quarters.every((many) => many > 30),
      `evenly: ${quarters.join()}`,
    );
  },
);

t.test('the backoff is constant if its maximum is no larger than its first value', async (t) => {
  const c = new Cluster();
  c.register('n');
  c.submit('a', { backoff: { delay: 120_000, maxDelay: 60_000 }, maxAttempts: 9 });
  for (let attempt = 1; attempt <= 3; attempt++) {
    c.place();
    c.report('a', 'failed');
    t.equal(c.task('a').status.backoffUntil - c.at, 120_000);
    c.wait(120_000).one({ type: 'tick' }, 'ok');
  }
});

t.test('a report from an attempt before the retry does not count', async (t) => {
  const c = new Cluster();
  c.register('n');
  failed(c, 'a');
  const { epoch } = c.task('a').status;
  c.one(retry('a'), 'ok');
  t.equal(c.reportAs('n', c.node('n').session, 'a', epoch, 'succeeded'), 'superseded');
  c.place();
  t.equal(c.reportAs('n', c.node('n').session, 'a', epoch, 'succeeded'), 'superseded');
  t.equal(c.stateOf('a'), 'assigned');
  c.one({ type: 'removeNode', nodeId: nodeId('n') }, 'ok');
  t.equal(c.stateOf('a'), 'failed', 'its only attempt is lost');
});

t.test(
  'a final exit code prevents further attempts, and other failures are retried as usual',
  async (t) => {
    const c = new Cluster();
    c.register('n');
    c.submit('a', { nonRetryableExitCodes: [64, 78], backoff: { delay: 0 } });
    c.place();
    c.report('a', 'failed', { exitCode: 1 });
    c.place();
    c.report('a', 'timedOut', { exitCode: 78 });
    t.equal(c.stateOf('a'), 'pending');
    c.submit('b', { nonRetryableExitCodes: [64, 78] });
    c.place();
    c.report('b', 'failed', { exitCode: 78 });
    t.match(c.task('b').status, { state: 'failed', attempt: 1 });
  },
);
