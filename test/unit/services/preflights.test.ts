/** Whatever can fail without a stop happens before the stop. */

import { waitForRollout } from '../../../src/client/rollout.js';
import type { ServiceDefinition, ServiceView } from '../../../src/protocol/schemas/services.js';
import { systemClock } from '../../../src/shared/clock.js';
import t from '../../exact-tap.js';
import { idsOf, nodesOf, ServiceCluster } from './helpers.js';

const params = { id: 'db' };
const update = { minHealthyTime: 500, progressDeadline: 5000 };
const DB = { image: 'db:1', volumes: [{ name: 'data', target: '/data' }], update };
const digest = (digit: string): string => `sha256:${digit.repeat(64)}`;
const isRolledBack = ({ rollout }: ServiceView): boolean => rollout.state === 'rolledBack';
const listAttempts = (c: ServiceCluster) =>
  [...c.workers.values()].flatMap(({ attempts }) => [...attempts.values()]);
const findPreflight = (c: ServiceCluster) => listAttempts(c).find((each) => each.preflight);

const SHAPES: Record<string, ServiceDefinition> = {
  'a volume': DB,
  'a mount': { mounts: [{ source: '/srv', target: '/srv' }] },
  'a static port': { ports: [{ name: 'sql', static: 5432 }], replicas: 2 },
  exclusive: { exclusive: true },
  maxUnavailable: { replicas: 2, update: { ...update, maxUnavailable: 1 } },
  global: { mode: 'global', update: { ...update, maxSurge: 0 } },
};
for (const [name, shape] of Object.entries(SHAPES))
  t.test(`a misspelt tag stops nothing: ${name}`, async (t) => {
    const c = await ServiceCluster.open(['a', 'a', 'a']);
    const first = await c.deploy('db', { update, ...shape, image: 'db:1' });
    await c.apply('db', { update, ...shape, image: 'missing' });
    const view = await c.until('db', isRolledBack);
    t.strictSame(view.instances, first.instances);
    t.strictSame([...new Set(c.preflights)].sort(), nodesOf(first));
    await t.rejects(
      waitForRollout(async () => view, systemClock, {}),
      {
        message: /rolled back to version 1\. Its preflight on node w\d: no image$/,
      },
    );
    t.equal((await c.deploy('db', { update, ...shape, image: 'db:2' })).version, 3);
    await c.elapse(300);
    t.strictSame(c.state.services.byId.get('db')?.preflights, []);
    c.sim.checkAll();
  });

t.test('a restart and a rollback stop nothing that they cannot start again', async (t) => {
  const c = await ServiceCluster.open(['a']);
  await c.deploy('db', DB);
  const ids = idsOf(await c.deploy('db', { ...DB, image: 'db:2' }));
  c.offlineNodeIds = ['w1'];
  await c.call('restartService', { params, body: {} });
  t.strictSame(idsOf(await c.until('db', isRolledBack)), ids);
  await c.rollback('db', { version: 1 });
  t.strictSame(idsOf(await c.until('db', isRolledBack)), ids);
  c.sim.checkAll();
});

t.test('an exclusive instance moves only when its next node has the image', async (t) => {
  const definition = { image: 'db:1', exclusive: true, update };
  const c = await ServiceCluster.open(['a']);
  const first = await c.deploy('db', definition);
  await c.join('w2', 'b');
  c.offlineNodeIds = ['w2'];
  await c.apply('db', {
    ...definition,
    constraints: [{ label: 'zone', operator: 'in', values: ['b'] }],
  });
  t.strictSame((await c.until('db', isRolledBack)).instances, first.instances);
  await c.call('drainNode', { params: { id: 'w1' } });
  await c.elapse(5000);
  t.match(await c.get('db'), { instances: first.instances, blocked: /on node w2: no image$/ });
  c.offlineNodeIds = [];
  await c.until('db', (view) => nodesOf(view)[0] === 'w2');
  c.sim.checkAll();
});

t.test('during a long pull the old version is kept up, and no deadline runs', async (t) => {
  const c = await ServiceCluster.open(['a']);
  const first = await c.deploy('db', DB);
  await c.apply('db', { ...DB, image: 'large' });
  await c.until('db', () => findPreflight(c) !== undefined);
  const taskId = findPreflight(c)?.taskId as string;
  await c.crash(idsOf(first)[0] as string);
  await c.elapse(2 * update.progressDeadline);
  t.match(await c.get('db'), {
    blocked: 'version 2 waits for its preflight on node w1',
    instances: [{ version: 1, state: 'healthy' }],
  });
  await c.crash(taskId, 0);
  t.match(await c.settle('db'), { version: 2 });
  c.sim.checkAll();
});

t.test('a pull ends with its version, its node or its service', async (t) => {
  const c = await ServiceCluster.open(['a']);
  const pull = async (): Promise<void> => {
    await c.apply('db', { ...DB, image: 'large', update: { minHealthyTime: 500 } });
    await c.until('db', () => findPreflight(c) !== undefined);
  };
  await c.deploy('db', DB);
  await pull();
  const { instances } = await c.deploy('db', { ...DB, image: 'db:2' });
  t.equal(findPreflight(c), undefined);
  await pull();
  c.kill('w1');
  await c.until('db', (view) => view.instances[0]?.state === 'unknown');
  await c.elapse(1000);
  await c.join('w1', 'a');
  await c.elapse(1000);
  t.match(await c.get('db'), { instances, failures: [], blocked: /its preflight/ });
  await c.call('removeService', { params });
  await c.elapse(1000);
  t.strictSame([c.state.tasks.size, c.state.services.byId.size], [0, 0]);
  c.sim.checkAll();
});

for (const slots of [1, 3])
  t.test(
    `beforeRollout has the digest, and passes a pause and jobs of ${slots} slots`,
    async (t) => {
      const c = await ServiceCluster.open(['a'], 4);
      await c.deploy('db', DB);
      const run = { type: 'handler', name: 'work', input: null };
      for (const size of [1, 1, 1, slots, slots])
        await c.call('submitTask', { body: { run, priority: 1000, resources: { slots: size } } });
      await c.call('pause', { body: { queue: 'db' } });
      await c.elapse(1000);
      c.digest = digest('a');
      await c.apply('db', { ...DB, image: 'db:2', beforeRollout: { command: ['migrate'] } });
      await c.until('db', () => c.preflights.length > 0);
      c.digest = digest('b');
      const view = await c.until('db', ({ blocked }) =>
        /task, which is running/.test(blocked ?? ''),
      );
      t.match(listAttempts(c).at(-1), {
        taskId: view.beforeRolloutTaskId,
        imageDigest: digest('a'),
      });
      await c.crash(view.beforeRolloutTaskId as string, 0);
      await c.settle('db');
      t.match(listAttempts(c).at(-1), { instance: { version: 2, imageDigest: digest('a') } });
      c.sim.checkAll();
    },
  );

t.test('nothing is migrated for a version that cannot start', async (t) => {
  const c = await ServiceCluster.open(['a']);
  const first = await c.deploy('db', { image: 'db:1' });
  for (const [change, reason] of [
    [{ image: 'missing' }, /^no image$/],
    [{ resources: { slots: 11 } }, /needs 11 slots/],
    [{ secrets: ['KEY'] }, /has no secret KEY/],
  ] as const) {
    await c.apply('db', { image: 'db:2', update, beforeRollout: { command: ['m'] }, ...change });
    const view = await c.until('db', isRolledBack);
    t.match(view, { instances: first.instances, rollout: { failure: { reason } } });
    t.equal(view.beforeRolloutTaskId, undefined);
  }
});

t.test('the migration of a service with a writable mount runs on its node', async (t) => {
  const c = await ServiceCluster.open(['a', 'a']);
  const db = { image: 'db:1', mounts: [{ source: '/srv/db', target: '/data' }], update };
  await c.deploy('db', db);
  await c.apply('db', { ...db, beforeRollout: { command: ['m'] } });
  const view = await c.until('db', ({ blocked }) => /task, which is running/.test(`${blocked}`));
  const id = view.beforeRolloutTaskId as string;
  t.equal(c.state.tasks.get(id as never)?.status.nodeId, view.instances[0]?.nodeId);
  await c.crash(id, 0);
  t.equal((await c.settle('db')).version, 2);
});
