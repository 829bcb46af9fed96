/**
 * Static ports, references and files of services, and what workers allow, as the manager sees them.
 *
 * A ServiceCluster is a real manager with fake workers (w1, w2, ...) in virtual time. `open` starts
 * a worker in each given zone. `apply` only submits a definition, and `deploy` also waits until the
 * service is ready. `nodesOf` lists the nodes of the healthy instances.
 */

import { assignmentBytes } from '../../../src/manager/leadership/assignments/update.ts';
import { formatDifference } from '../../../src/model/text/differences.ts';
import { RELEASE_MARK } from '../../../src/model/worker-features.ts';
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import t from '../../support/exact-tap.ts';
import { callerOf, nodesOf, ServiceCluster } from '../../support/services/service-cluster.ts';

const web = (port = 8080): ServiceDefinition => ({ ports: [{ name: 'http', static: port }] });

/** For each service, what a dry run says about whether its instances fit. */
async function dryRun(cluster: ServiceCluster, services: Record<string, ServiceDefinition>) {
  const { changes } = await cluster.call('apply', { body: { services }, query: { dryRun: true } });
  return changes.map(({ fit }) => fit?.detail);
}

t.test('a node has each static port once, for each protocol', async (t) => {
  const cluster = await ServiceCluster.open(['a', 'b']);
  t.same(nodesOf(await cluster.deploy('a', { ...web(), replicas: 2 })), ['w1', 'w2']);
  // A static port must not reach the worker as a device.
  t.same(
    cluster.listAssignments().map(({ devices }) => devices),
    [undefined, undefined],
  );

  await cluster.deploy('udp', { ports: [{ name: 'dns', static: 8080, protocol: 'udp' }, 'any'] });
  await cluster.apply('b', web());
  const { blocked } = await cluster.until('b', (view) => view.blocked !== null);
  t.match(blocked, /service a holds the port tcp\/8080/);

  await cluster.scale('a', 1);
  const [other] = nodesOf(await cluster.settle('b'));
  t.same([...nodesOf(await cluster.settle('a')), other].sort(), ['w1', 'w2']);
});

t.test('a dry run finds that two nodes cannot hold one static port three times', async (t) => {
  const cluster = await ServiceCluster.open(['a', 'b']);
  // Both nodes hold another static port, which must not count.
  await cluster.deploy('other', { ...web(), replicas: 2 });

  const service = { command: ['x'], ...web(9000) };
  t.match(await dryRun(cluster, { x: service, y: service, z: service }), [
    /^1 of 1/,
    /^1 of 1/,
    /^only 0 of 1/,
  ]);
});

t.test('an update on one node stops the holder of the port first', async (t) => {
  for (const mode of ['replicated', 'global'] as const) {
    const cluster = await ServiceCluster.withWorkers(1);
    await cluster.deploy('a', { ...web(), mode });

    // The old instance ignores its stop for now.
    cluster.holdsStops = true;
    await cluster.apply('a', { ...web(), mode, env: { V: '2' }, update: { minHealthyTime: 0 } });
    await cluster.elapse(3000);
    t.same(
      cluster.listAssignments().map(({ instance }) => instance?.version),
      [1],
    );

    cluster.holdsStops = false;
    t.match(await cluster.settle('a'), { version: 2, failureCount: 0 });

    t.match(
      await dryRun(cluster, { a: { command: ['y'], ...web(), mode, update: { maxSurge: 1 } } }),
      [/no room for a new instance beside the old ones: .* set update\.maxSurge to 0/],
    );
  }
});

t.test('a surge never runs beside the holder of a static port', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('a', web());

  await cluster.apply('a', {
    ...web(),
    env: { V: '2' },
    update: { maxSurge: 1, minHealthyTime: 0 },
  });
  const view = await cluster.until('a', ({ blocked }) => blocked !== null);
  t.match(view.blocked, /another instance has the port tcp\/8080.*set update\.maxSurge to 0/);
  t.same(nodesOf(view), ['w1']);

  await cluster.join('w2', 'a');
  t.same(nodesOf(await cluster.settle('a')), ['w2']);
});

t.test(
  'a dry run names the flag that workers lack, and instances go to a worker with it',
  async (t) => {
    const cluster = await ServiceCluster.withWorkers(0);
    const join = (id: string, allows: object) =>
      cluster.joinWith(id, {
        capabilities: {
          programs: true,
          containers: true,
          handlers: [],
          features: [RELEASE_MARK],
          allows,
        },
      });
    await join('w1', { ports: [443], mounts: ['/srv/a'], networks: [], users: [] });

    const mount = (source: string) => ({
      image: 'x',
      mounts: [{ source, target: '/x', readOnly: true }],
    });
    const services = {
      port: { image: 'x', ...web(80) },
      mount: mount('/srv/a/../ab'),
      network: { image: 'x', network: 'host' },
      user: { image: 'x', user: '7' },
    };

    t.same(
      await dryRun(cluster, services),
      ['port 80', 'mount /srv/a/../ab', 'network host', 'user 7 --allow-user image'].map(
        (flag) => `no ready node can run it: on w1, its worker needs --allow-${flag}`,
      ),
    );

    t.same(await dryRun(cluster, { a: { ...mount('/srv/a/b'), ...web(443), network: 'bridge' } }), [
      '1 of 1 instances fit',
    ]);
    t.match(await dryRun(cluster, { a: { ...mount('/b'), ...web(80) } }), [
      /needs --allow-port 80 --allow-mount \/b$/,
    ]);

    // A worker that declares no restrictions can run all four.
    await join('w2', {});
    for (const [id, definition] of Object.entries(services))
      t.same(nodesOf(await cluster.deploy(id, { ...definition, mode: 'global' })), ['w2']);
  },
);

t.test('a constraint names a node, for services and tasks', async (t) => {
  const cluster = await ServiceCluster.withWorkers(3);
  // A label cannot make w4 pass for w2.
  await cluster.joinWith('w4', { labels: { 'node.id': 'w2' } });
  for (const [operator, values] of [
    ['in', ['w2']],
    ['notIn', ['w1', 'w3', 'w4']],
  ] as const) {
    const constraints = [{ label: 'node.id', operator, values }];
    t.same(nodesOf(await cluster.deploy(operator, { constraints, replicas: 2 })), ['w2', 'w2']);

    const run = { type: 'handler', name: 'work' };
    await cluster.call('submitTask', { body: { id: operator, run, constraints } });
    await cluster.elapse(500);
    t.equal(cluster.state.tasks.get(operator as never)?.status.nodeId, 'w2');
  }
});

t.test('secrets and files reach the worker, and a change makes a version', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.joinWith('w2', { secrets: ['A', 'B', 'KEY'] });
  const definition = (content: string) => ({
    env: { PASSWORD: { secret: 'B' }, TEXT: 'x' },
    secrets: ['A'],
    files: [
      { target: '/a.conf', content },
      { target: '/key', secret: 'KEY' },
    ],
  });

  const view = await cluster.deploy('a', definition('one'));
  t.same(nodesOf(view), ['w2']);
  t.match(view.definition, definition('one'));
  t.match(cluster.listAssignments(), [
    {
      secrets: ['A', 'B', 'KEY'],
      config: { secretEnv: { A: 'A', PASSWORD: 'B' }, files: definition('one').files },
    },
  ]);

  t.match(await cluster.apply('a', view.definition), { changes: [{ action: 'none' }] });
  const [change] = (await cluster.apply('a', { ...view.definition, ...definition('two') })).changes;
  t.match(change, { replacesInstances: true, version: 2 });
  t.same(change?.fields.map(formatDifference), ['files./a.conf.content: (hidden) -> (hidden)']);

  const viewOfReader = await cluster.call('getService', { params: { id: 'a' } }, callerOf('read'));
  t.notMatch(JSON.stringify(viewOfReader), /"one"|"two"/);
});

t.test('files count towards the size of an update for a worker', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('a', { files: [{ target: '/a', content: 'x'.repeat(100_000) }] });
  const roughSizes = cluster
    .listAssignments()
    .map((assignment) => Math.round(assignmentBytes(assignment) / 10_000));
  t.same(roughSizes, [10], 'about 100,000 bytes');
});

t.test('a variable may have the name of a secret that goes elsewhere', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  const definition = { env: { DB: 'shop', PASSWORD: { secret: 'DB' } } };
  await cluster.apply('a', definition);
  t.same((await cluster.get('a')).definition.env, definition.env);
});

const DB = { ports: [{ name: 'sql', static: 5432 }], volumes: [{ name: 'db' }] };
const API = { env: { DB: '${services.db.sql}' } };

const referencesOf = (cluster: ServiceCluster) =>
  cluster.listAssignments().flatMap(({ config }) => config?.references?.['services.db.sql'] ?? []);

t.test('a reference waits for the address, and follows it without an update', async (t) => {
  const cluster = await ServiceCluster.open(['a', 'b']);
  const common = { command: ['serve'], update: { minHealthyTime: 0 } };
  /** Applies api and this db. Returns the action for api, followed by its changed fields. */
  const apply = async (db: ServiceDefinition) => {
    const services = { api: { ...common, ...API }, db: { ...common, ...DB, ...db } };
    const { changes } = await cluster.call('apply', {
      body: { services },
      query: { source: '/a.yaml' },
    });
    return [changes[0]?.action, ...(changes[0]?.fields.map(formatDifference) ?? [])];
  };
  const onNode = (id: string): ServiceDefinition => ({
    constraints: [{ label: 'node.id', operator: 'in', values: [id] }],
  });

  await apply(onNode('w3'));
  await cluster.elapse(2000);
  t.match(await cluster.get('api'), {
    instances: [],
    blocked: /service db, which has no address yet/,
  });

  await cluster.join('w3', 'c');
  await cluster.settle('api');
  t.same(referencesOf(cluster), ['w3:5432']);
  t.same(await apply(onNode('w3')), ['none']);

  const ports = [{ name: 'sql', static: 5433 }];
  t.same(await apply({ ...onNode('w3'), ports }), ['none']);
  await cluster.elapse(2000);
  await cluster.settle('api');
  t.same(referencesOf(cluster), ['w3:5433']);

  const moved = { ...onNode('w1'), ports, volumes: [{ name: 'copy' }] };
  t.same(await apply(moved), ['none']);
  await cluster.elapse(2000);
  await cluster.settle('api');
  t.same(referencesOf(cluster), ['w1:5433']);
});

t.test('a cycle of references starts, also against the order of dependsOn', async (t) => {
  const cluster = await ServiceCluster.open(['a', 'b']);
  const peer = { ...DB, volumes: [{ name: 'peer' }], ...API };
  const referenceToPeer = { env: { PEER: '${services.peer.sql}' } };
  const apply = (db: ServiceDefinition) => {
    const services = { peer: { command: ['x'], ...peer }, db: { command: ['x'], ...DB, ...db } };
    return cluster.call('apply', { body: { services } });
  };

  await apply({ ...referenceToPeer, dependsOn: ['peer'] });
  await cluster.settle('peer');
  t.match(await cluster.settle('db'), { version: 1 });
});

t.test("a team cannot learn another's address, nor attract its references", async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const team = callerOf('execute', ['api']);
  const missing = { message: /env\.DB: there is no service db:/ };

  await t.rejects(cluster.apply('api', API, team), missing);

  await cluster.deploy('db', { ports: ['sql'] });
  await t.rejects(cluster.apply('api', API), { message: /needs one replica and a static port/ });

  await cluster.deploy('db', DB);
  await t.rejects(cluster.apply('api', API, team), missing);
  const services = { api: { command: ['x'], ...API }, db: { command: ['x'], ...DB } };
  await t.rejects(cluster.call('apply', { body: { services }, query: { dryRun: true } }, team), {
    code: 'permissionDenied',
  });

  // A new service called db, in another queue, does not get the references to the old service.
  await cluster.deploy('api', API);
  await cluster.call('removeService', { params: { id: 'db' } });
  await cluster.elapse(2000);
  await cluster.join('w2', 'b');
  const constraints = [{ label: 'node.id', operator: 'in', values: ['w2'] }] as const;
  await cluster.deploy('db', { ...DB, volumes: [{ name: 'other' }], queue: 'other', constraints });

  await cluster.scale('api', 2);
  await cluster.settle('api');
  t.same(referencesOf(cluster), ['w1:5432', 'w1:5432']);
  t.notMatch(JSON.stringify(await cluster.apply('api', {}, team)), /5432/);
});

t.test('a wrong port, file or reference names its field', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  const file = (target: string, content = '') => ({ target, content });
  const udp = { name: 'dns', static: 53, protocol: 'udp' } as const;
  const cases: [ServiceDefinition, (string | number)[], RegExp][] = [
    [
      { ports: [udp, { ...udp, name: 'b' }] },
      ['ports', 1, 'static'],
      /two ports have the number 53/,
    ],
    [{ ports: [udp], route: { host: 'a', port: 'dns' } }, ['route', 'port'], /is a UDP port/],
    [{ ports: ['http'], env: { P: '${ports.htp}' } }, ['env', 'P'], /did you mean ports\.http/],
    [{ files: [file('/a', '${ports.a}')] }, ['files', 0, 'content'], /there is no/],
    [{ files: [file('/a/../../b')] }, ['files', 0, 'target'], /without \. and \.\./],
    [{ files: [file('/a/')] }, ['files', 0, 'target'], /path of a file/],
    [{ image: 'x', files: [file('a')] }, ['files', 0, 'target'], /path of a file/],
    [{ files: [file('/a'), file('a/b')] }, ['files', 1, 'target'], /overlaps \/a/],
    [
      { image: 'x', mounts: [{ source: '/s', target: '/m' }], files: [file('/m/a')] },
      ['files', 0, 'target'],
      /overlaps \/m/,
    ],
    [
      { image: 'x', volumes: [{ name: 'v', target: '/v' }], files: [file('/v')] },
      ['files', 0, 'target'],
      /overlaps \/v/,
    ],
    [
      { image: 'x', volumes: [{ name: 'v', target: '/v', readOnly: true }], files: [file('/v/a')] },
      ['files', 0, 'target'],
      /read-only volume/,
    ],
    [
      { image: 'x', ulimits: { nofile: { soft: -1, hard: 9 } } },
      ['ulimits', 'nofile', 'soft'],
      /exceeds the hard limit/,
    ],
    [{ ulimits: { nofile: 9 } }, ['ulimits'], /container|image/],
    [{ secrets: ['A'], env: { A: 'x' } }, ['env', 'A'], /secrets has this name too/],
    [{ secrets: ['A'], env: { A: { secret: 'B' } } }, ['env', 'A'], /secrets has this name too/],
    [{ files: [{ target: '/a' }] }, ['files', 0], /give one of/],
    [
      { files: [file('/a', 'x'.repeat(1e5)), file('/b', 'x'.repeat(1e5))] },
      ['files', 1],
      /131072 bytes/,
    ],
  ];

  for (const [definition, path, reason] of cases)
    await t.rejects(cluster.apply('a', definition), {
      code: 'invalidRequest',
      path: ['services', 'a', ...path],
      reason,
    });
  t.equal(cluster.state.services.byId.size, 0);
});

t.test('a service with a new volume names the flag that its ulimits need', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  const capabilities = {
    programs: true,
    containers: true,
    handlers: [],
    features: [RELEASE_MARK],
    allows: { ulimits: {} },
  };
  await cluster.joinWith('w1', { capabilities });

  const volumes = [{ name: 'v', target: '/v' }];
  await cluster.apply('db', { image: 'x', ulimits: { nofile: 9 }, volumes });
  await cluster.elapse(500);
  t.match(await cluster.get('db'), { blocked: /its worker needs --allow-ulimit nofile=9/ });
});
