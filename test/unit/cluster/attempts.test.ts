/** What each end of an attempt costs its task. */

import { toAssignment } from '../../../src/cluster/queries/views.js';
import { listTrouble } from '../../../src/manager/alerts/trouble.js';
import type { ReportItem } from '../../../src/model/command.js';
import { nodeId, taskId } from '../../../src/model/ids.js';
import t from '../../exact-tap.js';
import { Cluster, item, NOTHING, readInline, submit } from './helpers.js';

const NO_BACKOFF = { backoff: { delay: 0 } };
const lose = (c: Cluster) =>
  c.one({ type: 'loseNode', nodeId: nodeId('n'), session: c.node('n').session, reason: '' }, 'ok');
const send = (c: Cluster, ...items: ReportItem[]) =>
  c.one({ type: 'report', nodeId: nodeId('n'), session: c.node('n').session, items }, 'reported');

t.test('lost nodes leave a task all its attempts, unless it may start only once', async (t) => {
  const c = new Cluster();
  c.submit('a', NO_BACKOFF);
  c.submit('once', { maxAttempts: 1 });
  for (let losses = 0; losses < 10; losses++) {
    c.register('n');
    c.place();
    lose(c);
  }
  t.match(c.task('once').status, { state: 'failed', attempt: 1, lostAttempts: 0 });
  c.register('n');
  for (const state of ['pending', 'pending', 'failed']) {
    c.place();
    const { attempt, maxAttempts } = toAssignment(c.task('a'), readInline);
    t.equal(attempt === maxAttempts, state === 'failed', 'the worker can tell the last attempt');
    c.report('a', 'failed');
    t.equal(c.stateOf('a'), state);
  }
  c.one({ type: 'retry', taskId: taskId('a') }, 'ok');
  t.match(c.task('a').status, { attempt: 0, lostAttempts: 0 });
});

t.test('a kill during a shutdown costs nothing, however often it happens', async (t) => {
  const c = new Cluster();
  c.submit('a');
  c.submit('once', { maxAttempts: 1 });
  for (let start = 1; start <= 12; start++) {
    const incarnation = `worker.${start}`;
    c.register('n', { incarnation });
    t.match(c.task('a').status, {
      state: 'pending',
      attempt: 0,
      lostAttempts: 0,
      quarantinedUntil: 0,
    });
    c.place();
    c.register('n', { incarnation, stopping: true });
    if (start % 3 === 0) lose(c);
  }
  t.match(c.task('once').status, { state: 'failed', attempt: 1 }, 'it may have finished its work');
});

t.test("the response to a report has the cluster's decision, also if it is repeated", async (t) => {
  const c = new Cluster();
  c.register('n');
  for (const id of ['good', 'again', 'final', 'unwanted']) c.submit(id, NO_BACKOFF);
  c.place();
  c.one({ type: 'cancel', taskId: taskId('unwanted'), reason: '' }, 'ok');
  const items = [
    item('good', 1, 'succeeded'),
    item('again', 2, 'failed'),
    item('final', 3, 'failed', { nonRetryable: true }),
    item('unwanted', 4, 'failed'),
  ];
  const decisions = ['pending', 'failed', 'cancelled'].map((state, i) => ({ epoch: i + 2, state }));
  t.same(send(c, ...items).decisions, decisions);
  c.one({ type: 'cancel', taskId: taskId('again'), reason: '' }, 'ok');
  t.same(send(c, ...items).decisions, decisions);
});

t.test('a stuck task holds its key and slot, and keeps its output however it ends', async (t) => {
  for (const end of ['force', 'restart', 'silence'] as const) {
    const c = new Cluster();
    const unique = { key: 'k', ttl: 0, maxWait: 0, onConflict: 'reject' } as const;
    c.register('n', { capacity: { slots: 1 } });
    c.submit('a', { unique, deadline: c.at + 10 });
    c.submit('next');
    c.place();
    const task = c.task('a');
    const stuck = { ...NOTHING, output: 'so far' };
    send(c.wait(10), {
      taskId: task.id,
      epoch: task.status.epoch,
      state: 'running',
      progress: null,
      stuck,
    });
    c.one(submit('copy', { unique }), 'uniqueConflict');
    t.same(c.place(), {});
    t.match(listTrouble(c.state), [{ text: /^Task a is stuck on node n/ }]);

    if (end === 'force') c.one({ type: 'cancel', taskId: task.id, reason: '', force: true }, 'ok');
    else if (end === 'restart') c.register('n', { incarnation: 'second' });
    else lose(c);
    t.match(c.task('a').status, {
      state: end === 'force' ? 'cancelled' : 'failed',
      result: { output: 'so far', error: end === 'force' ? /by force/ : /^deadline: / },
    });
    t.equal(c.node('n').used.slots, 0);
    t.same(listTrouble(c.state), []);
    c.submit('copy', { unique });
  }
});

t.test('a handler postpones its task, or its queue, without using an attempt', async (t) => {
  for (const queue of [false, true]) {
    const c = new Cluster();
    c.register('n');
    c.submit('a', { maxAttempts: 1 });
    c.place();
    const report = { ...item('a', 1, 'released'), postpone: { delay: 1000, queue } };
    send(c, report);
    t.match(c.task('a').status, {
      state: 'pending',
      attempt: 0,
      attempts: [{ outcome: 'postponed' }],
    });
    t.same(send(c.wait(999), report).verdicts, ['accepted'], 'a repeat does not extend the wait');
    c.submit('b');
    t.same(c.place(), queue ? {} : { b: 'n' });
    c.wait(1).one({ type: 'tick' }, 'ok');
    t.same(c.place(), queue ? { a: 'n', b: 'n' } : { a: 'n' });
  }
});

t.test("a handler's concurrency holds on its worker, and leaves the slots to others", async (t) => {
  const c = new Cluster();
  const limit = (work: number) =>
    c.register('n', {
      capabilities: { programs: false, handlers: ['work', 'constructor'], concurrency: { work } },
    });
  c.register('n');
  c.submit('a');
  c.place();
  limit(2);
  for (const id of ['b', 'c', 'd']) c.submit(id);
  c.submit('other', { run: { type: 'handler', name: 'constructor' } });
  t.same(c.place(), { b: 'n', other: 'n' });
  const pairs = [{ taskId: taskId('c'), nodeId: nodeId('n') }];
  t.same(c.one({ type: 'assign', pairs }, 'assigned').epochs, [0]);
  c.report('a', 'succeeded');
  t.same(c.place(), { c: 'n' });
  limit(3);
  t.same(c.place(), { d: 'n' });
});

t.test('at a drain deadline, tasks are stopped and run elsewhere at no cost', async (t) => {
  const c = new Cluster();
  const drain = { type: 'setDraining', nodeId: nodeId('n'), draining: true } as const;
  const stopsAfter = (ms: number) => {
    c.wait(ms).one({ type: 'tick' }, 'ok');
    return c.events.flatMap((event) => (event.type === 'stop' ? [event.reason] : []));
  };
  c.register('n');
  c.apply(submit('a'), submit('once', { maxAttempts: 1 }), submit('done'));
  c.place();
  c.apply({ ...drain, deadlineMs: 100 }, { ...drain, draining: false });
  t.same(stopsAfter(100), [], 'an undrain clears the deadline');
  c.apply({ ...drain, deadlineMs: 100 }, drain, { ...drain, deadlineMs: 500 });
  t.same(stopsAfter(99), []);
  t.same(stopsAfter(1), ['drain', 'drain', 'drain']);
  send(c, item('a', 1, 'released'), item('once', 2, 'released'), item('done', 3, 'succeeded'));
  t.match(c.task('a').status, { state: 'pending', attempt: 0, evicted: false });
  t.match(c.task('once').status, { state: 'failed', result: { error: /drain deadline/ } });
  t.equal(c.stateOf('done'), 'succeeded');
});
