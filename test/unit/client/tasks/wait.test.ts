/**
 * How `waitFor` and `run` wait for a task, against a fake cluster in virtual time.
 *
 * `setUp` gives a client of three fake managers, of which m1 leads. `track` shows a promise's
 * outcome without awaiting it. `clock.until` advances time up to a limit, and returns how long it
 * took. `cluster.intercept` decides the fate of each call: a result, 'hang', 'lose' (it is
 * executed, but its answer is lost), or null to let it pass.
 */

import { Client } from '../../../../src/client/client.ts';
import { WaitTimeoutError } from '../../../../src/client/index.ts';
import { FakeCluster } from '../../../support/client/fake-cluster.ts';
import t from '../../../support/exact-tap.ts';
import { ManualClock, settle } from '../../../support/manual-clock.ts';
import { run, setUp, track } from '../helpers.ts';

t.test('a lone run outlasts an outage, but not the replacement of its cluster', async (t) => {
  const { clock, cluster, client } = setUp();
  clock.pollMs = 100;
  const running = track(client.run('work', null, { id: 'a' }));
  await clock.advance(1000);

  for (const address of cluster.addresses) cluster.kill(address);
  await clock.advance(60_000);
  t.notOk(running.done);

  cluster.cluster = { id: 'other', timeline: '1.z' };
  cluster.down.clear();
  await clock.until(() => running.done, 'it ends', 60_000);
  t.match(running.error, { code: 'wrongCluster', taskId: 'a' });
});

t.test('a run whose submit has no response names the task that may exist', async (t) => {
  const { clock, cluster, client } = setUp({ requestTimeout: 1000 });
  cluster.intercept = ({ name }) => (name === 'submitTasks' ? 'lose' : null);

  const running = track(client.run('work'));
  await clock.until(() => running.done, 'it ends', 5000);
  t.match(running.error, { code: 'outcomeUnknown', taskId: [...cluster.tasks.keys()][0] });
});

t.test('a wait of the command line ends in an outage, but not after Ctrl-Z', async (t) => {
  const clock = new ManualClock();
  const cluster = new FakeCluster(clock);
  let stoppedMs = 0;
  const client = new Client(
    {
      managers: cluster.addresses,
      requestTimeout: 2000,
      transport: cluster.port(),
      clock: {
        nowMs: () => clock.nowMs() + stoppedMs,
        wallMs: () => clock.wallMs(),
        after: (ms, call) => clock.after(ms, call),
        soon: (call) => clock.soon(call),
      },
    },
    { waitsEndInOutage: true },
  );
  await client.submit({ id: 'a', run });

  // The process is suspended for a minute during its first poll, so its clock jumps.
  cluster.intercept = ({ name }) => {
    if (name !== 'getTask' || stoppedMs > 0) return null;
    stoppedMs = 60_000;
    return { kind: 'unreachable', sent: true, reason: 'no response' };
  };
  const waiting = track(client.waitFor('a'));
  await clock.advance(1000);
  t.same([stoppedMs, waiting.done], [60_000, false]);

  for (const address of cluster.addresses) cluster.kill(address);
  await clock.until(() => waiting.done, 'it ends', 25_000);
  t.match(waiting.error, { code: 'noLeader', taskId: 'a' });
});

t.test(
  'waitFor: waits across a failover until the task finishes, and respects its timeout and signal',
  async (t) => {
    const { clock, cluster, client } = setUp();
    await client.submit({ id: 'a', run });
    const task = cluster.tasks.get('a');
    if (task === undefined) throw new Error('not there');

    const waited = track(client.waitFor('a'));
    const limited = track(client.waitFor('a', { timeout: 3000 }));
    const aborter = new AbortController();
    const aborted = track(client.waitFor('a', { signal: aborter.signal }));
    await clock.advance(2000);

    aborter.abort();
    cluster.kill('http://m1:1');
    await clock.advance(500);
    t.equal(aborted.error?.name, 'AbortError');

    cluster.elect('http://m2:1');
    await clock.advance(3000);
    t.ok(limited.error instanceof WaitTimeoutError);
    t.match(limited.error, { code: 'waitTimeout', message: /after 3000 ms/ });
    t.notOk(waited.done);

    task.state = 'succeeded';
    await clock.until(() => waited.done, 'finished', 30_000);
    t.match(waited.value, { id: 'a', state: 'succeeded' });
    await t.rejects(client.waitFor('nobody'), { code: 'taskNotFound' });
  },
);

t.test('waitFor: waiters take turns when they outnumber the long polls', async (t) => {
  const { clock, cluster, client } = setUp();
  clock.pollMs = 100;
  await client.submitMany(Array.from({ length: 450 }, (_, i) => ({ id: `t${i}`, run })));

  const waiters = Array.from({ length: 450 }, (_, i) =>
    track(client.waitFor(`t${i}`, { timeout: 60_000 })),
  );
  await settle();
  t.equal(cluster.polling, 200, 'a client keeps at most 200 long polls open');

  const last = cluster.tasks.get('t449');
  if (last === undefined) throw new Error('not there');
  last.state = 'succeeded';
  const tookMs = await clock.until(
    () => waiters[449]?.done === true,
    'the last waiter had its turn',
    60_000,
  );
  // With 200 polls at a time, the last of 450 waiters is in the third turn.
  t.ok(tookMs < 25_000);

  for (const task of cluster.tasks.values()) task.state = 'succeeded';
  await clock.until(
    () => waiters.every((waiter) => waiter.value !== null),
    'all have finished',
    60_000,
  );
  t.equal(cluster.polling, 0);
});

t.test(
  'waitFor: a queued waiter keeps its timeout and signal, and a shared signal leaks no listeners',
  async (t) => {
    const warnings: Error[] = [];
    const onWarning = (warning: Error) => warnings.push(warning);
    process.on('warning', onWarning);
    t.teardown(() => process.off('warning', onWarning));

    const { clock, cluster, client } = setUp();
    clock.pollMs = 100;
    await client.submit({ id: 'a', run });
    const sharedAborter = new AbortController();
    const polling = Array.from({ length: 200 }, () =>
      track(client.waitFor('a', { signal: sharedAborter.signal })),
    );
    await settle();
    t.equal(cluster.polling, 200);

    // All 200 long polls are taken, so these waiters are queued.
    const limited = track(client.waitFor('a', { timeout: 300 }));
    const aborter = new AbortController();
    const aborted = track(client.waitFor('a', { signal: aborter.signal }));
    const queued = Array.from({ length: 20 }, () =>
      track(client.waitFor('a', { signal: sharedAborter.signal })),
    );
    await clock.advance(200);

    aborter.abort(new Error('mine'));
    await settle();
    t.match(aborted.error, { message: 'mine' });
    t.notOk(limited.done);

    await clock.advance(200);
    t.match(limited.error, { code: 'waitTimeout', task: null });

    sharedAborter.abort();
    await clock.advance(100);
    t.ok([...polling, ...queued].every((waiter) => waiter.error?.name === 'AbortError'));
    t.equal(cluster.polling, 0);

    const after = track(client.waitFor('a'));
    await settle();
    t.equal(cluster.polling, 1, 'no poll slot was leaked');

    await client.cancel('a');
    await clock.advance(100);
    t.match(after.value, { state: 'cancelled' });
    t.same(warnings, []);
  },
);
