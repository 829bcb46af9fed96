/** What an operator sees of tasks that keep failing, with real handlers in virtual time. */

import type { TaskFilter } from '../../../../src/client/task-calls.ts';
import type { Handlers } from '../../../../src/protocol/handlers.ts';
import { createTestCluster } from '../../../../src/testing/index.ts';
import { PostponeError } from '../../../../src/worker/executors/errors.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { slow } from '../../../support/slow.ts';

/** The options of docs/guides/frameworks.md#webhooks. */
const DELIVERY = { timeout: '30s', maxAttempts: 10, backoff: { delay: '10s', maxDelay: '1h' } };

async function open(t: Test, handlers: Handlers, { slots = 16 } = {}) {
  const cluster = await createTestCluster();
  t.teardown(() => cluster.close());
  await cluster.startWorker({ handlers, capacity: { slots } });
  const { client } = cluster;

  const findAlert = async () =>
    (await client.cluster.getAlerts()).find(({ code }) => code === 'queueFailing');
  return {
    cluster,
    client,
    findAlert,
    /** Submits `count` deliveries, numbered from `from`, with one group for each receiver. */
    send: (count: number, from = 0, receivers = 10) =>
      Promise.all(
        Array.from({ length: count }, (_, index) =>
          client.submit('deliver', from + index, {
            ...DELIVERY,
            group: `host-${(from + index) % receivers}`,
          }),
        ),
      ),
    listIds: async (filter: TaskFilter) =>
      (await client.listTasks(filter)).map(({ id }) => id).sort(),
    /** One character for each half minute: `!` if the alert is there at its end, else `.`. */
    async watch(minutes: number, before: (round: number) => unknown = () => {}): Promise<string> {
      let seen = '';
      for (let round = 0; round < 2 * minutes; round++) {
        await before(round);
        await cluster.advance('30s');
        seen += (await findAlert()) === undefined ? '.' : '!';
      }
      return seen;
    },
  };
}

t.test('when every receiver is down, the alert lasts from the outage to the repair', async (t) => {
  let isDown = false;
  const deliver = () => {
    if (isDown) throw new Error('the receiver responded with 503');
  };
  const { client, send, watch, findAlert, listIds } = await open(t, { deliver });

  await send(100);
  t.equal(await watch(0.5), '.');

  isDown = true;
  await send(30);
  // The alert appears after at most two quiet minutes, and stays.
  t.match(await watch(3), /^\.{0,4}!+$/, 'despite the successes just before');
  t.match(await findAlert(), {
    subject: 'deliver',
    about: 'failures?queue=deliver',
    text: /30 tasks are waiting for a retry/,
  });

  t.match(await client.queues.get('deliver'), {
    retrying: 30,
    delayed: 0,
    pendingReasons: { backoff: 30 },
    recent: { failureRate: 0 },
  });

  // The 30 errors form one group, whose fingerprint finds their tasks.
  const { groups } = await client.getErrorGroups({ state: 'retrying' });
  t.match(groups, [{ what: 'deliver', count: 30, sample: /responded with 503/ }]);
  const fingerprint = groups[0]?.fingerprint as string;
  t.equal((await listIds({ state: 'retrying', fingerprint })).length, 30);
  t.same(await listIds({ state: 'retrying', fingerprint: '0'.repeat(12) }), []);
  t.equal((await client.getErrorGroups()).count, 0, 'none has failed for good');

  t.match(await watch(18), /^!+$/, 'also between rounds of attempts that are ten minutes apart');

  isDown = false;
  // New deliveries succeed, which ends the alert within a minute.
  t.match(await watch(1, () => send(5)), /\.$/);
  t.match(await watch(4), /^\.+$/, 'although old tasks still wait out their backoffs');
});

slow.test('the alert stays quiet while most tasks get through', async (t) => {
  type Deliver = (index: number, attempt: number, hang: () => Promise<void>) => unknown;
  const fail = (): never => {
    throw new Error('down');
  };
  const cases: Record<string, Deliver> = {
    'a fifth of the first attempts fail': (index, attempt) =>
      index % 5 === 0 && attempt === 1 && fail(),
    'one receiver in ten is dead': (index) => index % 10 === 9 && fail(),
    'one receiver in ten hangs': (index, _, hang) => index % 10 === 9 && hang().then(fail),
  };

  for (const [name, act] of Object.entries(cases))
    for (const isBurst of [true, false]) {
      const opened = await open(t, {
        deliver: (index, { attempt }): unknown =>
          act(index as number, attempt, () => opened.cluster.sleep('20s')),
      });
      const { send, watch } = opened;
      const seen = await watch(7, (round) =>
        isBurst ? round === 0 && send(120) : send(10, 10 * round),
      );
      t.match(seen, /^\.+$/, `${name}, ${isBurst ? 'in one burst' : 'in steady traffic'}`);
      await opened.cluster.close();
    }
});

t.test('failed tries of steps count, although their tasks keep running', async (t) => {
  let isDown = true;
  const { cluster, client, watch, listIds } = await open(
    t,
    {
      async order(_, { step }) {
        for (const name of 'abcde') await step(name, () => 1);
        await step('charge', () => {
          if (isDown) throw new Error('the payment API has responded with 503');
        });
      },
    },
    { slots: 2 },
  );

  const order = (id: string) => client.submit('order', null, { id, maxAttempts: 20 });
  await order('first');
  await cluster.advance('5s');
  t.match(await client.getTask('first'), {
    state: 'running',
    retrying: { step: 'charge', error: /503/ },
  });
  t.same(await listIds({ state: 'retrying' }), ['first']);
  t.match(await client.queues.get('order'), { retrying: 1, recent: { attemptFailureRate: 1 } });
  t.match((await client.getErrorGroups({ state: 'retrying' })).groups, [
    { sample: /^step charge: .*503/ },
  ]);

  // Ten more orders arrive, one each half minute, and raise the alert.
  t.match(await watch(5, (round) => order(`o${round}`)), /^\.{1,5}!+$/);

  isDown = false;
  t.match(await watch(2), /\.$/);
  t.match(await client.queues.get('order'), { retrying: 0, counts: { succeeded: 11 } });
});

t.test(
  'timeouts count, postponements do not, and the last try of a step counts once',
  async (t) => {
    let tries = 0;
    const postpone = (): never => {
      throw new PostponeError('1h');
    };
    const { cluster, client, listIds } = await open(t, {
      postponed: postpone,
      // A step that runs alone would postpone the whole attempt.
      postponedStep: (_, { step, sleep }) =>
        Promise.all([sleep('nap', '1d'), step('call', postpone)]),
      failedThenPostponed: (_, { step, sleep }) =>
        Promise.all([
          sleep('nap', '1d'),
          step('call', () => {
            if (++tries === 1) throw new Error('once');
            postpone();
          }),
        ]),
      slow: (): Promise<void> => cluster.sleep('2s').then(() => Promise.reject(new Error('late'))),
      lastTry: (_, { step }) => step('call', () => Promise.reject(new Error('always'))),
    });

    const submit = (id: string, options = {}) =>
      client.submit(id, null, { id, queue: 'q', ...options });
    for (const id of ['postponed', 'postponedStep', 'failedThenPostponed', 'lastTry'])
      await submit(id);
    await submit('slow', { timeout: '1s', backoff: { delay: '1h' } });
    await client.submit('slow', null, { id: 'later', queue: 'q', delay: '1d' });
    await cluster.advance('1m');

    t.match(await client.getTask('slow'), { attempts: [{ outcome: 'timedOut' }] });
    // The failures are one try of failedThenPostponed, three of lastTry, and the timeout of slow.
    t.match(await client.queues.get('q'), {
      retrying: 1,
      delayed: 2,
      recent: { failedAttempts: 1 + 3 + 1 },
    });

    t.same(await listIds({ state: 'retrying' }), ['slow']);
    // As a state, `delayed` excludes tasks that back off after a failure.
    t.same(await listIds({ state: 'delayed' }), ['later', 'postponed']);
    t.equal((await client.getErrorGroups({ state: 'retrying', since: cluster.now() })).count, 0);

    await client.cancelTasks({ state: 'retrying' });
    t.same(await listIds({ state: 'cancelled' }), ['slow']);

    await client.queues.pause('q');
    await client.retry('lastTry');
    await client.retry('slow');
    t.same(await listIds({ state: 'retrying' }), [], 'a retry by hand starts afresh');
  },
);

t.test('a postponement is no failure, however many steps have failed beside it', async (t) => {
  const STEPS = 40;
  const tried = new Set<number>();
  const failAndThenPostpone = (index: number): never => {
    if (tried.has(index)) throw new PostponeError('1h');
    tried.add(index);
    throw new Error('once');
  };
  const { cluster, client } = await open(t, {
    calls: (_, { step }) =>
      Promise.all(
        Array.from({ length: STEPS }, (_, index) =>
          step(`call-${index}`, () => failAndThenPostpone(index)),
        ),
      ),
  });

  await client.submit('calls', null);
  await cluster.advance('1m');
  t.match(await client.queues.get('calls'), { retrying: 0, recent: { failedAttempts: STEPS } });
});

t.test('a group says when no node can run its tasks', async (t) => {
  const { cluster, client } = await open(
    t,
    { hang: (): Promise<void> => cluster.sleep('1m') },
    { slots: 1 },
  );
  await client.submit('hang', null, { queue: 'q' });
  await client.submit('hang', null, { queue: 'q', group: 'waits' });
  await client.submit('unknown', null, { queue: 'q', group: 'stuck' });
  await cluster.advance('1s');

  const { groups } = await client.queues.getGroups('q');
  const causes = Object.fromEntries(groups.map(({ name, bottleneck }) => [name, bottleneck?.code]));
  t.match(causes, { stuck: 'noSuchNode', waits: 'turn' });
});
