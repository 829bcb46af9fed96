/**
 * Steps in a handler's thread, against real managers. The handlers are in step-handlers.ts, and
 * test/unit/sdk/steps/steps.test.ts tests the rules of steps.
 */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { QuorateClient } from '../../../../src/client/index.ts';
import type { Handler } from '../../../../src/index.ts';
import { silentLogger } from '../../../../src/shared/logger.ts';
import { StoppedError, Worker } from '../../../../src/worker/index.ts';
import t from '../../../support/exact-tap.ts';
import { InProcessCluster } from '../../../support/manager/in-process-cluster.ts';
import { take } from '../../../support/sdk/stream-events.ts';
import { isQuick } from '../../../support/slow.ts';
import { waitFor } from '../../../support/wait.ts';

t.setTimeout(300_000);

t.test('steps in a thread outlast a failover, and store no secret', async (t) => {
  const cluster = await InProcessCluster.open(t, 3);
  const managers = [1, 2, 3].map((id) => cluster.addressOf(id));
  const secrets = join(cluster.root, 'secrets');
  mkdirSync(secrets, { mode: 0o700 });
  writeFileSync(join(secrets, 'KEY'), 'a-long-secret-value', { mode: 0o600 });
  const handlers = new URL('./step-handlers.ts', import.meta.url);
  const options = { managers, handlers, threads: 1, secrets, dataDir: null, logger: silentLogger };
  const worker = cluster.closing(new Worker({ nodeId: 'w', ...options }));
  await worker.start();
  const client = cluster.closing(new QuorateClient({ managers, requestTimeout: '2m' }));

  // `continues` stores its epoch in a step and in the checkpoint `last`, runs a child that returns
  // 7, and waits for a signal. The leader stops during that wait.
  const { id } = await client.submit('continues', null);
  let checkpoints: Awaited<ReturnType<typeof client.listCheckpoints>> = [];
  const isWaiting = async (): Promise<boolean> => {
    checkpoints = await client.listCheckpoints(id);
    return checkpoints.some(({ kind }) => kind === 'wait');
  };
  await waitFor('the wait', isWaiting, () => JSON.stringify(checkpoints));

  await cluster.stop(await cluster.leads());
  await client.signal(id, 'go', 'now');
  const { result, epoch } = await client.waitFor(id);
  t.strictSame(result?.value, [checkpoints[0]?.value, 7, 'now']);
  t.match(
    (await client.listCheckpoints(id)).find(({ kind }) => kind === 'value'),
    { name: 'last', value: epoch },
  );

  // `leaks` puts the secret into a step's value, a name, a child's input or an error. Of the error,
  // it returns the message, the first line of the stack, and a property.
  for (const how of ['step', 'name', 'child'])
    await t.rejects(client.run('leaks', how, { secrets: ['KEY'] }), { code: 'secretInResult' });
  const copy = await client.run('leaks', 'error', { id: 'caught', secrets: ['KEY'] });
  t.strictSame(copy, ['***', 'Error: ***', ['***']]);
  t.match(await client.listCheckpoints('caught'), [{ kind: 'failure', error: 'Error: ***' }]);

  // `listens` waits for a signal inside a step.
  const listener = await client.submit('listens', null);
  const hasBegun = async () => (await client.getTask(listener.id)).progress !== null;
  await waitFor('the body', hasBegun, () => 'no progress');
  await client.signal(listener.id, 'stop', 'heard');
  t.equal(
    (await client.waitFor(listener.id)).result?.value,
    'heard',
    'a wait ends while a step runs',
  );

  // `races` waits for a short timer, or for a signal that never comes.
  t.equal(await client.run('races', null), 'timer', 'a suspension that came too early is ended');

  // The step of `hangs` never ends. The handler returns the code of the step's error.
  const limits = { timeout: '3s', stopTimeout: '2s', maxAttempts: 1 };
  if (!isQuick)
    t.equal(await client.run('hangs', null, limits), 'timedOut', 'its thread had to be ended');

  // The step of `retries` fails once, and its backoff is longer than the timeout. With the input
  // true, the handler also blocks its thread for ever during the backoff.
  await client.queues.upsert('retries', { rateLimit: { max: 10, per: '1s' } });
  for (const outcome of ['succeeded', 'timedOut']) {
    const backoff = { delay: '4s', jitter: 0 };
    const options = { timeout: '3s', stopTimeout: 100, backoff };
    const task = await client.submit('retries', outcome === 'timedOut', options);
    const { attempts } = await client.waitFor(task.id);
    t.equal(attempts[0]?.outcome, outcome, 'the timeout is paused, but only during the backoff');
  }

  // `large` stores 4 MiB in a step, sleeps, and returns their length.
  t.equal(await client.run('large', null), 4 << 20, 'the largest value is stored and read back');

  const last = await client.submit('retries', false);
  const hasFailed = async () => (await client.listCheckpoints(last.id)).length > 0;
  await waitFor('the backoff', hasFailed, () => 'no entry');
  await worker.close({ timeout: '1m' });
  t.equal((await client.getTask(last.id)).state, 'succeeded', 'a close waits for a retry');
});

t.test('irreversible steps in a thread run alone, before and after a failover', async (t) => {
  const cluster = await InProcessCluster.open(t, 3);
  const managers = [1, 2, 3].map((id) => cluster.addressOf(id));
  const handlers = new URL('./step-handlers.ts', import.meta.url);
  const options = { managers, handlers, threads: 1, dataDir: null, logger: silentLogger };
  await cluster.closing(new Worker({ nodeId: 'w', ...options })).start();
  const client = cluster.closing(new QuorateClient({ managers, requestTimeout: '2m' }));

  const file = join(cluster.root, 'effects');
  const { id } = await client.submit('order', file);
  const isWaiting = async () =>
    (await client.listCheckpoints(id)).some(({ kind }) => kind === 'wait');
  await waitFor('the wait for the signal', isWaiting);
  await cluster.stop(await cluster.leads());
  await client.signal(id, 'packed', null);

  const { state, undo } = await client.waitFor(id);
  t.same(
    [state, undo, readFileSync(file, 'utf8')],
    ['failed', undefined, 'visa -visa amex fee ship '],
  );
});

t.test('a thread of a closing worker leaves the last retry to another worker', async (t) => {
  const cluster = await InProcessCluster.open(t, 1);
  const options = { managers: [cluster.addressOf(1)], dataDir: null, logger: silentLogger };
  const handlers = new URL('./step-handlers.ts', import.meta.url);
  const old = cluster.closing(new Worker({ nodeId: 'old', handlers, threads: 1, ...options }));
  await old.start();
  const client = cluster.closing(new QuorateClient({ managers: options.managers }));

  // The first try of `lastRetry` fails once this file exists. The handler writes any error that it
  // catches into the file.
  const file = join(cluster.root, 'fail');
  const { id } = await client.submit('lastRetry', file, { maxAttempts: 2, backoff: { delay: 10 } });
  await waitFor('the first try', async () => (await client.getTask(id)).progress !== null);

  const closed = old.close({ timeout: '1h' });
  writeFileSync(file, '');
  await closed;

  const lastRetry: Handler = (_, { step }) =>
    step('call', ({ attempt }) => `try ${attempt} elsewhere`);
  await cluster.closing(new Worker({ nodeId: 'new', handlers: { lastRetry }, ...options })).start();
  t.equal((await client.waitFor(id)).result?.value, 'try 2 elsewhere');
  t.equal(readFileSync(file, 'utf8'), '', 'nothing was thrown into the handler');
});

t.test(
  'instanceof works between the copies of the package in a worker and its handlers',
  async (t) => {
    // The query makes Node.js load the module a second time.
    const url = new URL('../../../../src/worker/executors/errors.ts?copy', import.meta.url);
    const copy = await import(url.href);
    const stopped = new StoppedError('cancelled', 'cancelled');

    t.not(copy.StoppedError, StoppedError);
    t.strictSame(
      [copy.StoppedError, class extends StoppedError {}, copy.SkipError].map(
        (errorClass) => stopped instanceof errorClass,
      ),
      [true, false, false],
    );
  },
);

t.test('a stream from a thread outlasts a failover, and carries no secret', async (t) => {
  const cluster = await InProcessCluster.open(t, 3);
  const managers = [1, 2, 3].map((id) => cluster.addressOf(id));
  const secrets = join(cluster.root, 'secrets');
  mkdirSync(secrets, { mode: 0o700 });
  writeFileSync(join(secrets, 'KEY'), 'a-long-secret-value', { mode: 0o600 });
  const handlers = new URL('./step-handlers.ts', import.meta.url);
  const options = { managers, handlers, threads: 1, secrets, dataDir: null, logger: silentLogger };
  await cluster.closing(new Worker({ nodeId: 'w', ...options })).start();
  const client = cluster.closing(new QuorateClient({ managers, requestTimeout: '2m' }));

  // The step `count` emits 0, 1, 2, ... until the signal. The next step tries to emit the secret.
  // `take` reads that many events as text, or all of them.
  const { id } = await client.submit('streams', null, { secrets: ['KEY'] });
  const reader = client.stream(id);
  const first = await take(reader, 20);
  const rest = take(reader);
  await cluster.stop(await cluster.leads());
  await client.signal(id, 'stop');

  const events = [...first, ...(await rest)];
  t.same(await take(client.stream(id)), events);
  t.equal(events.pop(), 'end failed');
  t.same(
    events,
    events.map((_, index) => `count: ${index}`),
  );
  t.match((await client.getTask(id)).result?.error, /cannot emit this chunk: .* secret KEY/);
});
