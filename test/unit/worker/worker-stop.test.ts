/**
 * How a worker shuts down, against a fake cluster in virtual time. The handler `hold` runs until
 * the test finishes its gate or it is aborted, and `deaf` ignores an abort.
 *
 * `started` starts the worker n1 in a fake cluster. `cluster.assign` gives the worker an attempt
 * and returns its epoch, the number that identifies it. `cluster.ends` lists the reported outcomes.
 * `cluster.open` counts the open streams of assignments. Each attempt of `hold` or `deaf` adds a
 * *gate* to `gates` when it starts, through which the test can inspect and finish it.
 *
 * `close` lets attempts finish for `timeout`, then aborts them, and waits for `stopTimeout` more.
 * An attempt that is `released` goes back to its queue.
 */

import t from '../../support/exact-tap.ts';
import { settle } from '../../support/manual-clock.ts';
import { handler, setUp, started } from '../../support/worker/helpers.ts';

t.test(
  'stop: accepts no new tasks, ends running attempts within the grace period, reports them, and closes',
  async (t) => {
    const { clock, cluster, worker, gates, logged } = await started(t);
    cluster.assign('n1', 'a', handler('hold'), { stopTimeout: 3_600_000 });
    cluster.assign('n1', 'b', handler('deaf'), { stopTimeout: 3_600_000 });
    await settle();

    let stopped = false;
    const stopping = worker.close({ timeout: 0, stopTimeout: '2s' }).then(() => {
      stopped = true;
    });
    await clock.advance(500);
    t.ok(gates[0]?.context.signal.aborted);
    t.match(cluster.ends('a'), [{ state: 'released', result: { error: 'worker shutting down' } }]);
    t.same(
      cluster.node('n1').capacity,
      { cpuMillis: 0, memoryMiB: 0, slots: 0 },
      'the node offers no capacity',
    );

    const registrations = logged
      .filter((line) => /^info: registered/.test(line))
      .map((line) => line.replace(/ \{.*/, ''));
    t.same(registrations, [
      'info: registered',
      'info: registered without capacity, to stop: no more tasks arrive',
    ]);

    cluster.assign('n1', 'c', handler('now'));
    await settle();
    t.match(cluster.ends('c'), [
      { state: 'released', rejected: true, result: { error: 'worker shutting down' } },
    ]);
    t.notOk(stopped);

    // The two seconds of `stopTimeout` end, and the worker gives up on the deaf attempt.
    await clock.advance(1600);
    await stopping;
    t.match(cluster.ends('b'), [{ state: 'released', result: { error: 'worker shutting down' } }]);
    t.equal(gates.length, 2);

    await settle();
    t.equal(cluster.open, 0);
    await clock.advance(60_000);
    t.equal(clock.pending, 0, 'no timer is left');
    const calls = cluster.calls.length;
    await clock.advance(60_000);
    t.equal(cluster.calls.length, calls);
  },
);

t.test(
  'stop right after start: the worker leaves at once, and offers no capacity meanwhile',
  async (t) => {
    const { clock, cluster, worker } = await setUp(t);
    let stopped = false;
    void worker
      .start()
      .then(() => worker.close())
      .then(() => {
        stopped = true;
      });

    await clock.until(() => cluster.nodes.has('n1'), 'registered');
    await settle();
    t.same(cluster.node('n1').capacity, { cpuMillis: 0, memoryMiB: 0, slots: 0 });
    // `until` returns the milliseconds that have passed.
    t.ok((await clock.until(() => stopped, 'stopped')) < 500);
  },
);

t.test(
  'stop with a drain: running attempts may finish, waiting ones are returned at once, and the rest at the timeout',
  async (t) => {
    const { clock, cluster, worker, gates } = await started(t);
    cluster.assign('n1', 'a', handler('hold'));
    cluster.assign('n1', 'b', handler('hold'));
    await settle();

    let stopped = false;
    const stopping = worker.close({ timeout: '2s', stopTimeout: 100 }).then(() => {
      stopped = true;
    });
    cluster.assign('n1', 'c', handler('now'));
    await clock.advance(500);
    t.match(cluster.ends('c'), [{ state: 'released' }], 'nothing is started any more');
    t.notOk(gates.some(({ context }) => context.signal.aborted));

    gates[0]?.finish();
    await clock.advance(500);
    t.match(cluster.ends('a'), [{ state: 'succeeded' }]);
    t.notOk(stopped);

    await clock.advance(1100);
    t.ok(gates[1]?.context.signal.aborted);
    await stopping;
    t.match(cluster.ends('b'), [{ state: 'released', result: { error: 'worker shutting down' } }]);
    t.match(worker.stats, { succeeded: 1, released: 1, failed: 0 });

    await clock.advance(60_000);
    t.equal(clock.pending, 0, 'no timer is left');
  },
);

t.test(
  'without options, running tasks get ten seconds, and an interruption is logged',
  async (t) => {
    const { clock, cluster, worker, gates, logged } = await started(t);
    for (const id of ['a', 'b']) cluster.assign('n1', id, handler('hold'));
    await settle();

    const stopping = worker.close();
    await clock.advance(9900);
    t.notOk(gates.some(({ context }) => context.signal.aborted));

    gates[0]?.finish();
    await settle();
    await clock.advance(20_000);
    await stopping;
    t.match(worker.stats, { succeeded: 1, released: 1 });
    t.equal(logged.filter((line) => /did not finish within 10000 ms/.test(line)).length, 1);
  },
);

t.test('stop completes in bounded time when the cluster is down', async (t) => {
  const { clock, cluster, worker, logged } = await started(t);
  cluster.assign('n1', 'a', handler('hold'));
  await settle();

  for (const address of cluster.addresses) cluster.down.add(address);
  cluster.endStreams();

  let stopped = false;
  void worker.close({ timeout: 0 }).then(() => {
    stopped = true;
  });
  await clock.until(() => stopped, 'stopped', 10_000);
  t.ok(logged.some((line) => /could not be reported before the worker stopped/.test(line)));
});

t.test('an invalid duration is rejected by name, and the worker keeps running', async (t) => {
  const { cluster, worker } = await started(t, { maxBlock: '1m30s' });
  for (const value of ['soon', '30', -1, Number.NaN]) {
    await t.rejects(setUp(t, { maxBlock: value }), { message: /^maxBlock: expected/ });
    await t.rejects(worker.close({ timeout: value }), { message: /^timeout: expected/ });
    await t.rejects(worker.close({ stopTimeout: value }), { message: /^stopTimeout: expected/ });
  }

  cluster.assign('n1', 'a', handler('now'));
  await settle();
  t.match(cluster.ends('a'), [{ state: 'succeeded' }]);
});
