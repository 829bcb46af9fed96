/**
 * How a worker registers its node, and what happens if two workers claim the same node. The cluster
 * is a fake, and time is virtual.
 *
 * `setUp` creates the worker n1, and `started` also starts it. `failure.error` is the error that
 * has ended the worker, if any. `cluster.open` counts the open streams of assignments.
 * `cluster.intercept` may replace the response to a call, or returns null to leave the call alone.
 */

import { problem } from '../../../src/protocol/errors.ts';
import type { HeartbeatConfig } from '../../../src/worker/connection/port.ts';
import { Worker } from '../../../src/worker/index.ts';
import { refusal } from '../../support/client/fake-cluster.ts';
import t from '../../support/exact-tap.ts';
import { ManualClock, settle } from '../../support/manual-clock.ts';
import { handler, setUp, started } from '../../support/worker/helpers.ts';

t.test('a start that keeps waiting says why, after 5 s and then every 30 s', async (t) => {
  const { clock, cluster, worker, logged } = await setUp(t);
  cluster.intercept = ({ name }) =>
    name === 'registerNode' ? refusal('nodeConflict', 'the name is in use', 1000) : null;
  const starting = worker.start();
  const warnings = () =>
    logged.filter((line) => /^warn: .*cannot register.*name is in use/.test(line));

  // The steps add up: the warnings are counted after 4, 10 and 45 seconds.
  for (const [ms, count] of [
    [4000, 0],
    [6000, 1],
    [35_000, 2],
  ] as const) {
    await clock.advance(ms);
    t.equal(warnings().length, count);
  }

  cluster.intercept = () => null;
  await clock.advance(5000);
  await starting;
});

t.test('the worker goes to the leader named in the last line of the stream', async (t) => {
  const { clock, cluster } = await started(t);
  cluster.elect('http://m3:1');
  cluster.endStreams({ type: 'end', reason: 'leadershipMoved', leader: 'http://m3:1' });
  const asked = cluster.count('getLeader');
  await clock.until(() => cluster.open === 1, 'registered there', 1000);
  t.equal(cluster.count('getLeader'), asked, 'no leader lookup was needed');
  t.equal(cluster.calls.at(-1)?.address, 'http://m3:1');

  cluster.endStreams({ type: 'end', reason: 'nodeRemoved', leader: null });
  cluster.nodes.delete('n1');
  await clock.until(() => cluster.open === 1, 'registered again', 5000);
});

t.test('a worker does not mistake its own lost registration for another worker', async (t) => {
  const { clock, cluster, failure } = await started(t);
  for (let round = 0; round < 5; round++) {
    // The node has a newer session, as after a registration whose response was lost.
    cluster.node('n1').session += 100;
    cluster.endStreams({ type: 'end', reason: 'sessionSuperseded', leader: null });
    await clock.until(() => cluster.open === 1, 'registered again', 5000);
  }
  t.equal(failure.error, null);
});

t.test(
  'of two workers with one node id, the newer keeps it, and the older stops and never registers again',
  async (t) => {
    for (const seed of [1, 2, 3]) {
      const first = await started(t, { seed });
      const { clock, cluster } = first;
      cluster.assign('n1', 'a', handler('hold'));
      await settle();

      const second = await setUp(t, { cluster, clock, seed: seed + 100 });
      void second.worker.start();
      await clock.until(() => first.failure.error !== null, 'the first gives up', 20_000);
      t.match(first.failure.error, {
        code: 'sessionSuperseded',
        message: /node n1 was taken over by another worker .*an id of its own/,
      });
      t.equal(first.worker.stats.running, 0, 'it runs nothing any more');

      await clock.advance(60_000);
      t.equal(cluster.count('registerNode'), 2, 'one registration each');
      t.equal(cluster.open, 1);

      cluster.assign('n1', 'b', handler('now', 5));
      await settle();
      t.match(cluster.ends('b'), [{ state: 'succeeded' }]);
      t.equal(second.failure.error, null);
    }
  },
);

t.test('a failover during a takeover does not return the node to the older worker', async (t) => {
  const first = await started(t);
  const { clock, cluster } = first;

  // The leader dies before it tells the first worker of the takeover, so that worker sees only a
  // failover.
  const second = await setUp(t, { cluster, clock, seed: 100, managers: ['http://m2:1'] });
  cluster.intercept = ({ name, input }) => {
    // Wait for the first registration of the second worker, which has no session yet.
    if (name !== 'registerNode' || (input.body as { session?: number }).session !== undefined)
      return null;
    cluster.kill('http://m1:1');
    cluster.elect('http://m2:1');
    return null;
  };

  void second.worker.start();
  await clock.until(() => first.failure.error !== null, 'the first gives up', 20_000);
  t.match(first.failure.error, { code: 'sessionSuperseded' });

  await clock.advance(10_000);
  t.equal(second.failure.error, null);
  t.equal(first.worker.stats.registrations, 1);
  t.equal(cluster.open, 1);
});

t.test(
  'a worker that cannot find out who took over its node asks again, and does not take it back',
  async (t) => {
    const first = await started(t);
    const { clock, cluster } = first;
    cluster.intercept = ({ name }) => (name === 'getRegistration' ? refusal('noLeader') : null);
    const second = await setUp(t, { cluster, clock, seed: 100 });
    void second.worker.start();
    await clock.until(() => cluster.count('registerNode') === 2, 'the second registers', 20_000);

    await clock.advance(10_000);
    t.equal(cluster.count('registerNode'), 2);
    t.ok(
      cluster.count('getRegistration') < 250,
      `${cluster.count('getRegistration')} requests in ten seconds`,
    );

    cluster.intercept = () => null;
    await clock.until(() => first.failure.error !== null, 'the first gives up', 5000);
    t.equal(cluster.count('registerNode'), 2);
  },
);

t.test('a second call of start does not register the node again', async (t) => {
  const { clock, cluster, worker } = await started(t);

  await worker.start();
  await clock.advance(5000);

  t.equal(cluster.count('registerNode'), 1);
});

t.test('start rejects with the reason if the node cannot be registered', async (t) => {
  const { clock, cluster, worker, failure } = await setUp(t);
  cluster.intercept = ({ name }) =>
    name === 'registerNode'
      ? { kind: 'rejected', problem: problem('invalidRequest', 'body/labels: must match') }
      : null;

  const start = worker.start();
  start.catch(() => {});
  await clock.until(() => failure.error !== null, 'gives up', 5000);
  await t.rejects(start, {
    code: 'invalidRequest',
    message: /n1 cannot be registered: body\/labels/,
  });
});

t.test('start retries until there is a cluster, and logs why it is waiting', async (t) => {
  const { clock, cluster, worker, logged } = await setUp(t);
  for (const address of cluster.addresses) cluster.down.add(address);
  let ready = false;
  void worker.start().then(() => {
    ready = true;
  });
  const warnings = (): string[] => logged.filter((line) => /no connection to a leader/.test(line));

  await clock.advance(4900);
  t.same(warnings(), [], 'a wait as short as an election is not logged');

  await clock.advance(200);
  t.match(warnings(), [
    /^warn: .*http:\/\/m1:1: not reached \(ECONNREFUSED\); http:\/\/m2:1: not reached/,
  ]);

  await clock.advance(54_900);
  t.equal(warnings().length, 2, 'the warning repeats every 30 s');
  t.notOk(ready);
  t.ok(cluster.count('getLeader') < 700, `${cluster.count('getLeader')} requests in a minute`);

  cluster.down.clear();
  await clock.until(() => ready, 'registered', 2000);
});

t.test('a rejection of the registration that repeats is logged once', async (t) => {
  const { clock, cluster, worker, logged } = await setUp(t);
  cluster.intercept = ({ name }) =>
    name === 'registerNode' ? refusal('notBootstrapped', 'too few voters') : null;

  void worker.start();
  await clock.until(() => cluster.count('registerNode') > 3, 'repeated', 10_000);
  t.equal(logged.filter((line) => /rejected the registration/.test(line)).length, 1);

  cluster.intercept = () => null;
  await clock.until(() => worker.stats.registrations === 1, 'registered', 2000);
});

t.test('heartbeats begin while the registration waits for its response', async (t) => {
  const configs: (HeartbeatConfig | null)[] = [];
  let incarnation: unknown;
  const connection = {
    findLeader: async () => 'http://m1:1',
    setHeartbeat: (config: HeartbeatConfig | null) => configs.push(config),
    call(_address: string, _route: string, { body }: { body: { incarnation: string } }) {
      incarnation = body.incarnation;
      return new Promise(() => {});
    },
  };

  void new Worker({
    nodeId: 'n1',
    managers: ['http://m1:1'],
    executors: {},
    clock: new ManualClock(),
    connection: connection as never,
  }).start();
  await settle();

  t.type(incarnation, 'string');
  t.match(configs.at(-1), { nodeId: 'n1', session: 0, incarnation, intervalMs: 1500 });
});
