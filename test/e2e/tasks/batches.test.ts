/** Batches in the `quorate` command, which has another copy of the SDK than the handlers have. */
import { fileURLToPath } from 'node:url';
import { Worker } from '../../../src/index.ts';
import { TestCluster } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

/**
 * Both handlers wait for a batch of three tasks. `countBatch` gives each task the size of its batch
 * as the result, and `throwInTimer` throws "out of place" outside its promise.
 */
const HANDLERS = new URL('./batch-handlers.ts', import.meta.url);

t.test('batches survive an uncaught error and a failover, and are sent at a stop', async (t) => {
  const cluster = await TestCluster.start(t, {
    workers: ['w1'],
    workerArgs: ['--handlers', fileURLToPath(HANDLERS)],
  });
  const { client, local } = cluster;
  const getResult = async (id: string) => (await client.waitFor(id)).result?.value;
  async function addItem(id: string): Promise<void> {
    await client.submit('countBatch', null, { id });
    await waitFor(`${id} to start`, async () => (await client.getTask(id)).attempts[0]?.startedAt);
  }

  const failures = [1, 2, 3].map(() => client.run('throwInTimer', null, { maxAttempts: 1 }));
  await Promise.all(failures.map((failure) => t.rejects(failure, { message: /out of place/ })));

  await addItem('a');
  await cluster.killLeader();
  for (const id of ['b', 'c']) await client.submit('countBatch', null, { id });
  t.equal(await getResult('a'), 3, 'the open batch has filled up under the next leader');

  await addItem('d');
  const worker = local.workers.get('w1');
  if (worker?.pid === undefined) throw new Error('the worker is not running');
  process.kill(worker.pid, 'SIGTERM');
  await local.stopsItself(worker);
  t.equal(await getResult('d'), 1, 'the stopping worker has sent its open batch');
});

t.test('a worker refuses to run a batched handler in threads', async (t) => {
  const worker = new Worker({ managers: ['http://127.0.0.1:1'], handlers: HANDLERS, threads: 2 });
  t.teardown(() => worker.close());
  await t.rejects(worker.handlers, {
    message: /'countBatch', whose batches cannot form in threads/,
  });
});
