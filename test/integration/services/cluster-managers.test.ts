/**
 * The leader fills in `${cluster.managers}` when it starts an instance or a schedule's task.
 *
 * A ServiceCluster is a real manager with fake workers (w1, w2, ...) in virtual time. `apply` only
 * submits a definition, and `deploy` also waits until the service is ready.
 */
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import t from '../../support/exact-tap.ts';
import { idsOf, ServiceCluster } from '../../support/services/service-cluster.ts';

const VARIABLE = '${cluster.managers}';
const MOVED = 'https://new1:7101,https://new2:7101';

const getAddresses = async (cluster: ServiceCluster): Promise<string> =>
  (await cluster.call('listManagers')).managers.map(({ api }) => api).join();

/** From now on, the leader believes that the managers have other addresses, as after a restore. */
function moveManagers(cluster: ServiceCluster): void {
  const managers = MOVED.split(',').map((api) => ({
    ...cluster.sim.leader.replica.members.managers[0],
    api,
  }));
  Object.defineProperty(cluster.sim.leader.replica.members, 'managers', { value: managers });
}

async function replaceInstance(cluster: ServiceCluster, id: string): Promise<void> {
  const [old] = idsOf(await cluster.get(id));
  await cluster.crash(old as string);
  await cluster.until(id, ({ instances }) =>
    instances.some((each) => each.id !== old && each.state === 'healthy'),
  );
}

/** A service that uses `managers` in every kind of text, and has `literal` in one variable. */
const define = (managers: string, literal: string): ServiceDefinition => ({
  command: ['serve', `--managers=${managers}`],
  env: { MANAGERS: managers, LITERAL: literal },
  files: [{ target: 'conf', content: `at ${managers}` }],
  healthCheck: { command: ['check', managers] },
  update: { minHealthyTime: 500 },
});

/** What the worker should receive for the service that `define` returns. */
const expectedAssignment = (managers: string, literal: string) => ({
  run: { argv: ['serve', `--managers=${managers}`], env: { MANAGERS: managers, LITERAL: literal } },
  config: { files: [{ content: `at ${managers}` }] },
  instance: { healthCheck: { argv: ['check', managers] } },
});

t.test('a new instance gets the current managers, and apply replaces the others', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const old = await getAddresses(cluster);

  await cluster.deploy('api', define(VARIABLE, old));
  t.match(cluster.listAssignments(), [expectedAssignment(old, old)]);
  t.match((await cluster.apply('api', define(VARIABLE, old))).changes, [{ action: 'none' }]);

  moveManagers(cluster);
  await replaceInstance(cluster, 'api');
  t.match(
    cluster.listAssignments(),
    [expectedAssignment(MOVED, old)],
    'an address that the user wrote out stays',
  );
  t.same((await cluster.get('api')).definition.env, { MANAGERS: MOVED, LITERAL: old });

  const { changes } = await cluster.apply('api', define(VARIABLE, old));
  t.match(changes, [{ action: 'update', replacesInstances: true }]);
});

t.test('a service that was stored with addresses is converted without a restart', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const old = await getAddresses(cluster);
  const before = await cluster.deploy('api', define(old, ''));

  const { changes } = await cluster.apply('api', define(VARIABLE, ''));
  t.match(changes, [{ action: 'update', replacesInstances: false, fields: [{ field: VARIABLE }] }]);
  await cluster.elapse(5000);
  const after = await cluster.get('api');
  t.same([after.version, idsOf(after)], [before.version, idsOf(before)]);

  moveManagers(cluster);
  await replaceInstance(cluster, 'api');
  t.match(cluster.listAssignments(), [expectedAssignment(MOVED, '')]);
});

t.test('beforeRollout, and the tasks of a schedule, get the current managers', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  // A doubled `$` escapes the variable.
  const run = { type: 'exec', argv: ['report', VARIABLE, `$${VARIABLE}`] };
  const workflow = { tasks: [{ id: 'one', run, array: { from: 1, to: 1 } }] };
  const schedules = { job: { every: '1h', task: { run } }, flow: { every: '1h', workflow } };

  // The pause keeps the migration from starting until the managers have moved.
  await cluster.pauseAsRestored();
  await cluster.call('apply', { body: { schedules } });
  await cluster.apply('api', { beforeRollout: { command: ['migrate', VARIABLE] } });

  moveManagers(cluster);
  await cluster.call('resume', { body: {} });
  for (const id of Object.keys(schedules))
    await cluster.call('triggerSchedule', { params: { id }, body: {} });
  await cluster.sim.wait(cluster.sim.submit(cluster.sim.leader, { run } as never));
  await cluster.elapse(1000);

  const commands = cluster
    .listAssignments()
    .map(({ run }) => (run as { argv: readonly string[] }).argv.join(' '));
  t.same(commands.sort(), [
    `migrate ${MOVED}`,
    // This task was submitted directly, so its texts are left alone.
    `report ${VARIABLE} $${VARIABLE}`,
    `report ${MOVED} ${VARIABLE}`,
    `report ${MOVED} ${VARIABLE}`,
  ]);
});
