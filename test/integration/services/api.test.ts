/**
 * The API of services: apply, permissions, rollbacks and events. The workers are fakes, on which
 * the program `crash` exits at once and prints `boom`.
 *
 * `apply` only submits a definition, and `deploy` also waits until the service is ready. `until`
 * advances virtual time until the service meets a condition. `callerOf(role, queues)` makes a call
 * with such a token.
 */
import t from '../../support/exact-tap.ts';
import { callerOf, ServiceCluster } from '../../support/services/service-cluster.ts';

const MANIFEST = {
  queues: { mail: { concurrency: 2 } },
  services: { api: { command: ['serve'], env: { A: '1' }, ports: ['http'], replicas: 2 } },
  schedules: { nightly: { every: '1h', task: { run: { type: 'handler', name: 'work' } } } },
};

t.test('applying the same file again changes nothing', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const apply = async () =>
    (await cluster.call('apply', { body: MANIFEST })).changes.map(({ action }) => action);

  t.same(await apply(), ['create', 'create', 'create']);
  await cluster.until('api', ({ state }) => state === 'ready');

  const { revision } = cluster.state;
  t.same(await apply(), ['none', 'none', 'none']);
  t.equal(cluster.state.revision, revision);
});

t.test('maxInstances prefers instances that are not healthy, and leaves the counts', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('api', { replicas: 3 });
  // The pause keeps the fourth instance pending.
  await cluster.pauseAsRestored();
  await cluster.call('scaleService', { params: { id: 'api' }, body: { replicas: 4 } });
  await cluster.until('api', ({ counts }) => counts.total === 4);

  const view = await cluster.call('getService', {
    params: { id: 'api' },
    query: { maxInstances: 2 },
  });
  t.same(
    view.instances.map(({ state }) => state),
    ['pending', 'healthy'],
  );
  t.match(view.counts, { healthy: 3, total: 4 });
});

t.test('nothing of an invalid file is applied', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const { revision } = cluster.state;

  const bad = { command: ['serve'], healthCheck: { http: '/' } };
  await t.rejects(
    cluster.call('apply', { body: { ...MANIFEST, services: { ...MANIFEST.services, bad } } }),
    {
      code: 'invalidRequest',
      message: /^body\.services\.bad\.healthCheck: /,
    },
  );

  const schedules = { bad: { ...MANIFEST.schedules.nightly, every: 'often' } };
  await t.rejects(
    cluster.call('apply', { body: { ...MANIFEST, schedules } }),
    /body\.schedules\.bad/,
  );

  t.equal(cluster.state.revision, revision);
});

t.test('a token that is limited to queues sees and changes only their services', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const team = callerOf('execute', ['team*']);
  await cluster.deploy('other', { ports: ['http'] });

  await cluster.apply('team-api', {}, team);
  await t.rejects(cluster.apply('new', {}, team), /queue new/);
  await t.rejects(cluster.apply('other', { queue: 'team' }, team), /existing service other/);

  const { services } = await cluster.call('listServices', {}, team);
  t.same(
    services.map(({ id }) => id),
    ['team-api'],
  );
  t.strictSame(await cluster.call('getTraefikConfig', {}, team), {});
  t.strictSame(await cluster.call('listServiceTargets', {}, team), []);

  const input = { params: { id: 'other' }, body: { replicas: 0 } };
  for (const route of [
    'getService',
    'listEndpoints',
    'scaleService',
    'restartService',
    'rollbackService',
    'removeService',
  ] as const)
    await t.rejects<unknown>(cluster.call(route, input, team), { code: 'serviceNotFound' }, route);
});

t.test('each part of a file needs its role, and a reader does not see env', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const denied = { code: 'permissionDenied' };

  await t.rejects(cluster.apply('api', {}, callerOf('submit')), denied);
  await t.rejects(cluster.call('apply', { body: MANIFEST }, callerOf('execute')), denied);
  await cluster.call('apply', { body: MANIFEST }, callerOf('operate'));

  const getEnv = async (role: 'read' | 'operate') => {
    const { definition } = await cluster.call(
      'getService',
      { params: { id: 'api' } },
      callerOf(role),
    );
    return definition.env?.['A'];
  };
  t.equal(await getEnv('operate'), '1');
  t.not(await getEnv('read'), '1');
});

t.test('a version that exits is rolled back while the old instances serve', async (t) => {
  const cluster = await ServiceCluster.open(['a', 'b']);
  const { instances } = await cluster.deploy('api', { replicas: 3 });

  await cluster.apply('api', { command: ['crash'] });
  const view = await cluster.until('api', ({ rollout }) => rollout.state === 'rolledBack');
  t.same(view.instances, instances);
  t.match(view, { version: 1, rollout: { failure: { version: 2, output: 'boom' } } });
});

t.test('after a rollback, only an apply forgets the failure', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('api', { command: ['one'] });
  await cluster.deploy('api', { command: ['two'] });
  await cluster.apply('api', { command: ['crash'] });
  await cluster.until('api', ({ rollout }) => rollout.state === 'rolledBack');

  const params = { id: 'api' };
  await t.rejects(
    cluster.call('rollbackService', { params, body: {} }),
    /already rolled back to version 2/,
  );

  const scaled = await cluster.call('scaleService', { params, body: { replicas: 2 } });
  t.match(scaled.rollout, { state: 'rolledBack', failure: { version: 3 } });

  t.match(await cluster.deploy('api', { command: ['two'] }), { rollout: { failure: null } });
});

t.test('a version that was applied without replicas is no target of a rollback', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('api', {});
  await cluster.deploy('api', { command: ['crash'], replicas: 0 });
  await cluster.elapse(3000);

  await cluster.call('scaleService', { params: { id: 'api' }, body: { replicas: 1 } });
  t.match(await cluster.until('api', ({ rollout }) => rollout.state === 'rolledBack'), {
    version: 1,
    counts: { healthy: 1 },
  });
});

t.test('a service whose first version failed is ready once it is scaled to zero', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.apply('api', { command: ['crash'] });
  await cluster.until('api', ({ rollout }) => rollout.state === 'failed');

  await cluster.call('scaleService', { params: { id: 'api' }, body: { replicas: 0 } });
  t.match(await cluster.until('api', ({ state }) => state === 'ready'), {
    rollout: { failure: null },
  });
});

t.test('a restarted instance makes its service ready only once it is available', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const [first] = (await cluster.deploy('api', { update: { minHealthyTime: 5000 } })).instances;

  await cluster.setHealth(first?.id as string, 'unhealthy');
  const restarted = await cluster.until('api', ({ counts }) => counts.healthy === 1);
  t.match(restarted, { state: 'degraded', counts: { available: 0 } });

  t.match(await cluster.until('api', ({ state }) => state === 'ready'), {
    counts: { available: 1 },
  });
});

t.test('the events of an instance name its node and worker', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('api', {});

  const query = { type: 'instance', node: 'w1' };
  t.match((await cluster.call('listAuditEvents', { query })).events, [
    { type: 'instance.healthy', node: 'w1', actor: 'worker w1' },
    { type: 'instance.running', node: 'w1', actor: 'worker w1' },
    { type: 'instance.assigned', node: 'w1', actor: null },
  ]);
});

t.test('apply shows no value of env, however deep it lies', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  for (const PASSWORD of ['hunter2', 'hunter3']) {
    const run = { type: 'exec', argv: ['true'], env: { PASSWORD } };
    const schedules = {
      task: { every: '1h', task: { run } },
      array: { every: '1h', task: { run, array: { from: 1, to: 2 } } },
      workflow: { every: '1h', workflow: { tasks: [{ id: 'a', run }] } },
    };

    const { changes } = await cluster.call('apply', { body: { schedules } });
    t.notMatch(JSON.stringify(changes), /hunter/);
    // Only the first round creates the schedules. The third change is that of the workflow.
    if (changes[2]?.action === 'create')
      t.strictSame(changes[2].fields.at(-1), {
        field: 'workflow.tasks.a.run.env.PASSWORD',
        before: null,
        after: '(hidden)',
      });
  }
});

t.test("no error of apply names the queue of another team's service", async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  for (const id of ['other', 'team-taken']) {
    await cluster.apply(id, { queue: 'merger' });
    for (const definition of [{}, { queue: 'team' }, { cwd: 'relative' }]) {
      const error = await cluster
        .apply(id, definition, callerOf('execute', ['team*']))
        .catch(String);
      t.type(error, 'string');
      t.notMatch(error, /merger/);
    }
  }
});
