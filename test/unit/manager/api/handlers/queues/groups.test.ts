/** The pause of one group meets a failover, an unfinished upgrade and a limited token. */
import { taskId } from '../../../../../../src/model/ids.ts';
import { VERSION_11 } from '../../../../../support/cluster/replicas.ts';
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

async function shareGroups(sim: VirtualCluster): Promise<void> {
  const upsert = (id: string, body: object) =>
    sim.wait(sim.call(sim.leader, 'upsertQueue', { params: { id }, body }));
  await upsert('shop', { concurrency: 20, perGroup: { concurrency: 1 } });
  for (const queue of ['ours', 'theirs']) await upsert(queue, { limitedBy: 'shop' });
}

t.test(
  "a limited token sees nothing of another team's sharer but its use of the limit",
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 1 });
    await shareGroups(sim);
    const { session } = await sim.wait(sim.register(sim.leader, 'n', { slots: 9 }));
    await sim.wait(sim.watch(sim.leader, 'n', session));
    const tasks = [
      { id: 'theirs-1', queue: 'theirs', group: 'acme' },
      { id: 'theirs-2', queue: 'theirs', group: 'acme' },
      { id: 'theirs-3', queue: 'theirs', group: 'theirs' },
      { id: 'ours-1', queue: 'ours', group: 'acme' },
    ];
    for (const task of tasks) await sim.wait(sim.submit(sim.leader, task));
    await sim.elapse(500);

    const team = { caller: { name: 'team', role: 'read', queues: ['shop', 'ours'] } } as never;
    const read = (route: 'getQueue' | 'listGroups', id: string, caller?: never) =>
      sim.wait<unknown>(sim.call(sim.leader, route, { params: { id } }, caller));
    t.match(await read('listGroups', 'ours'), { groups: [{ runningTasks: [{ id: 'theirs-1' }] }] });

    const seen = [
      await read('getQueue', 'shop', team),
      await read('listGroups', 'shop', team),
      await read('listGroups', 'ours', team),
    ];
    t.notMatch(JSON.stringify(seen), /theirs/);
    t.match(seen, [
      { sharedLimit: { running: 2, backlog: 1 }, sharerFigures: [{ name: 'ours', backlog: 1 }] },
      { groups: [{ name: 'acme', running: 0, backlog: 1 }] },
      { groups: [{ bottleneck: { detail: 'shared concurrency limit of shop: 1 at a time' } }] },
    ]);
  },
);

t.test('an alert names the shared limits whose groups the upgrade will share', async (t) => {
  const sim = await VirtualCluster.open({ managers: 1, version: VERSION_11 });
  await shareGroups(sim);
  const listAlerts = async (queue: string) => {
    const team = { caller: { name: 'team', role: 'read', queues: [queue] } } as never;
    const { alerts } = await sim.wait(sim.call(sim.leader, 'getOverview', {}, team));
    return alerts.filter(({ code }) => code === 'sharedGroupsUpcoming').map(({ text }) => text);
  };
  t.match(await listAlerts('ours'), [/in limitedBy: shop\./]);
  t.same(await listAlerts('mail'), []);

  await sim.wait(sim.call(sim.leader, 'finishUpgrade', {}));
  await sim.elapse(2000);
  t.same(await listAlerts('ours'), []);
});
