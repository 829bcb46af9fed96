/** How a global service keeps one instance on each matching node. */

import t from '../../../support/exact-tap.ts';
import {
  GLOBAL,
  MIGRATES,
  on,
  PORT,
  program,
  replicas,
  requires,
  STOPS_FIRST,
  serving,
  slots,
} from '../../../support/services/definitions.ts';
import { SECOND, StateCluster } from '../../../support/services/state-cluster.ts';

const global = (name: string, ...fields: object[]) => program(name, GLOBAL, ...fields);

t.test('each matching node gets one instance, also a node that joins later', async (t) => {
  const cluster = await serving([4, 4], global('v1', on('n1', 'n3')));
  cluster.join('n3');
  cluster.settle();
  t.equal(cluster.instances(), 'v1@n1 v1@n3');
});

t.test('a service without a matching node does not complete its rollout', async (t) => {
  const cluster = await serving([4], global('v1'));
  await cluster.define(global('v2', on('n9')));
  cluster.run(2);
  t.equal(cluster.instances(), 'v1@n1');
  t.equal(cluster.service().rollout.state, 'progressing');
});

t.test('with a surge, one node at a time runs both versions', async (t) => {
  const cluster = await serving([4, 4], global('v1'));
  cluster.holdsStops = true;
  await cluster.define(global('v2'));
  t.equal(cluster.instances(), 'v1@n1 v1@n2 v2@n1');
  cluster.run(1);
  t.equal(cluster.instances(), 'v1@n1:stopping v1@n2 v2@n1');

  cluster.run(3);
  t.equal(
    cluster.instances(),
    'v1@n1:stopping v1@n2 v2@n1 v2@n2',
    'a draining instance is no surge',
  );
  cluster.run(1);
  t.equal(cluster.service().rollout.state, 'progressing');
  cluster.releaseStops();
  t.equal(cluster.service().rollout.state, 'complete');
});

t.test('without a surge, one node at a time has no serving instance', async (t) => {
  const cluster = await serving([4, 4, 4], global('v1'));
  cluster.holdsStops = true;
  await cluster.define(global('v2', STOPS_FIRST));
  t.equal(cluster.instances(), 'v1@n1:stopping v1@n2 v1@n3');
  t.equal(cluster.plan(), null);

  cluster.releaseStops();
  t.equal(cluster.instances(), 'v1@n2 v1@n3 v2@n1');
  cluster.nowMs += SECOND;
  t.match(cluster.plan(), { stop: [{ isHealthy: true }], minHealthy: 2 });
});

t.test('an instance is not stopped for a version that has no room on its node', async (t) => {
  const cluster = await serving([2, 2], global('v1'));
  cluster.occupy('n1', 1);
  await cluster.define(global('v2', slots(2), STOPS_FIRST));
  cluster.run(2);
  t.equal(cluster.instances(), 'v1@n1 v2@n2');
});

t.test('the old version fills in on a node without room for the new version', async (t) => {
  const cluster = await serving([2], global('v1'));
  const job = cluster.occupy('n1', 1);
  await cluster.define(global('v2', slots(2), STOPS_FIRST));
  cluster.holdsStarts = true;
  cluster.crash('v1@n1');
  cluster.elapse(999);
  t.notMatch(cluster.instances(), /starting/);
  cluster.elapse(1);
  t.equal(cluster.instances(), 'v1@n1:starting');
  t.equal(cluster.find('v1@n1:starting').instance.restarts, 1);

  cluster.exit(job);
  t.equal(cluster.instances(), 'v2@n1:starting');
});

t.test('an old version that was not global does not fill in', async (t) => {
  const cluster = await serving([4, 2], program('v1', on('n1', 'n2')));
  cluster.occupy('n2', 1);
  await cluster.define(global('slow', slots(2)));
  t.equal(cluster.instances(), 'v1@n1 v2@n1:starting v2@n2:pending');
});

t.test('a service that is unhealthy everywhere is updated one node at a time', async (t) => {
  const cluster = await serving([4, 4], global('v1'));
  for (const node of ['n1', 'n2']) cluster.setHealth(`v1@${node}`, 'unhealthy');
  cluster.holdsStops = true;
  await cluster.define(global('slow', STOPS_FIRST));
  t.equal(cluster.instances(), 'v1@n1:stopping v1@n2:unhealthy');
  cluster.releaseStops();
  t.equal(cluster.instances(), 'v1@n2:unhealthy v2@n1:starting');
});

t.test('a node on which the service was broken does not hold up an update', async (t) => {
  const cluster = await serving([4, 4], global('v1'));
  cluster.brokenNodeId = 'n1';
  cluster.crash('v1@n1');
  cluster.run(1);
  await cluster.rollOut(global('v2', STOPS_FIRST));
  t.equal(cluster.instances(), 'v2@n1:failed v2@n2');
});

t.test('a node on which the service has worked holds up an update', async (t) => {
  const cluster = await serving([4, 4], global('v1'));
  cluster.brokenNodeId = 'n1';
  await cluster.define(global('v2', { update: { maxSurge: 0, maxFailures: 9 } }));
  cluster.run(4);
  t.equal(cluster.instances(), 'v1@n2 v2@n1:failed');
});

t.test('on a node that was broken, a healthy instance must first prove itself', async (t) => {
  const cluster = await serving([4], global('v1'));
  cluster.holdsStarts = true;
  cluster.crash('v1@n1');
  cluster.run(1);
  cluster.setHealth('v1@n1:starting', 'healthy');
  await cluster.define(global('v2', STOPS_FIRST));
  t.equal(cluster.instances(), 'v1@n1');
  cluster.run(1);
  t.equal(cluster.instances(), 'v2@n1:starting');
});

t.test('a crashed instance is replaced on its node after a growing backoff', async (t) => {
  const cluster = await serving([4, 4], global('v1'));
  for (const backoffMs of [1000, 2000]) {
    cluster.crash('v1@n1');
    cluster.elapse(backoffMs - 1);
    t.equal(cluster.instances(), 'v1@n1:failed v1@n2');
    cluster.elapse(1);
    t.equal(cluster.instances(), 'v1@n1 v1@n2');
  }
});

t.test('an instance that has failed is replaced only when it has ended', async (t) => {
  const cluster = new StateCluster(4);
  cluster.holdsStops = true;
  await cluster.define(global('slow'));
  cluster.setHealth('v1@n1:starting', 'unhealthy');
  cluster.run(5);
  t.equal(cluster.instances(), 'v1@n1:stopping');
});

t.test('an instance that a user has cancelled is replaced when it drains', async (t) => {
  const cluster = await serving([4], global('v1'));
  cluster.holdsStops = true;
  cluster.accept({ type: 'cancel', taskId: cluster.find('v1@n1').instance.id, reason: 'by hand' });
  cluster.settle();
  t.equal(cluster.instances(), 'v1@n1 v1@n1:stopping');
});

t.test('a service that becomes global keeps one old instance on each node', async (t) => {
  const cluster = await serving([4], program('v1', replicas(3)));
  await cluster.define(global('slow'));
  t.equal(cluster.instances(), 'v1@n1 v2@n1:starting');
  t.equal(cluster.stopReasons[0], 'its node has another instance');
});

t.test('its old instances all stay if the new version could not replace them', async (t) => {
  const cluster = await serving([3], program('v1', replicas(2)));
  cluster.occupy('n1', 1);
  await cluster.define(global('v2', slots(2)));
  t.equal(cluster.instances(), 'v1@n1 v1@n1');
});

t.test('a later version stops the unproven instance of an earlier one at once', async (t) => {
  const cluster = await serving([2], global('v1'));
  await cluster.define(global('slow'));
  await cluster.define(global('slow', { env: { FIX: '1' } }));
  t.equal(cluster.instances(), 'v1@n1 v3@n1:starting');
});

t.test('without a surge, nothing stops while a leftover instance blocks the node', async (t) => {
  const cluster = await serving([4], global('v1'));
  cluster.holdsStops = true;
  await cluster.rollOut(global('v2'));
  await cluster.define(global('v3', STOPS_FIRST));
  t.equal(cluster.instances(), 'v1@n1:stopping v2@n1');
});

t.test('a node whose static port is taken gets no instance', async (t) => {
  const cluster = new StateCluster(4, 4);
  await cluster.rollOut(program('v1', PORT, on('n1')), 'proxy');
  await cluster.define(global('v1', PORT));
  t.equal(cluster.instances(), 'v1@n2');
  t.match(cluster.obstacle(), /^on n1, service proxy holds the port tcp\/8080/);
});

t.test('old instances on other nodes serve until the update is complete', async (t) => {
  const cluster = await serving([4, 4], global('v1', on('n1')));
  await cluster.define(global('v2', on('n2')));
  t.equal(cluster.instances(), 'v1@n1 v2@n2');
  cluster.run(1);
  t.equal(cluster.instances(), 'v2@n2');
});

t.test('a node that no longer matches loses its instance, in whatever state', async (t) => {
  const cluster = new StateCluster(...[1, 1, 1].map((count) => ({ zone: 'a', slots: count })));
  cluster.occupy('n3', 1);
  await cluster.define(global('v1', requires('zone', 'a')));
  cluster.crash('v1@n2');
  t.equal(cluster.instances(), 'v1@n1 v1@n2:failed v1@n3:pending');

  for (const node of ['n1', 'n2', 'n3']) cluster.join(node, { zone: 'b' });
  cluster.settle();
  t.equal(cluster.instances(), '');
});

t.test('on a draining node, the instance stops after all other tasks', async (t) => {
  const cluster = await serving([4], global('v1'));
  await cluster.rollOut(global('v1'), 'metrics');
  const job = cluster.occupy('n1', 1);
  cluster.drain('n1');
  t.equal(cluster.instances(), 'v1@n1');

  cluster.exit(job);
  t.same([cluster.instances(), cluster.instances('metrics')], ['', '']);
});

t.test(
  'a container stays while the worker restarts, and a program does not wait for it',
  async (t) => {
    const cluster = await serving([4], { image: 'v1', ...GLOBAL });
    await cluster.rollOut(global('v1'), 'metrics');
    await cluster.rollOut({ image: 'v1' }, 'api');
    cluster.join('n1', { stopping: true, restarting: true, slots: 0, labels: { host: 'n1' } });
    cluster.run(1);
    t.same([cluster.instances(), cluster.instances('metrics')], ['v1@n1', '']);
  },
);

t.test('a version at its gate reserves room on each node', async (t) => {
  const cluster = new StateCluster(2, 2, 1);
  await cluster.define(global('v1', slots(2), MIGRATES));
  t.equal(cluster.places(), 'n1 n2');
});

t.test('a node that has joined during the update counts once it serves', async (t) => {
  const cluster = await serving([4, 4], global('v1'));
  await cluster.define(global('v2'));
  cluster.elapse(1);
  cluster.join('n3');
  cluster.settle();
  cluster.nowMs += SECOND;
  t.equal(cluster.plan()?.minHealthy, 3);
});

t.test(
  'an unhealthy new instance does not keep an unhealthy old one from its update',
  async (t) => {
    const cluster = await serving([4, 4], global('v1'));
    await cluster.define(global('v2', STOPS_FIRST));
    cluster.setHealth('v2@n1', 'unhealthy');
    cluster.setHealth('v1@n2', 'unhealthy');
    t.equal(cluster.instances(), 'v2@n1:unhealthy v2@n2');
  },
);

t.test('on a node that was broken, an unhealthy instance is replaced at once', async (t) => {
  const cluster = await serving([4], global('v1'));
  cluster.crash('v1@n1');
  cluster.run(1);
  cluster.setHealth('v1@n1', 'unhealthy');
  await cluster.define(global('v2', STOPS_FIRST));
  t.equal(cluster.instances(), 'v2@n1');
});

t.test('an instance on a node that no longer matches is stopped only once', async (t) => {
  const cluster = await serving([{ zone: 'a' }], global('v1', requires('zone', 'a')));
  cluster.holdsStops = true;
  cluster.join('n1', { zone: 'b' });
  cluster.settle();
  t.same(cluster.stopReasons, ['its node does not match any more']);
});

t.test('a pending instance does not wait for the end of a drain', async (t) => {
  const cluster = new StateCluster(1);
  cluster.occupy('n1', 1);
  await cluster.define(global('v1'));
  cluster.drain('n1');
  t.equal(cluster.instances(), '');
});

t.test('a pending old instance on another node stays until that node is drained', async (t) => {
  const cluster = await serving([4, 1], global('v1'));
  cluster.leader.disconnected = ['n2'];
  cluster.crash('v1@n2');
  cluster.run(1);
  await cluster.define(global('slow', on('n1')));
  t.equal(cluster.instances(), 'v1@n1 v1@n2:pending v2@n1:starting');
  cluster.drain('n2');
  t.equal(cluster.instances(), 'v1@n1 v2@n1:starting');
});

t.test('an update leaves the container of a restarting worker alone', async (t) => {
  const cluster = await serving([4, 4], { image: 'v1', ...GLOBAL });
  cluster.join('n1', { stopping: true, restarting: true });
  await cluster.define({ image: 'v2', ...GLOBAL });
  cluster.run(2);
  t.equal(cluster.instances(), 'v1@n1 v2@n2');
});

t.test('no old instance fills in on a node that has no room for it either', async (t) => {
  const cluster = await serving([4], global('v1'));
  cluster.join('n2', { slots: 0 });
  await cluster.define(global('slow'));
  t.equal(cluster.instances(), 'v1@n1 v2@n1:starting v2@n2:pending');
});

t.test('a rollout is complete only when every node serves', async (t) => {
  const cluster = new StateCluster(4, 4);
  cluster.holdsStarts = true;
  await cluster.define(global('v1'));
  cluster.setHealth('v1@n1:starting', 'healthy');
  cluster.run(2);
  t.equal(cluster.service().rollout.state, 'progressing');
});

t.test('a pending old instance gives way if it has no room either', async (t) => {
  const cluster = await serving([4], global('v1'));
  cluster.join('n2', { slots: 0 });
  cluster.settle();
  await cluster.define(global('slow'));
  t.equal(cluster.instances(), 'v1@n1 v2@n1:starting v2@n2:pending');
});

t.test('an old successor that waits for its backoff counts towards the surge', async (t) => {
  const cluster = await serving([4, 4, 4], global('v1'));
  await cluster.define(global('slow', { update: { maxSurge: 2 } }));
  cluster.crash('v1@n1');
  t.equal(cluster.instances(), 'v1@n1:failed v1@n2 v1@n3 v2@n1:starting v2@n2:starting');
});
