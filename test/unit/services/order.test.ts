/** A new version waits for `dependsOn`, and then for `beforeRollout`. */

import { logIndex } from '../../../raft/ids.js';
import { waitForRollout } from '../../../src/client/rollout.js';
import { reconcile } from '../../../src/cluster/salvage/reconcile.js';
import { Records } from '../../../src/cluster/salvage/records.js';
import type { ServiceDefinition, ServiceView } from '../../../src/protocol/schemas/services.js';
import { systemClock } from '../../../src/shared/clock.js';
import t from '../../exact-tap.js';
import { batch } from '../storage/helpers.js';
import { callerOf, idsOf, nodesOf, ServiceCluster } from './helpers.js';

const params = { id: 'api' };
const update = { minHealthyTime: 500, progressDeadline: 5000 };
const release = (tag: string, migration = 'migrate'): ServiceDefinition => ({
  command: ['serve', tag],
  replicas: 2,
  beforeRollout: { command: [migration] },
  update,
});
const applyAll = (c: ServiceCluster, services: Record<string, ServiceDefinition>) =>
  c.call('apply', { body: { services }, query: { source: '/a.yaml' } });
const listJobs = (c: ServiceCluster) =>
  [...c.workers.values()].flatMap(({ id: nodeId, attempts }) =>
    [...attempts.values()].filter((each) => !each.instance).map((each) => ({ ...each, nodeId })),
  );
const versionsOf = ({ instances }: ServiceView): number[] => instances.map((each) => each.version);
const wait = (view: ServiceView) => waitForRollout(async () => view, systemClock, { timeout: 0 });

async function untilMigrating(c: ServiceCluster): Promise<string> {
  const view = await c.until('api', ({ blocked }) => /its .* is running/.test(blocked ?? ''));
  return view.beforeRolloutTaskId as string;
}

/** Version 1 of the service api is complete. */
async function open(zones = ['a']): Promise<[ServiceCluster, ServiceView]> {
  const c = await ServiceCluster.open(zones);
  await c.apply('api', release('1'));
  await c.crash(await untilMigrating(c), 0);
  return [c, await c.settle('api')];
}

t.test('dependencies, then the task, then the instances; also in an update of both', async (t) => {
  const c = await ServiceCluster.open(['a']);
  for (const [tag, before] of [
    ['1', []],
    ['2', [1, 1]],
  ] as const) {
    c.isDependencyDown = true;
    const db = { command: ['db', tag], update: { minHealthyTime: 500 } };
    await applyAll(c, { api: { ...release(tag), dependsOn: ['db'] }, db });
    await c.elapse(2 * update.progressDeadline);
    const blocked = `version ${tag} waits for service db, which is being rolled out`;
    t.match(await c.get('api'), { state: 'updating', held: true, blocked });
    t.strictSame(listJobs(c), []);
    c.isDependencyDown = false;
    await c.setHealth(idsOf(await c.get('db')).at(-1) as string, 'healthy');
    const id = await untilMigrating(c);
    await c.elapse(2 * update.progressDeadline);
    t.strictSame(versionsOf(await c.get('api')), before);
    await c.crash(id, 0);
    t.strictSame(versionsOf(await c.settle('api')), [Number(tag), Number(tag)]);
  }
  c.sim.checkAll();
});

t.test('the task has the image and environment, and no ports or writable mounts', async (t) => {
  const c = await ServiceCluster.open(['a']);
  const readOnly = { source: '/etc/shop', target: '/etc/shop', readOnly: true };
  const mounts = [{ source: '/srv', target: '/srv' }, readOnly];
  const env = { A: 'b' };
  const files = [{ target: '/a.toml', content: 'a' }];
  const own = { image: 'api:1', env: { ...env, PORT: '${ports.a}' }, mounts, files, ports: ['a'] };
  await c.apply('api', { ...release('1'), replicas: 1, ...own });
  const id = await untilMigrating(c);
  t.match(await c.call('getTask', { params: { id } }), {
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
  t.match(listJobs(c), [{ config: { files } }]);
  t.strictSame(
    listJobs(c).map(({ run }) => 'env' in run && run.env),
    [env],
  );
  const { definition } = await c.get('api');
  t.match(await c.apply('api', definition), { changes: [{ action: 'none' }] });
});

t.test('the task gets no writable volume', async (t) => {
  const c = await ServiceCluster.open(['a']);
  await c.apply('api', { ...release('1'), replicas: 1, volumes: [{ name: 'data' }] });
  const task = await c.call('getTask', { params: { id: await untilMigrating(c) } });
  t.strictSame(task.volumes ?? [], []);
});

t.test('a failed or cancelled task touches no instance, and applying retries it', async (t) => {
  const [c, first] = await open();
  await c.apply('api', { ...release('2', 'crash'), replicas: 1 });
  const failed = await c.until('api', ({ rollout }) => rollout.state === 'rolledBack');
  t.match(failed.rollout.failure, { instanceId: failed.beforeRolloutTaskId, output: 'boom' });
  await t.rejects(wait(failed), {
    code: 'rolloutFailed',
    message: /rolled back to version 1\. Task api:before-rollout:\d+: beforeRollout failed/,
  });
  await t.rejects(c.rollback('api', { version: 2 }), { message: /version 2 has not passed/ });
  await t.rejects(c.call('retryTask', { params: { id: failed.beforeRolloutTaskId }, body: {} }), {
    message: /beforeRollout of service api: apply that again/,
  });

  await c.apply('api', release('2'));
  await c.call('cancelTask', { params: { id: await untilMigrating(c) }, body: {} });
  const cancelled = await c.until('api', ({ rollout }) => rollout.state === 'rolledBack');
  t.match(cancelled.rollout.failure, { version: 3, reason: /^beforeRollout cancelled/ });
  t.strictSame(cancelled.instances, first.instances);

  await c.apply('api', release('2'));
  await c.crash(await untilMigrating(c), 0);
  t.strictSame(versionsOf(await c.settle('api')), [4, 4]);
  c.sim.checkAll();
});

t.test('a rollout fails at once if a salvage has lost its task', async (t) => {
  const c = await ServiceCluster.open(['a']);
  await c.apply('api', { ...release('1'), update: { progressDeadline: 3_600_000 } });
  const id = await untilMigrating(c);
  await c.elapse(3000);
  const { sim } = c;
  const all = { gte: '', lt: '~', limit: 1e9, reverse: false };
  for (const manager of sim.managers) {
    const { storagePort, state } = manager.replica;
    await sim.wait(manager.replica.flush());
    const records = new Records();
    for await (const [key, value] of storagePort.scanState(all)) records.set(key, value);
    const keys = records.keys(all);
    for (const key of keys) if (key.startsWith('t/')) records.set(key, null);
    t.match(reconcile(records, state.revision).losses, [{ id }]);
    const changes = [...new Set([...keys, ...records.keys(all)])].map((key) => ({
      key,
      value: records.get(key) ?? null,
    }));
    const { term, configuration } = manager.replica.status();
    const applied = { index: logIndex(state.revision), term, configuration };
    await sim.wait(storagePort.write(batch({ state: changes, applied })));
  }
  for (const manager of sim.managers) sim.crash(manager);
  for (const manager of sim.managers) await sim.wait(sim.boot(manager));
  await sim.elapse(4000);
  t.match((await c.get('api')).rollout, {
    state: 'failed',
    failure: { reason: /record was lost/ },
  });
});

t.test('a first version stays held after a failure, even if the task is deleted', async (t) => {
  const c = await ServiceCluster.open(['a']);
  await c.apply('api', release('1'));
  const id = await untilMigrating(c);
  await c.crash(id);
  await c.call('deleteTask', { params: { id } });
  await c.scale('api', 0);
  await c.scale('api', 2);
  await c.elapse(2000);
  const failed = await c.get('api');
  t.match(failed, { state: 'degraded', instances: [], blocked: /apply the service again/ });
  await t.rejects(wait(failed), { message: /retry the rollout by applying the service again/ });
  await t.rejects(c.call('restartService', { params, body: {} }), { code: 'serviceConflict' });
  t.match(await c.apply('api', release('1')), { changes: [{ action: 'update', version: 1 }] });
  await c.crash(await untilMigrating(c), 0);
  t.strictSame(versionsOf(await c.settle('api')), [1, 1]);
  c.sim.checkAll();
});

t.test('it does not run for a restart, a rollback, a scale or a route', async (t) => {
  const [c] = await open();
  await c.apply('api', { ...release('2'), ports: ['http'] });
  const id = await untilMigrating(c);
  const routed = { ...release('2'), ports: ['http'], route: { host: 'a.example' } };
  await c.apply('api', routed);
  await c.crash(id, 0);
  await c.settle('api');
  for (const change of [
    () => c.apply('api', { ...routed, route: { host: 'b.example' } }),
    () => c.call('restartService', { params, body: {} }),
    () => c.scale('api', 3),
    () => c.rollback('api', { version: 1 }),
  ]) {
    await change();
    t.equal((await c.settle('api')).beforeRolloutTaskId, id);
  }
});

t.test('a newer version waits for the running task, whose result does not count', async (t) => {
  const [c, first] = await open();
  await c.apply('api', release('2'));
  const id = await untilMigrating(c);
  await c.apply('api', release('3'));
  await c.elapse(2000);
  t.match(await c.get('api'), { blocked: /^version 3 waits for an earlier beforeRollout/ });
  t.match(listJobs(c), [{ taskId: id }]);
  await c.crash(id, 0);
  const next = await untilMigrating(c);
  t.strictSame((await c.get('api')).instances, first.instances);
  await c.crash(next, 0);
  t.strictSame(versionsOf(await c.settle('api')), [3, 3]);
  c.sim.checkAll();
});

t.test('a lost node: the old version is replaced, and the task starts again', async (t) => {
  const [c] = await open(['a', 'a']);
  await c.apply('api', release('2'));
  const id = await untilMigrating(c);
  const lost = listJobs(c)[0]?.nodeId as string;
  const other = lost === 'w1' ? 'w2' : 'w1';
  c.kill(lost);
  const view = await c.until('api', () => listJobs(c).length > 0, 60_000);
  t.match(listJobs(c), [{ taskId: id, attempt: 2 }]);
  t.strictSame(nodesOf(view), [other, other]);
  t.strictSame(versionsOf(view), [1, 1]);
  await c.crash(id, 0);
  t.strictSame(versionsOf(await c.settle('api')), [2, 2]);
  c.sim.checkAll();
});

t.test('a task that cannot start fails the update at its deadline, and is cancelled', async (t) => {
  const [c, first] = await open();
  // It arrives during a pause of the cluster, and its only node is paused before that ends.
  await c.pauseAsRestored();
  await c.apply('api', release('2'));
  await c.elapse(300);
  await c.join('w1', 'a', 10, { paused: true });
  await c.call('resume', { body: {} });
  const view = await c.until('api', ({ rollout }) => rollout.state === 'rolledBack');
  t.match(view.rollout.failure, { reason: /^no progress for 5s: .* is pending: quorate explain/ });
  t.strictSame(view.instances, first.instances);
  const task = await c.call('getTask', { params: { id: view.beforeRolloutTaskId } });
  t.equal(task.state, 'cancelled');
});

t.test('a removal cancels the task, and waits for its end', async (t) => {
  const c = await ServiceCluster.open(['a']);
  await c.apply('api', release('1'));
  const id = await untilMigrating(c);
  c.holdsStops = true;
  await c.call('removeService', { params });
  await c.elapse(1000);
  t.equal((await c.get('api')).state, 'removing');
  c.holdsStops = false;
  await c.elapse(1000);
  await t.rejects(c.get('api'), { code: 'serviceNotFound' });
  t.equal((await c.call('getTask', { params: { id } })).state, 'cancelled');
  c.sim.checkAll();
});

t.test('without its dependency a service runs on, and only a new version waits', async (t) => {
  const c = await ServiceCluster.open(['a']);
  await c.deploy('db', {});
  const first = await c.deploy('api', { dependsOn: ['db'] });
  await c.scale('db', 0);
  await c.crash(idsOf(first)[0] as string);
  await c.settle('api');
  await c.apply('api', { dependsOn: ['db'], env: { A: 'b' }, update });
  await c.until('api', ({ blocked }) => /db, which has no healthy/.test(blocked ?? ''));
  await c.call('removeService', { params: { id: 'db' } });
  const { rollout } = await c.until('api', (view) => view.rollout.state === 'rolledBack');
  t.match(rollout.failure, { reason: /waits for service db, which does not exist$/ });
});

t.test('cycles, unknown names and the services of other teams are rejected', async (t) => {
  const c = await ServiceCluster.open(['a']);
  await c.apply('db', {});
  await c.apply('api', { dependsOn: ['db'] });
  const code = 'invalidRequest';
  const path = (id: string) => ['services', id, 'dependsOn', 0];
  const reason = (cycle: string) => `${cycle} is a cycle: remove one dependency`;
  await t.rejects(c.apply('db', { dependsOn: ['api'] }), {
    code,
    path: path('db'),
    reason: reason('db -> api -> db'),
  });
  await t.rejects(c.apply('a', { dependsOn: ['a'] }), { code, reason: reason('a -> a') });
  await t.rejects(c.apply('web', { dependsOn: ['apii'] }), {
    code,
    path: path('web'),
    reason: /^there is no service apii.*did you mean "?api/i,
  });
  await t.rejects(c.apply('web', { dependsOn: ['api'] }, callerOf('execute', ['web'])), {
    code,
    reason: 'there is no service api: add it to the file, or apply it first',
  });
  await t.rejects(c.apply('web', { beforeRollout: { command: [''] } }), {
    code,
    path: ['services', 'web', 'beforeRollout', 'command', 0],
  });
  const command = ['serve'];
  await applyAll(c, { db: { command, dependsOn: ['api'] }, api: { command } });
  t.strictSame([...c.state.services.byId.keys()], ['db', 'api']);
});

t.test('two files cannot form a cycle at the same moment', async (t) => {
  const c = await ServiceCluster.open(['a']);
  const apply = (id: string, other: string) => {
    const services = { [id]: { command: ['new'], dependsOn: [other], update } };
    return c.sim.call(c.sim.leader, 'apply', { body: { services } });
  };
  for (const id of ['a', 'b']) await c.deploy(id, {});
  await t.rejects(c.sim.wait(Promise.all([apply('a', 'b'), apply('b', 'a')])), {
    message: /: b -> a -> b is a cycle/,
  });
  t.equal((await c.settle('a')).version, 2);
});
