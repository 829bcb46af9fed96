/** What the cluster says about managers that fail: its failure tolerance, and changes of leader. */
import t from '../../../support/exact-tap.ts';
import {
  VirtualCluster,
  type VirtualClusterOptions,
  type VirtualManager,
} from '../../../support/manager/virtual-cluster.ts';
import { ServiceCluster } from '../../../support/services/service-cluster.ts';

async function open(options: VirtualClusterOptions) {
  const sim = await VirtualCluster.open(options);
  const cluster = new ServiceCluster(sim);
  /** Lets the leader notice what has happened, and returns the tolerance and its warning. */
  const read = async () => {
    await sim.elapse(3000);
    const { cluster: view, alerts } = await cluster.call('getOverview');
    return [view.failureTolerance, alerts.find(({ code }) => code === 'noFailureTolerance')?.text];
  };
  return { sim, cluster, read };
}

t.test('five managers lose their tolerance one by one, and regain it', async (t) => {
  const { sim, cluster, read } = await open({ managers: 5 });
  const [first, second] = sim.followers as [VirtualManager, VirtualManager];
  t.same(await read(), [2, undefined]);

  sim.crash(first);
  t.same(await read(), [1, undefined]);
  t.notMatch((await cluster.call('getAlerts')).alerts[0]?.text, /No further manager/);

  sim.crash(second);
  t.same(await read(), [0, undefined], 'managerSilent takes the place of the warning');
  t.match((await cluster.call('getAlerts')).alerts[0]?.text, /unreachable.*No further manager/);

  await sim.wait(sim.boot(first));
  t.same(await read(), [1, undefined]);
});

t.test('a single manager gets no warning, but two managers do', async (t) => {
  t.same(await (await open({ managers: 1 })).read(), [0, undefined]);
  t.match(await (await open({ managers: 2 })).read(), [0, /Run three or five/]);
});

t.test('a manager whose disk hangs does not count', async (t) => {
  let hungId: number | undefined;
  const { sim, read } = await open({ managers: 3, writeMs: (id) => (id === hungId ? 60_000 : 1) });
  hungId = sim.followers[0]?.id;

  await sim.wait(sim.submit(sim.leader));
  await sim.elapse(10_000);
  t.match(await read(), [0, /^2 of 3 .* will stop the cluster. Bring back or replace m\d\.$/]);
});

t.test('a failover is an event, but the first election is not', async (t) => {
  const { sim, cluster } = await open({ managers: 3 });
  await sim.elapse(3000);

  sim.crash(sim.leader);
  await sim.elapse(5000);

  const { events } = await cluster.call('listAuditEvents', { query: { action: 'becomeLeader' } });
  t.same(
    events.map(({ id }) => id),
    [sim.leader.config.name],
  );
});
