/**
 * `singleNode` keeps the services, migrations, schedules and volumes of an application together.
 *
 * `ServiceCluster` has a real manager and fake workers (w1, w2, ...) in virtual time. `settle`
 * waits until all replicas of a service are available. `join(node, zone, slots)` registers a
 * worker, or registers it again. `kill` makes a worker fall silent.
 */
import type { Service } from '../../../src/model/service.ts';
import { planService } from '../../../src/scheduler/services/reconcile.ts';
import t from '../../support/exact-tap.ts';
import { nodesOf, ServiceCluster } from '../../support/services/service-cluster.ts';

const service = { command: ['serve'], update: { minHealthyTime: 0 } };
const db = { ...service, volumes: [{ name: 'data' }] };
const STATELESS = { a: service, b: { ...service, replicas: 2 } };
const run = { type: 'exec', argv: ['dump'] };

const apply = (cluster: ServiceCluster, services: object, rest: object = {}) =>
  cluster.call('apply', { body: { name: 'app', singleNode: true, services, ...rest } });

/** The nodes that run anything, once all services have settled. */
async function listBusyNodes(cluster: ServiceCluster): Promise<string[]> {
  await cluster.elapse(1000);
  for (const id of cluster.state.services.byId.keys()) await cluster.settle(id);
  return [...cluster.workers.values()].flatMap(({ id, attempts }) => (attempts.size > 0 ? id : []));
}

t.test('an application waits for a node that fits all of it, and runs there', async (t) => {
  const cluster = await ServiceCluster.withWorkers(2, { slots: 3 });
  const api = {
    ...service,
    replicas: 2,
    dependsOn: ['db'],
    beforeRollout: { command: ['migrate'] },
  };
  const schedules = {
    dump: { every: '1h', task: { run, volumes: [{ name: 'dumps' }] } },
    flow: { every: '1h', workflow: { tasks: [{ id: 'first', run }] } },
  };

  // Schedules that came with the services would not exist until the services run.
  await cluster.call('apply', { body: { name: 'app', schedules } });
  const { changes } = await apply(cluster, { db, api }, { schedules });
  t.match(changes[0]?.fit, { fits: false, detail: /^no node can run all of application app/ });

  for (const id of ['app.dump', 'app.flow'])
    await cluster.call('triggerSchedule', { params: { id }, body: {} });
  await cluster.elapse(1000);
  t.match((await cluster.get('app.db')).blocked, /^no node can run all/);

  // Five slots are enough for db, two replicas of api, and the two scheduled tasks.
  await cluster.join('w3', 'a', 5);
  await cluster.until('app.api', ({ blocked }) =>
    /beforeRollout task, which is running/.test(blocked ?? ''),
  );
  const migration = cluster.state.services.byId.get('app.api')?.beforeRolloutTaskId as string;
  t.match(await cluster.call('getTask', { params: { id: migration } }), { nodeId: 'w3' });

  await cluster.succeed(migration);
  t.same(await listBusyNodes(cluster), ['w3']);
  t.equal(cluster.workers.get('w3')?.attempts.size, 5);
});

t.test('two applications that are applied at once do not choose the same room', async (t) => {
  const cluster = await ServiceCluster.withWorkers(2, { slots: 4 });
  for (const name of ['app', 'other']) await apply(cluster, STATELESS, { name });
  t.same(await listBusyNodes(cluster), ['w1', 'w2']);
  const nodesOfA = nodesOf(await cluster.get('app.a'));
  const nodesOfB = nodesOf(await cluster.get('app.b'));
  t.equal(new Set([...nodesOfA, ...nodesOfB]).size, 1);
});

t.test(
  "an application without data moves as a whole, also after a manager's restart",
  async (t) => {
    const cluster = await ServiceCluster.withWorkers(3);
    await apply(cluster, { ...STATELESS, g: { ...service, mode: 'global' } });
    t.same(await listBusyNodes(cluster), ['w1']);

    await cluster.restartManager();
    for (const id of ['w1', 'w2', 'w3']) await cluster.join(id, 'a');

    // A move that has begun is completed, even if the drain is undone.
    await cluster.call('drainNode', { params: { id: 'w1' } });
    await cluster.elapse(150);
    await cluster.call('undrainNode', { params: { id: 'w1' } });
    t.same(await listBusyNodes(cluster), ['w2']);

    // The application also moves when its node is lost.
    await cluster.call('removeService', { params: { id: 'app.g' } });
    await cluster.elapse(1000);
    cluster.kill('w2');
    await cluster.elapse(7000);
    t.same(await listBusyNodes(cluster), ['w1']);
  },
);

t.test('singleNode gathers a running application on the node that has its data', async (t) => {
  const cluster = await ServiceCluster.withWorkers(3);
  const services = { ...STATELESS, db };
  await apply(cluster, services, { singleNode: false });
  t.equal((await listBusyNodes(cluster)).length, 3);
  const home = nodesOf(await cluster.get('app.db'));

  await t.rejects(apply(cluster, { ...services, a: { ...service, replicas: 9 } }), {
    message: /cannot run all/,
  });

  t.match((await apply(cluster, services)).changes[0], {
    fields: [{ field: 'singleNode', after: true }],
  });
  t.same(await listBusyNodes(cluster), home);

  await apply(cluster, { ...services, added: service });
  t.same(await listBusyNodes(cluster), home);

  // The data cannot leave a drained node, so the stateless services stay too.
  await cluster.call('drainNode', { params: { id: home[0] } });
  await cluster.elapse(2000);
  t.same(nodesOf(await cluster.get('app.a')), home);

  await apply(cluster, services, { singleNode: false });
  t.equal((await listBusyNodes(cluster)).length, 3);
});

t.test(
  'singleNode is refused without a name or a service, and with data on two nodes',
  async (t) => {
    const cluster = await ServiceCluster.withWorkers(2);
    await t.rejects(apply(cluster, STATELESS, { name: undefined }), {
      message: /give the file a name/,
    });
    await t.rejects(apply(cluster, {}), { message: /needs a service/ });

    const services = { db, cache: { ...service, volumes: [{ name: 'cache' }] } };
    await apply(cluster, services, { singleNode: false });
    await listBusyNodes(cluster);
    await t.rejects(apply(cluster, services), { message: /its data is on the nodes w1 and w2/ });
  },
);

t.test('a nearly full disk is the last resort', async (t) => {
  const cluster = await ServiceCluster.withWorkers(2);
  await apply(cluster, { db });

  const { state } = cluster;
  const context = { state, nowMs: state.nowMs, outageEndedAt: 0, pausedAt: 0, loads: new Map() };
  /**
   * The node that the planner chooses for the application if these nodes are short of disk space.
   */
  const choose = (...lowDiskNodes: string[]) =>
    planService(
      { ...context, isConnected: () => true, hasLowDisk: (id) => lowDiskNodes.includes(id) },
      state.services.byId.get('app.db') as Service,
    )?.applicationNodeId;
  t.same([choose(), choose('w1'), choose('w1', 'w2')], ['w1', 'w2', 'w1']);
});
