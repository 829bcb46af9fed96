/** Small mistakes and questions of a new user. */

import { formatTaskDetail } from '../../../src/cli/lib/text/describe.ts';
import type { WallTime } from '../../../src/model/time.ts';
import { createTestCluster } from '../../../src/testing/index.ts';
import t, { type Test } from '../../support/exact-tap.ts';

const NOW = Date.parse('2027-01-04T00:00:00Z');

async function start(t: Test) {
  const handlers = {
    note(_: unknown) {},
    hang: (_: null, { signal }: { signal: AbortSignal }) =>
      new Promise((resolve) => signal.addEventListener('abort', () => resolve(null))),
  };
  const cluster = await createTestCluster({ now: NOW, handlers });
  t.teardown(() => cluster.close());
  return cluster;
}

t.test('a search finds JSON as it is shown, in finished and in pending tasks', async (t) => {
  const { client } = await start(t);
  const input = { userId: 17, city: 'Paris, France', tags: [1, 2] };
  await client.run('note', input, { id: 'done' });
  await client.submit('note', input, { id: 'later', delay: '1h' });
  await client.run('note', { userId: 18, city: 'Paris,France' }, { id: 'other' });

  for (const text of [
    '"userId": 17',
    'Id": 17',
    '"city": "Paris, Fr',
    JSON.stringify(input, null, 2),
  ])
    t.same((await client.listTasks({ text })).map(({ id }) => id).sort(), ['done', 'later'], text);
});

t.test('a running task says how long it has been running', async (t) => {
  const cluster = await start(t);
  const { id } = await cluster.client.submit('hang', null);
  await cluster.advance('90s');

  t.match((await cluster.client.explain(id)).summary, /^Running on node \S+ for 90 s /);
  const task = await cluster.client.getTask(id);
  t.match(formatTaskDetail(task, (NOW + 90_000) as WallTime), /^running +for 90 s, since /m);

  await cluster.client.cancel(id);
});

t.test('a schedule names the misspelt option', async (t) => {
  const { client } = await start(t);
  const upsert = (fields: object) =>
    client.schedules.upsert('s', { cron: '0 2 * * *', task: { name: 'note' }, ...fields });

  for (const name of ['timezone', 'time_zone'])
    await t.rejects(upsert({ [name]: 'Europe/Berlin' }), {
      code: 'invalidRequest',
      message: /did you mean timeZone\?/,
    });
  await t.rejects(upsert({ tz: 'Europe/Berlin' }), { message: /known: .*timeZone/ });

  await t.rejects(upsert({ overlaps: 'skip' }), { message: /did you mean overlap\?/ });
  await t.rejects(upsert({ task: { name: 'note', timeouts: '1m' } }), {
    message: /did you mean timeout\?/,
  });
});
