/** How the instances of a replicated service are started, scaled and replaced. */

import { planService } from '../../../../src/scheduler/services/reconcile.ts';
import t from '../../../support/exact-tap.ts';
import {
  EXCLUSIVE,
  GLOBAL,
  MIGRATES,
  on,
  PORT,
  program,
  replicas,
  STOPS_FIRST,
  serving,
  slots,
  writer,
} from '../../../support/services/definitions.ts';
import { SECOND, StateCluster, UPDATE } from '../../../support/services/state-cluster.ts';

t.test('an update starts one instance, and stops an old one when that is available', async (t) => {
  const cluster = await serving([4], program('v1', replicas(2)));
  cluster.holdsStops = true;
  await cluster.define(program('v2'));
  cluster.elapse(UPDATE.minHealthyTime - 1);
  t.equal(cluster.instances(), 'v1@n1 v1@n1 v2@n1');
  t.same(cluster.service().servedVersions, [1]);

  cluster.elapse(1);
  t.equal(cluster.instances(), 'v1@n1 v1@n1:stopping v2@n1');
  t.same(cluster.service().servedVersions, [1, 2]);
  t.same(cluster.stopReasons, ['version 2 replaces it']);

  cluster.releaseStops();
  t.equal(cluster.instances(), 'v1@n1 v2@n1 v2@n1');
  cluster.run(1);
  t.equal(cluster.instances(), 'v2@n1 v2@n1');
  t.equal(cluster.service().rollout.state, 'complete');
});

t.test('maxSurge and maxUnavailable bound an update', async (t) => {
  const cluster = await serving([10], program('v1', replicas(4)));
  await cluster.define(program('slow', { update: { maxSurge: 2, maxUnavailable: 1 } }));
  t.equal(cluster.instances(), 'v1@n1 v1@n1 v1@n1 v2@n1:starting v2@n1:starting v2@n1:starting');
});

t.test('a stop records what apply has to check again', async (t) => {
  const cluster = await serving([4], program('v1', replicas(2)));
  await cluster.define(program('v2'));
  cluster.nowMs += SECOND;
  cluster.reconcileServices();
  const { id } = cluster.find('v1@n1').instance;
  t.match(cluster.plan(), { minHealthy: 2, start: [], isDone: false, hasServed: false });
  t.same(cluster.plan()?.stop, [
    { id, reason: 'version 2 replaces it', isHealthy: true, needsGroup: true },
  ]);
});

t.test('a pending instance is stopped only if it is still pending', async (t) => {
  const cluster = new StateCluster(1);
  await cluster.define(program('v1', replicas(2)));
  cluster.accept({ type: 'scaleService', id: 'web', replicas: 1 });
  const { id } = cluster.find('v1:pending').instance;
  t.same(cluster.plan()?.stop, [
    { id, reason: 'its service has too many instances', isPending: true },
  ]);
});

t.test('a rollout is complete only when all replicas are available', async (t) => {
  const cluster = new StateCluster(4);
  cluster.holdsStarts = true;
  await cluster.define(program('v1', replicas(2)));
  cluster.setHealth('v1@n1:starting', 'healthy');
  cluster.run(2);
  t.equal(cluster.service().rollout.state, 'progressing');

  cluster.setHealth('v1@n1:starting', 'healthy');
  cluster.run(1);
  t.equal(cluster.service().rollout.state, 'complete');
});

t.test('a rollout is not complete while a full state keeps a replica from starting', async (t) => {
  const cluster = new StateCluster(4);
  cluster.holdsStarts = true;
  await cluster.define(program('v1'));
  cluster.accept({ type: 'scaleService', id: 'web', replicas: 2 });
  cluster.fillState();

  cluster.setHealth('v1@n1:starting', 'healthy');
  cluster.run(2);
  t.equal(cluster.instances(), 'v1@n1');
  t.equal(cluster.service().rollout.state, 'progressing');
});

t.test('a version that has never had an instance does not become stable', async (t) => {
  const cluster = await serving([4], program('v1'));
  await cluster.define(program('v2', replicas(0)));
  cluster.elapse(2 * UPDATE.progressDeadline);
  t.match(cluster.service(), { stableVersion: 1, rollout: { state: 'progressing' } });
  t.equal(cluster.instances(), '');

  await cluster.define(program('v1', replicas(0)));
  t.equal(cluster.service().rollout.state, 'complete', 'the stable version needs no instance');
});

t.test('scaling down stops the instances that serve least', async (t) => {
  const cluster = await serving([1], program('v1'));
  cluster.join('n2', { slots: 1 });
  cluster.join('n3', { slots: 1 });
  cluster.scale(3);
  cluster.setHealth('v1@n2', 'starting');
  cluster.scale(4);
  t.equal(cluster.instances(), 'v1:pending v1@n1 v1@n2:starting v1@n3');

  for (const left of ['v1@n1 v1@n2:starting v1@n3', 'v1@n1 v1@n3', 'v1@n1']) {
    cluster.scale(left.split(' ').length);
    t.equal(cluster.instances(), left);
  }
});

t.test('an available instance outlasts one that has only just become healthy', async (t) => {
  const cluster = await serving([1], program('v1'));
  cluster.join('n2', { slots: 1 });
  cluster.scale(2);
  cluster.run(1);
  cluster.setHealth('v1@n1', 'starting');
  cluster.setHealth('v1@n1:starting', 'healthy');
  cluster.scale(1);
  t.equal(cluster.instances(), 'v1@n2');
});

t.test(
  'among equals, scaling down stops the newest instance of the most crowded node',
  async (t) => {
    const cluster = await serving([4], program('v1'));
    const oldest = cluster.find('v1@n1').instance.id;
    cluster.scale(2);
    cluster.run(1);
    cluster.join('n2');
    cluster.scale(3);
    cluster.run(1);
    cluster.scale(2);
    t.equal(cluster.instances(), 'v1@n1 v1@n2');
    t.equal(cluster.find('v1@n1').instance.id, oldest);
  },
);

t.test('a crashed instance is replaced after a backoff that grows', async (t) => {
  const cluster = await serving([4], program('v1'));
  for (const backoffMs of [1000, 2000]) {
    cluster.crash('v1@n1');
    cluster.elapse(backoffMs - 1);
    t.equal(cluster.instances(), 'v1@n1:failed');
    cluster.elapse(1);
    t.equal(cluster.instances(), 'v1@n1');
  }
});

t.test('a crashed replica that is no longer wanted is forgotten', async (t) => {
  const cluster = await serving([4], program('v1', replicas(2)));
  cluster.crash('v1@n1');
  cluster.scale(1);
  t.equal(cluster.instances(), 'v1@n1');
});

t.test('a removal stops all instances, and ends when they have ended', async (t) => {
  const cluster = await serving([1, 1], program('v1', replicas(2)));
  cluster.crash('v1@n2');
  cluster.holdsStops = true;
  cluster.accept({ type: 'removeService', id: 'web' });
  cluster.settle();
  t.equal(cluster.instances(), 'v1@n1:stopping');

  cluster.releaseStops();
  t.equal(cluster.state.services.byId.size, 0);
});

t.test(
  'a removal does not end while a lost instance, a migration or a preflight is left',
  async (t) => {
    const lost = await serving([1], program('v1', PORT));
    lost.lose('n1');
    const migrating = new StateCluster(4);
    await migrating.define(program('v1', MIGRATES));
    const checking = new StateCluster(4);
    checking.holdsPreflights = true;
    await checking.define(writer('v1', MIGRATES));

    for (const cluster of [lost, migrating, checking]) {
      cluster.accept({ type: 'removeService', id: 'web' });
      t.equal(cluster.plan()?.isDone, false);
      cluster.settle();
      t.equal(cluster.state.services.byId.size, 0);
    }
  },
);

t.test('a service is removed although its new version waits at the gate', async (t) => {
  const cluster = await serving([4], program('v1'));
  await cluster.define(program('v2', MIGRATES));
  cluster.accept({ type: 'removeService', id: 'web' });
  cluster.settle();
  t.equal(cluster.state.services.byId.size, 0);
});

t.test('an exclusive instance starts only when its predecessor has ended', async (t) => {
  for (const [before, after] of [
    [EXCLUSIVE, EXCLUSIVE],
    [EXCLUSIVE, replicas(2)],
    [replicas(2), { ...EXCLUSIVE, replicas: 1 }],
  ] as const) {
    const cluster = await serving([4, 4], program('v1', before));
    cluster.holdsStops = true;
    await cluster.define(program('v2', after));
    cluster.run(5);
    t.match(cluster.instances(), /^(v1@n\d:stopping ?)+$/);

    cluster.releaseStops();
    t.match(cluster.instances(), /^(v2@n\d ?)+$/);
  }
});

t.test('an update that fits on no node stops nothing, not even to scale down', async (t) => {
  const cluster = await serving([4], program('v1', replicas(3)));
  await cluster.define(program('v2', replicas(1), slots(5), { update: { maxUnavailable: 1 } }));
  cluster.run(6);
  t.equal(cluster.instances(), 'v1@n1 v1@n1 v1@n1');

  cluster.crash('v1@n1');
  cluster.elapse(999);
  t.equal(cluster.instances(), 'v1@n1 v1@n1 v1@n1:failed');
  cluster.elapse(1);
  t.equal(cluster.instances(), 'v1@n1 v1@n1 v1@n1', 'the old version replaces a crashed instance');
  cluster.scale(0);
  t.equal(cluster.instances(), '');
});

t.test('an update that only lacks room for now scales down at once', async (t) => {
  const cluster = await serving([3], program('v1', replicas(3)));
  await cluster.define(program('v2', replicas(1), slots(2)));
  cluster.run(1);
  t.equal(cluster.instances(), 'v2@n1');
});

t.test('a global service that cannot become a replicated one stays on all nodes', async (t) => {
  const cluster = await serving([1, 1], program('v1', GLOBAL));
  await cluster.define(program('v2', replicas(1), slots(2)));
  cluster.run(2);
  t.equal(cluster.instances(), 'v1@n1 v1@n2');
});

t.test('an old instance stops only if its own replacement will have room', async (t) => {
  const cluster = await serving([2, 1], program('v1', replicas(2)));
  await cluster.define(program('slow', slots(2), { update: { maxSurge: 0, maxUnavailable: 2 } }));
  cluster.run(1);
  t.equal(cluster.instances(), 'v1@n2 v2@n1:starting');
});

t.test('two old instances do not count on the same free room', async (t) => {
  const cluster = await serving([1, 1], program('v1', replicas(2)));
  cluster.join('n3', { slots: 2 });
  cluster.holdsStops = true;
  await cluster.define(program('slow', slots(2), { update: { maxSurge: 0, maxUnavailable: 2 } }));
  cluster.run(1);
  t.equal(cluster.instances(), 'v1@n1:stopping v1@n2');
  t.match(cluster.places(), /n3/);

  cluster.releaseStops();
  t.equal(cluster.instances(), 'v1@n2 v2@n3:starting');
});

t.test('a surplus instance is the one whose end makes room for the update', async (t) => {
  const cluster = await serving([1, 2], program('v1', replicas(2)));
  await cluster.define(program('v2', replicas(1), slots(2)));
  t.equal(cluster.instances(), 'v1@n1 v2@n2');
});

t.test(
  'the old version fills in while jobs have the room that the new version needs',
  async (t) => {
    const cluster = await serving([1], program('v1', STOPS_FIRST));
    cluster.join('n2', { slots: 2 });
    const job = cluster.occupy('n2', 1);
    await cluster.define(program('v2', slots(2), STOPS_FIRST));
    cluster.crash('v1@n1');
    cluster.run(1);
    t.equal(cluster.instances(), 'v1@n1');
    t.equal(cluster.find('v1@n1').instance.restarts, 1);

    cluster.exit(job);
    t.equal(cluster.instances(), 'v2@n2');
  },
);

t.test('an instance that fills in may finish starting, until there is room', async (t) => {
  const cluster = await serving([1], program('v1'));
  await cluster.define(program('v2', slots(2), { update: { maxUnavailable: 1 } }));
  cluster.holdsStarts = true;
  cluster.crash('v1@n1');
  cluster.run(2);
  t.equal(cluster.instances(), 'v1@n1:starting v2:pending');

  cluster.join('n2', { slots: 2 });
  cluster.settle();
  t.equal(cluster.instances(), 'v2@n2:starting');
});

t.test('an exclusive old version fills in only until the new version runs', async (t) => {
  const cluster = await serving([1], program('v1', EXCLUSIVE));
  await cluster.define(program('slow', replicas(2), slots(2)));
  cluster.crash('v1@n1');
  cluster.run(1);
  t.equal(cluster.instances(), 'v1@n1');

  cluster.join('n2', { slots: 2 });
  cluster.run(2);
  t.equal(cluster.instances(), 'v2:pending v2@n2:starting');
});

t.test('a later version stops the unproven instances of an earlier one at once', async (t) => {
  const cluster = await serving([4], program('v1'));
  await cluster.define(program('slow'));
  await cluster.define(program('slow', { env: { FIX: '1' } }));
  t.equal(cluster.instances(), 'v1@n1 v3@n1:starting');
});

t.test('unhealthy old instances are replaced at the pace of healthy ones', async (t) => {
  const cluster = await serving([1, 1, 1], program('v1', replicas(3), STOPS_FIRST));
  for (const node of ['n1', 'n2', 'n3']) cluster.setHealth(`v1@${node}`, 'unhealthy');
  await cluster.define(program('slow', STOPS_FIRST));
  t.equal(cluster.instances(), 'v1@n2:unhealthy v1@n3:unhealthy v2@n1:starting');
});

t.test('a rollback may stop an instance first if the update has done so', async (t) => {
  for (const [update, expected] of [
    [{ maxSurge: 0 }, 'v1@n1'],
    [{}, 'v1:pending v2@n1'],
  ] as const) {
    const cluster = await serving([2], program('v1'));
    await cluster.rollOut(program('v2', { update }));
    cluster.occupy('n1', 1);
    cluster.accept({ type: 'rollbackService', id: 'web', version: 1, requestId: 'r' });
    cluster.elapse(4999);
    t.equal(cluster.instances(), 'v1:pending v2@n1');
    cluster.elapse(1);
    t.equal(cluster.instances(), expected);
  }
});

t.test('an update never stops first only because the old version would have', async (t) => {
  const cluster = await serving([1], program('v1', STOPS_FIRST));
  await cluster.define(program('v2'));
  cluster.run(6);
  t.equal(cluster.instances(), 'v1@n1 v2:pending');
});

t.test('a rollout does not wait for a draining instance', async (t) => {
  const cluster = await serving([4], program('v1', replicas(2)));
  cluster.holdsStops = true;
  await cluster.define(program('v2'));
  cluster.run(3);
  t.equal(cluster.instances(), 'v1@n1 v1@n1:stopping v2@n1');

  cluster.run(5);
  t.equal(cluster.instances(), 'v1@n1:stopping v1@n1:stopping v2@n1 v2@n1');
  t.equal(cluster.service().rollout.state, 'complete');
});

t.test('without a surge, nothing stops while a leftover instance blocks the start', async (t) => {
  const cluster = await serving([4], program('v1'));
  cluster.holdsStops = true;
  await cluster.rollOut(program('v2'));
  await cluster.define(program('v3', STOPS_FIRST));
  t.equal(cluster.instances(), 'v1@n1:stopping v2@n1');

  cluster.releaseStops();
  t.equal(cluster.instances(), 'v3@n1');
});

t.test('a slow stop does not keep maxUnavailable from being used', async (t) => {
  const update = { maxSurge: 0, maxUnavailable: 1 };
  const cluster = await serving([4], program('v1', replicas(3)));
  cluster.holdsStops = true;
  await cluster.define(program('v2', { update }));
  cluster.run(4);
  await cluster.define(program('v2', { update: { ...update, maxUnavailable: 2 } }));
  t.equal(cluster.instances(), 'v1@n1 v1@n1:stopping v1@n1:stopping');
});

t.test('no running instance is replaced while services are paused', async (t) => {
  const cluster = await serving([4], program('v1'));
  await cluster.define(program('v2'));
  cluster.accept({ type: 'pause', queue: null, includesServices: true });
  cluster.run(2);
  t.equal(cluster.instances(), 'v1@n1 v2@n1');

  cluster.scale(2);
  await cluster.define(program('v3'));
  t.notMatch(cluster.instances(), /v2\S*:pending/, 'but a pending instance is');
});

t.test('for 30 s after an outage, no instance stops that a proxy may still list', async (t) => {
  const withPort = { ports: ['http'] };
  const afterOutage = async (definition: ReturnType<typeof program>) => {
    const cluster = new StateCluster(4);
    await cluster.define(definition);
    cluster.run(1);
    cluster.leader.outageEndedAt = cluster.nowMs;
    return cluster;
  };

  const cluster = await afterOutage(program('v1', withPort));
  cluster.scale(2);
  cluster.scale(0);
  cluster.elapse(29_999);
  t.equal(cluster.instances(), 'v1@n1', 'the newer instance has stopped');
  cluster.elapse(1);
  t.equal(cluster.instances(), '');

  for (const unlisted of [program('v1'), program('slow', withPort)]) {
    const other = await afterOutage(unlisted);
    other.scale(0);
    t.equal(other.instances(), '');
  }
});

t.test('after an outage, a database outlives a dependent that is removed with it', async (t) => {
  const remove = async (dependsOn: string[], ...ids: string[]) => {
    const cluster = new StateCluster(4);
    await cluster.rollOut(program('v1'), 'db');
    await cluster.rollOut(program('v1', { ports: ['http'], dependsOn }));
    cluster.leader.outageEndedAt = cluster.nowMs;
    for (const id of ids) cluster.accept({ type: 'removeService', id });
    if (!ids.includes('db')) cluster.scale(0, 'db');
    cluster.settle();
    return cluster.instances('db');
  };
  t.equal(await remove(['db'], 'web', 'db'), 'v1@n1');
  t.equal(await remove([], 'web', 'db'), '');
  t.equal(await remove(['db'], 'db'), '');
  t.equal(await remove(['db'], 'web'), '');
});

t.test('the services of an update group take turns', async (t) => {
  const member = (name: string) =>
    program(name, { updateGroup: 'etcd', update: { ...UPDATE, maxSurge: 0 } });
  const cluster = new StateCluster(4);
  await cluster.apply({ name: 'x', services: { a: member('v1'), b: member('v1') } });
  cluster.run(1);
  await cluster.apply({ name: 'x', services: { a: member('slow'), b: member('slow') } });
  cluster.run(2);
  t.same([cluster.instances('x.a'), cluster.instances('x.b')], ['v2@n1:starting', 'v1@n1']);
  t.equal(cluster.obstacle('x.b'), null, 'that is the normal course of an update');
});

t.test('a replica stops only when the nodes of its replacement have been checked', async (t) => {
  const cluster = await serving([1], program('v1', STOPS_FIRST));
  cluster.join('n2', { slots: 1 });
  cluster.holdsStarts = true;
  cluster.scale(2);
  await cluster.define(program('v2', STOPS_FIRST));
  cluster.holdsPreflights = true;
  cluster.join('n3', { slots: 1 });
  cluster.scale(3);
  cluster.setHealth('v2@n2:starting', 'healthy');
  cluster.setHealth('v2@n3:starting', 'healthy');
  cluster.run(2);
  t.equal(cluster.instances(), 'v1@n1 v2@n2 v2@n3');

  cluster.holdsPreflights = false;
  cluster.settle();
  t.equal(cluster.instances(), 'v2@n1:starting v2@n2 v2@n3');
});

t.test('an instance that runs another image than its version has pinned is replaced', async (t) => {
  const cluster = await serving([4], { image: 'app', replicas: 3 });
  const [first, second] = [...cluster.state.services.instances.keys()];
  cluster.reportImage(`${first}`, 'a');
  t.equal(cluster.plan(), null, 'the other instances have yet to name their image');

  cluster.reportImage(`${second}`, 'b');
  cluster.run(1);
  t.same(cluster.stopReasons, ['version 1 replaces it']);
  t.equal([...cluster.state.services.instances.keys()].includes(second as never), false);
});

t.test('instances follow the address of another service, even during a migration', async (t) => {
  const cluster = new StateCluster(4, 4);
  const env = { DB: '${services.db.http}' };
  await cluster.rollOut(program('v1', PORT, on('n1')), 'db');
  await cluster.rollOut(program('v1', { env }));
  await cluster.define(program('v2', { env }, MIGRATES));
  await cluster.rollOut(program('v1', PORT, on('n2')), 'db');
  cluster.run(3);
  t.equal(cluster.stopReasons.at(-1), 'the address in one of its references has changed');
  t.match(cluster.instances(), /^v1@n\d$/);
});

t.test('the previous version is kept running while a new version waits at its gate', async (t) => {
  const cluster = await serving([4], program('v1', replicas(2)));
  await cluster.define(program('v2', replicas(1), MIGRATES));
  cluster.crash('v1@n1');
  cluster.run(2);
  t.equal(cluster.instances(), 'v1@n1 v1@n1');
  t.match(cluster.service(), {
    stableVersion: 1,
    servedVersions: [1],
    rollout: { state: 'progressing' },
  });
});

t.test(
  'an unfinished update stops no more instances while its successor is at the gate',
  async (t) => {
    const cluster = await serving([4], program('v1', replicas(2)));
    await cluster.define(program('v2'));
    cluster.run(1);
    await cluster.define(program('v3', MIGRATES));
    cluster.run(2);
    t.equal(cluster.instances(), 'v1@n1 v2@n1 v2@n1');
  },
);

t.test(
  'an old successor leaves the only room to a new instance that is still pending',
  async (t) => {
    const cluster = await serving([1], program('v1'));
    await cluster.define(program('slow'));

    // The planner gets its turn before the scheduler, and the backoff of the old version is over.
    cluster.reportExit(cluster.find('v1@n1').instance.id, 1);
    cluster.nowMs += 5 * SECOND;
    t.match(cluster.instances(), /v2.*:pending/);
    t.same(planService(cluster.context, cluster.service())?.start ?? [], []);

    cluster.settle();
    t.match(cluster.instances(), /v2@n1:starting/);
  },
);

t.test('a gate fails an update at its deadline, but never a rollback', async (t) => {
  const cluster = await serving([4], program('v1'));
  // No node has room for the migration.
  await cluster.define(program('v2', MIGRATES, slots(5)));
  cluster.nowMs += UPDATE.progressDeadline;

  const service = cluster.service();
  const planIn = (state: 'progressing' | 'rollingBack') =>
    planService(cluster.context, { ...service, rollout: { ...service.rollout, state } })?.failure;
  t.match(planIn('progressing'), /^no progress for/);
  t.notOk(planIn('rollingBack'));
});

t.test('no instance starts while the state is full', async (t) => {
  for (const definition of [program('v1'), program('v1', GLOBAL)]) {
    const cluster = await serving([4], definition);
    cluster.crash('v1@n1');
    cluster.fillState();
    cluster.run(2);
    t.equal(cluster.instances(), 'v1@n1:failed');
    t.match(cluster.obstacle(), /^the state of the cluster is full/);
  }
});

t.test('a draining instance does not keep maxUnavailable from being used', async (t) => {
  for (const fields of [{}, GLOBAL]) {
    const cluster = await serving([4], program('v1', fields));
    cluster.holdsStops = true;
    await cluster.rollOut(program('v2', fields));
    await cluster.define(program('slow', fields, { update: { maxUnavailable: 1 } }));
    t.equal(cluster.instances(), 'v1@n1:stopping v2@n1:stopping v3@n1:starting');
  }
});

t.test('an oversized new version still stops the unproven instance of another one', async (t) => {
  for (const fields of [{}, GLOBAL]) {
    const cluster = await serving([4], program('v1', fields));
    await cluster.define(program('slow', fields));
    await cluster.define(program('v3', fields, slots(5)));
    t.notMatch(cluster.instances(), /v2/);
  }
});

t.test('the old version replaces an unhealthy instance if the update fits nowhere', async (t) => {
  const cluster = await serving([4], program('v1'));
  await cluster.define(program('v2', slots(5)));
  cluster.holdsStarts = true;
  cluster.setHealth('v1@n1', 'unhealthy');
  t.equal(cluster.instances(), 'v1@n1:starting v1@n1:unhealthy');
});

t.test('the old version replaces an instance that is being stopped for a failure', async (t) => {
  const cluster = await serving([4], program('v1'));
  await cluster.define(program('v2', slots(5)));
  Object.assign(cluster, { holdsStarts: true, holdsStops: true });
  cluster.crash('v1@n1');
  cluster.run(1);
  cluster.setHealth('v1@n1:starting', 'unhealthy');
  t.equal(cluster.instances(), 'v1@n1:starting v1@n1:stopping');
});

t.test('an exclusive old version stays a single instance if the update fits nowhere', async (t) => {
  const cluster = await serving([4], program('v1', EXCLUSIVE));
  await cluster.define(program('v2', replicas(3), slots(5)));
  cluster.run(2);
  t.equal(cluster.instances(), 'v1@n1');
});

t.test('an update that fits nowhere can still scale the service to zero', async (t) => {
  const cluster = await serving([4], program('v1'));
  await cluster.define(program('v2', replicas(0), slots(5)));
  t.equal(cluster.instances(), '');
});

t.test('the room of a stopping instance counts for the next replacement', async (t) => {
  const cluster = await serving([2, 2], program('v1', replicas(2), slots(2)));
  cluster.holdsStops = true;
  await cluster.define(program('v2', slots(2), STOPS_FIRST));
  await cluster.define(program('v2', slots(2), { update: { maxSurge: 0, maxUnavailable: 2 } }));
  t.equal(cluster.instances(), 'v1@n1:stopping v1@n2:stopping');
});

t.test('a replica that must move gets the least crowded node that has room', async (t) => {
  const cluster = await serving(
    [
      { zone: 'a', slots: 1 },
      { zone: 'b', slots: 1 },
    ],
    program('v1', replicas(2), { spreadBy: 'zone' }),
  );
  for (const [node, zone, size] of [
    ['n3', 'b', 2],
    ['n4', 'c', 1],
    ['n5', 'c', 2],
  ] as const)
    cluster.join(node, { zone, slots: size });
  cluster.holdsStops = true;
  await cluster.define(program('v2', slots(2), { spreadBy: 'zone' }, STOPS_FIRST));
  t.match(cluster.places(), /n5/);
});

t.test(
  'an exclusive version does not start in the change that gives a lost instance up',
  async (t) => {
    const cluster = await serving([4], program('v1', PORT));
    cluster.lose('n1');
    await cluster.apply({ services: { web: program('v2', EXCLUSIVE) } });
    cluster.reconcileServices();
    cluster.join('n2');
    t.match(cluster.plan(), { stop: [{ reason: 'node n1 was lost' }], start: [] });
  },
);

t.test(
  'a replica is replaced in its own room, although another service waits for room',
  async (t) => {
    const cluster = await serving([2], program('v1'));
    cluster.occupy('n1', 1);
    await cluster.define(writer('v1'), 'db');
    await cluster.define(program('v2', STOPS_FIRST));
    t.same([cluster.instances(), cluster.instances('db')], ['v2@n1', 'v1@n1:pending']);
  },
);

t.test('an instance that has served for two minutes starts a new series of failures', async (t) => {
  const cluster = await serving([4], program('v1', { update: { maxSurge: 0 } }));
  cluster.crash('v1@n1');
  cluster.elapse(SECOND);
  cluster.elapse(120_000);
  cluster.holdsStops = true;
  cluster.setHealth('v1@n1', 'unhealthy');
  cluster.elapse(UPDATE.healthyDeadline);
  await cluster.define(program('v1'));
  t.equal(cluster.instances(), 'v1@n1 v1@n1:stopping');
});
