/** What a user is told about a service that does not run as desired. */

import { nodeId } from '../../../../src/model/ids.ts';
import { RELEASE_MARK } from '../../../../src/model/worker-features.ts';
import { describeNoSingleNode } from '../../../../src/scheduler/services/obstacles.ts';
import { submit } from '../../../support/cluster/replicas.ts';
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

const VOLUME = { volumes: [{ name: 'data' }] };

t.test('a service that runs as desired, or is making progress, has no obstacle', async (t) => {
  const cluster = await serving([4], program('v1', replicas(2)));
  cluster.elapse(UPDATE.healthyDeadline);
  t.equal(cluster.obstacle(), null);
  await cluster.define(program('slow'));
  cluster.run(2);
  t.equal(cluster.obstacle(), null);
  await cluster.define(program('v3', replicas(0), on('n9')));
  t.equal(cluster.obstacle(), null);

  const global = await serving([4], writer('v1', GLOBAL));
  t.equal(global.obstacle(), null);
});

t.test('without a suitable node, the closest node is explained', async (t) => {
  const explain = async (
    definition: object,
    ...nodes: ConstructorParameters<typeof StateCluster>
  ) => {
    const cluster = new StateCluster(...nodes);
    await cluster.define(definition);
    cluster.run(1);
    return cluster.obstacle();
  };
  t.equal(
    await explain(program('v1')),
    'no ready node can run version 1: no node is ready: start a worker',
  );
  t.match(
    await explain(program('v1', on('n9')), 4, 4),
    /^no ready node can run version 1: on n1, /,
  );
  t.match(
    await explain(program('v1', slots(5), on('n9')), 4, 8),
    /: on n2, /,
    'it has fewer obstacles',
  );
  t.match(
    await explain(program('v1', slots(5), on('n2')), 8, 4),
    /: on n2, /,
    'the service asks for it',
  );

  const low = program('v1', { ports: [{ name: 'http', static: 80 }] });
  const capabilities = {
    programs: true,
    handlers: [],
    features: [RELEASE_MARK],
    allows: { ports: [] },
  };
  t.match(await explain(low, { capabilities }), /its worker needs --allow-port 80$/);
  t.notMatch(`${await explain(program('v1', slots(5)), 4)}`, /its worker needs|secret/);
});

t.test('a draining node is explained only if the service asks for that node', async (t) => {
  const cluster = new StateCluster(4, 4);
  cluster.drain('n1');
  await cluster.define(program('v1', on('n9')));
  t.match(cluster.obstacle(), /: on n2, /);
  await cluster.define(program('v1', on('n1')));
  t.match(cluster.obstacle(), /: on n1, .*draining/);
  cluster.drain('n2');
  t.match(cluster.obstacle(), /no node is ready: undrain node n1 \(quorate nodes undrain n1\)$/);
  await cluster.define(program('v1', on('n9')));
  t.match(cluster.obstacle(), /no node is ready: start a worker$/, 'an undrain would not help');
});

t.test(
  'an instance that cannot leave a drained node is an obstacle, which names that node',
  async (t) => {
    const cases = [
      [[4], program('v1'), /no node is ready: undrain node n1/],
      [[4], program('v1', PORT), /no node is ready: undrain node n1/],
      [[4], program('v1', EXCLUSIVE), /no node is ready: undrain node n1/],
      [[4, 1], program('v1', slots(2)), /on n2, .*\. It would help to undrain node n1/],
      [[4, 4], program('v1', PORT, replicas(2)), /\. It would help to undrain node n1/],
      [[4], writer('v1'), /does not move: undrain node n1/],
    ] as const;
    for (const [sizes, definition, expected] of cases) {
      const cluster = await serving([...sizes], definition);
      cluster.drain('n1');
      cluster.elapse(2000);
      t.match(cluster.obstacle(), expected, JSON.stringify(definition));
    }

    const roomy = await serving([4, 4, 4], program('v1', PORT, replicas(2)));
    roomy.accept({ type: 'setDraining', nodeId: nodeId('n1'), draining: true });
    t.equal(roomy.obstacle(), null, 'an instance that can move is none');
  },
);

t.test('only an application is advised to declare a secret that the worker lacks', async (t) => {
  const cluster = new StateCluster(4);
  const web = program('v1', { secrets: ['KEY'] });
  await cluster.apply({ name: 'x', services: { web, other: program('v1', on('n9')) } });
  await cluster.define(web);
  t.match(cluster.obstacle('x.web'), /list it under secrets:/);
  t.notMatch(`${cluster.obstacle('x.other')} ${cluster.obstacle()}`, /list it under secrets:/);
});

t.test('an instance counts as blocked after it has been pending for a second', async (t) => {
  const cluster = new StateCluster(1);
  await cluster.define(program('v1', replicas(2)));
  cluster.elapse(999);
  t.equal(cluster.obstacle(), null);
  cluster.elapse(1);
  t.match(
    cluster.obstacle(),
    /^no room for instance web:\d+: on n1, .*Add a node, or ask for less$/,
  );
});

t.test('maxSurge 0 is advised only if it would help', async (t) => {
  const cluster = await serving([1], program('v1'));
  await cluster.define(program('v2'));
  cluster.run(1);
  t.match(cluster.obstacle(), /, or set update.maxSurge to 0$/);

  const large = await serving([2], program('v1'));
  large.occupy('n1', 1);
  await large.define(program('v2', slots(2)));
  large.run(1);
  t.match(large.obstacle(), /ask for less$/);
});

t.test('a draining instance that has the room is named', async (t) => {
  const cluster = await serving([3], program('v1', replicas(2)));
  cluster.holdsStops = true;
  await cluster.define(program('v2'));
  cluster.run(5);
  t.match(cluster.obstacle(), /is still draining, and keeps its room/);
});

t.test('an update without a surge says that it lacks room, unless an instance stops', async (t) => {
  const cluster = await serving([2], program('v1'));
  const job = cluster.occupy('n1', 1);
  await cluster.define(program('v2', slots(2), STOPS_FIRST));
  t.match(cluster.obstacle(), /^no room for version 2, even in place of an old instance: on n1, /);

  cluster.reportExit(job, 0);
  t.equal(cluster.obstacle(), null);
  cluster.holdsStops = true;
  cluster.settle();
  t.equal(cluster.obstacle(), null);
});

t.test('a static port is an obstacle only if too few nodes have it free', async (t) => {
  const cluster = new StateCluster(4, 4);
  await cluster.rollOut(program('v1', PORT, on('n1')), 'proxy');
  await cluster.apply({ services: { web: program('v1', PORT) } });
  t.equal(cluster.obstacle(), null);

  cluster.scale(2);
  t.match(cluster.obstacle(), /^on n1, service proxy holds the port/);
  t.match(cluster.obstacle('web', ['web']), /^on n1, another service holds the port/);
});

t.test('a node that is full of instances cannot give its static port either', async (t) => {
  const cluster = new StateCluster(1);
  await cluster.rollOut(program('v1'), 'api');
  await cluster.define(program('v1', PORT));
  t.match(cluster.obstacle(), /^no room for version 1: on n1, /);
});

t.test('a writer cannot use the port of another node', async (t) => {
  const cluster = await serving([4, 4], writer('v1'));
  await cluster.rollOut(program('v1', PORT, on('n1')), 'proxy');
  await cluster.define(writer('v2', PORT));
  t.match(cluster.obstacle(), /^on n1, service proxy holds the port/);
});

t.test('a version at its gate says what it waits for', async (t) => {
  const cluster = new StateCluster(4);
  const services = (name: string, fields: object) => ({
    web: program(name, fields, { update: UPDATE }),
    worker: program(name, { update: UPDATE }),
  });
  await cluster.apply({ name: 'x', services: services('v1', {}) });
  cluster.run(1);
  await cluster.apply({ name: 'x', services: services('v2', MIGRATES) });
  cluster.elapse(59_999);
  t.match(
    cluster.obstacle('x.web'),
    /^version 2 waits for its beforeRollout task[^.]*\.web:before-rollout\S*$/,
  );

  cluster.elapse(1);
  t.match(
    cluster.obstacle('x.web'),
    /x\.worker/,
    'after a minute, it names those that wait for it',
  );
  t.notMatch(`${cluster.obstacle('x.web', ['x.web'])}`, /x\.worker/);
});

t.test('a migration waits if instances have the room of its version', async (t) => {
  const cluster = new StateCluster(1);
  await cluster.rollOut(program('v1'), 'api');
  await cluster.define(program('v1', MIGRATES));
  t.match(cluster.obstacle(), /^no room for version 1: on n1, /);
});

t.test('a missing volume is named, after a reason for which it cannot be created', async (t) => {
  const explain = async (nodeId: string, ...nodes: number[]) => {
    const cluster = new StateCluster(...nodes);
    await cluster.define(program('v1', VOLUME, on(nodeId)));
    return cluster.obstacle();
  };
  t.match(await explain('n1', 4), /^volume data /);
  t.match(await explain('n1'), /^volume data /);
  t.match(await explain('n9', 4), /^no ready node can run it: on n1, .*Also, volume data /);
});

t.test('the node of a volume is an obstacle only for a service that does not serve', async (t) => {
  const cluster = new StateCluster(4);
  cluster.createVolume('data');
  await cluster.rollOut(program('v1', VOLUME));
  cluster.drain('n1');
  t.equal(cluster.obstacle(), null);
  cluster.setHealth('v1@n1', 'starting');
  t.match(cluster.obstacle(), /^volume data /);
});

t.test('a writer on a node with other labels stays, and says why', async (t) => {
  const cluster = await serving(
    [{ zone: 'a' }, { zone: 'a' }],
    writer('v1', requires('zone', 'a')),
  );
  cluster.join('n1', { zone: 'b' });
  cluster.run(2);
  t.equal(cluster.instances(), 'v1@n1');
  t.match(
    cluster.obstacle(),
    /stays on node n1 because its data is there, but could not start there again: on n1/,
  );
});

t.test('an instance on such a node is no obstacle once it has a replacement', async (t) => {
  const cluster = await serving(
    [{ zone: 'a' }, { zone: 'a' }],
    program('v1', requires('zone', 'a')),
  );
  cluster.join('n1', { zone: 'b' });
  cluster.settle();
  t.equal(cluster.instances(), 'v1@n1 v1@n2');
  t.equal(cluster.obstacle(), null);
});

t.test('an application that fits on no single node says so', async (t) => {
  const cluster = new StateCluster(2, 2);
  for (const node of ['n1', 'n2']) cluster.drain(node);
  await cluster.apply({
    name: 'x',
    singleNode: true,
    services: { a: program('v1', slots(2)), b: program('v1') },
  });
  t.match(cluster.obstacle('x.a'), /^no ready node can run it: no node is ready/);

  cluster.join('n3', { slots: 2 });
  t.match(cluster.obstacle('x.a'), /^no node can run all of application x/);
});

t.test('of equally close nodes, the one whose id sorts first is explained', async (t) => {
  const cluster = new StateCluster();
  for (const node of ['b', 'a', 'c']) cluster.join(node);
  await cluster.define(program('v1', on('n9')));
  t.match(cluster.obstacle(), /: on a, /);
});

t.test('a mount that the worker does not allow names its flag', async (t) => {
  const capabilities = {
    programs: true,
    containers: true,
    handlers: [],
    features: [RELEASE_MARK],
    allows: { mounts: [] },
  };
  const cluster = new StateCluster({ capabilities });
  await cluster.define(writer('v1'));
  t.match(cluster.obstacle(), /its worker needs --allow-mount \/srv\/db$/);
});

t.test('a new application gets a second to find its single node', async (t) => {
  const cluster = new StateCluster(4);
  await cluster.apply({ name: 'x', singleNode: true, services: { web: program('v1') } });
  cluster.nowMs += 999;
  t.equal(cluster.obstacle('x.web'), null);
  cluster.nowMs += 1;
  t.match(cluster.obstacle('x.web'), /^no node can run all of application x/);
  t.match(describeNoSingleNode('x', 'n1'), /^node n1 has its data/);
});

t.test('a value of a secret that a restore has lost is named', async (t) => {
  const cluster = new StateCluster(4);
  const secrets = ['KEY'];
  cluster.accept({ type: 'setSecrets', application: 'x', values: [['KEY', 'value']] });
  await cluster.apply({ name: 'x', secrets, services: { web: program('v1', { secrets }) } });
  cluster.state.secrets.byId.clear();
  t.equal(cluster.obstacle('x.web'), 'secret KEY has no value: quorate secrets set x KEY');
});

t.test('an instance that waits for the writer of its volume says so', async (t) => {
  const cluster = new StateCluster(4);
  cluster.createVolume('data');
  await cluster.define(program('v1', VOLUME, replicas(0)));
  cluster.accept(submit('import', { run: { type: 'exec', argv: ['import'] }, ...VOLUME }));
  cluster.settle();
  cluster.scale(1);
  cluster.run(1);
  t.match(cluster.obstacle(), /waits: on n1, .*Wait until that ends, or cancel it$/);
});

t.test('an update explains itself, and not the labels of its old instances', async (t) => {
  const inZone = requires('zone', 'a');
  const cluster = await serving([{ zone: 'a' }], program('v1', inZone));
  cluster.join('n1', { zone: 'b' });
  await cluster.define(program('v2', inZone));
  t.match(cluster.obstacle(), /^no ready node can run version 2/);
});

t.test('an update whose new instances all run lacks neither room nor space', async (t) => {
  const cluster = await serving([1, 2], program('v1', on('n1')));
  await cluster.define(program('slow', slots(2), on('n2'), { update: { maxSurge: 2 } }));
  cluster.crash('v1@n1');
  cluster.fillState();
  t.equal(cluster.obstacle(), null);
});
