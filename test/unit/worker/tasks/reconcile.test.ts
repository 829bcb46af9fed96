/**
 * How a worker matches its attempts with the leader's assignments, and how it queues its reports.
 *
 * An *epoch* identifies an attempt. The leader sends either a `set` of all assignments or a
 * `change`. `neverStarted` lists attempts that were cancelled before they began.
 */

import { createOutcome } from '../../../../src/worker/executors/executor.ts';
import { FinishedEpochs, isOlder, reconcile } from '../../../../src/worker/tasks/reconcile.ts';
import { Outbox } from '../../../../src/worker/tasks/reports.ts';
import t from '../../../support/exact-tap.ts';
import { settle } from '../../../support/manual-clock.ts';
import { assignment } from '../../../support/worker/helpers.ts';

/** The epochs that are running on the worker, and those that have ended there. */
const localAttempts = (runs: number[], ended: number[] = []) => ({
  running: runs,
  isKnown: (epoch: number) => runs.includes(epoch) || ended.includes(epoch),
});
const position = { term: 1, revision: 1 };
const toEpochs = (actions: ReturnType<typeof reconcile>) => ({
  stop: actions.stop.map(({ epoch, reason }) => `${epoch} ${reason}`),
  start: actions.start.map(({ epoch }) => epoch),
  neverStarted: actions.neverStarted.map(({ epoch }) => epoch),
});
const stop = (epoch: number, reason: 'cancelled' | 'superseded') => ({
  taskId: `t${epoch}`,
  epoch,
  reason,
});

t.test('a set starts what is new, and stops what is cancelled or missing', async (t) => {
  const afterSet = reconcile(
    {
      type: 'set',
      ...position,
      assignments: [assignment(1), assignment(3), assignment(4), assignment(5)],
      stop: [stop(3, 'cancelled'), stop(5, 'cancelled')],
    },
    localAttempts([1, 2, 3], [6]),
  );
  t.same(
    toEpochs(afterSet),
    { stop: ['2 superseded', '3 cancelled'], start: [4], neverStarted: [5] },
    'attempts missing from a set are stopped',
  );
});

t.test('a large set may announce assignments that follow in later lines', async (t) => {
  const afterPartialSet = reconcile(
    { type: 'set', ...position, assignments: [assignment(1)], stop: [], later: [2, 7] },
    localAttempts([1, 2, 3]),
  );
  t.same(
    toEpochs(afterPartialSet),
    { stop: ['3 superseded'], start: [], neverStarted: [] },
    'assignments announced for later lines count as part of the set',
  );
});

t.test('a change affects only the attempts that it names', async (t) => {
  const afterChange = reconcile(
    {
      type: 'change',
      ...position,
      start: [assignment(1), assignment(4), assignment(6), assignment(8)],
      stop: [
        stop(2, 'superseded'),
        stop(7, 'superseded'),
        stop(9, 'cancelled'),
        stop(8, 'superseded'),
      ],
    },
    localAttempts([1, 2], [6]),
  );
  t.same(
    toEpochs(afterChange),
    { stop: ['2 superseded'], start: [4], neverStarted: [9] },
    'a change only adds; nothing known is started again',
  );
});

t.test('updates are ordered by term, and then by revision', async (t) => {
  t.ok(isOlder({ term: 1, revision: 9 }, { term: 2, revision: 1 }));
  t.ok(isOlder({ term: 2, revision: 0 }, { term: 2, revision: 1 }));
  t.notOk(isOlder({ term: 2, revision: 1 }, { term: 2, revision: 1 }));
  t.notOk(isOlder({ term: 3, revision: 0 }, { term: 2, revision: 1 }));
});

t.test('finished epochs are forgotten up to a revision', async (t) => {
  const ended = new FinishedEpochs();
  // Each attempt has ended at the revision that is ten times its epoch.
  for (let epoch = 1; epoch <= 5000; epoch++) ended.add(epoch, epoch * 10);
  ended.pruneThrough(40_000);
  t.same([ended.has(4000), ended.has(4001), ended.has(5000)], [false, true, true]);
});

t.test(
  'outbox: keeps the latest item per attempt, and keeps a result until it is answered',
  async (t) => {
    const outbox = new Outbox();
    const end = (epoch: number) => {
      const { state, result, bytes } = createOutcome('succeeded', { payload: `${epoch}` });
      outbox.end({ taskId: `t${epoch}`, epoch, state, result }, bytes);
    };
    const summarize = (items: { readonly epoch: number; readonly state: string }[]) =>
      items.map((item) => `${item.epoch} ${item.state}`);
    // Whether each queued item asks for an immediate report. Mere progress does not.
    const urgent: boolean[] = [];
    outbox.onItem = (isUrgent) => urgent.push(isUrgent);

    outbox.running('t1', 1, null);
    outbox.running('t1', 1, { fraction: 0.1, message: null });
    outbox.running('t2', 2, null);
    end(1);
    outbox.running('t1', 1, { fraction: 0.2, message: null });
    t.same(
      urgent,
      [true, false, true, true],
      'nothing is reported for an attempt after its result',
    );
    // `take(maxItems, maxBytes)` begins a report, which ends with `acknowledge` or `requeue`.
    t.same(summarize(outbox.take(1000, 1 << 20)), ['1 running', '2 running', '1 succeeded']);

    end(2);
    end(3);
    outbox.requeue();
    t.same(
      summarize(outbox.take(1000, 1 << 20)),
      ['1 running', '1 succeeded', '2 succeeded', '3 succeeded'],
      'unanswered items are resent first, unless superseded',
    );
    t.same(
      outbox.unacknowledged().map(({ epoch }) => epoch),
      [1, 2, 3],
    );

    let drained = false;
    void outbox.drained().then(() => {
      drained = true;
    });
    outbox.acknowledge({ verdicts: [] });
    await settle();
    t.ok(drained);
    t.equal(outbox.size, 0);

    // The outbox is empty again. A report keeps to its limits, and omits a dropped attempt.
    for (const epoch of [4, 5, 6]) end(epoch);
    t.same(summarize(outbox.take(2, 1 << 20)), ['4 succeeded', '5 succeeded']);

    outbox.drop(5);
    outbox.requeue();
    t.same(summarize(outbox.take(10, 1)), ['4 succeeded'], 'at least one, however large');
    outbox.acknowledge({ verdicts: [] });
    t.same(summarize(outbox.take(10, 1000)), ['6 succeeded']);
  },
);

t.test(
  'outbox: the last progress goes before the outcome, also after a failed report',
  async (t) => {
    const outbox = new Outbox();
    const { state, result, bytes } = createOutcome('succeeded', {});
    const take = () =>
      outbox
        .take(1000, 1 << 20)
        .map((item) => (item.state === 'running' ? (item.progress?.fraction ?? 'stuck') : 'end'));

    outbox.running('a', 1, { fraction: 0.5, message: null });
    t.same(take(), [0.5]);
    // An attempt is stuck if its code runs beyond its stop timeout.
    outbox.stuck('a', 1, result, bytes);
    outbox.running('a', 1, { fraction: 1, message: null });
    outbox.requeue();
    t.same(take(), [1, 'stuck']);

    outbox.end({ taskId: 'a', epoch: 1, state, result }, bytes);
    outbox.requeue();
    t.same(take(), [1, 'end']);
  },
);
