// The tests that both Jest and vitest run. `timers` is `jest` or `vi`.
const { readFile } = require('node:fs/promises');

module.exports = ({ test, expect, timers, QuorateClient, Worker, createTestCluster }) => {
  test('a test cluster under fake timers', async () => {
    timers.useFakeTimers({ now: new Date('2030-01-01') });
    let charges = 0;
    const handlers = {
      charge: ({ cents }) => ({ total: ++charges * cents }),
      read: () => readFile('/no/such/file'),
      hang: (_, { signal }) => new Promise((resolve) => signal.addEventListener('abort', resolve)),
    };
    const cluster = await createTestCluster({ handlers });
    const { client } = cluster;
    cluster.loseWorkerAfter('charge');
    await client.schedules.upsert('noon', { cron: '0 12 * * *', task: { name: 'charge', input: { cents: 5 } } });
    await client.submit('hang', null, { id: 'hang', timeout: '1h', maxAttempts: 1 });
    await cluster.advance('1d');
    timers.runAllTimers();
    expect((await client.getTask('noon:2030-01-01T12:00:00Z')).result.value).toStrictEqual({ total: 10 });
    expect((await client.listTasks({ state: 'failed' }))).toMatchObject([{ id: 'hang' }]);
    await expect(client.run('read', null, { maxAttempts: 1 })).rejects.toMatchObject({ code: 'ENOENT' });
    await cluster.close();
    timers.useRealTimers();
  }, 60_000);

  test('a real cluster', async () => {
    const managers = [process.env.QUORATE_MANAGERS];
    const token = process.env.QUORATE_WORKER_TOKEN;
    const worker = new Worker({ managers, token, handlers: { same: (input) => input } });
    await worker.start();
    const client = new QuorateClient({ managers, token: process.env.QUORATE_TOKEN });
    expect(await client.run('same', { a: [1] })).toStrictEqual({ a: [1] });
    await worker.close();
    await client.close();
  }, 60_000);
};
