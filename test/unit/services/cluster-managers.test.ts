/** The leader fills in `${cluster.managers}` when it starts an instance or a schedule's task. */
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.js';
import t from '../../exact-tap.js';
import { NEWEST_VERSION } from '../cluster/helpers.js';
import { type FakeWorker, idsOf, ServiceCluster } from './helpers.js';

const VERSION_4 = { number: 4, release: '0.7.0', next: null };
const VARIABLE = '${cluster.managers}';
const MOVED = 'https://new1:7101,https://new2:7101';

const getAddresses = async (c: ServiceCluster): Promise<string> =>
  (await c.call('listManagers')).managers.map(({ api }) => api).join();
const listAssignments = (c: ServiceCluster) => [
  ...(c.workers.get('w1') as FakeWorker).attempts.values(),
];

/** From now on, the leader believes that the managers have other addresses, as after a restore. */
function moveManagers(c: ServiceCluster): void {
  const managers = MOVED.split(',').map((api) => ({
    ...c.sim.leader.replica.members.managers[0],
    api,
  }));
  Object.defineProperty(c.sim.leader.replica.members, 'managers', { value: managers });
}

async function replaceInstance(c: ServiceCluster, id: string): Promise<void> {
  const [old] = idsOf(await c.get(id));
  await c.crash(old as string);
  await c.until(id, ({ instances }) =>
    instances.some((each) => each.id !== old && each.state === 'healthy'),
  );
}

const define = (managers: string, literal: string): ServiceDefinition => ({
  command: ['serve', `--managers=${managers}`],
  env: { MANAGERS: managers, LITERAL: literal },
  files: [{ target: 'conf', content: `at ${managers}` }],
  healthCheck: { command: ['check', managers] },
  update: { minHealthyTime: 500 },
});
const expect = (managers: string, literal: string) => ({
  run: { argv: ['serve', `--managers=${managers}`], env: { MANAGERS: managers, LITERAL: literal } },
  config: { files: [{ content: `at ${managers}` }] },
  instance: { healthCheck: { argv: ['check', managers] } },
});

t.test('a new instance gets the current managers, and apply replaces the others', async (t) => {
  const c = await ServiceCluster.open(['a']);
  await c.setVersion(NEWEST_VERSION);
  const old = await getAddresses(c);
  await c.deploy('api', define(VARIABLE, old));
  t.match(listAssignments(c), [expect(old, old)]);
  t.match((await c.apply('api', define(VARIABLE, old))).changes, [{ action: 'none' }]);

  moveManagers(c);
  await replaceInstance(c, 'api');
  t.match(listAssignments(c), [expect(MOVED, old)], 'an address that the user wrote out stays');
  t.same((await c.get('api')).definition.env, { MANAGERS: MOVED, LITERAL: old });
  const { changes } = await c.apply('api', define(VARIABLE, old));
  t.match(changes, [{ action: 'update', replacesInstances: true }]);
});

t.test('a service that 0.7.0 has stored is converted without a restart', async (t) => {
  const c = await ServiceCluster.open(['a']);
  await c.setVersion(VERSION_4);
  const old = await getAddresses(c);
  const before = await c.deploy('api', define(old, ''));
  await c.deploy('early', { env: { MANAGERS: VARIABLE } });
  t.notMatch(JSON.stringify([...c.state.services.byId.values()]), /"managers"/);
  await c.call('removeService', { params: { id: 'early' } });

  await c.setVersion(NEWEST_VERSION);
  const { changes } = await c.apply('api', define(VARIABLE, ''));
  t.match(changes, [{ action: 'update', replacesInstances: false, fields: [{ field: VARIABLE }] }]);
  await c.elapse(5000);
  const after = await c.get('api');
  t.same([after.version, idsOf(after)], [before.version, idsOf(before)]);

  moveManagers(c);
  await replaceInstance(c, 'api');
  t.match(listAssignments(c), [expect(MOVED, '')]);
});

t.test('beforeRollout, and the tasks of a schedule, get the current managers', async (t) => {
  const c = await ServiceCluster.open(['a']);
  await c.setVersion(NEWEST_VERSION);
  const run = { type: 'exec', argv: ['report', VARIABLE, `$${VARIABLE}`] };
  const workflow = { tasks: [{ id: 'one', run, array: { from: 1, to: 1 } }] };
  const schedules = { job: { every: '1h', task: { run } }, flow: { every: '1h', workflow } };
  await c.pauseAsRestored();
  await c.call('apply', { body: { schedules } });
  await c.apply('api', { beforeRollout: { command: ['migrate', VARIABLE] } });
  moveManagers(c);
  await c.call('resume', { body: {} });
  for (const id of Object.keys(schedules))
    await c.call('triggerSchedule', { params: { id }, body: {} });
  await c.sim.wait(c.sim.submit(c.sim.leader, { run } as never));
  await c.elapse(1000);
  t.same(
    listAssignments(c)
      .map(({ run }) => (run as { argv: readonly string[] }).argv.join(' '))
      .sort(),
    [
      `migrate ${MOVED}`,
      // This task was submitted directly, so its texts are left alone.
      `report ${VARIABLE} $${VARIABLE}`,
      `report ${MOVED} ${VARIABLE}`,
      `report ${MOVED} ${VARIABLE}`,
    ],
  );
});
