/** Which nodes get the instances of a replicated service, and the room that it reserves. */

import { nodeId } from '../../../../src/model/ids.ts';
import t from '../../../support/exact-tap.ts';
import {
  EXCLUSIVE,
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
  writer,
} from '../../../support/services/definitions.ts';
import { StateCluster, UPDATE } from '../../../support/services/state-cluster.ts';

const BY_ZONE = { spreadBy: 'zone' };
const inZones = (...zones: string[]) => zones.map((zone) => ({ zone, slots: 2 }));

t.test('replicas spread over zones first, and then over nodes', async (t) => {
  const cluster = await serving(inZones('a', 'a', 'b'), program('v1', replicas(2), BY_ZONE));
  t.equal(cluster.instances(), 'v1@n1 v1@n3');
  cluster.scale(4);
  t.equal(cluster.instances(), 'v1@n1 v1@n2 v1@n3 v1@n3');
});

t.test(
  'among equal nodes, the least loaded comes first, and then the oldest session',
  async (t) => {
    const cluster = new StateCluster(4, 4, 4);
    cluster.occupy('n1', 1);
    cluster.join('n2', { incarnation: 'second' });
    await cluster.define(program('v1'));
    t.equal(cluster.instances(), 'v1@n3');
  },
);

t.test('a node whose worker is not connected gets no instance', async (t) => {
  const cluster = new StateCluster(4, 4);
  cluster.leader.disconnected = ['n1'];
  await cluster.define(program('v1'));
  t.equal(cluster.instances(), 'v1@n2');
});

t.test('an instance without room waits in the emptiest zone', async (t) => {
  const cluster = new StateCluster(...inZones('a', 'b'));
  const jobs = [cluster.occupy('n1', 2), cluster.occupy('n2', 2)];
  await cluster.define(program('v1', replicas(3), BY_ZONE));
  const zones = () => [...cluster.state.services.instances.values()].map(({ zone }) => zone);
  t.same(zones(), ['a', 'b', 'a']);
  cluster.run(6);
  t.same(cluster.stopReasons, []);

  cluster.exit(`${jobs[1]}`);
  t.equal(cluster.instances(), 'v1:pending v1@n2 v1@n2', 'after a while, any zone will do');
});

t.test('an instance keeps waiting for its zone for five seconds', async (t) => {
  const cluster = new StateCluster(...inZones('a', 'b'));
  cluster.occupy('n1', 2);
  const job = cluster.occupy('n2', 2);
  await cluster.define(program('v1', BY_ZONE));
  cluster.exit(job);
  cluster.elapse(4999);
  t.equal(cluster.instances(), 'v1:pending');
  cluster.elapse(1);
  t.equal(cluster.instances(), 'v1@n2');
});

t.test('an instance leaves a zone that has no node any more', async (t) => {
  const cluster = new StateCluster(...inZones('a', 'b'));
  for (const node of ['n1', 'n2']) cluster.occupy(node, 2);
  await cluster.define(program('v1', BY_ZONE));
  cluster.drain('n1');
  cluster.run(5);
  t.equal(cluster.find('v1:pending').instance.zone, 'b');
});

t.test('an instance without a zone waits for any node', async (t) => {
  for (const [nodes, fields] of [
    [inZones('a'), {}],
    [[2], BY_ZONE],
    [[], BY_ZONE],
  ] as const) {
    const cluster = new StateCluster(...nodes);
    if (nodes.length > 0) cluster.occupy('n1', 2);
    await cluster.define(program('v1', fields));
    cluster.run(6);
    t.equal(cluster.find('v1:pending').instance.zone, null);
    t.same(cluster.stopReasons, []);
  }
});

/** Plans the first instance of `web`, and fills its node before the scheduler can assign it. */
async function openOvertaken(definition: object, ...nodes: number[]): Promise<StateCluster> {
  const cluster = new StateCluster(...nodes);
  await cluster.apply({ services: { web: definition } });
  cluster.reconcileServices();
  cluster.join('n1', { paused: true });
  return cluster;
}

t.test('an instance that cannot start on its node is placed again after two seconds', async (t) => {
  const cluster = await openOvertaken(program('v1'), 1, 1);
  cluster.elapse(1999);
  t.equal(cluster.instances(), 'v1@n1:pending');
  cluster.elapse(1);
  t.equal(cluster.instances(), 'v1@n2');
  t.same(cluster.stopReasons, ['it is placed again']);
});

t.test('it is placed again at once if its node is drained', async (t) => {
  const cluster = await openOvertaken(program('v1'), 1, 1);
  cluster.accept({ type: 'setDraining', nodeId: nodeId('n1'), draining: true });
  t.match(cluster.plan(), { stop: [{ reason: 'it is placed again' }], start: [{ nodeId: 'n2' }] });
});

t.test('it is not placed again while services are paused', async (t) => {
  const cluster = await openOvertaken(program('v1'), 1, 1);
  cluster.accept({ type: 'pause', queue: null, includesServices: true });
  cluster.run(3);
  t.same(cluster.stopReasons, []);
  t.match(cluster.obstacle(), /cannot start during a pause/);
});

t.test('a pinned instance is placed again only if another node has room', async (t) => {
  for (const definition of [program('v1', PORT), writer('v1')]) {
    const cluster = new StateCluster(1);
    cluster.occupy('n1', 1);
    await cluster.define(definition);
    cluster.run(3);
    t.equal(cluster.instances(), 'v1@n1:pending');
    t.same(cluster.stopReasons, []);

    cluster.join('n2');
    cluster.run(1);
    t.equal(cluster.instances(), 'v1@n2');
  }
});

t.test(
  'with a choice of full nodes, an instance with a static port takes the first room',
  async (t) => {
    const cluster = new StateCluster(1, 1);
    for (const node of ['n1', 'n2']) cluster.occupy(node, 1);
    await cluster.define(program('v1', PORT));
    t.equal(cluster.instances(), 'v1:pending');
  },
);

t.test('a static port that is taken everywhere gets no instance', async (t) => {
  const cluster = new StateCluster(4);
  await cluster.rollOut(program('v1', PORT), 'proxy');
  await cluster.define(program('v1', PORT));
  t.equal(cluster.plan(), null);
  t.equal(cluster.instances(), '');
});

t.test('a replica with a static port stays on its node through an update', async (t) => {
  const cluster = await serving([2], program('v1', PORT));
  const job = cluster.occupy('n1', 1);
  cluster.join('n2');
  await cluster.define(program('v2', PORT, slots(2)));
  cluster.run(3);
  t.equal(cluster.instances(), 'v1@n1');

  cluster.exit(job);
  t.equal(cluster.instances(), 'v2@n1');
});

t.test('it moves if the new version cannot run on that node', async (t) => {
  const cluster = await serving([2, 2], program('v1', PORT));
  await cluster.define(program('v2', PORT, on('n2')));
  t.equal(cluster.instances(), 'v2@n2');
});

t.test('a replica returns to its node, until it has failed three times in a row', async (t) => {
  const cluster = await serving([4, 4], program('v1'));
  cluster.brokenNodeId = 'n1';
  cluster.crash('v1@n1');
  cluster.run(3);
  t.equal(cluster.instances(), 'v1@n1:failed');
  t.equal(cluster.places(), 'n1 n2', 'it has a spare place');
  cluster.run(4);
  t.equal(cluster.instances(), 'v1@n2');
});

t.test('a new version that cannot start on a node tries another node at once', async (t) => {
  const cluster = new StateCluster(4, 4);
  cluster.brokenNodeId = 'n1';
  await cluster.define(program('v1'));
  cluster.run(1);
  t.equal(cluster.instances(), 'v1@n2');
});

t.test('a new version that has been healthy on its node returns there', async (t) => {
  const cluster = new StateCluster(4, 4);
  await cluster.define(program('v1'));
  cluster.crash('v1@n1');
  cluster.run(1);
  t.equal(cluster.instances(), 'v1@n1');
});

t.test('new replicas avoid a node for five minutes after a failure there', async (t) => {
  for (const [waitMs, expected] of [
    [299_999, 'v1@n2'],
    [300_000, 'v1@n1'],
  ] as const) {
    const cluster = await serving([4, 4], program('v1'));
    cluster.crash('v1@n1');
    cluster.scale(0);
    cluster.elapse(waitMs);
    cluster.scale(1);
    t.equal(cluster.instances(), expected);
  }
});

t.test('each crashed replica returns to its own place', async (t) => {
  const cluster = await serving([4, 4], program('v1', replicas(2)));
  cluster.join('n3');
  cluster.crash('v1@n1');
  cluster.elapse(500);
  cluster.crash('v1@n2');
  cluster.elapse(500);
  t.equal(cluster.instances(), 'v1@n1 v1@n2:failed');

  cluster.elapse(500);
  cluster.crash('v1@n2');
  cluster.elapse(1500);
  cluster.crash('v1@n1');
  cluster.elapse(500);
  t.equal(cluster.instances(), 'v1@n1:failed v1@n2');
});

t.test('a replica does not return to a node that takes no tasks', async (t) => {
  const cluster = await serving([4, 4], program('v1'));
  cluster.crash('v1@n1');
  cluster.join('n1', { paused: true });
  cluster.run(1);
  t.notMatch(cluster.instances(), /v1@n1$/);
});

t.test('an update evens out the zones, but a restart does not', async (t) => {
  const cluster = await serving(inZones('a'), program('v1', replicas(2), BY_ZONE, STOPS_FIRST));
  cluster.join('n2', { zone: 'b' });
  cluster.crash('v1@n1');
  cluster.run(2);
  t.equal(cluster.instances(), 'v1@n1 v1@n1');

  await cluster.rollOut(program('v2', BY_ZONE, STOPS_FIRST));
  t.equal(cluster.instances(), 'v2@n1 v2@n2');
});

t.test('an update moves no static port to even out the zones', async (t) => {
  const cluster = await serving(inZones('a', 'a'), program('v1', replicas(2), BY_ZONE, PORT));
  cluster.join('n3', { zone: 'b' });
  await cluster.rollOut(program('v2', BY_ZONE, PORT));
  t.equal(cluster.instances(), 'v2@n1 v2@n2');
});

t.test('an instance follows a dependency that it can reach only on the same node', async (t) => {
  const cluster = new StateCluster(8, 8);
  const db = { image: 'db', ...on('n2') };
  await cluster.apply({
    name: 'x',
    services: { db, web: { image: 'web', dependsOn: ['db'], replicas: 2 } },
  });
  cluster.run(11);
  t.equal(cluster.instances('x.web'), 'v1@n2 v1@n2');

  cluster.crash('v1@n2', 'x.web');
  cluster.scale(3, 'x.web');
  cluster.run(1);
  t.equal(cluster.instances('x.web'), 'v1@n2 v1@n2 v1@n2', 'even after a failure there');
});

t.test('each writer gets a node of its own, and keeps it', async (t) => {
  const cluster = new StateCluster(4, 4);
  await cluster.define(writer('v1', replicas(3)));
  t.equal(cluster.instances(), 'v1@n1 v1@n2');
  t.match(cluster.obstacle(), /^each instance writes to \/srv\/db, so it needs a matching node/);

  cluster.scale(2);
  cluster.join('n3');
  cluster.crash('v1@n1');
  cluster.elapse(500);
  cluster.crash('v1@n2');
  cluster.elapse(500);
  t.equal(cluster.instances(), 'v1@n1 v1@n2:failed');
});

t.test('a writer waits for the node with its data, even if another node is free', async (t) => {
  const cluster = await serving([1], writer('v1'));
  cluster.scale(0);
  cluster.occupy('n1', 1);
  cluster.join('n2');
  cluster.scale(1);
  cluster.run(6);
  t.equal(cluster.instances(), 'v1@n1:pending');
  t.same(cluster.stopReasons, ['its service has too many instances']);
  t.match(cluster.obstacle(), /^no room for instance web:\d+: on n1, /);
});

t.test('writers that are scaled down and up again use the same nodes', async (t) => {
  const cluster = await serving([4, 4, 4], writer('v1', replicas(2)));
  cluster.scale(1);
  t.equal(cluster.instances(), 'v1@n1');
  cluster.occupy('n2', 1);
  cluster.scale(2);
  t.equal(cluster.instances(), 'v1@n1 v1@n2');
});

t.test('a writer is not stopped for a version that only fits on another node', async (t) => {
  const cluster = await serving([1], writer('v1'));
  cluster.join('n2');
  await cluster.define(writer('v2', slots(2)));
  cluster.run(2);
  t.equal(cluster.instances(), 'v1@n1');
  t.match(cluster.obstacle(), /^no room for version 2, even in place of an old instance: on n1, /);
});

t.test('no instance starts beside an old writer', async (t) => {
  const cluster = await serving([4], writer('v1'));
  cluster.holdsStops = true;
  await cluster.define(program('v2', replicas(3)));
  cluster.run(4);
  t.equal(cluster.instances(), 'v1@n1:stopping');

  cluster.releaseStops();
  t.equal(cluster.instances(), 'v2@n1 v2@n1 v2@n1');
});

t.test('an old writer serves until enough of its successors run on other nodes', async (t) => {
  const cluster = await serving([4, 4, 4], writer('v1'));
  await cluster.define(program('slow', replicas(3)));
  t.equal(cluster.instances(), 'v1@n1 v2@n2:starting v2@n3:starting');
});

t.test('a version at its gate reserves room for all its replicas', async (t) => {
  for (const [definition, expected] of [
    [program('v1', replicas(3)), 'n1 n1 n2'],
    [program('v1', replicas(3), PORT), 'n1 n2'],
    [writer('v1', replicas(3)), 'n1 n2'],
    [program('v1', replicas(2), on('n2')), 'n2 n2'],
    [program('v1', replicas(0)), ''],
  ] as const) {
    const cluster = new StateCluster(4, 4);
    await cluster.define({ ...definition, ...MIGRATES });
    t.equal(cluster.places(), expected);
  }
});

t.test('the place of a writer at its gate is on the node with its data', async (t) => {
  const cluster = await serving([4, 4], writer('v1'));
  cluster.scale(0);
  cluster.occupy('n1', 4);
  await cluster.define(writer('v2', replicas(1), MIGRATES));
  t.equal(cluster.places(), 'n1');
});

t.test('a place that waits for jobs moves to a node that has room now', async (t) => {
  const cluster = new StateCluster(1, 1);
  cluster.occupy('n1', 1);
  const job = cluster.occupy('n2', 1);
  await cluster.define(program('v1', replicas(0)), 'db');
  await cluster.define(writer('v1', { dependsOn: ['db'] }));
  t.equal(cluster.places(), 'n1');
  cluster.exit(job);
  t.equal(cluster.places(), 'n2');
});

t.test('a dependency chooses its place first', async (t) => {
  const cluster = new StateCluster(1);
  await cluster.define(program('v1', slots(2)), 'db');
  await cluster.define(program('v1', { dependsOn: ['db'] }));
  t.equal(cluster.places(), '');

  cluster.join('n2', { slots: 2 });
  cluster.holdsStarts = true;
  cluster.settle();
  t.equal(cluster.places(), 'n1');
});

t.test('a replica that must stop before it moves reserves its next node', async (t) => {
  const leave = {
    drain: (cluster: StateCluster) => cluster.drain('n1'),
    relabel: (cluster: StateCluster) => cluster.join('n1', { zone: 'b' }),
    update: (cluster: StateCluster) => cluster.define(program('v2', EXCLUSIVE, on('n2'))),
  };
  for (const act of Object.values(leave)) {
    const cluster = await serving(
      inZones('a', 'a'),
      program('v1', EXCLUSIVE, requires('zone', 'a')),
    );
    const job = cluster.occupy('n2', 2);
    await act(cluster);
    cluster.settle();
    t.same([cluster.instances(), cluster.places()], ['v1@n1', 'n1 n2']);

    cluster.exit(job);
    t.match(cluster.instances(), /^v\d@n2$/);
  }
});

t.test('a single-node application avoids a full disk, unless it has no choice', async (t) => {
  for (const [lowOnDisk, expected] of [
    [[], 'v1@n1'],
    [['n1'], 'v1@n2'],
    [['n1', 'n2'], 'v1@n1'],
  ] as const) {
    const cluster = new StateCluster(4, 4, 4);
    cluster.leader.disconnected = ['n3'];
    cluster.leader.lowOnDisk = [...lowOnDisk];
    await cluster.apply({ name: 'x', singleNode: true, services: { web: program('v1') } });
    t.equal(cluster.obstacle('x.web'), null);
    cluster.settle();
    t.equal(cluster.instances('x.web'), expected);
  }
});

t.test('the instances of an application move to its single node', async (t) => {
  const cluster = new StateCluster(4, 4);
  const services = { web: program('v1', replicas(2), { update: UPDATE }) };
  await cluster.apply({ name: 'x', services });
  cluster.run(1);
  await cluster.apply({ name: 'x', singleNode: true, services });
  cluster.run(2);
  t.equal(cluster.instances('x.web'), 'v1@n1 v1@n1');
  t.same(cluster.stopReasons, ['its application moves to node n1']);
});

t.test('an instance waits in its own place for a worker that is reconnecting', async (t) => {
  const cluster = await serving([4, 4], program('v1'));
  cluster.leader.disconnected = ['n1'];
  cluster.crash('v1@n1');
  cluster.run(4);
  t.equal(cluster.instances(), 'v1@n1:pending');
  t.same(cluster.stopReasons, []);
  t.match(cluster.obstacle(), /: on n1, the room is being freed/);
});

t.test('a replica leaves its place only if a draining instance has the room', async (t) => {
  for (const [nodes, expected] of [
    [[1, 1], 'v1@n1:stopping v1@n2'],
    [[2, 1], 'v1@n1 v1@n1:stopping'],
    [[1], 'v1@n1:pending v1@n1:stopping'],
  ] as const) {
    const cluster = await serving(nodes, program('v1'));
    cluster.holdsStops = true;
    cluster.accept({
      type: 'cancel',
      taskId: cluster.find('v1@n1').instance.id,
      reason: 'by hand',
    });
    cluster.settle();
    t.equal(cluster.instances(), expected);
  }
});

t.test('a writer that keeps failing gets no place on another node', async (t) => {
  const cluster = await serving([4, 4], writer('v1', replicas(1)));
  cluster.brokenNodeId = 'n1';
  cluster.crash('v1@n1');
  cluster.run(8);
  t.same([cluster.instances(), cluster.places()], ['v1@n1:failed', 'n1']);
});

t.test(
  'a pinned writer does not count the node of another replica as an alternative',
  async (t) => {
    const cluster = new StateCluster(4, 1);
    cluster.occupy('n2', 1);
    await cluster.define(writer('v1', replicas(2)));
    cluster.run(3);
    t.equal(cluster.instances(), 'v1@n1 v1@n2:pending');
    t.same(cluster.stopReasons, []);
    t.match(cluster.obstacle(), /^no room for instance web:\d+: on n2, /);
  },
);

t.test('an instance without room does not wait in a zone that instances have filled', async (t) => {
  const cluster = new StateCluster(...inZones('a', 'b'));
  await cluster.rollOut(program('v1', slots(2), on('n1')), 'api');
  cluster.occupy('n2', 2);
  await cluster.define(program('v1', BY_ZONE));
  t.equal(cluster.find('v1:pending').instance.zone, 'b');
});

t.test('after a failure, an instance avoids a node that lacks its dependency too', async (t) => {
  const cluster = new StateCluster(4, 4, 1);
  const web = { image: 'web', dependsOn: ['db'], update: UPDATE };
  await cluster.apply({
    name: 'x',
    services: { db: { image: 'db', update: UPDATE, ...on('n3') }, web },
  });
  cluster.run(2);
  cluster.crash('v1@n1', 'x.web');
  cluster.scale(0, 'x.web');
  cluster.scale(1, 'x.web');
  t.equal(cluster.instances('x.web'), 'v1@n2');
});

t.test('one change starts at most 256 instances, and stops at most 512', async (t) => {
  const cluster = new StateCluster();
  await cluster.apply({ services: { web: program('v1', replicas(513)) } });
  t.equal(cluster.plan()?.start.length, 256);
  cluster.settle();
  cluster.accept({ type: 'removeService', id: 'web' });
  t.equal(cluster.plan()?.stop.length, 512);

  const large = new StateCluster(...new Array<number>(257).fill(1));
  await large.apply({ services: { web: program('v1', GLOBAL) } });
  t.equal(large.plan()?.start.length, 256);
});
