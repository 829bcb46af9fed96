/** How a client follows a whole job, with real handlers in virtual time. */

import type { HandlerContext, Handlers } from '../../../../src/protocol/handlers.ts';
import { createTestCluster } from '../../../../src/testing/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';

const HANDLERS = {
  album: (inputs: string[], { runChildren }: HandlerContext) =>
    runChildren(
      'photos',
      inputs.map((input) => ({ name: 'photo', input, maxAttempts: 1, allowFailure: true })),
    ),
  photo: async (input: string, { waitForSignal }: HandlerContext) => {
    if (input === 'slow') await waitForSignal('go');
    if (input.startsWith('bad')) throw new Error(`cannot read ${input}`);
  },
  fail: (message: string) => {
    throw new Error(message);
  },
} as unknown as Handlers;

async function open(t: Test) {
  const cluster = await createTestCluster();
  t.teardown(() => cluster.close());
  await cluster.startWorker({ handlers: HANDLERS });
  return { cluster, client: cluster.client };
}

t.test('a waiting parent counts its children, and a child names its parent', async (t) => {
  const { cluster, client } = await open(t);
  await client.submit('album', ['good', 'bad', 'slow'], { id: 'album' });
  await cluster.advance('1s');

  const subtasks = { total: 3, ended: 2, failed: 1 };
  t.same((await client.getTask('album')).subtasks, subtasks);
  t.match(await client.listTasks({ handler: 'album' }), [{ subtasks }]);
  t.match((await client.explain('album')).summary, /Children: 2 of 3 ended, 1 failed\.$/);

  const children = await client.listTasks({ handler: 'photo' });
  t.same(
    children.map(({ parentId }) => parentId),
    ['album', 'album', 'album'],
  );

  t.match(await client.workflows.list(), [{ parentId: 'album' }]);
  t.same(await client.workflows.list({ omitChildren: true }), []);

  await client.signal(children[0]?.id as string, 'go');
  await cluster.advance('1s');
  const { state, subtasks: after } = await client.getTask('album');
  t.same([state, after], ['succeeded', undefined]);
  t.same(await client.workflows.list({ omitChildren: true }), [], 'nor when it has finished');
});

t.test('an array has the same counts, and lists its unfinished and failed tasks', async (t) => {
  const { cluster, client } = await open(t);
  const inputs = ['good', 'slow', `bad ${'x'.repeat(5000)}`];
  const run = { type: 'handler', name: 'photo' } as const;
  await client.submit({ id: 'a', run, array: { inputs }, maxAttempts: 1 });
  await cluster.advance('1s');

  t.same((await client.getTask('a')).subtasks, { total: 3, ended: 2, failed: 1 });
  const state = 'unfinished';
  t.match(await client.workflows.list({ state, omitChildren: true }), [{ id: 'a' }]);
  t.match(await client.workflows.listTasks('a', { state }), [{ id: 'a:1' }]);
  t.match(await client.workflows.listTasks('a', { state: 'failed' }), [
    { id: 'a:2', inputPreview: `"bad ${'x'.repeat(195)}` },
  ]);

  await client.cancel('a');
  await cluster.advance('1s');
  t.same((await client.getTask('a')).subtasks, { total: 3, ended: 3, failed: 1 });
  t.same(await client.workflows.list({ state }), []);
});

t.test('any filter is counted by state', async (t) => {
  const { cluster, client } = await open(t);
  for (const input of ['good', 'good', 'bad', 'slow'])
    await client.submit('photo', input, { labels: { import: '7' }, maxAttempts: 1 });
  await client.submit('photo', 'good', { labels: { import: '8' } });
  await cluster.advance('1s');

  const label = 'import=7';
  t.same(await client.countTasks({ label }), {
    total: 4,
    counts: { pending: 1, assigned: 0, running: 0, succeeded: 2, failed: 1, cancelled: 0 },
  });
  for (const state of ['unfinished', 'suspended', 'failed'] as const)
    t.equal((await client.countTasks({ label, state })).total, 1, state);
  t.equal((await client.countTasks({ text: 'cannot read' })).total, 1);
  t.equal((await client.countTasks()).total, 5);
  await t.rejects(client.countTasks({ label: 'import' }), { code: 'invalidRequest' });
});

t.test('an error group shows up to three different messages', async (t) => {
  const { cluster, client } = await open(t);
  const messages = [
    'SMTP 421 try later',
    'SMTP 550 mailbox is full',
    ...[1, 2, 3, 4].map((user) => `SMTP 550 no user ${user}`),
  ];
  for (const message of messages) {
    await client.submit('fail', message, { maxAttempts: 1 });
    await cluster.advance('1s');
  }

  t.match((await client.getErrorGroups()).groups, [
    {
      status: 550,
      samples: ['SMTP 550 no user 4', 'SMTP 550 mailbox is full', 'SMTP 550 no user 3'].map(
        (text) => new RegExp(`${text}$`),
      ),
    },
    { status: 421, samples: [/try later$/] },
  ]);
});

t.test('the estimate of the end leaves out the idle time before the backlog', async (t) => {
  const { cluster, client } = await open(t);
  await client.queues.update('photo', { rateLimit: { max: 15, per: '1m', burst: 1 } });
  await client.submit('photo', 'good');
  await cluster.advance('4m');
  t.equal((await client.queues.get('photo')).estimate, undefined);

  await client.submitMany(Array.from({ length: 60 }, () => ({ name: 'photo', input: 'good' })));
  await cluster.advance('1m');
  const { estimate, recent } = await client.queues.get('photo');
  const { perMinute = 0, remainingMs = 0 } = estimate ?? {};
  t.ok(Math.abs(perMinute - 15) < 1.5, `${perMinute} a minute`);
  t.ok(Math.abs(remainingMs - 180_000) < 20_000, `${remainingMs} ms`);
  t.ok((recent?.perMinute ?? 0) < 5, 'the throughput keeps its window');

  await client.queues.pause('photo');
  t.equal((await client.queues.get('photo')).estimate, undefined, 'a paused queue has no end');
});
