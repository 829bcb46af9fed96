/**
 * How the client finds the leader, fails over and gives up, against a fake cluster in virtual time.
 *
 * `setUp` gives a client of three fake managers, of which m1 leads. `track` shows a promise's
 * outcome without awaiting it. `clock.until` advances time up to a limit, and returns how long it
 * took. `cluster.intercept` decides the fate of each call: a result, 'hang', 'lose' (it is
 * executed, but its answer is lost), or null to let it pass. The number in a `refusal` is the pause
 * that it asks for.
 */

import { createHttpTransport, QuorateClient } from '../../../src/client/index.ts';
import { parseAddresses } from '../../../src/client/managers/check-addresses.ts';
import { Managers } from '../../../src/client/managers/find-leader.ts';
import { problem } from '../../../src/protocol/errors.ts';
import { Worker } from '../../../src/worker/index.ts';
import { FakeCluster, refusal } from '../../support/client/fake-cluster.ts';
import t from '../../support/exact-tap.ts';
import { ManualClock, settle } from '../../support/manual-clock.ts';
import { seededRandom } from '../../support/seeded-random.ts';
import { run, setUp, track } from './helpers.ts';

t.test(
  'failover: after the leader is killed, a call is answered within tens of milliseconds of the election',
  async (t) => {
    for (const seed of [1, 2, 3, 4, 5]) {
      const clock = new ManualClock();
      const cluster = new FakeCluster(clock);
      const client = new QuorateClient({
        managers: cluster.addresses,
        transport: cluster.port(),
        clock,
        random: seededRandom(seed),
      });
      await client.submit({ id: 'before', run });

      cluster.kill('http://m1:1');
      // The others keep naming the dead leader for a while.
      cluster.leader = 'http://m1:1';
      const during = track(client.submit({ id: 'during', run }));
      const reading = track(client.getTask('before'));
      await clock.advance(400);
      cluster.leader = null;
      await clock.advance(500);
      t.notOk(during.done);
      t.ok(
        cluster.count('getLeader') < 300,
        `${cluster.count('getLeader')} leader lookups in 900 ms`,
      );

      cluster.elect('http://m3:1');
      const tookMs = await clock.until(
        () => during.done && reading.done,
        'the submit is answered',
        1000,
      );
      t.match(during.value, { id: 'during', error: null });
      t.match(reading.value, { id: 'before' });
      t.ok(tookMs <= 40, `${tookMs} ms after the election`);
      const callsToDeadLeader = cluster.calls.filter(
        (call) => call.address === 'http://m1:1' && call.name === 'submitTasks',
      );
      t.equal(callsToDeadLeader.length <= 4, true, 'the dead leader is rarely retried');
      await client.close();
    }
  },
);

t.test('failover: a half-open connection to a dead leader does not block the call', async (t) => {
  const { clock, cluster, client } = setUp({ tryTimeout: 5000 });
  await client.submit({ id: 'before', run });

  cluster.frozen.add('http://m1:1');
  const during = track(client.submit({ id: 'during', run }));
  await clock.advance(600);

  cluster.elect('http://m2:1');
  const tookMs = await clock.until(() => during.done, 'answered', 4000);
  t.ok(tookMs < 1200, `${tookMs} ms, although one try may take 5000 ms`);
  t.match(during.value, { existing: false });
});

t.test(
  'when the whole cluster is down, a call fails within its time limit and lists what was tried',
  async (t) => {
    const { clock, cluster, client } = setUp({ requestTimeout: 3000 });
    for (const address of cluster.addresses) cluster.down.add(address);
    const submitted = track(client.submit({ id: 'x', run }));
    const tookMs = await clock.until(() => submitted.done, 'gives up', 10_000);
    t.ok(tookMs >= 2900 && tookMs <= 3500, `after ${tookMs} ms`);
    t.match(submitted.error, {
      code: 'noLeader',
      message: /POST \/v1\/tasks.*3000 ms.*http:\/\/m1:1.*ECONNREFUSED.*m2.*m3.*majority/,
    });

    // The managers return, but refuse every submit.
    cluster.down.clear();
    cluster.intercept = ({ name }) =>
      name === 'submitTasks' ? refusal('overloaded', 'full', 100) : null;
    const shed = track(client.submit({ id: 'x', run }));
    await clock.until(() => shed.done, 'gives up', 10_000);
    t.match(shed.error, { code: 'overloaded' });

    // They execute submits, but every answer is lost.
    cluster.intercept = ({ name }) => (name === 'submitTasks' ? 'lose' : null);
    const unknown = track(client.submit({ id: 'y', run }));
    await clock.until(() => unknown.done, 'gives up', 10_000);
    t.match(unknown.error, { code: 'outcomeUnknown', message: /may have been carried out/ });
    const read = track(client.getTask('y'));
    await clock.until(() => read.done, 'read', 1000);
    t.match(read.value, { id: 'y' }, 'the task had been created');

    // They answer nothing at all.
    cluster.intercept = () => 'hang';
    const hung = track(client.getTask('y'));
    await clock.until(() => hung.done, 'gives up', 10_000);
    t.match(
      hung.error,
      { code: 'noLeader' },
      'a read changes nothing, so its outcome is never unknown',
    );
  },
);

t.test('a permanent refusal is not retried', async (t) => {
  const { cluster, client } = setUp();
  await t.rejects(client.getTask('nobody'), { code: 'taskNotFound' });
  t.equal(cluster.count('getTask'), 1);

  cluster.intercept = ({ name }) => (name === 'listTasks' ? refusal('internal', 'broken') : null);
  await t.rejects(client.listTasks(), { code: 'internal', message: 'broken' });
  t.equal(cluster.count('listTasks'), 1);
});

t.test('cancel succeeds when its first answer was lost', async (t) => {
  const { clock, cluster, client } = setUp();
  await client.submit({ id: 'a', run });

  let times = 0;
  cluster.intercept = ({ name }) => (name === 'cancelTask' && times++ === 0 ? 'lose' : null);
  const cancelled = track(client.cancel('a', { reason: 'because' }));
  await clock.until(() => cancelled.done, 'cancelled');
  t.match(cancelled.value, { state: 'cancelled' });
  await t.rejects(client.cancel('a'), { code: 'taskFinished' });
});

t.test('removeNode succeeds when its first answer was lost', async (t) => {
  const { clock, cluster, client } = setUp();
  cluster.nodes.set('n', {
    id: 'n',
    incarnation: 'i',
    session: 1,
    capacity: { cpuMillis: 1, memoryMiB: 1, slots: 1 },
    assigned: new Map(),
    stops: new Set(),
  });
  let times = 0;
  cluster.intercept = ({ name }) => (name === 'removeNode' && times++ === 0 ? 'lose' : null);

  const removed = track(client.nodes.delete('n'));
  await clock.until(() => removed.done, 'removed');
  t.equal(removed.error, null);
  await t.rejects(client.nodes.delete('n'), { code: 'nodeNotFound' });
});

t.test('removing the leader succeeds even if its answer is lost', async (t) => {
  const { clock, cluster, client } = setUp();
  let times = 0;
  cluster.intercept = ({ name }) => {
    if (name !== 'removeManager') return null;
    return times++ === 0 ? 'lose' : refusal('managerNotFound', 'no manager is called m1');
  };

  const removed = track(client.managers.delete('m1'));
  await clock.until(() => removed.done, 'removed');
  t.equal(removed.error, null);

  await t.rejects(
    client.managers.delete('m1'),
    { code: 'managerNotFound' },
    'without an earlier try, an unknown manager is an error',
  );
});

t.test(
  'cluster() asks the current leader, even if the previous one is still running',
  async (t) => {
    const { cluster, client } = setUp();
    await client.submit({ id: 'a', run });
    t.match(await client.cluster.get(), { role: 'leader', serverId: 1 });

    cluster.elect('http://m2:1');
    t.match(await client.cluster.get(), { role: 'leader', serverId: 2, term: 2 });
    t.match(await client.cluster.get(), { role: 'leader', serverId: 2 });
  },
);

t.test(
  'leader() and cluster() work without a leader, and one address is enough to discover the others',
  async (t) => {
    const { clock, cluster, client } = setUp({ managers: ['http://m1:1/'] });
    await client.submit({ id: 'a', run });
    await client.getTask('a');
    await settle();

    cluster.kill('http://m1:1');
    cluster.elect('http://m2:1');
    const after = track(client.getTask('a'));
    await clock.until(() => after.done, 'answered by one of the others', 2000);
    t.match(after.value, { id: 'a' });
    t.match(await client.cluster.getLeader(), { leader: { address: 'http://m2:1' }, term: 2 });

    for (const address of cluster.addresses) cluster.down.add(address);
    await t.rejects(client.cluster.getLeader(), { code: 'noLeader', message: /m1.*m2.*m3/ });
    await t.rejects(client.cluster.getAt('http://m1:1'), {
      code: 'noLeader',
      message: /ECONNREFUSED/,
    });
  },
);

t.test('close: rejects pending calls and stops all activity', async (t) => {
  const { clock, cluster, client } = setUp();
  cluster.elect(null);
  const submitted = track(client.submit({ id: 'a', run }));
  const read = track(client.getTask('a'));
  await clock.advance(500);
  const queued = track(client.submit({ id: 'b', run }));

  await client.close();
  await settle();

  for (const call of [submitted, read, queued]) t.match(call.error, { code: 'shuttingDown' });
  await t.rejects(client.submit({ id: 'c', run }), { code: 'shuttingDown' });
  await t.rejects(client.getTask('c'), { code: 'shuttingDown' });
  await t.rejects(client.cluster.getLeader(), { code: 'shuttingDown' });
  await t.rejects(client.cluster.getAt('http://m1:1'), { code: 'shuttingDown' });

  await clock.advance(5000);
  t.equal(clock.pending, 0);
});

t.test(
  'managers: the leader with the newest term is used, and a new cluster is accepted eventually',
  async (t) => {
    const clock = new ManualClock();
    const cluster = new FakeCluster(clock);
    const managers = new Managers({
      addresses: cluster.addresses,
      transport: cluster.port(),
      clock,
      random: seededRandom(3),
    });

    cluster.term = 7;
    // `find` takes a time limit, or null to search for ever.
    t.equal(await managers.find(1000), 'http://m1:1');

    cluster.elect('http://m2:1');
    await managers.check();
    t.equal(managers.target, 'http://m2:1', 'a newer term changes the target');

    cluster.term = 3;
    cluster.leader = 'http://m3:1';
    await managers.check();
    t.equal(managers.target, 'http://m2:1', 'an older one does not');

    // Once the known leader has been gone for some seconds, the older term is accepted.
    managers.failed('http://m2:1', 'gone');
    const found = track(managers.find(null));
    await clock.advance(4000);
    t.notOk(found.done);
    await clock.advance(3000);
    t.equal(found.value, 'http://m3:1');

    // Without any leader, the search ends with null. The election has raised the term from 3 to 4.
    managers.failed('http://m3:1', 'gone');
    cluster.elect(null);
    const nobody = track(managers.find(2000));
    await clock.advance(2000);
    t.equal(nobody.done && nobody.value, null);
    t.match(managers.summary(), /m1:1: knows no leader in term 4; .*m3:1/);
  },
);

t.test('managers: anything but a list of addresses is refused', async (t) => {
  const clock = new ManualClock();
  const cluster = new FakeCluster(clock);

  for (const address of ['foo', '127.0.0.1:71010', 'ftp://h:1', 'http://h:1/v1', 'http://h:1?x']) {
    const error = {
      code: 'invalidConfig',
      message: /^managers: .* is not the base URL of a manager/,
    };
    t.throws(() => new QuorateClient({ managers: ['http://m1:1', address] }), error, address);
  }

  for (const managers of [undefined, null, [7101]])
    t.throws(() => new QuorateClient({ managers } as never), {
      code: 'invalidConfig',
      message: /^managers: expected an array of base URLs/,
    });
  t.throws(() => new QuorateClient({ managers: ['http://me:secret@m1:1'] }), {
    code: 'invalidConfig',
    message: /^managers: [^@]*$/,
  });
  t.throws(
    () =>
      new Managers({ addresses: [], transport: cluster.port(), clock, random: seededRandom(3) }),
    TypeError,
  );
});

t.test('managers: a text may have commas, as on the command line', async (t) => {
  for (const managers of ['a:1,http://b:2', ' a:1 , b:2,', ['a:1,b:2'], ['a:1', ' b:2', '']])
    t.strictSame(parseAddresses(managers, false), ['http://a:1', 'http://b:2']);

  t.throws(() => parseAddresses(' , ', false), { message: /give at least one address/ });
  t.throws(() => parseAddresses('http://me:sec,ret@a:1', false), { message: /user or password/ });
});

t.test('managers: HOST:PORT means https if the token is for a cluster with TLS', async (t) => {
  const plain = `quorate_admin_0123abcd_abcdefgh_${'a'.repeat(40)}`;
  const cases = {
    [plain]: 'http',
    [`${plain}_system`]: 'https',
    [`${plain}_${'0'.repeat(32)}`]: 'https',
  };

  for (const [token, scheme] of Object.entries(cases)) {
    const transport = createHttpTransport({ token });
    const addresses = ['10.0.0.1:7101', '[::1]:7101', 'http://m1:1'];
    const managers = new Managers({
      addresses,
      transport,
      clock: new ManualClock(),
      random: seededRandom(1),
    });
    t.strictSame(managers.addresses, [
      `${scheme}://10.0.0.1:7101`,
      `${scheme}://[::1]:7101`,
      'http://m1:1',
    ]);
    managers.close();
  }
});

t.test("a worker that gets BullMQ's concurrency is told our name", async (t) => {
  const options = { managers: ['m1:1'], concurrency: 5 };
  t.throws(() => new Worker(options), { message: /'concurrency'. Did you mean capacity\.slots\?/ });
});

t.test('the error for an unknown option offers no internal option', async (t) => {
  const options = { managers: ['m1:1'], colour: 'red' };
  for (const create of [() => new Worker(options), () => new QuorateClient(options)])
    t.throws(create, { message: /Use one of: (?!.*(clock|executors)).*token/ });
});

t.test('a frozen manager does not slow down the search for the leader', async (t) => {
  const { clock, cluster, client } = setUp();
  cluster.frozen.add('http://m1:1');
  cluster.leader = null;
  const submitted = track(client.submit({ id: 'a', run }));
  await clock.advance(700);

  cluster.elect('http://m3:1');
  const tookMs = await clock.until(() => submitted.done, 'submitted', 1000);
  t.ok(tookMs <= 40, `${tookMs} ms`);
});

t.test(
  'a client stays with its cluster: it refuses other clusters and older timelines, and accepts a newer timeline',
  async (t) => {
    const { clock, cluster, client } = setUp();
    clock.pollMs = 100;
    await client.submit({ id: 'a', run });

    // A restore begins a new timeline, with a higher number. The client moves from 1.a to 2.b.
    cluster.cluster = { id: 'fake', timeline: '2.b' };
    cluster.kill('http://m1:1');
    cluster.elect('http://m2:1');
    const after = track(client.submit({ id: 'b', run }));
    await clock.until(() => after.done, 'the new timeline is followed', 5000);

    // Then all managers claim an older timeline, another cluster, or a rival of the same number.
    for (const stranger of [
      { id: 'fake', timeline: '1.a' },
      { id: 'other', timeline: '9.z' },
      { id: 'fake', timeline: '2.c' },
    ]) {
      for (const address of cluster.addresses) cluster.strangers.set(address, stranger);
      cluster.intercept = ({ name }) =>
        name === 'submitTasks' ? refusal('noLeader', 'moved') : null;

      const lost = track(client.submit({ id: `${stranger.id}-${stranger.timeline}`, run }));
      await clock.until(() => lost.done, 'it gives up', 60_000);
      t.match(lost.error, {
        code: 'noLeader',
        message: new RegExp(
          `belongs to cluster ${stranger.id} in timeline ${stranger.timeline}, not to fake in timeline 2.b`,
        ),
      });

      cluster.intercept = () => null;
      cluster.strangers.clear();
    }
  },
);

t.test(
  'an error that a retry cannot fix ends the operation at once, unless another manager answers',
  async (t) => {
    const { clock, cluster, client } = setUp();
    const untrusted = problem('certificateUntrusted', 'it is of another cluster');
    const foreign = new Set(cluster.addresses);
    cluster.intercept = ({ address }) =>
      foreign.has(address)
        ? { kind: 'unreachable', sent: false, reason: untrusted.detail, permanent: untrusted }
        : null;
    cluster.down.add('http://m3:1');

    const operations: readonly (() => Promise<unknown>)[] = [
      () => client.submit({ id: 'a', run }),
      () => client.getTask('a', { consistency: 'stale' }),
    ];
    for (const ask of operations) {
      const asked = track(ask());
      const tookMs = await clock.until(() => asked.done, 'it ends', 60_000);
      t.ok(tookMs < 500, `${tookMs} ms`);
      t.match(asked.error, { code: 'certificateUntrusted', message: /of another cluster/ });
    }

    cluster.down.delete('http://m3:1');
    foreign.delete('http://m3:1');
    cluster.elect('http://m3:1');
    const taken = track(client.submit({ id: 'a', run }));
    await clock.until(() => taken.done, 'the one that answers takes it', 2000);
    t.equal(taken.error, null);
  },
);

t.test(
  'the error gives the last real cause, not the timeout of a try that had no time left',
  async (t) => {
    const { clock, cluster, client } = setUp({ requestTimeout: 3000 });
    cluster.elect(null);
    cluster.intercept = () =>
      clock.nowMs() < startedMs + 2900
        ? { kind: 'unreachable', sent: false, reason: 'connect ECONNREFUSED' }
        : 'hang';

    const startedMs = clock.nowMs();
    const asked = track(client.cancel('a'));
    await clock.until(() => asked.done, 'it gives up', 10_000);

    t.match(asked.error, {
      code: 'noLeader',
      message: /Last: \S+ connect ECONNREFUSED\. Managers: .*ECONNREFUSED/,
    });
    t.notMatch(asked.error?.message, /no response\b(?! that counts)/);
  },
);

t.test('the pauses after `overloaded` grow, and are never shorter than asked', async (t) => {
  const { cluster, client, clock } = setUp();
  const times: number[] = [];
  cluster.intercept = ({ name }) => {
    if (name !== 'submitTasks') return null;
    times.push(clock.nowMs());
    return times.length < 7 ? refusal('overloaded', '', 25) : null;
  };

  const submit = track(client.submit({ id: 'x', run }));
  await clock.until(() => submit.done, 'the submit');

  const pauses = times.slice(1).map((at, index) => at - (times[index] as number));
  t.ok(Math.min(...pauses) >= 25 && (pauses[5] as number) >= 400, pauses.join());
});

t.test(
  'a client that was given only the leader outlives it, even if it only submits',
  async (t) => {
    const calls: Record<string, (client: QuorateClient) => Promise<unknown>> = {
      submit: (client) => client.submit({ run }),
      submitMany: (client) => client.submitMany([{ run }]),
    };
    for (const [name, call] of Object.entries(calls))
      for (const refusedLookups of [0, 1]) {
        const { clock, cluster, client } = setUp({ managers: ['http://m1:1'] });
        let lookups = 0;
        cluster.intercept = (request) =>
          request.name === 'getCluster' && ++lookups <= refusedLookups
            ? refusal('overloaded')
            : null;

        for (let round = 0; round < 3; round++) {
          await call(client);
          await clock.advance(10);
        }
        t.equal(lookups, refusedLookups + 1, `${name}: it asks until it has the other addresses`);

        cluster.down.add('http://m1:1');
        cluster.leader = 'http://m2:1';
        cluster.term++;
        const submitted = track(client.submit({ id: 'after', run }));
        await clock.advance(5000);
        t.equal(submitted.value?.id, 'after', name);
        await client.close();
      }
  },
);

t.test(
  'a waiting call asks only the followers who leads, and later if the cluster is busy',
  async (t) => {
    // A response can say that the cluster is busy. After 15 idle seconds, that no longer counts.
    for (const [isBusy, idleMs, firstCheckMs] of [
      [false, 0, 750],
      [true, 0, 3000],
      [true, 15_000, 750],
    ] as const) {
      const { clock, cluster, client } = setUp();
      const response = { id: 'a' } as never;
      cluster.intercept = ({ name }) =>
        name === 'getTask' ? { kind: 'ok', response, ...(isBusy && { isBusy }) } : null;
      await client.getTask('a');
      await clock.advance(idleMs + 100);
      cluster.calls.length = 0;
      const listProbed = (): string[] =>
        cluster.calls.filter(({ name }) => name === 'getLeader').map(({ address }) => address);

      cluster.frozen.add('http://m1:1');
      cluster.elect('http://m2:1');
      const read = track(client.getTask('a'));
      await clock.advance(firstCheckMs - 10);
      t.same(listProbed(), []);

      await clock.until(() => read.value !== null, 'the call moves to the new leader', 200);
      t.same(listProbed(), ['http://m2:1', 'http://m3:1']);
      await client.close();
    }
  },
);

t.test('the clients of a busy cluster do not flood its election with probes', async (t) => {
  const { clock, cluster, client } = setUp();
  cluster.intercept = ({ name }) => (name === 'submitTasks' ? refusal('overloaded') : null);
  const submit = track(client.submit({ run }));
  await clock.until(() => cluster.count('submitTasks') > 1, 'a rejection', 1000);

  cluster.intercept = () => null;
  cluster.kill('http://m1:1');
  await clock.advance(1000);
  t.ok(cluster.count('getLeader') <= 6, `${cluster.count('getLeader')} probes`);

  cluster.elect('http://m2:1');
  await clock.until(() => submit.value !== null, 'the submit succeeds', 2000);
});

t.test('a silent manager gets no new connection for each probe', async (t) => {
  const { clock, cluster, client } = setUp({ requestTimeout: 4000 });
  for (const address of cluster.addresses) cluster.frozen.add(address);

  const read = track(client.getTask('a'));
  await clock.until(() => read.done, 'the call gives up', 5000);

  // One probe for each manager.
  t.equal(cluster.count('getLeader'), 3);
  t.match(read.error?.message, /not reached \(no response within 1000 ms\)/);
});

t.test('a new client waits 3 s for its first probes before it calls any manager', async (t) => {
  const { clock, cluster, client } = setUp({ requestTimeout: 4000 });
  for (const address of cluster.addresses) cluster.frozen.add(address);

  const read = track(client.getTask('a'));
  await clock.advance(2900);
  t.equal(cluster.count('getTask'), 0);

  await clock.until(() => read.done, 'the call gives up', 2000);
  t.equal(cluster.count('getTask'), 1);
});

t.test('after a timeout, only a patient client keeps a busy leader', async (t) => {
  const keepsLeader = async (requestTimeout: number): Promise<boolean> => {
    const { clock, cluster, client } = setUp({ requestTimeout, tryTimeout: requestTimeout });
    const response = { id: 'a' } as never;
    cluster.intercept = ({ name }) =>
      name === 'getTask' ? { kind: 'ok', response, isBusy: true } : null;
    await client.getTask('a');
    await clock.advance(100);

    cluster.frozen.add('http://m1:1');
    const first = track(client.getTask('a'));
    await clock.until(() => first.done, 'the call gives up', requestTimeout + 100);

    cluster.calls.length = 0;
    cluster.elect('http://m2:1');
    const second = track(client.getTask('a'));
    await clock.until(() => second.value !== null, 'the next call fails over', requestTimeout);
    return cluster.calls[0]?.name === 'getTask';
  };

  t.equal(await keepsLeader(8000), true);
  t.equal(await keepsLeader(2000), false);
});

t.test('no sign of overload: a read that is refused at once', async (t) => {
  const { clock, cluster, client } = setUp();
  await client.submit({ id: 'a', run });
  cluster.intercept = ({ name }) => (name === 'getTask' ? refusal('overloaded') : null);
  const read = track(client.getTask('a'));
  await settle();
  cluster.intercept = () => null;
  await clock.until(() => read.done, 'the read is repeated', 2000);

  cluster.kill('http://m1:1');
  cluster.elect('http://m2:1');
  const submit = track(client.submit({ run }));
  await clock.advance(50);

  t.ok(submit.value, 'the client fails over without a pause');
});

t.test('no sign of overload: a single slow follower', async (t) => {
  const isBusyWith = async (...slow: string[]): Promise<boolean> => {
    const clock = new ManualClock();
    const cluster = new FakeCluster(clock);
    const port = cluster.port();
    const call: typeof port.call = async (address, name, input, options) => {
      if (slow.includes(address)) await new Promise<void>((resolve) => clock.after(900, resolve));
      return port.call(address, name, input, options);
    };
    const managers = new Managers({
      addresses: cluster.addresses,
      transport: { ...port, call },
      clock,
      random: seededRandom(1),
    });

    void managers.check();
    await clock.advance(1000);
    return managers.isBusy;
  };

  t.equal(await isBusyWith('http://m2:1'), false);
  t.equal(await isBusyWith('http://m2:1', 'http://m3:1'), true, 'two slow followers are a sign');
  t.equal(await isBusyWith('http://m1:1'), true, 'and so is a slow leader');
});
