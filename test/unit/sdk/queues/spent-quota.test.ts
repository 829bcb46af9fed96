/** What a user is told about a task behind a long rate limit. */

import type { QueueOptions } from '../../../../src/protocol/schemas/queues.ts';
import { createTestCluster } from '../../../../src/testing/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';

const QUOTA = { max: 5, per: '1h' };
const NOW = Date.parse('2027-01-04T00:00:00Z');

/** Submits ten mails, and an urgent mail after `delay`. Returns why that mail has to wait. */
async function explainUrgentMail(t: Test, settings: QueueOptions, delay: string) {
  const cluster = await createTestCluster({ now: NOW, handlers: { mail(_: number) {} } });
  t.teardown(() => cluster.close());
  const { client } = cluster;
  await client.queues.upsert('mail', settings);
  for (let to = 0; to < 10; to++) await client.submit('mail', to, { group: 'acme' });
  await cluster.advance(delay);

  const { id } = await client.submit('mail', 10, { group: 'acme', priority: 1000 });
  const { bottleneck } = await client.queues.get('mail');
  return { bottleneck, text: JSON.stringify(await client.explain(id)) };
}

t.test('a spent quota is named with its end, and with burst: 1 as the remedy', async (t) => {
  const { bottleneck, text } = await explainUrgentMail(t, { rateLimit: QUOTA }, '2m');
  t.match(text, /The quota of its queue is spent until 2027-01-04.01:00:00.*burst: 1/);
  t.match(bottleneck, { detail: /spent for another 58/, quotaSpentUntil: NOW + 3_600_000 });

  const ofGroup = await explainUrgentMail(t, { perGroup: { rateLimit: QUOTA } }, '2m');
  t.match(ofGroup.text, /The quota of its group is spent until 2027-01-04.01:00:00.*burst: 1/);
});

t.test('a limit that only paces the starts is not called spent', async (t) => {
  for (const rateLimit of [QUOTA, { ...QUOTA, burst: 1 }, { max: 1, per: '1m' }]) {
    const { bottleneck, text } = await explainUrgentMail(t, { rateLimit }, '20s');
    t.equal(bottleneck?.code, 'rateLimit');
    t.notMatch(text + JSON.stringify(bottleneck), /spent|burst/i);
  }
});
