/** The pause of one group meets a failover, an unfinished upgrade and a limited token. */
import { taskId } from '../../../../../../src/model/ids.ts';
import t from '../../../../../support/exact-tap.ts';
import { VirtualCluster } from '../../../../../support/manager/virtual-cluster.ts';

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

t.test('the row of a group names a limit that is open, if the nodes have room', async (t) => {
  const sim = await VirtualCluster.open({ managers: 1, disabledControllers: ['placement'] });
  const call: typeof sim.call = (...args) => sim.wait(sim.call(...args) as never) as never;
  const describe = async (queue: string, body: object) => {
    await call(sim.leader, 'upsertQueue', { params: { id: queue }, body });
    for (const n of [1, 2, 3])
      await sim.wait(sim.submit(sim.leader, { id: `${queue}-${n}`, queue, group: 'acme' }));
    const { groups } = await call(sim.leader, 'listGroups', { params: { id: queue } });
    return groups[0]?.bottleneck?.detail;
  };
  const { session } = await sim.wait(sim.register(sim.leader, 'n', { slots: 2 }));
  await sim.wait(sim.watch(sim.leader, 'n', session));
  sim.leader.replica.leadership?.placement.scheduler.plan(0);

  const rateLimit = { max: 1, per: '1s' };
  t.equal(await describe('ses', { rateLimit }), 'the rate limit of the queue');
  t.equal(await describe('sharer', { limitedBy: 'ses' }), 'the rate limit of queue ses');
  t.equal(await describe('own', { perGroup: { rateLimit } }), 'rate limit: 1 a second');
  t.equal(await describe('loose', { concurrency: 3 }), 'waiting for its turn on a node');
});
