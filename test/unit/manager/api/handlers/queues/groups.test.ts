/** The pause of one group meets a failover, an unfinished upgrade and a limited token. */
import { taskId } from '../../../../../../src/model/ids.js';
import t from '../../../../../support/exact-tap.js';
import { VirtualCluster } from '../../../../../support/manager/virtual-cluster.js';

const ACME = { params: { id: 'export' }, body: { group: 'acme' } };

t.test('a new leader keeps the pause, and does not count the waits of the group', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  const old = sim.leader;
  await sim.wait(sim.submit(old, { id: 'held', queue: 'export', group: 'acme' }));
  await sim.wait(sim.call(old, 'pauseGroup', ACME));
  await sim.elapse(2000);

  sim.crash(old);
  await sim.until(() => sim.leading !== null, 'there is a new leader');
  await sim.wait(sim.register(sim.leader, 'n', { slots: 1 }));
  await sim.elapse(500);
  t.match(await sim.wait(sim.call(sim.leader, 'getQueue', { params: ACME.params })), {
    pausedGroups: ['acme'],
    pendingReasons: { paused: 1 },
    oldestDueAgeMs: 0,
  });

  await sim.wait(sim.call(sim.leader, 'resumeGroup', ACME));
  const getState = () => sim.leader.replica.state.tasks.get(taskId('held'))?.status.state;
  await sim.until(() => getState() === 'assigned', 'the task is assigned');
});

t.test('a limited token neither changes nor sees the paused groups of another team', async (t) => {
  const sim = await VirtualCluster.open({ managers: 1 });
  const team = (queue: string) =>
    ({ caller: { name: 'team', role: 'operate', queues: [queue] } }) as never;
  const listAlerts = async (queue: string) => {
    const { alerts } = await sim.wait(sim.call(sim.leader, 'getOverview', {}, team(queue)));
    return alerts.filter(({ code }) => code === 'queuePaused').map(({ subject }) => subject);
  };

  await sim.wait(sim.call(sim.leader, 'pauseGroup', ACME, team('export')));
  for (const route of ['pauseGroup', 'resumeGroup'] as const)
    t.equal(await sim.codeOf(sim.call(sim.leader, route, ACME, team('mail'))), 'permissionDenied');
  t.same([await listAlerts('export'), await listAlerts('mail')], [['export'], []]);
});
