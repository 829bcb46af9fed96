import { createTestCluster } from '../../../../src/testing/index.js';
import t from '../../../exact-tap.js';
import { ServiceCluster } from '../../services/helpers.js';

t.test('a queue without a worker does not stop the schedule of another', async (t) => {
  const c = await ServiceCluster.open([]);
  await c.elapse(1000);
  const limit = { type: 'updateSettings', settings: { maxStateBytes: 1 << 20 } } as const;
  await c.sim.wait(c.sim.leader.replica.propose([limit], 1));
  const task = { run: { type: 'handler', name: 'report' } };
  await c.call('upsertSchedule', { body: { id: 's', every: '1s', overlap: 'allow', task } });
  const run = { type: 'handler', name: 'orphan', input: 'x'.repeat(1500) };
  await c.call('submitTasks', { body: Array.from({ length: 1000 }, () => ({ run })) });
  await t.rejects(c.call('submitTask', { body: { run } }), {
    code: 'stateFull',
    message: /queue orphan would hold over half/,
  });
  const countRuns = () => c.state.queues.byName.get('report')?.counts.pending ?? 0;
  await c.elapse(500);
  const before = countRuns();
  await c.elapse(10_000);
  t.equal(countRuns() - before, 10);
  t.match(
    (await c.call('getAlerts', {})).alerts.map(({ text }) => text).join(),
    /Queue orphan holds over half of the limit, so new tasks for this queue are rejected/,
  );
});

t.test('workflows that begin in another queue leave the last tenth too', async (t) => {
  const cluster = await createTestCluster();
  t.teardown(() => cluster.close());
  const { client } = cluster;
  await client.cluster.updateSettings({ maxStateBytes: 1 << 20 });
  const fill = async (): Promise<void> => {
    for (let i = 0; i < 100; i++) {
      const flow = client.workflow(`w${i}`);
      const first = flow.add('download', null);
      for (let j = 0; j < 20; j++) flow.add('orphan', 'x'.repeat(1500), { dependsOn: [first] });
      await flow.submit();
    }
  };
  await t.rejects(fill(), { code: 'stateFull', message: /queue orphan would hold over half/ });
  await client.submit('mail', null);
});
