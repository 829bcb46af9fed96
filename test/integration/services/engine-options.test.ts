/** What the managers check of the options for container engines, and of `stopScope`. */

import { findMissingGrantFlags, parseGrant } from '../../../src/model/options/engine.ts';
import { OLDEST_PEER_VERSION } from '../../../src/model/versions.ts';
import { RELEASE_MARK } from '../../../src/model/worker-features.ts';
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import t from '../../support/exact-tap.ts';
import { callerOf, nodesOf, ServiceCluster } from '../../support/services/service-cluster.ts';

const OPTIONS = {
  privileged: true,
  capAdd: ['cap_net_admin'],
  devicePaths: ['/dev/fuse:/dev/other:r'],
  sysctls: { 'net.core.somaxconn': 99 },
  groupAdd: [44],
  containerLabels: { 'traefik.enable': true },
};

/** What a worker must grant before it gets a task with `OPTIONS`. */
const GRANTS = [
  'privileged',
  'cap=NET_ADMIN',
  'device=/dev/fuse',
  'sysctl=net.core.somaxconn',
  'group=44',
  'label=traefik.enable',
];

/**
 * A cluster whose worker w1 is a third party's. `join` registers a worker with these grants.
 */
async function open() {
  const cluster = await ServiceCluster.withWorkers(0);
  await cluster.joinWith('w1', {
    capabilities: { programs: true, containers: true, handlers: [] },
  });

  const capabilities = {
    programs: true,
    containers: true,
    handlers: [],
    features: [RELEASE_MARK],
  };
  const join = async (id: string, grants: string[] = []) => {
    await cluster.joinWith(id, { capabilities: { ...capabilities, allows: { grants } } });
    await cluster.elapse(200);
  };
  const submit = (id: string, options: object, context = {}) => {
    const run = 'argv' in options ? { type: 'exec' } : { type: 'container', image: 'x' };
    return cluster.call(
      'submitTask',
      { body: { id, queue: 'q', run: { ...run, ...options } } },
      context,
    );
  };
  const findNode = async (id: string) => (await cluster.call('getTask', { params: { id } })).nodeId;
  const explain = (id: string) => cluster.call('explainTask', { params: { id } });

  return { cluster, join, submit, findNode, explain };
}

t.test('our own worker of an unsupported release is refused at its registration', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  const join = (id: string, features: readonly string[]) =>
    cluster.joinWith(id, { capabilities: { programs: true, handlers: [], features } });

  for (const features of [['stopScope', 'release-0.9.0'], ['release-0.12.0'], ['release-0.14.0']])
    await t.rejects(join('old', features), {
      code: 'invalidRequest',
      message: /this worker is older than Quorate .*Upgrade Quorate on/,
    });
  t.equal(cluster.state.nodes.size, 0);

  await join('oldest', [`release-${OLDEST_PEER_VERSION.release}`]);
  await join('next', ['release-0.100.0']);
  await join('third-party', ['prefetch']);
  t.equal(cluster.state.nodes.size, 3);
});

t.test("a third party's worker gets no task whose options it would ignore", async (t) => {
  const { cluster, join, submit, findNode, explain } = await open();
  const tasks = {
    hosts: { extraHosts: ['a:10.0.0.1'] },
    tmpfs: { tmpfs: ['/run'] },
    drop: { capDrop: ['ALL'] },
    plain: { tmpfs: [], sysctls: {}, privileged: false },
    main: { argv: ['x'], stopScope: 'main' },
    all: { argv: ['x'], stopScope: 'all' },
  };
  const listNodes = async () => {
    const nodes = [];
    for (const id in tasks) nodes.push(await findNode(id));
    return nodes;
  };

  for (const [id, options] of Object.entries(tasks)) await submit(id, options);
  await cluster.elapse(200);
  // Only `plain` and `all` get a node, because their options equal the defaults.
  t.same(await listNodes(), [null, null, null, 'w1', null, 'w1']);
  t.match((await explain('main')).nodes, [
    { reasons: [{ code: 'thirdPartyWorker', detail: /own workers support stopScope/ }] },
  ]);

  await join('w1');
  t.same(new Set(await listNodes()), new Set(['w1']));
});

t.test('a task waits for a node with every grant, and none implies another', async (t) => {
  const { cluster, join, submit, findNode, explain } = await open();
  await submit('job', OPTIONS);
  await cluster.apply('web', { image: 'x', ...OPTIONS });

  for (const grant of GRANTS) {
    await join('w1', ['cap=ALL', ...GRANTS.filter((each) => each !== grant)]);
    const detail = `its worker needs --grant ${grant}`;
    t.match((await explain('job')).nodes, [{ reasons: [{ code: 'grantMissing', detail }] }]);
    t.match(await cluster.get('web'), { blocked: new RegExp(`on w1, ${detail}$`) });
  }

  // w1 now lacks only the last grant, which this task does not need.
  await submit('modest', { groupAdd: ['44'] });
  await cluster.elapse(200);
  await join('w2', GRANTS);
  t.same([await findNode('job'), await findNode('modest')], ['w2', 'w1']);
  t.same(nodesOf(await cluster.settle('web')), ['w2']);

  t.match(await cluster.apply('web', { image: 'x', ...OPTIONS }), {
    changes: [{ action: 'none' }],
  });
});

t.test('only the grant of labels has a wildcard', async (t) => {
  const grants = ['cap=cap_chown', 'label=a.*', 'cap=*', 'label=quorate.*', 'device=/etc/x', 'all'];
  t.same(grants.map(parseGrant), ['cap=CHOWN', 'label=a.*', null, null, null, null]);

  t.equal(
    findMissingGrantFlags(
      ['label=a.b', 'label=ab', 'device=/dev/a'],
      ['label=a.*', 'device=/dev/*'],
    ),
    '--grant label=ab --grant device=/dev/a',
  );
});

t.test('invalid options are refused with their path', async (t) => {
  const { cluster } = await open();
  const cases: [ServiceDefinition, RegExp][] = [
    [{ containerLabels: { 'quorate.worker': 'x' } }, /containerLabels.*belong to the worker/],
    [{ tmpfs: ['/run:suid'] }, /tmpfs.*expected a path/],
    [{ tmpfs: ['/run:size=1m,dev'] }, /tmpfs.*expected a path/],
    [{ tmpfs: ['/v/'], volumes: [{ name: 'v', target: '/v' }] }, /tmpfs.*has \/v\/ too/],
    [{ tmpfs: ['/run'], files: [{ target: '/run/a', content: '' }] }, /files.*overlaps \/run/],
    [{ extraHosts: ['a:example.com'] }, /extraHosts.*NAME:IP/],
    [{ devicePaths: ['/etc/passwd'] }, /devicePaths.*in \/dev/],
    [{ stopScope: 'main' }, /stopScope.*for programs/],
  ];

  for (const [options, message] of cases)
    await t.rejects(cluster.apply('web', { image: 'x', ...options }), {
      code: 'invalidRequest',
      message,
    });
});

t.test('a limited token cannot set containerLabels', async (t) => {
  const { cluster, join, submit } = await open();
  await join('w1', GRANTS);
  const team = callerOf('execute', ['q']);
  const { containerLabels, ...others } = OPTIONS;
  const denied = { code: 'permissionDenied', message: /cannot have containerLabels/ };

  await t.rejects(submit('a', { containerLabels }, team), denied);
  await t.rejects(cluster.apply('q', { image: 'x', containerLabels }, team), denied);
  const task = { queue: 'q', run: { type: 'container', image: 'x', containerLabels } };
  await t.rejects(
    cluster.call('upsertSchedule', { body: { id: 'q', every: '1h', task } }, team),
    denied,
  );

  await t.resolves(submit('b', others, team));

  // Nor can the token bring labels back by a rollback.
  await cluster.deploy('q', { image: 'x', containerLabels });
  await cluster.deploy('q', { image: 'x' });
  await t.rejects(cluster.rollback('q', {}, team), denied);
});
