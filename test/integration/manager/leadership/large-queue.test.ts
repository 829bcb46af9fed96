/**
 * When the state is nearly full, its last tenth is kept from a queue that holds over half of it.
 */
import { createTestCluster } from '../../../../src/testing/index.ts';
import t from '../../../support/exact-tap.ts';
import { ServiceCluster } from '../../../support/services/service-cluster.ts';

t.test('a queue without a worker does not stop the schedule of another', async (t) => {
  const cluster = await ServiceCluster.open([]);
  await cluster.elapse(1000);
  const limit = { type: 'updateSettings', settings: { maxStateBytes: 1 << 20 } } as const;
  await cluster.sim.wait(cluster.sim.leader.replica.propose([limit], 1));
  const task = { run: { type: 'handler', name: 'report' } };
  await cluster.call('upsertSchedule', { body: { id: 's', every: '1s', overlap: 'allow', task } });

  // A queue is named after its handler. These 1.5 MB are more than the queue `orphan` may hold.
  const run = { type: 'handler', name: 'orphan', input: 'x'.repeat(1500) };
  await cluster.call('submitTasks', { body: Array.from({ length: 1000 }, () => ({ run })) });
  await t.rejects(cluster.call('submitTask', { body: { run } }), {
    code: 'stateFull',
    message: /queue orphan would hold over half/,
  });

  const countRuns = () => cluster.state.queues.byName.get('report')?.counts.pending ?? 0;
  await cluster.elapse(500);
  const before = countRuns();
  await cluster.elapse(10_000);
  t.equal(countRuns() - before, 10);

  t.match(
    (await cluster.call('getAlerts', {})).alerts.map(({ text }) => text).join(),
    /The state takes .* When the limit is reached, submits are rejected/,
  );
});

t.test('workflows that begin in another queue cannot take the last tenth either', async (t) => {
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

  // Another queue still has room, so this does not throw.
  await client.submit('mail', null);
});
