/**
 * What each end of an attempt costs its task.
 *
 * `Cluster` applies commands to three replicas that must agree. `one(command, code)` asserts the
 * outcome, `place` runs the scheduler and returns the node of each task that it assigns, and `wait`
 * advances `at`, the time of the next batch. Attempts are numbered from 1 by their epoch, and the
 * epoch 0 means a refused assignment. `item(task, epoch, state)` is what a worker reports about an
 * attempt.
 */

import { toAssignment } from '../../../../../src/cluster/queries/views.ts';
import { listTrouble } from '../../../../../src/manager/alerts/nodes.ts';
import { EVERYTHING } from '../../../../../src/model/access/scope.ts';
import type { ReportItem } from '../../../../../src/model/command.ts';
import { nodeId, taskId } from '../../../../../src/model/ids.ts';
import {
  Cluster,
  item,
  NOTHING,
  readInline,
  submit,
} from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';
import { toAlertQuery } from '../../../../support/manager/alert-query.ts';

const NO_BACKOFF = { backoff: { delay: 0 } };
const loseNode = (cluster: Cluster) =>
  cluster.one(
    { type: 'loseNode', nodeId: nodeId('n'), session: cluster.node('n').session, reason: '' },
    'ok',
  );
const sendReport = (cluster: Cluster, ...items: ReportItem[]) =>
  cluster.one(
    { type: 'report', nodeId: nodeId('n'), session: cluster.node('n').session, items },
    'reported',
  );

t.test('lost nodes leave a task all its attempts, unless it may start only once', async (t) => {
  const cluster = new Cluster();
  cluster.submit('a', NO_BACKOFF);
  cluster.submit('once', { maxAttempts: 1 });

  for (let losses = 0; losses < 10; losses++) {
    cluster.register('n');
    cluster.place();
    loseNode(cluster);
  }
  t.match(cluster.task('once').status, { state: 'failed', attempt: 1, lostAttempts: 0 });

  cluster.register('n');
  for (const state of ['pending', 'pending', 'failed']) {
    cluster.place();
    const { attempt, maxAttempts } = toAssignment(cluster.task('a'), readInline);
    t.equal(attempt === maxAttempts, state === 'failed', 'the worker can tell the last attempt');
    cluster.report('a', 'failed');
    t.equal(cluster.stateOf('a'), state);
  }

  cluster.one({ type: 'retry', taskId: taskId('a') }, 'ok');
  t.match(cluster.task('a').status, { attempt: 0, lostAttempts: 0 });
});

t.test('a kill during a shutdown costs nothing, however often it happens', async (t) => {
  const cluster = new Cluster();
  cluster.submit('a');
  cluster.submit('once', { maxAttempts: 1 });

  for (let start = 1; start <= 12; start++) {
    // A new incarnation is a new process of the worker. Each is killed while it is stopping.
    const incarnation = `worker.${start}`;
    cluster.register('n', { incarnation });
    t.match(cluster.task('a').status, {
      state: 'pending',
      attempt: 0,
      lostAttempts: 0,
      quarantinedUntil: 0,
    });
    cluster.place();
    cluster.register('n', { incarnation, stopping: true });
    if (start % 3 === 0) loseNode(cluster);
  }

  t.match(
    cluster.task('once').status,
    { state: 'failed', attempt: 1 },
    'it may have finished its work',
  );
});

t.test("the response to a report has the cluster's decision, also if it is repeated", async (t) => {
  const cluster = new Cluster();
  cluster.register('n');
  for (const id of ['good', 'again', 'final', 'unwanted']) cluster.submit(id, NO_BACKOFF);
  cluster.place();
  cluster.one({ type: 'cancel', taskId: taskId('unwanted'), reason: '' }, 'ok');

  const items = [
    item('good', 1, 'succeeded'),
    item('again', 2, 'failed'),
    item('final', 3, 'failed', { nonRetryable: true }),
    item('unwanted', 4, 'failed'),
  ];
  // Only the three failures get a decision.
  const decisions = ['pending', 'failed', 'cancelled'].map((state, i) => ({ epoch: i + 2, state }));
  t.same(sendReport(cluster, ...items).decisions, decisions);

  cluster.one({ type: 'cancel', taskId: taskId('again'), reason: '' }, 'ok');
  t.same(sendReport(cluster, ...items).decisions, decisions);
});

t.test('a stuck task holds its key and slot, and keeps its output however it ends', async (t) => {
  const cancelByForce = (cluster: Cluster) =>
    cluster.one({ type: 'cancel', taskId: taskId('a'), reason: '', force: true }, 'ok');
  const restartWorker = (cluster: Cluster) => cluster.register('n', { incarnation: 'second' });

  for (const { end, state, error } of [
    { end: cancelByForce, state: 'cancelled', error: /by force/ },
    { end: restartWorker, state: 'failed', error: /^deadline: / },
    { end: loseNode, state: 'failed', error: /^deadline: / },
  ]) {
    const cluster = new Cluster();
    const unique = { key: 'k', ttl: 0, maxWait: 0, onConflict: 'reject' } as const;
    cluster.register('n', { capacity: { slots: 1 } });
    cluster.submit('a', { unique, deadline: cluster.at + 10 });
    cluster.submit('next');
    cluster.place();

    const task = cluster.task('a');
    // At the deadline, the worker reports that it cannot stop the task.
    const stuck = { ...NOTHING, output: 'so far' };
    sendReport(cluster.wait(10), {
      taskId: task.id,
      epoch: task.status.epoch,
      state: 'running',
      progress: null,
      stuck,
    });

    cluster.one(submit('copy', { unique }), 'uniqueConflict');
    t.same(cluster.place(), {});
    t.match(listTrouble(toAlertQuery(cluster.state, EVERYTHING)), [
      { text: /^Task a is stuck on node n/ },
    ]);

    end(cluster);
    t.match(cluster.task('a').status, {
      state,
      result: { output: 'so far', error },
    });
    t.equal(cluster.node('n').used.slots, 0);
    t.same(listTrouble(toAlertQuery(cluster.state, EVERYTHING)), []);
    cluster.submit('copy', { unique });
  }
});

t.test('a handler postpones its task, or its queue, without using an attempt', async (t) => {
  for (const queue of [false, true]) {
    const cluster = new Cluster();
    cluster.register('n');
    cluster.submit('a', { maxAttempts: 1 });
    cluster.place();

    const report = { ...item('a', 1, 'released'), postpone: { delay: 1000, queue } };
    sendReport(cluster, report);
    t.match(cluster.task('a').status, {
      state: 'pending',
      attempt: 0,
      attempts: [{ outcome: 'postponed' }],
    });

    t.same(
      sendReport(cluster.wait(999), report).verdicts,
      ['accepted'],
      'a repeat does not extend the wait',
    );
    cluster.submit('b');
    t.same(cluster.place(), queue ? {} : { b: 'n' });

    cluster.wait(1).one({ type: 'tick' }, 'ok');
    t.same(cluster.place(), queue ? { a: 'n', b: 'n' } : { a: 'n' });
  }
});

t.test("a handler's concurrency holds on its worker, and leaves the slots to others", async (t) => {
  const cluster = new Cluster();
  const limit = (work: number) =>
    cluster.register('n', {
      capabilities: { programs: false, handlers: ['work', 'constructor'], concurrency: { work } },
    });

  cluster.register('n');
  cluster.submit('a');
  cluster.place();

  limit(2);
  for (const id of ['b', 'c', 'd']) cluster.submit(id);
  // This handler has no limit, although every object inherits a property of its name.
  cluster.submit('other', { run: { type: 'handler', name: 'constructor' } });
  t.same(cluster.place(), { b: 'n', other: 'n' });

  const pairs = [{ taskId: taskId('c'), nodeId: nodeId('n') }];
  t.same(cluster.one({ type: 'assign', pairs }, 'assigned').epochs, [0]);

  cluster.report('a', 'succeeded');
  t.same(cluster.place(), { c: 'n' });

  limit(3);
  t.same(cluster.place(), { d: 'n' });
});

t.test('a repeated drain can bring the deadline forward, but cannot postpone it', async (t) => {
  const measureDeadline = (deadlinesMs: number[]): number => {
    const cluster = new Cluster();
    cluster.register('n');
    cluster.apply(submit('a'));
    cluster.place();

    const drain = { type: 'setDraining', nodeId: nodeId('n'), draining: true } as const;
    cluster.apply(...deadlinesMs.map((deadlineMs) => ({ ...drain, deadlineMs })));
    let elapsedMs = 0;
    for (; elapsedMs < 1000 && !cluster.task('a').status.evicted; elapsedMs += 100)
      cluster.wait(100).one({ type: 'tick' }, 'ok');
    return elapsedMs;
  };

  t.equal(measureDeadline([100, 500]), 100);
  t.equal(measureDeadline([500, 100]), 100);
});

t.test('at a drain deadline, tasks are stopped and run elsewhere at no cost', async (t) => {
  const cluster = new Cluster();
  const drain = { type: 'setDraining', nodeId: nodeId('n'), draining: true } as const;
  const stopsAfter = (ms: number) => {
    cluster.wait(ms).one({ type: 'tick' }, 'ok');
    return cluster.events.flatMap((event) => (event.type === 'stop' ? [event.reason] : []));
  };

  cluster.register('n');
  cluster.apply(submit('a'), submit('once', { maxAttempts: 1 }), submit('done'));
  cluster.place();

  cluster.apply({ ...drain, deadlineMs: 100 }, { ...drain, draining: false });
  t.same(stopsAfter(100), [], 'an undrain clears the deadline');

  // A later drain without a deadline keeps the earlier deadline.
  cluster.apply({ ...drain, deadlineMs: 100 }, drain);
  t.same(stopsAfter(99), []);
  t.same(stopsAfter(1), ['drain', 'drain', 'drain']);

  sendReport(
    cluster,
    item('a', 1, 'released'),
    item('once', 2, 'released'),
    item('done', 3, 'succeeded'),
  );
  t.match(cluster.task('a').status, { state: 'pending', attempt: 0, evicted: false });
  t.match(cluster.task('once').status, { state: 'failed', result: { error: /drain deadline/ } });
  t.equal(cluster.stateOf('done'), 'succeeded');
});
