/**
 * A new version waits for the services in `dependsOn`, and then for its `beforeRollout` task, which
 * is a migration here. That task runs until the test ends it, unless its program is `crash`.
 *
 * A ServiceCluster is a real manager with fake workers (w1, w2, ...) in virtual time. `until` and
 * `settle` wait for a condition and for readiness. `checkAll` checks the state's invariants.
 */

import { logIndex } from '../../../../raft/ids.ts';
import { waitForRollout } from '../../../../src/client/services/rollout.ts';
import { reconcile } from '../../../../src/cluster/salvage/reconcile.ts';
import { Records } from '../../../../src/cluster/salvage/records.ts';
import type { ServiceDefinition, ServiceView } from '../../../../src/protocol/schemas/services.ts';
import { systemClock } from '../../../../src/shared/clock.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import {
  callerOf,
  firstIdOf,
  idsOf,
  nodesOf,
  ServiceCluster,
} from '../../../support/services/service-cluster.ts';
import { batch } from '../../../support/storage/builders.ts';

const params = { id: 'api' };
const update = { minHealthyTime: 500, progressDeadline: 5000 };
const release = (tag: string, migration = 'migrate'): ServiceDefinition => ({
  command: ['serve', tag],
  replicas: 2,
  beforeRollout: { command: [migration] },
  update,
});

const applyAll = (cluster: ServiceCluster, services: Record<string, ServiceDefinition>) =>
  cluster.call('apply', { body: { services }, query: { source: '/a.yaml' } });

/** The running attempts that are not instances, each with its node. */
const listMigrations = (cluster: ServiceCluster) =>
  [...cluster.workers.values()].flatMap(({ id: nodeId, attempts }) =>
    [...attempts.values()].filter((each) => !each.instance).map((each) => ({ ...each, nodeId })),
  );

const versionsOf = ({ instances }: ServiceView): number[] => instances.map((each) => each.version);

/** Rejects with the error that a user who waits for this rollout would get. */
const checkRollout = (view: ServiceView) =>
  waitForRollout(async () => view, systemClock, { timeout: 0 });

/** Waits until the `beforeRollout` task of api runs, and returns its id. */
async function untilMigrating(cluster: ServiceCluster): Promise<string> {
  const view = await cluster.until('api', ({ blocked }) => /its .* is running/.test(blocked ?? ''));
  return view.beforeRolloutTaskId as string;
}

async function passMigration(cluster: ServiceCluster): Promise<void> {
  const migration = await untilMigrating(cluster);
  await cluster.succeed(migration);
}

/** Version 1 of the service api is complete. */
async function open(zones = ['a']): Promise<[ServiceCluster, ServiceView]> {
  const cluster = await ServiceCluster.open(zones);
  await cluster.apply('api', release('1'));
  await passMigration(cluster);
  return [cluster, await cluster.settle('api')];
}

t.test(
  'dependencies start first, then the task, then the instances, also in an update',
  async (t) => {
    const cluster = await ServiceCluster.withWorkers(1);
    // `before` has the versions of the instances that run during the migration.
    for (const [tag, before] of [
      ['1', []],
      ['2', [1, 1]],
    ] as const) {
      // The new instance of db stays `starting`. Waiting for it does not count against api's
      // deadline.
      cluster.isDependencyDown = true;
      const db = { command: ['db', tag], update: { minHealthyTime: 500 } };
      await applyAll(cluster, { api: { ...release(tag), dependsOn: ['db'] }, db });
      await cluster.elapse(2 * update.progressDeadline);
      const blocked = `version ${tag} waits for service db, which is being rolled out`;
      t.match(await cluster.get('api'), { state: 'updating', held: true, blocked });
      t.strictSame(listMigrations(cluster), []);

      cluster.isDependencyDown = false;
      await cluster.setHealth(idsOf(await cluster.get('db')).at(-1) as string, 'healthy');
      const migration = await untilMigrating(cluster);
      await cluster.elapse(2 * update.progressDeadline);
      t.strictSame(versionsOf(await cluster.get('api')), before);

      await cluster.succeed(migration);
      t.strictSame(versionsOf(await cluster.settle('api')), [Number(tag), Number(tag)]);
    }
    cluster.sim.checkAll();
  },
);

t.test('the task has the image and environment, and no ports or writable mounts', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const readOnly = { source: '/etc/shop', target: '/etc/shop', readOnly: true };
  const mounts = [{ source: '/srv', target: '/srv' }, readOnly];
  const env = { A: 'b' };
  const files = [{ target: '/a.toml', content: 'a' }];
  const fields = {
    image: 'api:1',
    env: { ...env, PORT: '${ports.a}' },
    mounts,
    files,
    ports: ['a'],
  };

  await cluster.apply('api', { ...release('1'), replicas: 1, ...fields });
  const migration = await untilMigrating(cluster);
  t.match(await cluster.call('getTask', { params: { id: migration } }), {
    kind: 'rollout',
    serviceId: 'api',
    queue: 'api',
    exclusive: true,
    timeout: 3_600_000,
    run: {
      image: 'api:1',
      command: ['migrate'],
      env,
      mounts: [{ ...mounts[0], readOnly: true }, readOnly],
    },
  });

  t.match(listMigrations(cluster), [{ config: { files } }]);
  t.strictSame(
    listMigrations(cluster).map(({ run }) => 'env' in run && run.env),
    [env],
  );

  const { definition } = await cluster.get('api');
  t.match(await cluster.apply('api', definition), { changes: [{ action: 'none' }] });
});

t.test('the task gets no writable volume', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.apply('api', { ...release('1'), replicas: 1, volumes: [{ name: 'data' }] });
  const task = await cluster.call('getTask', { params: { id: await untilMigrating(cluster) } });
  t.strictSame(task.volumes ?? [], []);
});

t.test('a failed or cancelled task touches no instance, and applying retries it', async (t) => {
  const [cluster, first] = await open();

  await cluster.apply('api', { ...release('2', 'crash'), replicas: 1 });
  const failed = await cluster.until('api', ({ rollout }) => rollout.state === 'rolledBack');
  t.match(failed.rollout.failure, { instanceId: failed.beforeRolloutTaskId, output: 'boom' });
  await t.rejects(checkRollout(failed), {
    code: 'rolloutFailed',
    message: /rolled back to version 1\. Task api:before-rollout:\d+: beforeRollout failed/,
  });

  await t.rejects(cluster.rollback('api', { version: 2 }), { message: /version 2 has not passed/ });
  await t.rejects(
    cluster.call('retryTask', { params: { id: failed.beforeRolloutTaskId }, body: {} }),
    {
      message: /beforeRollout of service api: apply that again/,
    },
  );

  await cluster.apply('api', release('2'));
  await cluster.call('cancelTask', { params: { id: await untilMigrating(cluster) }, body: {} });
  const cancelled = await cluster.until('api', ({ rollout }) => rollout.state === 'rolledBack');
  t.match(cancelled.rollout.failure, { version: 3, reason: /^beforeRollout cancelled/ });
  t.strictSame(cancelled.instances, first.instances);

  await cluster.apply('api', release('2'));
  await passMigration(cluster);
  t.strictSame(versionsOf(await cluster.settle('api')), [4, 4]);
  cluster.sim.checkAll();
});

/**
 * Deletes all task records (the keys `t/...`) from each manager's disk, and repairs the remaining
 * records as the salvage of a damaged disk does. That must report the task `lostId` as lost.
 */
async function salvageWithoutTasks(t: Test, { sim }: ServiceCluster, lostId: string) {
  const allKeys = { gte: '', lt: '~', limit: 1e9, reverse: false };
  for (const manager of sim.managers) {
    const { storagePort, state } = manager.replica;
    await sim.wait(manager.replica.flush());
    const records = new Records();
    for await (const [key, value] of storagePort.scanState(allKeys)) records.set(key, value);

    const keys = records.keys(allKeys);
    for (const key of keys) if (key.startsWith('t/')) records.set(key, null);
    t.match(reconcile(records, state.revision).losses, [{ id: lostId }]);

    const changes = [...new Set([...keys, ...records.keys(allKeys)])].map((key) => ({
      key,
      value: records.get(key) ?? null,
    }));
    const { term, configuration } = manager.replica.status();
    const applied = { index: logIndex(state.revision), term, configuration };
    await sim.wait(storagePort.write(batch({ state: changes, applied })));
  }
}

t.test('a rollout fails at once if a salvage has lost its task', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.apply('api', { ...release('1'), update: { progressDeadline: 3_600_000 } });
  const migration = await untilMigrating(cluster);
  await cluster.elapse(3000);

  await salvageWithoutTasks(t, cluster, migration);
  const { sim } = cluster;
  for (const manager of sim.managers) sim.crash(manager);
  for (const manager of sim.managers) await sim.wait(sim.boot(manager));
  await sim.elapse(4000);
  t.match((await cluster.get('api')).rollout, {
    state: 'failed',
    failure: { reason: /record was lost/ },
  });
});

t.test('a first version stays held after a failure, even if the task is deleted', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.apply('api', release('1'));
  const migration = await untilMigrating(cluster);
  await cluster.crash(migration);
  await cluster.call('deleteTask', { params: { id: migration } });

  await cluster.scale('api', 0);
  await cluster.scale('api', 2);
  await cluster.elapse(2000);
  const failed = await cluster.get('api');
  t.match(failed, { state: 'degraded', instances: [], blocked: /apply the service again/ });
  await t.rejects(checkRollout(failed), {
    message: /retry the rollout by applying the service again/,
  });

  await t.rejects(cluster.call('restartService', { params, body: {} }), {
    code: 'serviceConflict',
  });

  t.match(await cluster.apply('api', release('1')), {
    changes: [{ action: 'update', version: 1 }],
  });
  await passMigration(cluster);
  t.strictSame(versionsOf(await cluster.settle('api')), [1, 1]);
  cluster.sim.checkAll();
});

t.test('the task does not run for a restart, a rollback, a scale or a new route', async (t) => {
  const [cluster] = await open();
  await cluster.apply('api', { ...release('2'), ports: ['http'] });
  const migration = await untilMigrating(cluster);
  const routed = { ...release('2'), ports: ['http'], route: { host: 'a.example' } };
  await cluster.apply('api', routed);
  await cluster.succeed(migration);
  await cluster.settle('api');

  for (const change of [
    () => cluster.apply('api', { ...routed, route: { host: 'b.example' } }),
    () => cluster.call('restartService', { params, body: {} }),
    () => cluster.scale('api', 3),
    () => cluster.rollback('api', { version: 1 }),
  ]) {
    await change();
    t.equal((await cluster.settle('api')).beforeRolloutTaskId, migration);
  }
});

t.test('a newer version waits for the running task, whose result does not count', async (t) => {
  const [cluster, first] = await open();
  await cluster.apply('api', release('2'));
  const migration = await untilMigrating(cluster);

  await cluster.apply('api', release('3'));
  await cluster.elapse(2000);
  t.match(await cluster.get('api'), { blocked: /^version 3 waits for an earlier beforeRollout/ });
  t.match(listMigrations(cluster), [{ taskId: migration }]);

  await cluster.succeed(migration);
  const next = await untilMigrating(cluster);
  t.strictSame((await cluster.get('api')).instances, first.instances);

  await cluster.succeed(next);
  t.strictSame(versionsOf(await cluster.settle('api')), [3, 3]);
  cluster.sim.checkAll();
});

t.test(
  'after the loss of a node, old instances are replaced and the task starts again',
  async (t) => {
    const [cluster] = await open(['a', 'a']);
    await cluster.apply('api', release('2'));
    const migration = await untilMigrating(cluster);
    const lost = listMigrations(cluster)[0]?.nodeId as string;
    const other = lost === 'w1' ? 'w2' : 'w1';

    cluster.kill(lost);
    const view = await cluster.until('api', () => listMigrations(cluster).length > 0, 60_000);
    t.match(listMigrations(cluster), [{ taskId: migration, attempt: 2 }]);
    t.strictSame(nodesOf(view), [other, other]);
    t.strictSame(versionsOf(view), [1, 1]);

    await cluster.succeed(migration);
    t.strictSame(versionsOf(await cluster.settle('api')), [2, 2]);
    cluster.sim.checkAll();
  },
);

t.test('a task that cannot start fails the update at its deadline, and is cancelled', async (t) => {
  const [cluster, first] = await open();

  // The task is created while the cluster is paused, and its only node is paused before the resume.
  await cluster.pauseAsRestored();
  await cluster.apply('api', release('2'));
  await cluster.elapse(300);
  await cluster.joinWith('w1', { paused: true });
  await cluster.call('resume', { body: {} });

  const view = await cluster.until('api', ({ rollout }) => rollout.state === 'rolledBack');
  t.match(view.rollout.failure, { reason: /^no progress for 5s: .* is pending: quorate explain/ });
  t.strictSame(view.instances, first.instances);
  const task = await cluster.call('getTask', { params: { id: view.beforeRolloutTaskId } });
  t.equal(task.state, 'cancelled');
});

t.test('a removal cancels the task, and waits for its end', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.apply('api', release('1'));
  const migration = await untilMigrating(cluster);

  // The fake worker keeps the cancelled task running for now.
  cluster.holdsStops = true;
  await cluster.call('removeService', { params });
  await cluster.elapse(1000);
  t.equal((await cluster.get('api')).state, 'removing');

  cluster.holdsStops = false;
  await cluster.elapse(1000);
  await t.rejects(cluster.get('api'), { code: 'serviceNotFound' });
  t.equal((await cluster.call('getTask', { params: { id: migration } })).state, 'cancelled');
  cluster.sim.checkAll();
});

t.test('without its dependency a service runs on, and only a new version waits', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('db', {});
  const first = await cluster.deploy('api', { dependsOn: ['db'] });

  await cluster.scale('db', 0);
  await cluster.crash(firstIdOf(first));
  await cluster.settle('api');

  await cluster.apply('api', { dependsOn: ['db'], env: { A: 'b' }, update });
  await cluster.until('api', ({ blocked }) => /db, which has no healthy/.test(blocked ?? ''));

  await cluster.call('removeService', { params: { id: 'db' } });
  const { rollout } = await cluster.until('api', (view) => view.rollout.state === 'rolledBack');
  t.match(rollout.failure, { reason: /waits for service db, which does not exist$/ });
});

t.test('cycles, unknown names and the services of other teams are rejected', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.apply('db', {});
  await cluster.apply('api', { dependsOn: ['db'] });
  const code = 'invalidRequest';
  const path = (id: string) => ['services', id, 'dependsOn', 0];
  const reason = (cycle: string) => `${cycle} is a cycle: remove one dependency`;

  await t.rejects(cluster.apply('db', { dependsOn: ['api'] }), {
    code,
    path: path('db'),
    reason: reason('db -> api -> db'),
  });
  await t.rejects(cluster.apply('a', { dependsOn: ['a'] }), { code, reason: reason('a -> a') });

  await t.rejects(cluster.apply('web', { dependsOn: ['apii'] }), {
    code,
    path: path('web'),
    reason: /^there is no service apii.*did you mean "?api/i,
  });
  await t.rejects(cluster.apply('web', { dependsOn: ['api'] }, callerOf('execute', ['web'])), {
    code,
    reason: 'there is no service api: add it to the file, or apply it first',
  });

  await t.rejects(cluster.apply('web', { beforeRollout: { command: [''] } }), {
    code,
    path: ['services', 'web', 'beforeRollout', 'command', 0],
  });

  // One file may reverse a dependency, because only its result must be free of cycles.
  const command = ['serve'];
  await applyAll(cluster, { db: { command, dependsOn: ['api'] }, api: { command } });
  t.strictSame([...cluster.state.services.byId.keys()], ['db', 'api']);
});

t.test('two files cannot form a cycle at the same moment', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const apply = (id: string, other: string) => {
    const services = { [id]: { command: ['new'], dependsOn: [other], update } };
    return cluster.sim.call(cluster.sim.leader, 'apply', { body: { services } });
  };
  for (const id of ['a', 'b']) await cluster.deploy(id, {});

  await t.rejects(cluster.sim.wait(Promise.all([apply('a', 'b'), apply('b', 'a')])), {
    message: /: b -> a -> b is a cycle/,
  });
  t.equal((await cluster.settle('a')).version, 2);
});
