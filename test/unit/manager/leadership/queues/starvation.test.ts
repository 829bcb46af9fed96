/** A queue whose tasks find no room names the queue that holds the slots, and advises a limit. */
import type { TaskRequest } from '../../../../../src/protocol/schemas/task-requests.ts';
import { createTestCluster } from '../../../../../src/testing/index.ts';
import t, { type Test } from '../../../../support/exact-tap.ts';
import { VirtualCluster } from '../../../../support/manager/virtual-cluster.ts';
import { containing } from '../../../../support/pattern.ts';

/** Starts a worker with eight slots. An export takes ten minutes, and a mail takes a second. */
async function start(t: Test) {
  const cluster = await createTestCluster({ handlerWait: '1h' });
  t.teardown(() => cluster.close());
  const { client } = cluster;
  const slow = () => cluster.sleep('10m');
  const handlers = { export: slow, report: slow, mail: () => cluster.sleep('1s') };
  await cluster.startWorker({ capacity: { slots: 8, memoryMiB: 1000 }, handlers });

  return {
    cluster,
    client,
    handlers,
    async submit(name: string, count: number, options: Partial<TaskRequest> = {}) {
      for (let n = 0; n < count; n++) await client.submit(name, null, options);
      await cluster.advance('100ms');
    },
    findStarvedBy: async (name: string) => (await client.queues.get(name)).bottleneck?.starvedBy,
  };
}

t.test('the queue and its alert name the exports, and the advised limit helps', async (t) => {
  const { cluster, client, submit, findStarvedBy } = await start(t);
  await client.queues.update('mail', { weight: 1000 });
  await submit('export', 30);
  await submit('mail', 3);
  await cluster.advance('40s');

  t.same(await findStarvedBy('mail'), { queue: 'export', running: 8, advisedConcurrency: 6 });
  t.equal(await findStarvedBy('export'), undefined, 'the exports wait only for each other');
  const alerts = await client.cluster.getAlerts();
  t.match(
    alerts.find(({ subject }) => subject === 'mail'),
    {
      code: 'queueLate',
      text: /Queue export holds the slots .* quorate queues set export --concurrency 6$/,
    },
  );

  await client.queues.update('export', { concurrency: 6 });
  t.match(
    await findStarvedBy('mail'),
    { advisedConcurrency: null },
    'the limit is not advised again',
  );
  await cluster.advance('10m');
  await submit('mail', 1);
  t.match(await client.queues.get('mail'), { backlog: 0, counts: { running: 1 } });
});

t.test('a queue that has its fair share is not starved', async (t) => {
  const { client, submit, findStarvedBy } = await start(t);
  await client.queues.update('export', { weight: 3 });
  await submit('export', 6);
  await submit('report', 10);

  t.match(await client.queues.get('report'), { bottleneck: { code: 'capacity' } });
  t.equal(await findStarvedBy('report'), undefined);

  await client.queues.reset('export');
  t.match(await findStarvedBy('report'), { queue: 'export', running: 6 });
});

t.test('only the tasks that use the lacking resource count', async (t) => {
  const { submit, findStarvedBy } = await start(t);
  await submit('report', 5);
  await submit('export', 2, { resources: { memoryMiB: 500 } });
  await submit('mail', 1, { resources: { memoryMiB: 100 } });

  t.same(await findStarvedBy('mail'), { queue: 'export', running: 2, advisedConcurrency: 1 });
});

t.test('only the nodes that could run the waiting tasks count', async (t) => {
  const { cluster, handlers, submit, findStarvedBy } = await start(t);
  await submit('export', 8);
  await cluster.startWorker({ capacity: { slots: 20 }, handlers: { report: handlers.report } });
  await submit('report', 20);
  await submit('mail', 1);

  t.match(await findStarvedBy('mail'), { queue: 'export' });
});

t.test('an ordered queue that gets no slot does not blame its order', async (t) => {
  const { cluster, client, submit, findStarvedBy } = await start(t);
  await client.queues.update('mail', { ordered: true });
  await submit('export', 8);
  for (const group of ['acme', 'globex']) await submit('mail', 5, { group });
  t.match(await findStarvedBy('mail'), { queue: 'export' });

  await cluster.advance('10m');
  t.match(await client.queues.get('mail'), { bottleneck: { code: 'ordered' } }, 'with free slots');
});

t.test('the advice says what a limit would cost on other nodes', async (t) => {
  const { cluster, client, handlers, submit } = await start(t);
  await cluster.startWorker({ capacity: { slots: 20 }, handlers: { export: handlers.export } });
  await submit('export', 28);
  await submit('mail', 1);
  await cluster.advance('40s');

  const alerts = await client.cluster.getAlerts();
  t.match(
    alerts.find(({ subject }) => subject === 'mail'),
    { text: /with 8 running tasks\. That queue also runs 20 tasks elsewhere.* --concurrency 6$/ },
  );
});

t.test('a limited token learns nothing about a queue outside its scope', async (t) => {
  const sim = await VirtualCluster.open({ managers: 1, timing: { leaseMs: 600_000 } });
  await sim.wait(sim.register(sim.leader, 'n', { slots: 2 }));
  for (const id of ['a', 'b']) await sim.wait(sim.submit(sim.leader, { id, queue: 'secret' }));
  await sim.elapse(100);
  await sim.wait(sim.submit(sim.leader, { id: 'c', queue: 'mail' }));
  await sim.elapse(31_000);

  const read = async (...queues: string[]): Promise<string[]> => {
    const context = { caller: { name: 'team', role: 'read', queues } } as never;
    const view = await sim.wait(
      sim.call(sim.leader, 'getQueue', { params: { id: 'mail' } }, context),
    );
    const overview = await sim.wait(sim.call(sim.leader, 'getOverview', {}, context));
    return [JSON.stringify(view), JSON.stringify(overview.alerts)];
  };

  t.match(await read('mail', 'secret'), [containing('secret'), containing('Queue secret holds')]);
  t.notMatch((await read('mail')).join(), /secret/);
});
