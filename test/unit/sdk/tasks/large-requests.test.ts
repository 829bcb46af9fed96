/** Requests that are larger than a task or a reason may be. */
import { createTestCluster } from '../../../../src/testing/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';

const MIB = 1 << 20;

async function start(t: Test) {
  const cluster = await createTestCluster();
  t.teardown(() => cluster.close());
  return { cluster, client: cluster.client };
}

const listUrls = (count: number): string[] =>
  Array.from({ length: count }, (_, index) => `https://example.com/${'a'.repeat(80)}/${index}`);

t.test('the inputs of an array may be as large as a workflow', async (t) => {
  const { client } = await start(t);
  const array = { inputs: listUrls(12_000) };

  await client.submit('fetch', undefined, { id: 'handlers', array });
  await client.submitMany([{ id: 'programs', run: ['curl'], array }]);
  await client.workflows.submit({ id: 'flow', tasks: [{ id: 'all', name: 'fetch', array }] });

  t.strictSame((await client.workflows.list()).map(({ id }) => id).sort(), [
    'flow',
    'flow:all',
    'handlers',
    'programs',
  ]);
});

t.test('each element of a large array gets its input', async (t) => {
  const { cluster, client } = await start(t);
  const seen: string[] = [];
  await cluster.startWorker({ handlers: { note: (text: string) => void seen.push(text) } });
  const inputs = ['a', 'b', 'c'].map((letter) => letter.repeat(MIB - 1000));

  await client.submit('note', undefined, { id: 'large', array: { inputs } });
  await cluster.advance('1m');

  t.ok(seen.sort().join() === inputs.join());
});

t.test('an array is refused if it, or one of its elements, is too large', async (t) => {
  const { client } = await start(t);

  for (const task of [{ name: 'fetch' }, { run: ['curl'] }]) {
    const submit = (inputs: string[]) =>
      client.workflows.submit({ tasks: [{ id: 'all', ...task, array: { inputs } }] });
    await t.rejects(submit(listUrls(90_000)), {
      code: 'bodyTooLarge',
      message: /an array of more than 8388608 bytes: split it/,
    });
    await t.rejects(submit(['a', 'b'.repeat(MIB)]), {
      code: 'bodyTooLarge',
      message: /has an element that is larger than 1048576 bytes/,
    });
  }

  const task = { name: 'fetch', array: { inputs: listUrls(12_000) } };
  await t.rejects(client.schedules.upsert('nightly', { every: '1d', task }), {
    code: 'bodyTooLarge',
  });
});

t.test('a reason that is too long is cut, and the cancel takes effect', async (t) => {
  const { client } = await start(t);
  for (const id of ['one', 'bulk']) await client.submit('mail', null, { id });
  // The cut falls between the two halves of a character.
  const reason = `${'x'.repeat(1022)}👋${'\n    at send (mail.js:1:1)'.repeat(200)}`;

  await client.cancel('one', { reason });
  await client.cancelTasks({ state: 'pending' }, { reason });

  for (const id of ['one', 'bulk']) {
    const { state, result } = await client.getTask(id);
    t.strictSame([state, result?.error], ['cancelled', `${'x'.repeat(1022)}…`]);
  }
});
