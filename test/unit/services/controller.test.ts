import { applyBatch } from '../../../src/cluster/commands/apply.js';
import type { Command } from '../../../src/model/command.js';
import { nodeId, revision } from '../../../src/model/ids.js';
import type { Service } from '../../../src/model/service.js';
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.js';
import { planService } from '../../../src/scheduler/services/reconcile.js';
import t from '../../exact-tap.js';
import { slow } from '../../slow.js';
import { succeeded } from '../manager/helpers.js';
import { type FakeWorker, nodesOf, ServiceCluster } from './helpers.js';

t.test("a dead node's instances start elsewhere within 12 s", async (t) => {
  const c = await ServiceCluster.open(['a', 'a', 'a']);
  t.same(nodesOf(await c.deploy('api', { replicas: 6 })), ['w1', 'w1', 'w2', 'w2', 'w3', 'w3']);
  c.kill('w3');
  const expected = 'w1,w1,w1,w2,w2,w2';
  await c.until('api', (view) => nodesOf(view).join() === expected, 12_000);
  c.sim.checkAll();
});

slow.test('1,000 healthy instances add nothing to the log', async (t) => {
  const c = await ServiceCluster.open(['a', 'a', 'b', 'b'], 250);
  t.equal((await c.deploy('api', { replicas: 1000 })).counts.healthy, 1000);
  await c.elapse(2000);
  const { commit } = c.sim.leader.replica.status();
  await c.elapse(30_000);
  t.equal(c.sim.leader.replica.status().commit, commit);
});

slow.test('a crash loop has a backoff, and a bounded history', async (t) => {
  const c = await ServiceCluster.open(['a']);
  await c.apply('api', { command: ['crash'] });
  await c.elapse(900_000);
  const gaps = c.startTimes
    .slice(1)
    .map((at, i) => Math.floor((at - (c.startTimes[i] ?? 0)) / 1000));
  t.same(gaps.slice(0, 8), [1, 2, 4, 8, 16, 32, 60, 60]);
  const { failureCount, failures, instances, rollout } = await c.get('api');
  t.ok(failureCount > 15);
  t.ok(failures.length <= 11);
  t.same([instances.length, rollout.state], [1, 'failed']);
  t.ok((await c.call('listTasks')).tasks.length <= 11);
  c.sim.checkAll();
});

t.test('an update without room says so, and goes on when there is some', async (t) => {
  const c = await ServiceCluster.open(['a'], 2);
  await c.deploy('api', { replicas: 2 });
  const body = { services: { api: { command: ['serve', '2'] } } };
  const { changes } = await c.call('apply', { body, query: { dryRun: 'true' } });
  t.match(changes, [{ fit: { fits: false, detail: /no room.*maxSurge to 0/ } }]);
  t.equal((await c.get('api')).version, 1, 'a dry run changes nothing');
  await c.call('apply', { body });
  await c.elapse(3000);
  t.match(await c.get('api'), { blocked: /no room.*maxSurge to 0/, counts: { healthy: 2 } });
  const view = await c.deploy('api', { ...body.services.api, update: { maxUnavailable: 1 } });
  t.match(view, { blocked: null, counts: { updated: 2, total: 2 } });
});

t.test('an exclusive instance ends before its replacement starts', async (t) => {
  const c = await ServiceCluster.open(['a', 'b']);
  const exclusive = { exclusive: true, leaseDuration: '5m' };
  await t.rejects(c.apply('db', { ...exclusive, update: { maxSurge: 1 } }), /update\.maxSurge/);
  await t.rejects(c.apply('db', { ...exclusive, replicas: 2 }), /replicas/);
  await c.deploy('db', exclusive);
  const params = { id: 'db' };
  await t.rejects(c.call('scaleService', { params, body: { replicas: 2 } }), /exclusive/);
  for (const change of [
    () => c.call('restartService', { params, body: {} }),
    async () => c.call('drainNode', { params: { id: nodesOf(await c.get('db'))[0] }, body: {} }),
  ]) {
    c.holdsStops = true;
    await change();
    await c.elapse(3000);
    t.same(
      (await c.get('db')).instances.map(({ state }) => state),
      ['stopping'],
    );
    c.holdsStops = false;
    await c.until('db', ({ state, counts }) => state === 'ready' && counts.total === 1);
  }
  t.equal(c.startTimes.length, 3);
});

const NO_SURGE = { update: { maxSurge: 0 } };
for (const [name, definition] of Object.entries<ServiceDefinition>({
  exclusive: { exclusive: true },
  replicated: NO_SURGE,
  global: { ...NO_SURGE, mode: 'global' },
}))
  t.test(`${name}: no surge if a pending instance is assigned while it is replaced`, async (t) => {
    const c = await ServiceCluster.open(['a']);
    await c.pauseAsRestored();
    await c.apply('api', definition);
    await c.until('api', ({ instances }) => instances.length === 1);
    // From here on, the test is the leader.
    const { state } = c;
    const apply = (...commands: Command[]) =>
      applyBatch(
        state,
        { at: state.nowMs, commands },
        revision(state.revision + 1),
        () => undefined,
      );
    apply({ type: 'restartService', id: 'api', requestId: 'r' }, { type: 'resume', queue: null });
    const service = state.services.byId.get('api') as Service;
    const context = {
      state,
      nowMs: state.nowMs,
      isConnected: () => true,
      loads: new Map(),
      outageEndedAt: 0,
      pausedAt: 0,
    };
    const change = planService(context, service) as NonNullable<ReturnType<typeof planService>>;
    const { session } = c.workers.get('w1') as FakeWorker;
    const pairs = [...state.services.instances.keys()].map((taskId) => ({
      taskId,
      nodeId: nodeId('w1'),
      session,
    }));
    apply({ type: 'assign', pairs } as never);
    apply({ type: 'reconcileService', id: 'api', revision: service.revision, change });
    t.same(
      [...state.tasks.values()].map((task) => task.status.state),
      ['assigned'],
    );
  });

t.test('a drain starts the replacement before it stops an instance', async (t) => {
  const c = await ServiceCluster.open(['a', 'a']);
  await c.deploy('api', { replicas: 2, update: { maxUnavailable: 1 } });
  await c.call('drainNode', { params: { id: 'w1' }, body: {} });
  let fewest = 2;
  await c.until('api', (view) => {
    fewest = Math.min(fewest, view.counts.healthy);
    return nodesOf(view).join() === 'w2,w2';
  });
  t.equal(fewest, 2);
});

t.test('a global service follows the matching nodes', async (t) => {
  const c = await ServiceCluster.open(['a', 'a', 'b']);
  const constraints = [{ label: 'zone', operator: 'in' as const, values: ['a'] }];
  t.same(nodesOf(await c.deploy('logs', { mode: 'global', constraints })), ['w1', 'w2']);
  await c.join('w4', 'a');
  await c.call('drainNode', { params: { id: 'w1' }, body: {} });
  await c.until('logs', (view) => nodesOf(view).join() === 'w2,w4');
  const view = await c.deploy('logs', { mode: 'global', constraints, command: ['serve', '2'] });
  t.same([nodesOf(view), view.counts.updated], [['w2', 'w4'], 2]);
});

t.test('spreadBy evens out zones, also after an update and a scale-down', async (t) => {
  const c = await ServiceCluster.open(['a', 'a', 'a', 'b']);
  const inB = async (definition: ServiceDefinition) => {
    await c.deploy('api', { spreadBy: 'zone', ...definition });
    const view = await c.until('api', ({ counts }) => counts.total === counts.desired);
    return nodesOf(view).filter((id) => id === 'w4').length;
  };
  t.equal(await inB({ replicas: 6 }), 3);
  t.equal(await inB({ replicas: 6, command: ['serve', '2'] }), 3);
  t.equal(await inB({ replicas: 2, command: ['serve', '2'] }), 1);
});

t.test('a backlog of small tasks does not starve a large instance', async (t) => {
  const c = await ServiceCluster.open(['a'], 4);
  const body = Array.from({ length: 200 }, () => ({
    run: { type: 'handler', name: 'work' },
    priority: 1000,
  }));
  await c.call('submitTasks', { body });
  await c.elapse(500);
  await c.apply('api', { resources: { slots: 3 } });
  const worker = c.workers.get('w1') as FakeWorker;
  let ended = 0;
  for (; ended < 50 && (await c.get('api')).counts.healthy === 0; ended++) {
    await c.elapse(1000);
    const task = [...worker.attempts.values()].find(({ run }) => run.type === 'handler');
    if (task === undefined) continue;
    worker.attempts.delete(task.epoch);
    await c.report(worker, [succeeded(task.taskId, task.epoch)]);
  }
  t.ok(ended <= 10, `it started after ${ended} tasks`);
});

t.test('an unhealthy instance is stopped once its replacement is available', async (t) => {
  const c = await ServiceCluster.open(['a']);
  const [first] = (await c.deploy('api', { update: { maxSurge: 2 } })).instances;
  await c.setHealth(first?.id as string, 'unhealthy');
  const { instances } = await c.until('api', ({ counts }) => counts.healthy === 1, 3000);
  t.match(instances, [{ state: 'unhealthy' }, { state: 'healthy', restarts: 1 }]);
  t.match(await c.settle('api', 1000), { counts: { total: 1 }, failureCount: 1 });
  t.equal(c.startTimes.length, 2);
});

t.test('another definition inherits nothing from a service that is being removed', async (t) => {
  const c = await ServiceCluster.open(['a']);
  await c.deploy('api', { replicas: 2 });
  c.holdsStops = true;
  await c.call('removeService', { params: { id: 'api' } });
  await c.elapse(500);
  await c.apply('api', { command: ['crash'] });
  c.holdsStops = false;
  const view = await c.until('api', ({ rollout }) => rollout.failure !== null);
  t.match(view, { version: 2, rollout: { state: 'failed' }, counts: { desired: 1 } });
});
