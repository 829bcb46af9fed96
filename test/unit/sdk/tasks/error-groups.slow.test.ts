/** Error groups through the SDK, a manager and workers. */

import { createTestCluster } from '../../../../src/testing/index.ts';
import t from '../../../support/exact-tap.ts';

function deliver({ status, to }: { status: number; to: string }): never {
  throw Object.assign(new Error(`not delivered to ${to}`), { response: { status } });
}

t.test('groups are summed over pages, filtered, listed and retried', async (t) => {
  const cluster = await createTestCluster();
  t.teardown(() => cluster.close());
  const { client } = cluster;
  for (const nodeId of ['n1', 'n2'])
    await cluster.startWorker({ nodeId, labels: { name: nodeId }, handlers: { deliver } });

  const task = (id: string, status: number, node: string, queue = 'mail') => ({
    id,
    queue,
    unique: id,
    maxAttempts: 1,
    run: { type: 'handler', name: 'deliver', input: { status, to: `${id}@example.com` } } as const,
    constraints: [{ label: 'name', operator: 'in' as const, values: [node] }],
  });

  const start = cluster.now();
  await client.submitMany([
    task('a', 401, 'n1'),
    task('b', 401, 'n1'),
    task('c', 401, 'n2', 'sms'),
  ]);
  await cluster.advance('1m');

  // The second group is too large for one page.
  await client.submitMany(Array.from({ length: 1010 }, (_, i) => task(`t${i}`, 503, 'n2')));
  await cluster.advance('1m');
  await client.waitFor('t1009');

  // The failures form one group for each status, although every message has another address.
  const { groups, ...totals } = await client.getErrorGroups();
  t.same(totals, { count: 1013, isComplete: true });
  t.match(groups, [
    { what: 'deliver', status: 503, count: 1010, frame: /deliver/, ids: { length: 10 } },
    {
      status: 401,
      count: 3,
      sample: /^Error: not delivered to \S+ \(status 401\)$/,
      stack: /\n {4}at /,
      errors: [{ status: 401, frames: { 0: { functionName: /deliver/, isUser: true } } }],
    },
  ]);
  const [large, small] = groups as [(typeof groups)[0], (typeof groups)[0]];
  t.same(large.nodes, [{ name: 'n2', count: 1010 }]);
  t.same(small.queues, [
    { name: 'mail', count: 2 },
    { name: 'sms', count: 1 },
  ]);
  t.ok(start <= small.firstSeenAt && small.lastSeenAt < large.firstSeenAt);
  t.same([small.failedAt[0], small.failedAt[2]], [small.lastSeenAt, small.firstSeenAt]);
  t.equal(large.failedAt.length, large.ids.length);
  t.match(await client.getErrorGroups({}, { maxTasks: 1 }), { isComplete: false });

  // Each filter selects a part of the small group, or nothing.
  const { fingerprint } = small;
  const counts = async (filter: Parameters<typeof client.getErrorGroups>[0]) =>
    (await client.getErrorGroups(filter)).groups.map((group) => [group.fingerprint, group.count]);
  t.same(await counts({ nodeId: 'n1' }), [[fingerprint, 2]]);
  t.same(await counts({ queue: 'sms' }), [[fingerprint, 1]]);
  t.same(await counts({ until: new Date(start + 30_000) }), [[fingerprint, 3]]);
  t.same(await counts({ fingerprint }), [[fingerprint, 3]]);
  t.same(await counts({ handler: 'other' }), []);
  await t.rejects(client.getErrorGroups({ fingerprint: 'x' }), { code: 'invalidRequest' });
  await t.rejects(client.retryTasks({ fingerprint: undefined as never }), {
    code: 'invalidRequest',
  });

  // Task `a` cannot be retried while another task holds its unique key.
  await client.cluster.pause();
  await client.submit({ ...task('holder', 401, 'n1'), unique: 'a' });
  const progress: number[] = [];
  const outcome = await client.retryTasks(
    { fingerprint, queue: 'mail' },
    { onProgress: ({ changed }) => progress.push(changed) },
  );
  t.match(outcome, {
    total: 2,
    changed: 1,
    rejected: [{ id: 'a', error: { code: 'uniqueConflict' } }],
  });
  t.same(progress, [0, 1]);
  const left = await client.listTasks({ fingerprint });
  t.same(left.map(({ id }) => id).sort(), ['a', 'c']);
});
