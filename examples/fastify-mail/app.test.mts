import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createTestCluster } from 'quorate-cluster/testing';
import { createApp, createHandlers } from './app.mts';

test('each address gets one mail, and ten leave in a minute', async (t) => {
  const sent: string[] = [];
  const handlers = createHandlers(async ({ to }) => void sent.push(to));
  const cluster = await createTestCluster({ handlers });
  t.after(() => cluster.close());
  const app = await createApp(cluster.client);

  for (let n = 0; n < 50; n++)
    await app.inject({ method: 'POST', url: '/signups', body: { email: `${n % 25}@example.com` } });
  await cluster.advance('59s');
  assert.equal(sent.length, 10);
  await cluster.advance('1h');
  assert.equal(sent.length, 25);
});
