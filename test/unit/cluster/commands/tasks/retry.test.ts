/**
 * Manual retries of finished tasks. If an id has finished twice, the newer result counts, wherever
 * it is stored.
 *
 * `cluster.one(command, code)` applies a command and asserts the code of its outcome. `place()`
 * runs the scheduler, and returns the node of each task that it has assigned. `events` are those of
 * the latest batch, where `placeable` wakes the scheduler.
 */

import type { Command } from '../../../../../src/model/command.ts';
import { nodeId, taskId } from '../../../../../src/model/ids.ts';
import { Cluster, item, submit } from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';

const retry = (id: string): Command => ({ type: 'retry', taskId: taskId(id) });
const cancel = (id: string): Command => ({ type: 'cancel', taskId: taskId(id), reason: '' });

/** Submits a task, and lets its only attempt fail. */
function submitAndFail(cluster: Cluster, id: string): void {
  cluster.submit(id, { maxAttempts: 1 });
  cluster.place();
  cluster.report(id, 'failed', { error: `${id} went wrong` });
}

t.test(
  'a retried task gets all its attempts again, queues after waiting tasks, and keeps its history',
  async (t) => {
    const cluster = new Cluster();
    cluster.register('n', { capacity: { slots: 1 } });
    cluster.submit('a', { maxAttempts: 2, backoff: { delay: 0 } });
    for (let attempt = 1; attempt <= 2; attempt++) {
      cluster.place();
      cluster.report('a', 'failed');
    }
    const { at: submittedAt, revision: submittedRevision } = cluster.task('a').submitted;
    cluster.submit('b');

    cluster.wait(60_000).one(retry('a'), 'ok');
    t.match(cluster.task('a'), {
      status: {
        state: 'pending',
        attempt: 0,
        retriedAt: cluster.at,
        result: null,
        finishedAt: null,
        finishedSeq: 0,
      },
      submitted: { at: submittedAt, revision: submittedRevision },
    });
    t.equal(cluster.task('a').status.attempts.length, 2, 'the earlier attempts are still visible');
    t.match(cluster.state.counts, { pending: 2, failed: 0 });

    cluster.one(retry('a'), 'ok');
    t.equal(cluster.state.counts.pending, 2, 'two requests cause one retry');
    t.match(cluster.one(submit('a', { maxAttempts: 2, backoff: { delay: 0 } }), 'existing'), {
      state: 'pending',
      revision: submittedRevision,
    });

    t.same(cluster.place(), { b: 'n' });
    cluster.report('b', 'succeeded');
    cluster.wait(10).place();
    t.match(
      cluster.events,
      [{ type: 'assigned', taskId: 'a', waitedMs: 10 }],
      'its wait counts from the retry request',
    );

    cluster.report('a', 'failed');
    cluster.place();
    t.match(cluster.task('a').status, { state: 'assigned', attempt: 2 });
    cluster.report('a', 'succeeded');
    t.match(cluster.state.counts, { pending: 0, failed: 0, succeeded: 2 });

    cluster.one(retry('a'), 'taskFinished');
    cluster.one(retry('never'), 'taskNotFound');
  },
);

t.test(
  'the older result is purged completely and counted once, whether or not it shares a pack with the newer one',
  async (t) => {
    // A pack is a record of up to 64 finished tasks, so 70 others put the results in different
    // packs.
    for (const between of [0, 70]) {
      const cluster = new Cluster();
      cluster.register('n');
      submitAndFail(cluster, 'a');
      cluster.apply(
        ...Array.from({ length: between }, (_, at) => [submit(`x${at}`), cancel(`x${at}`)]).flat(),
      );

      cluster.one(retry('a'), 'ok');
      cluster.one({ type: 'purge', upTo: 1 }, 'ok');
      t.match(cluster.state.counts, { pending: 1, failed: 0, cancelled: between });

      cluster.place();
      cluster.report('a', 'failed');
      cluster.one(retry('a'), 'ok');
      cluster.place();
      cluster.report('a', 'succeeded');
      t.equal(cluster.stateOf('a'), 'succeeded');

      // `upTo` counts ends of tasks: the first failure, the others, and the second failure.
      cluster.one({ type: 'purge', upTo: between + 2 }, 'ok');
      t.match(cluster.state.counts, { pending: 0, failed: 0, succeeded: 1, cancelled: 0 });
      t.equal(cluster.stateOf('a'), 'succeeded');

      cluster.one({ type: 'purge', upTo: between + 3 }, 'ok');
      t.same(Object.values(cluster.state.counts), [0, 0, 0, 0, 0, 0]);
      cluster.one(retry('a'), 'taskNotFound');
      t.equal(cluster.state.finished.index.size, 0);
    }
  },
);

t.test(
  'retry handles a cancelled task, one that never ran, and one that missed its deadline',
  async (t) => {
    const cluster = new Cluster();
    cluster.submit('unwanted');
    cluster.submit('late', { startDeadline: cluster.at + 10 });
    cluster.submit('too-slow', { deadline: cluster.at + 10 });

    cluster.one(cancel('unwanted'), 'ok');
    cluster.one(retry('unwanted'), 'ok');
    t.equal(cluster.stateOf('unwanted'), 'pending');

    cluster.wait(10).one({ type: 'tick' }, 'ok');
    t.match(cluster.one(retry('late'), 'deadlineExceeded'), { deadline: 'startDeadline' });
    t.match(cluster.one(retry('too-slow'), 'deadlineExceeded'), { deadline: 'deadline' });
    t.equal(cluster.state.counts.failed, 2);
  },
);

t.test('retrying a task in backoff ends the backoff', async (t) => {
  const cluster = new Cluster();
  cluster.register('n');
  cluster.submit('a', { backoff: { delay: 60_000 } });
  cluster.place();
  cluster.report('a', 'failed');
  t.same(cluster.place(), {});

  cluster.one(retry('a'), 'ok');
  t.match(cluster.events, [{ type: 'placeable' }]);
  t.same(cluster.place(), { a: 'n' });
  t.equal(cluster.task('a').status.attempt, 2, 'the attempt count is not reset');

  cluster.one(retry('a'), 'ok');
  t.same(cluster.events, [], 'retrying a running task changes nothing');
});

t.test(
  'jitter: tasks that fail together are retried at different times, the same on every replica',
  async (t) => {
    const cluster = new Cluster();
    const ids = Array.from({ length: 200 }, (_, at) => `t${at}`);
    cluster.register('n', { capacity: { slots: 400 } });
    cluster.apply(
      ...ids.map((id) => submit(id, { backoff: { delay: 1000, maxDelay: 0, jitter: 0.5 } })),
    );
    cluster.place();

    const epochs = ids.map((id) => cluster.task(id).status.epoch);
    cluster.one(
      {
        type: 'report',
        nodeId: nodeId('n'),
        session: cluster.node('n').session,
        items: ids.map((id, at) => item(id, epochs[at] as number, 'failed')),
      },
      'reported',
    );

    // A jitter of 0.5 spreads the pauses from 500 to 1000 ms, with about 50 in each quarter.
    const pauses = ids.map((id) => cluster.task(id).status.backoffUntil - cluster.at);
    const shortest = Math.min(...pauses);
    const longest = Math.max(...pauses);
    t.ok(
      shortest < 520 && shortest >= 500 && longest > 980 && longest <= 1000,
      `${shortest} to ${longest} ms`,
    );

    const quarters = [500, 625, 750, 875].map(
      (from) => pauses.filter((ms) => ms >= from && ms < from + 125).length,
    );
    t.ok(
      quarters.every((count) => count > 30),
      `evenly: ${quarters.join()}`,
    );
  },
);

t.test('the backoff is constant if its maximum is no larger than its first value', async (t) => {
  const cluster = new Cluster();
  cluster.register('n');
  cluster.submit('a', { backoff: { delay: 120_000, maxDelay: 60_000 }, maxAttempts: 9 });

  for (let attempt = 1; attempt <= 3; attempt++) {
    cluster.place();
    cluster.report('a', 'failed');
    t.equal(cluster.task('a').status.backoffUntil - cluster.at, 120_000);
    cluster.wait(120_000).one({ type: 'tick' }, 'ok');
  }
});

t.test('a report from an attempt before the retry does not count', async (t) => {
  const cluster = new Cluster();
  cluster.register('n');
  submitAndFail(cluster, 'a');
  const { epoch } = cluster.task('a').status;

  cluster.one(retry('a'), 'ok');
  t.equal(cluster.reportAs('n', cluster.node('n').session, 'a', epoch, 'succeeded'), 'superseded');

  cluster.place();
  t.equal(cluster.reportAs('n', cluster.node('n').session, 'a', epoch, 'succeeded'), 'superseded');
  t.equal(cluster.stateOf('a'), 'assigned');

  cluster.one({ type: 'removeNode', nodeId: nodeId('n') }, 'ok');
  t.equal(cluster.stateOf('a'), 'failed', 'its only attempt is lost');
});

t.test(
  'a final exit code prevents further attempts, and other failures are retried as usual',
  async (t) => {
    const cluster = new Cluster();
    cluster.register('n');
    cluster.submit('a', { nonRetryableExitCodes: [64, 78], backoff: { delay: 0 } });

    cluster.place();
    cluster.report('a', 'failed', { exitCode: 1 });
    cluster.place();
    cluster.report('a', 'timedOut', { exitCode: 78 });
    t.equal(cluster.stateOf('a'), 'pending');

    cluster.submit('b', { nonRetryableExitCodes: [64, 78] });
    cluster.place();
    cluster.report('b', 'failed', { exitCode: 78 });
    t.match(cluster.task('b').status, { state: 'failed', attempt: 1 });
  },
);
