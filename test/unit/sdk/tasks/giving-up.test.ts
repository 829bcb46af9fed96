/** A caller of `run` who gives up cancels the task, unless somebody else has submitted it too. */
import type { ClientMiddleware } from '../../../../src/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { start } from '../../../support/sdk/step-cluster.ts';

/** Sends each submit twice, as the client does when a response is lost. */
const repeatRequest: ClientMiddleware = (task, next) => next(task).then(() => next(task));

/** A cluster without workers, so a task stays pending unless it is cancelled. */
async function open(t: Test, options: object, middleware: ClientMiddleware[] = []) {
  const { cluster, client } = await start(t);
  const caller = cluster.createClient({ middleware });

  /** Starts a `run`. Returns a function that aborts it, and resolves with the state of the task. */
  const run = async (input: unknown = null) => {
    const controller = new AbortController();
    const running = caller.run('main', input, { ...options, signal: controller.signal });
    await cluster.advance(0);

    return async () => {
      controller.abort(new Error('gave up'));
      await t.rejects(running, { message: 'gave up' });
      return (await client.listTasks()).map(({ state }) => state).join();
    };
  };
  return { client, run };
}

const SHARED_BY = {
  id: { id: 'build' },
  key: { unique: { key: 'build', onConflict: 'ignore' } },
} as const;

for (const [name, options] of Object.entries(SHARED_BY)) {
  t.test(`by ${name}: a lone caller cancels, even after a repeated request`, async (t) => {
    for (const middleware of [[], [repeatRequest]]) {
      const { run } = await open(t, options, middleware);
      const giveUp = await run();
      t.equal(await giveUp(), 'cancelled');
    }
  });

  t.test(`by ${name}: the task goes on for a later submit, until an explicit cancel`, async (t) => {
    const { client, run } = await open(t, options);
    const giveUp = await run();
    const { id } = await client.submit('main', null, options);

    t.equal(await giveUp(), 'pending');
    t.equal((await client.cancel(id)).state, 'cancelled');
  });

  t.test(`by ${name}: a caller that joins a submitted task does not cancel it`, async (t) => {
    const { client, run } = await open(t, options);
    await client.submit('main', null, options);
    const giveUp = await run();

    t.equal(await giveUp(), 'pending');
  });

  t.test(`by ${name}: two runs that share a request are two callers`, async (t) => {
    const { run } = await open(t, options, [repeatRequest]);
    for (const giveUp of await Promise.all([run(), run()])) t.equal(await giveUp(), 'pending');
  });
}

t.test('a submit joins even if it serializes the input differently', async (t) => {
  for (const text of ['short', 'long'.repeat(2000)]) {
    const { client, run } = await open(t, SHARED_BY.id);
    const giveUp = await run({ text, size: 1 });
    await client.submit('main', { size: 1, text }, SHARED_BY.id);

    t.equal(await giveUp(), 'pending');
  }
});

t.test('a submit that is rejected does not join', async (t) => {
  const { client, run } = await open(t, SHARED_BY.id);
  const giveUp = await run();
  await t.rejects(client.submit('main', 'other', SHARED_BY.id), { code: 'taskConflict' });

  t.equal(await giveUp(), 'cancelled');
});
