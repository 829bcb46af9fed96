/**
 * The rules of docs/guides/services.md, in cases where two problems occur together. A
 * "writer" is an instance with a writable mount that is not shared. The program `slow` never
 * becomes healthy, and the program `crash` exits at once.
 *
 * A ServiceCluster is a real manager with fake workers (w1, w2, ...) in virtual time. `open` starts
 * a worker in each given zone. `apply` only submits a definition, and `deploy` also waits until the
 * service is ready. `listed` returns the instances that get traffic, and `nodesOf` the nodes of the
 * healthy instances. `elapse` lets the leader work for that many milliseconds.
 */

import { waitForRollout } from '../../../src/client/services/rollout.ts';
import { changeService } from '../../../src/cluster/commands/services/change.ts';
import { checkService } from '../../../src/cluster/commands/services/services.ts';
import type { ApplyContext, NodeEntry } from '../../../src/cluster/state/state.ts';
import { type NodeId, taskId } from '../../../src/model/ids.ts';
import type { Instance, Service, ServiceVersion } from '../../../src/model/service.ts';
import type { ServiceDefinition, ServiceView } from '../../../src/protocol/schemas/services.ts';
import { planService } from '../../../src/scheduler/services/reconcile.ts';
import { systemClock } from '../../../src/shared/clock.ts';
import t from '../../support/exact-tap.ts';
import {
  type FakeWorker,
  idsOf,
  nodesOf,
  ServiceCluster,
} from '../../support/services/service-cluster.ts';

const DATA = { source: '/srv/db', target: '/data' };
const WRITER = { image: 'db', mounts: [DATA] };
const SHARED = { image: 'db', mounts: [{ ...DATA, shared: true }] };
const GLOBAL = { mode: 'global', update: { maxSurge: 0, minHealthyTime: 500 } } as const;
const inZone = (zone: string): ServiceDefinition => ({
  constraints: [{ label: 'zone', operator: 'in', values: [zone] }],
});

const isRolledBack = ({ rollout }: ServiceView): boolean => rollout.state === 'rolledBack';
const drain = (cluster: ServiceCluster, id: string) =>
  cluster.call('drainNode', { params: { id }, body: {} });
const instanceIdOn = ({ instances }: ServiceView, node: string): string =>
  instances.find(({ nodeId }) => nodeId === node)?.id as string;

for (const hasCrashed of [false, true])
  t.test(`a bad global update stops one unhealthy instance (crashed: ${hasCrashed})`, async (t) => {
    const cluster = await ServiceCluster.withWorkers(3);
    const first = idsOf(await cluster.deploy('api', GLOBAL));
    if (hasCrashed) {
      for (const id of first) await cluster.crash(id);
    }
    const ids = idsOf(await cluster.settle('api'));

    // The update arrives while all three instances are unhealthy. Two must be left to recover.
    for (const id of ids) await cluster.setHealth(id, 'unhealthy');
    await cluster.apply('api', { ...GLOBAL, command: ['slow'] });
    await cluster.elapse(1000);
    for (const id of ids) await cluster.setHealth(id, 'healthy');
    await cluster.elapse(3000);

    t.equal((await cluster.listed('api')).length, 2);
  });

t.test('several bad global updates in a row stop only one good instance', async (t) => {
  const cluster = await ServiceCluster.withWorkers(3);
  await cluster.deploy('api', GLOBAL);

  for (const name of ['2', '3', '4']) {
    await cluster.apply('api', { ...GLOBAL, command: ['slow', name] });
    await cluster.elapse(1000);
  }
  t.equal((await cluster.listed('api')).length, 2);
});

t.test('a global update completes although an unfinished update has used the surge', async (t) => {
  const cluster = await ServiceCluster.withWorkers(2);
  await cluster.deploy('api', { mode: 'global' });
  await cluster.apply('api', { mode: 'global', command: ['serve', '2'] });
  // The surge is the one extra instance that an update may run beside the two old instances.
  await cluster.until('api', ({ counts }) => counts.healthy === 3);

  t.equal((await cluster.deploy('api', { mode: 'global', command: ['serve', '3'] })).version, 3);
});

t.test('a node that has never had room does not roll a global update back', async (t) => {
  const cluster = await ServiceCluster.withWorkers(2, { slots: 2 });
  await cluster.deploy('filler', { resources: { slots: 2 } });
  await cluster.apply('api', GLOBAL);
  await cluster.elapse(2000);

  await cluster.apply('api', { ...GLOBAL, command: ['serve', '2'] });
  const view = await cluster.until('api', ({ rollout }) => rollout.state !== 'progressing');
  t.strictSame([view.version, view.rollout.state], [2, 'complete']);
});

t.test('a change of mode that fits nowhere stops nothing', async (t) => {
  for (const [before, after] of [
    [GLOBAL, { replicas: 1 }],
    [GLOBAL, { exclusive: true }],
    [{ replicas: 4 }, GLOBAL],
  ] as const) {
    const cluster = await ServiceCluster.withWorkers(2);
    const ids = idsOf(await cluster.deploy('api', before));

    await cluster.apply('api', { ...after, resources: { memory: '256GiB' } });
    await cluster.elapse(2000);
    t.strictSame(await cluster.listed('api'), ids);
  }
});

t.test('a writer stays where its mount was last used, also while that was shared', async (t) => {
  const cluster = await ServiceCluster.open(['a', 'b']);
  await cluster.deploy('db', { ...WRITER, ...inZone('a') });
  await cluster.deploy('db', { image: 'db', ...inZone('b') });
  t.strictSame(nodesOf(await cluster.deploy('db', WRITER)), ['w1'], 'nothing else has used it');

  await cluster.deploy('db', { ...SHARED, ...inZone('b') });
  t.strictSame(nodesOf(await cluster.deploy('db', WRITER)), ['w2']);
});

t.test('a failing instance keeps its node when its mount stops being shared', async (t) => {
  for (const trouble of ['unhealthy', 'restarting', 'crash']) {
    const cluster = await ServiceCluster.open(['a', 'b']);
    const [id = ''] = idsOf(await cluster.deploy('db', { ...SHARED, ...inZone('b') }));

    // The pause keeps a replacement from starting before the new definition is applied.
    await cluster.pauseAsRestored();
    if (trouble === 'crash') await cluster.crash(id);
    else await cluster.setHealth(id, trouble);
    await cluster.apply('db', { ...WRITER, update: { minHealthyTime: 500 } });
    await cluster.call('resume', { body: {} });
    t.strictSame(nodesOf(await cluster.settle('db')), ['w2'], trouble);
  }
});

t.test('an earlier read-only or unrelated mount does not bind a writer to a node', async (t) => {
  for (const mount of [
    { ...DATA, readOnly: true },
    { source: '/tmp', target: '/tmp', shared: true },
  ]) {
    const cluster = await ServiceCluster.open(['a', 'b']);
    await cluster.deploy('db', { image: 'db', mounts: [mount], ...inZone('a') });
    t.strictSame(nodesOf(await cluster.deploy('db', { ...WRITER, ...inZone('b') })), ['w2']);
  }
});

t.test('a released attempt binds a writer to its node only if it may have run', async (t) => {
  // With `rejected`, the worker declares that the instance's code never ran.
  for (const rejected of [true, false]) {
    const cluster = await ServiceCluster.withWorkers(1);
    const worker = cluster.workers.get('w1') as FakeWorker;
    // The fake worker is silenced, so that the test can answer the assignment in its place.
    cluster.kill('w1');
    await cluster.apply('db', WRITER);
    const [taskId = ''] = idsOf(
      await cluster.until('db', (view) => view.instances[0]?.nodeId === 'w1'),
    );

    const { epoch } = await cluster.call('getTask', { params: { id: taskId } });
    await cluster.report(worker, [{ taskId, epoch, state: 'released', rejected }]);
    t.strictSame(cluster.state.services.byId.get('db')?.dataNodeIds, rejected ? [] : ['w1']);
  }
});

t.test(
  'an instance that cannot be replaced does not delay the replacement of another',
  async (t) => {
    for (const trouble of ['unhealthy', 'crashed', 'lost']) {
      const cluster = await ServiceCluster.withWorkers(2);
      const update = { healthyDeadline: '2s' };
      const first = await cluster.deploy('db', { ...WRITER, replicas: 2, update });
      await cluster.crash(instanceIdOn(first, 'w1'));
      const view = await cluster.settle('db');

      // The writer on w1 is bound to a node that is lost or draining, so it cannot be replaced.
      if (trouble === 'lost') cluster.kill('w1');
      else await drain(cluster, 'w1');
      if (trouble === 'unhealthy') await cluster.setHealth(instanceIdOn(view, 'w1'), 'unhealthy');
      if (trouble === 'crashed') await cluster.crash(instanceIdOn(view, 'w1'));
      // The leader needs several seconds to declare a silent node lost.
      await cluster.elapse(trouble === 'lost' ? 12_000 : 500);

      // The writer on w2 must be replaced all the same, after its healthyDeadline of 2 s.
      await cluster.setHealth(instanceIdOn(view, 'w2'), 'unhealthy');
      await cluster.elapse(4000);
      t.strictSame(nodesOf(await cluster.get('db')), ['w2'], trouble);
    }
  },
);

t.test('a rollback does not keep the replicas for which the update had no room', async (t) => {
  for (const name of ['crash', 'serve']) {
    const cluster = await ServiceCluster.withWorkers(1, { slots: 4 });
    const ids = idsOf(await cluster.deploy('api', { replicas: 2 }));

    // Nine replicas cannot fit into four slots, so the update fails even if its program works.
    const update = { progressDeadline: '3s', minHealthyTime: 500 };
    await cluster.apply('api', { command: [name, '2'], replicas: 9, update });
    t.strictSame(idsOf(await cluster.until('api', isRolledBack)), ids);
  }
});

t.test('a rollback that lacks room ends at its deadline', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1, { slots: 2 });
  await cluster.deploy('api', { update: { progressDeadline: '3s' } });

  await cluster.apply('api', { command: ['crash'] });
  // The rollback will want three replicas, but the node has only two slots.
  await cluster.scale('api', 3);
  t.match(await cluster.until('api', isRolledBack), {
    state: 'degraded',
    counts: { available: 2 },
  });
});

t.test('a plan scans a node once, however many instances wait for a zone', async (t) => {
  const cluster = await ServiceCluster.open(['a', 'b'], 1);
  await cluster.deploy('api', { spreadBy: 'zone' });
  // Each node has one slot. The instance takes one, and this job takes the other.
  await cluster.sim.wait(cluster.sim.submit(cluster.sim.leader));
  await cluster.scale('api', 50);
  await cluster.elapse(6000);

  const { assigned } = cluster.state.nodes.get('w1' as NodeId) as NodeEntry;
  // Count how often one plan goes through the tasks of a node.
  const walks = t.capture(assigned, 'values', assigned.values);
  const { state } = cluster;
  const context = {
    state,
    nowMs: cluster.sim.leader.replica.clusterMs(),
    outageEndedAt: 0,
    pausedAt: 0,
  };

  const service = state.services.byId.get('api') as Service;
  planService({ ...context, isConnected: () => true, loads: new Map() }, service);
  t.equal(walks.calls.length, 1);
});

t.test('an instance that is restarted in place with another image is replaced', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  cluster.digest = `sha256:${'a'.repeat(64)}`;
  const [taskId] = idsOf(await cluster.deploy('api', { image: 'web' }));

  const worker = cluster.workers.get('w1') as FakeWorker;
  const [epoch] = worker.attempts.keys();
  const imageDigest = `sha256:${'b'.repeat(64)}`;
  const instance = { health: 'healthy', message: null, host: 'w1', ports: {}, imageDigest };
  await cluster.report(worker, [{ taskId, epoch, state: 'running', progress: null, instance }]);

  await cluster.elapse(500);
  t.not(idsOf(await cluster.settle('api'))[0], taskId);
});

t.test('a service without replicas has nothing to roll out, until it gets some', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const readRollout = async () => (await cluster.until('api', () => true)).rollout.state;

  await cluster.apply('api', { command: ['slow'], replicas: 0 });
  await cluster.elapse(1000);
  t.equal(await readRollout(), 'complete');

  await cluster.apply('api', { command: ['slow'], replicas: 1 });
  await cluster.elapse(1000);
  t.equal(await readRollout(), 'progressing');
});

t.test('the error of a failed first rollout mentions no earlier version', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.apply('api', {
    command: ['slow'],
    update: { progressDeadline: 5000 },
    ...inZone('b'),
  });
  const view = await cluster.until('api', ({ rollout }) => rollout.state === 'failed');

  await t.rejects(
    waitForRollout(async () => view, systemClock, {}),
    {
      message: /version 1 has failed, and the cluster keeps starting it\. /,
    },
  );
});

t.test('a service gets no new version while 64 of its versions have instances', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('api', { replicas: 1 });
  const { services } = cluster.state;
  const { id, versions } = services.byId.get('api') as Service;
  const settings = services.byId.get(id) as Service;
  const { template } = versions[0] as ServiceVersion;
  const [instance] = [...services.instancesOf(id).values()] as [Instance];
  const context = { state: cluster.state } as ApplyContext;

  const check = (changes: object) =>
    checkService(context, {
      type: 'upsertService',
      settings,
      template: { ...template, ...changes },
      tokenId: '',
    });

  // Plant an instance of each version. A changed shutdownDelay needs a new version, and null means
  // that it would be accepted.
  for (let version = 2; version <= 64; version++) {
    t.equal(check({ shutdownDelay: 7 }), null);
    services.putInstance({ ...instance, id: taskId(`old${version}`), version });
  }

  const refusal = { code: 'serviceConflict', reason: /^64 of its versions have instances/ };
  t.match(check({ shutdownDelay: 7 }), refusal);
  t.match(changeService(context, { type: 'restartService', id, requestId: 'r' }), refusal);
  t.equal(check({}), null, 'it can still be scaled');
});
