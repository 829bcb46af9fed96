/** What a user sees of queues that share a limit. */

import { PostponeError } from '../../../../src/index.ts';
import { createTestCluster } from '../../../../src/testing/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';

const SHARER = { limitedBy: 'ses' };

async function open(t: Test, ses: object) {
  const tries: number[] = [];
  const cluster = await createTestCluster({
    handlers: {
      mail() {},
      throttled() {
        throw new PostponeError('1h', { queue: true });
      },
      async flaky(_: undefined, { step }) {
        const send = () => {
          tries.push(cluster.now());
          throw new Error('busy');
        };
        await step('send', send, { maxAttempts: 3, backoff: { delay: 1 } });
      },
      async stubborn(_: undefined, { step }) {
        const send = () => {
          throw new Error('busy');
        };
        await step('send', send, { maxAttempts: 100, backoff: { delay: 1, maxDelay: 1 } });
      },
    },
  });
  t.teardown(() => cluster.close());

  const { client } = cluster;
  await client.apply({ queues: { receipts: SHARER, campaigns: SHARER, ses } });
  const submit = async (
    queue: string,
    name: 'mail' | 'throttled' | 'flaky' | 'stubborn' = 'mail',
  ) => (await client.submit(name, undefined, { queue, maxAttempts: 1 })).id;
  return { cluster, client, submit, tries };
}

t.test('a refusal names the field, in a call and in a file', async (t) => {
  const { client } = await open(t, { concurrency: 1 });
  await t.rejects(client.queues.update('news', { limitedBy: 'sse' }), {
    code: 'invalidRequest',
    path: ['limitedBy'],
    message: /queue sse has no settings/,
  });
  await t.rejects(client.apply({ queues: { news: { limitedBy: 'receipts' } } }), {
    path: ['queues', 'news', 'limitedBy'],
    message: /chain/,
  });
});

t.test('the shared limit is named, and the limiter lists its sharers', async (t) => {
  const { cluster, client, submit } = await open(t, { rateLimit: { max: 1, per: '1h' } });
  await submit('campaigns');
  await cluster.advance('2m');
  const id = await submit('receipts');

  t.same((await client.queues.get('ses')).sharers, ['campaigns', 'receipts']);
  t.match(await client.queues.get('receipts'), {
    pendingReasons: { limit: 1 },
    bottleneck: {
      code: 'rateLimit',
      limitedBy: 'ses',
      detail: /^shared rate limit of ses: 1 an hour, spent for another 58/,
    },
  });
  t.match(await client.explain(id), {
    summary: /The shared limit rateLimit of queue ses holds it back.*quota of queue ses is spent/,
    unblock: ['Wait, or change rateLimit with quorate queues set ses.', /spent quota/],
  });
});

t.test('a pause or postponement spreads from the limiter, and not to it', async (t) => {
  const { cluster, client, submit } = await open(t, { concurrency: 5 });
  await client.queues.pause('campaigns');
  await client.waitFor(await submit('receipts'));

  await client.queues.pause('ses');
  const id = await submit('receipts');
  await cluster.advance('1m');
  t.match(await client.queues.get('receipts'), {
    paused: true,
    pendingReasons: { paused: 1 },
    bottleneck: { code: 'paused', detail: 'queue ses is paused', limitedBy: 'ses' },
  });
  t.match((await client.explain(id)).unblock, [/quorate queues resume ses/]);
  await client.queues.resume('ses');
  await client.waitFor(id);

  await submit('ses', 'throttled');
  await cluster.advance('1s');
  const later = await submit('receipts');
  await cluster.advance('1m');
  t.match((await client.explain(later)).summary, /A handler has postponed queue ses until/);
  t.match((await client.queues.get('receipts')).bottleneck, {
    code: 'postponed',
    limitedBy: 'ses',
  });
  await cluster.advance('1h');
  t.equal((await client.getTask(later)).state, 'succeeded');
});

t.test('after a 429, each sharer makes one call, and waits by itself', async (t) => {
  const { cluster, client, submit } = await open(t, { rateLimit: { max: 1, per: '5s' } });
  const countCalls = async (ids: string[]) => {
    const tasks = await Promise.all(ids.map((id) => client.getTask(id)));
    return tasks.flatMap(({ attempts }) => attempts).length;
  };
  const submitThree = (queue: string) =>
    Promise.all([1, 2, 3].map(() => submit(queue, 'throttled')));

  const campaigns = await submitThree('campaigns');
  await cluster.advance('1m');
  const receipt = await submit('receipts');
  await cluster.advance('1m');
  t.equal((await client.getTask(receipt)).state, 'succeeded');

  const receipts = await submitThree('receipts');
  await cluster.advance('30m');
  t.same([await countCalls(campaigns), await countCalls(receipts)], [1, 1]);
});

t.test('the retries of steps count towards the shared rate', async (t) => {
  const { cluster, submit, tries } = await open(t, { rateLimit: { max: 1, per: '5s' } });
  await submit('receipts', 'flaky');
  await submit('campaigns', 'flaky');
  await cluster.advance('1m');

  t.equal(tries.length, 6);
  const gaps = tries.slice(1).map((at, index) => at - (tries[index] as number));
  t.ok(Math.min(...gaps) >= 4900, `${gaps}`);
});

t.test('a spent shared quota holds back the retries of steps', async (t) => {
  // A worker only paces its starts, so the managers alone enforce a quota.
  const { cluster, submit, tries } = await open(t, { rateLimit: { max: 2, per: '1h' } });
  await submit('receipts', 'flaky');
  await cluster.advance('30m');
  t.equal(tries.length, 2);

  await cluster.advance('1h');
  t.equal(tries.length, 3);
});

t.test("the retries of one queue's steps leave the weights of the others in force", async (t) => {
  const { cluster, client, submit, tries } = await open(t, { rateLimit: { max: 1, per: '1s' } });
  await client.queues.update('receipts', { weight: 3 });
  await client.queues.update('news', SHARER);
  await client.queues.pause('ses');
  for (let n = 0; n < 70; n++)
    await Promise.all([submit('receipts'), submit('campaigns'), submit('news', 'flaky')]);
  await client.queues.resume('ses');
  await cluster.advance('100s');

  const countSent = async (queue: string) => (await client.queues.get(queue)).counts.succeeded;
  const starts = [await countSent('receipts'), await countSent('campaigns'), tries.length];
  const shares = starts.map((count) => Math.round(count / 10) * 10);
  t.same(shares, [60, 20, 20], `${starts}`);
});

t.test('retries from a time without rivals hold their queue up only briefly', async (t) => {
  const { cluster, client, submit } = await open(t, { rateLimit: { max: 1, per: '1s' } });
  await submit('receipts', 'stubborn');
  await cluster.advance('3m');
  await client.queues.pause('ses');
  for (let n = 0; n < 70; n++) await submit('campaigns');
  const id = await submit('receipts');
  await client.queues.resume('ses');

  await cluster.advance('30s');
  t.equal((await client.getTask(id)).state, 'succeeded');
});
