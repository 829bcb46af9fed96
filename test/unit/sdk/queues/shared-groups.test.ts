/** What a user sees of the groups of a shared limit. */

import { PostponeError } from '../../../../src/index.ts';
import type { QueueOptions } from '../../../../src/protocol/schemas/queues.ts';
import { createTestCluster } from '../../../../src/testing/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';

const SHARER = { limitedBy: 'shop' };

async function open(t: Test, shop: QueueOptions) {
  const tries: number[] = [];
  const hang = Promise.withResolvers<void>();
  const cluster = await createTestCluster({
    handlers: {
      quick() {},
      hang: () => hang.promise,
      throttled() {
        throw new PostponeError('1h', { group: true });
      },
      async flaky(_: undefined, { step }) {
        const send = () => {
          tries.push(cluster.now());
          throw new Error('busy');
        };
        await step('send', send, { maxAttempts: 3, backoff: { delay: 1 } });
      },
    },
  });
  t.teardown(() => {
    hang.resolve();
    return cluster.close();
  });

  const { client } = cluster;
  await client.apply({ queues: { orders: SHARER, stock: SHARER, shop } });
  const submit = async (
    queue: string,
    name: 'quick' | 'hang' | 'throttled' | 'flaky',
    group = 'acme',
  ) => (await client.submit(name, undefined, { queue, group, maxAttempts: 1 })).id;
  return { cluster, client, submit, tries };
}

t.test('a pause of a group in the shared queue holds that group in every sharer', async (t) => {
  const { cluster, client, submit } = await open(t, { concurrency: 5 });
  await client.queues.pauseGroup('shop', 'acme');
  const id = await submit('orders', 'quick');
  await client.waitFor(await submit('orders', 'quick', 'other'));
  await client.queues.resumeGroup('orders', 'acme');
  await cluster.advance('1m');

  t.match(await client.queues.get('orders'), {
    pendingReasons: { paused: 1 },
    pausedGroups: ['acme'],
    oldestDueAgeMs: 0,
    bottleneck: {
      code: 'groupPaused',
      detail: 'group "acme" is paused (in queue shop)',
      limitedBy: 'shop',
    },
  });
  t.match(await client.queues.getGroup('stock', 'acme'), {
    bottleneck: { code: 'paused', detail: 'paused in queue shop', limitedBy: 'shop' },
  });
  t.match(await client.explain(id), {
    summary: /Its group acme is paused in queue shop since/,
    unblock: [/quorate queues resume shop --group acme/],
  });

  await client.queues.resumeGroup('shop', 'acme');
  await client.waitFor(id);
});

t.test("a group's shared quota is named, and the shared queue shows its use", async (t) => {
  const rateLimit = { max: 1, per: '1h' } as const;
  const shop = { rateLimit: { max: 9, per: '1h' }, groupLimits: { acme: { rateLimit } } } as const;
  const { cluster, client, submit } = await open(t, shop);
  await client.waitFor(await submit('stock', 'quick'));
  const id = await submit('orders', 'quick');
  await cluster.advance('2m');

  t.match(await client.explain(id), {
    summary:
      /The shared limit groupLimits of queue shop holds its group acme back until.*quota of its group in queue shop is spent/,
    unblock: ['Wait, or change groupLimits with quorate queues set shop.', /spent quota/],
  });
  const bottleneck = {
    code: 'groupLimits',
    detail: 'shared limit of shop for group "acme": 1 an hour',
    limitedBy: 'shop',
  };
  t.match(await client.queues.get('shop'), {
    sharedLimit: { running: 0, quotaUsed: 1, backlog: 1 },
    sharerFigures: [
      { name: 'orders', backlog: 1, bottleneck },
      { name: 'stock', backlog: 0 },
    ],
  });
  t.match((await client.queues.getGroups('shop')).groups, [
    { name: 'acme', backlog: 1, bottleneck: { detail: 'rate limit: 1 an hour' } },
  ]);
});

t.test('the postponement of a group stays in its own queue', async (t) => {
  const { cluster, client, submit } = await open(t, { perGroup: { concurrency: 1 } });
  await submit('orders', 'throttled');
  await cluster.advance('1s');
  const ids = [await submit('orders', 'quick'), await submit('stock', 'quick')];
  await cluster.advance('1m');
  t.match(await Promise.all(ids.map((id) => client.getTask(id))), [
    { state: 'pending' },
    { state: 'succeeded' },
  ]);
});

t.test("the retries of steps count towards a group's shared rate", async (t) => {
  const { cluster, submit, tries } = await open(t, {
    perGroup: { rateLimit: { max: 4, per: '1h' } },
  });
  await submit('orders', 'flaky');
  await submit('stock', 'flaky');
  await cluster.advance('30m');
  t.equal(tries.length, 4);

  await cluster.advance('1h');
  t.equal(tries.length, 6);
});
