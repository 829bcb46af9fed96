/**
 * How the leader keeps services running: replacements, updates, drains and spreading. The workers
 * are fakes on virtual time, on which the program `crash` exits at once.
 *
 * The workers are w1, w2, ..., one for each zone given to `open`. `apply` only submits a
 * definition, and `deploy` also waits until the service is ready. `nodesOf` lists the nodes of the
 * healthy instances. While `holdsStops` is set, stopped instances do not end. `checkAll` checks the
 * state's invariants.
 */
import { applyBatch } from '../../../src/cluster/commands/apply.ts';
import type { Command } from '../../../src/model/command.ts';
import { nodeId, revision } from '../../../src/model/ids.ts';
import type { Service } from '../../../src/model/service.ts';
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import { planService } from '../../../src/scheduler/services/reconcile.ts';
import t from '../../support/exact-tap.ts';
import { succeeded } from '../../support/manager/virtual-cluster.ts';
import {
  type FakeWorker,
  nodesOf,
  ServiceCluster,
} from '../../support/services/service-cluster.ts';
import { slow } from '../../support/slow.ts';

t.test("a dead node's instances start elsewhere within 12 s", async (t) => {
  const cluster = await ServiceCluster.withWorkers(3);
  t.same(nodesOf(await cluster.deploy('api', { replicas: 6 })), [
    'w1',
    'w1',
    'w2',
    'w2',
    'w3',
    'w3',
  ]);

  cluster.kill('w3');
  const expected = 'w1,w1,w1,w2,w2,w2';
  await cluster.until('api', (view) => nodesOf(view).join() === expected, 12_000);
  cluster.sim.checkAll();
});

slow.test('1,000 healthy instances add nothing to the log', async (t) => {
  const cluster = await ServiceCluster.open(['a', 'a', 'b', 'b'], 250);
  t.equal((await cluster.deploy('api', { replicas: 1000 })).counts.healthy, 1000);
  await cluster.elapse(2000);

  const { commit } = cluster.sim.leader.replica.status();
  await cluster.elapse(30_000);
  t.equal(cluster.sim.leader.replica.status().commit, commit);
});

slow.test('a crash loop has a backoff, and a bounded history', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.apply('api', { command: ['crash'] });
  await cluster.elapse(900_000);

  // The delay doubles, up to a minute.
  const gapsInSeconds = cluster.startTimes
    .slice(1)
    .map((at, i) => Math.floor((at - (cluster.startTimes[i] ?? 0)) / 1000));
  t.same(gapsInSeconds.slice(0, 8), [1, 2, 4, 8, 16, 32, 60, 60]);

  const { failureCount, failures, instances, rollout } = await cluster.get('api');
  // Every failure is counted, but only ten are kept, beside the current instance.
  t.ok(failureCount > 15);
  t.ok(failures.length <= 11);
  t.same([instances.length, rollout.state], [1, 'failed']);
  t.ok((await cluster.call('listTasks')).tasks.length <= 11);
  cluster.sim.checkAll();
});

t.test('an update without room says so, and goes on once it may stop an instance', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1, { slots: 2 });
  await cluster.deploy('api', { replicas: 2 });

  const body = { services: { api: { command: ['serve', '2'] } } };
  const { changes } = await cluster.call('apply', { body, query: { dryRun: 'true' } });
  t.match(changes, [{ fit: { fits: false, detail: /no room.*maxSurge to 0/ } }]);
  t.equal((await cluster.get('api')).version, 1, 'a dry run changes nothing');

  await cluster.call('apply', { body });
  await cluster.elapse(3000);
  t.match(await cluster.get('api'), { blocked: /no room.*maxSurge to 0/, counts: { healthy: 2 } });

  const view = await cluster.deploy('api', { ...body.services.api, update: { maxUnavailable: 1 } });
  t.match(view, { blocked: null, counts: { updated: 2, total: 2 } });
});

t.test('an exclusive instance ends before its replacement starts', async (t) => {
  const cluster = await ServiceCluster.open(['a', 'b']);
  const exclusive = { exclusive: true, leaseDuration: '5m' };
  await t.rejects(
    cluster.apply('db', { ...exclusive, update: { maxSurge: 1 } }),
    /update\.maxSurge/,
  );
  await t.rejects(cluster.apply('db', { ...exclusive, replicas: 2 }), /replicas/);

  await cluster.deploy('db', exclusive);
  const params = { id: 'db' };
  await t.rejects(cluster.call('scaleService', { params, body: { replicas: 2 } }), /exclusive/);

  for (const change of [
    () => cluster.call('restartService', { params, body: {} }),
    async () =>
      cluster.call('drainNode', { params: { id: nodesOf(await cluster.get('db'))[0] }, body: {} }),
  ]) {
    cluster.holdsStops = true;
    await change();
    await cluster.elapse(3000);
    t.same(
      (await cluster.get('db')).instances.map(({ state }) => state),
      ['stopping'],
    );

    cluster.holdsStops = false;
    await cluster.until('db', ({ state, counts }) => state === 'ready' && counts.total === 1);
  }

  t.equal(cluster.startTimes.length, 3, 'the first start, the restart and the drain');
});

const NO_SURGE = { update: { maxSurge: 0 } };
for (const [name, definition] of Object.entries<ServiceDefinition>({
  exclusive: { exclusive: true },
  replicated: NO_SURGE,
  global: { ...NO_SURGE, mode: 'global' },
}))
  t.test(`${name}: no surge if a pending instance is assigned while it is replaced`, async (t) => {
    const cluster = await ServiceCluster.withWorkers(1);
    // The pause keeps the first instance pending.
    await cluster.pauseAsRestored();
    await cluster.apply('api', definition);
    await cluster.until('api', ({ instances }) => instances.length === 1);

    // From here on, the test acts as the leader, so that it can choose the order of commands.
    const { state } = cluster;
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

    // The pending instance is assigned after the plan was made, and before the plan is applied.
    const { session } = cluster.workers.get('w1') as FakeWorker;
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
  const cluster = await ServiceCluster.withWorkers(2);
  await cluster.deploy('api', { replicas: 2, update: { maxUnavailable: 1 } });

  await cluster.call('drainNode', { params: { id: 'w1' }, body: {} });
  let fewestHealthy = 2;
  await cluster.until('api', (view) => {
    fewestHealthy = Math.min(fewestHealthy, view.counts.healthy);
    return nodesOf(view).join() === 'w2,w2';
  });
  t.equal(fewestHealthy, 2);
});

t.test('a global service follows the matching nodes', async (t) => {
  const cluster = await ServiceCluster.open(['a', 'a', 'b']);
  const constraints = [{ label: 'zone', operator: 'in' as const, values: ['a'] }];
  t.same(nodesOf(await cluster.deploy('logs', { mode: 'global', constraints })), ['w1', 'w2']);

  await cluster.join('w4', 'a');
  await cluster.call('drainNode', { params: { id: 'w1' }, body: {} });
  await cluster.until('logs', (view) => nodesOf(view).join() === 'w2,w4');

  const view = await cluster.deploy('logs', {
    mode: 'global',
    constraints,
    command: ['serve', '2'],
  });
  t.same([nodesOf(view), view.counts.updated], [['w2', 'w4'], 2]);
});

t.test('spreadBy evens out zones, also after an update and a scale-down', async (t) => {
  const cluster = await ServiceCluster.open(['a', 'a', 'a', 'b']);
  const deployAndCountInZoneB = async (definition: ServiceDefinition) => {
    await cluster.deploy('api', { spreadBy: 'zone', ...definition });
    const view = await cluster.until('api', ({ counts }) => counts.total === counts.desired);
    return nodesOf(view).filter((id) => id === 'w4').length;
  };

  t.equal(await deployAndCountInZoneB({ replicas: 6 }), 3);
  t.equal(await deployAndCountInZoneB({ replicas: 6, command: ['serve', '2'] }), 3);
  t.equal(await deployAndCountInZoneB({ replicas: 2, command: ['serve', '2'] }), 1);
});

t.test('a backlog of small tasks does not starve a large instance', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1, { slots: 4 });
  const body = Array.from({ length: 200 }, () => ({
    run: { type: 'handler', name: 'work' },
    priority: 1000,
  }));
  await cluster.call('submitTasks', { body });
  await cluster.elapse(500);

  await cluster.apply('api', { resources: { slots: 3 } });
  const worker = cluster.workers.get('w1') as FakeWorker;
  // End one small task each second, until the instance has started.
  let ended = 0;
  for (; ended < 50 && (await cluster.get('api')).counts.healthy === 0; ended++) {
    await cluster.elapse(1000);
    const task = [...worker.attempts.values()].find(({ run }) => run.type === 'handler');
    if (task === undefined) continue;
    worker.attempts.delete(task.epoch);
    await cluster.report(worker, [succeeded(task.taskId, task.epoch)]);
  }
  t.ok(ended <= 10, `it started after ${ended} tasks`);
});

t.test('an unhealthy instance is stopped once its replacement is available', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const [first] = (await cluster.deploy('api', { update: { maxSurge: 2 } })).instances;

  await cluster.setHealth(first?.id as string, 'unhealthy');
  const { instances } = await cluster.until('api', ({ counts }) => counts.healthy === 1, 3000);
  t.match(instances, [{ state: 'unhealthy' }, { state: 'healthy', restarts: 1 }]);

  t.match(await cluster.settle('api', 1000), { counts: { total: 1 }, failureCount: 1 });
  t.equal(cluster.startTimes.length, 2);
});

t.test('another definition inherits nothing from a service that is being removed', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('api', { replicas: 2 });

  cluster.holdsStops = true;
  await cluster.call('removeService', { params: { id: 'api' } });
  await cluster.elapse(500);

  await cluster.apply('api', { command: ['crash'] });
  cluster.holdsStops = false;
  const view = await cluster.until('api', ({ rollout }) => rollout.failure !== null);
  t.match(view, { version: 2, rollout: { state: 'failed' }, counts: { desired: 1 } });
});
