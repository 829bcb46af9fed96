/**
 * Before an update stops an instance, a preflight task pulls the new image on the instance's node,
 * so that a failed pull costs no downtime. The image `missing` cannot be pulled, and the pull of
 * `large` lasts until the test ends it.
 *
 * `ServiceCluster` has a real manager and fake workers (w1, w2, ...) in virtual time. `settle`
 * waits until all replicas of a service are available. `deploy` applies a service and waits for its
 * rollout. `cluster.preflights` has the node of each preflight so far. Every pull fails on
 * `offlineNodeIds`, and `digest` is the image to which all tags point. `sim.checkAll` checks the
 * cluster's invariants.
 */

import { waitForRollout } from '../../../../src/client/services/rollout.ts';
import type { ServiceDefinition, ServiceView } from '../../../../src/protocol/schemas/services.ts';
import { systemClock } from '../../../../src/shared/clock.ts';
import t from '../../../support/exact-tap.ts';
import {
  firstIdOf,
  idsOf,
  nodesOf,
  ServiceCluster,
} from '../../../support/services/service-cluster.ts';

const params = { id: 'db' };
const update = { minHealthyTime: 500, progressDeadline: 5000 };
const DB = { image: 'db:1', volumes: [{ name: 'data', target: '/data' }], update };
const digest = (digit: string): string => `sha256:${digit.repeat(64)}`;
const isRolledBack = ({ rollout }: ServiceView): boolean => rollout.state === 'rolledBack';

const findPreflight = (cluster: ServiceCluster) =>
  cluster.listAssignments().find((each) => each.preflight);

/** Services whose update stops an old instance before it starts a new instance. */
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
    const cluster = await ServiceCluster.withWorkers(3);
    const first = await cluster.deploy('db', { update, ...shape, image: 'db:1' });

    await cluster.apply('db', { update, ...shape, image: 'missing' });
    const view = await cluster.until('db', isRolledBack);
    t.strictSame(view.instances, first.instances);
    t.strictSame([...new Set(cluster.preflights)].sort(), nodesOf(first));
    await t.rejects(
      waitForRollout(async () => view, systemClock, {}),
      {
        message: /rolled back to version 1\. Its preflight on node w\d: no image$/,
      },
    );

    t.equal((await cluster.deploy('db', { update, ...shape, image: 'db:2' })).version, 3);
    await cluster.elapse(300);
    t.strictSame(cluster.state.services.byId.get('db')?.preflights, []);
    cluster.sim.checkAll();
  });

t.test('a restart and a rollback stop nothing that they cannot start again', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('db', DB);
  const ids = idsOf(await cluster.deploy('db', { ...DB, image: 'db:2' }));
  cluster.offlineNodeIds = ['w1'];

  await cluster.call('restartService', { params, body: {} });
  t.strictSame(idsOf(await cluster.until('db', isRolledBack)), ids);

  await cluster.rollback('db', { version: 1 });
  t.strictSame(idsOf(await cluster.until('db', isRolledBack)), ids);
  cluster.sim.checkAll();
});

t.test('an exclusive instance moves only when its next node has the image', async (t) => {
  const definition = { image: 'db:1', exclusive: true, update };
  const cluster = await ServiceCluster.withWorkers(1);
  const first = await cluster.deploy('db', definition);
  await cluster.join('w2', 'b');
  cluster.offlineNodeIds = ['w2'];

  await cluster.apply('db', {
    ...definition,
    constraints: [{ label: 'zone', operator: 'in', values: ['b'] }],
  });
  t.strictSame((await cluster.until('db', isRolledBack)).instances, first.instances);

  // A drain also waits until w2 can pull the image.
  await cluster.call('drainNode', { params: { id: 'w1' } });
  await cluster.elapse(5000);
  t.match(await cluster.get('db'), {
    instances: first.instances,
    blocked: /on node w2: no image$/,
  });

  cluster.offlineNodeIds = [];
  await cluster.until('db', (view) => nodesOf(view)[0] === 'w2');
  cluster.sim.checkAll();
});

t.test('during a long pull the old version is kept up, and no deadline runs', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const first = await cluster.deploy('db', DB);
  await cluster.apply('db', { ...DB, image: 'large' });
  await cluster.until('db', () => findPreflight(cluster) !== undefined);
  const taskId = findPreflight(cluster)?.taskId as string;

  await cluster.crash(firstIdOf(first));
  await cluster.elapse(2 * update.progressDeadline);
  t.match(await cluster.get('db'), {
    blocked: 'version 2 waits for its preflight on node w1',
    instances: [{ version: 1, state: 'healthy' }],
  });

  await cluster.succeed(taskId);
  t.match(await cluster.settle('db'), { version: 2 });
  cluster.sim.checkAll();
});

t.test('a pull ends with its version, its node or its service', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const beginLongPull = async (): Promise<void> => {
    await cluster.apply('db', { ...DB, image: 'large', update: { minHealthyTime: 500 } });
    await cluster.until('db', () => findPreflight(cluster) !== undefined);
  };
  await cluster.deploy('db', DB);

  // A newer version ends the pull.
  await beginLongPull();
  const { instances } = await cluster.deploy('db', { ...DB, image: 'db:2' });
  t.equal(findPreflight(cluster), undefined);

  // The loss of the node counts as no failure, and the update still waits for a preflight
  // afterwards.
  await beginLongPull();
  cluster.kill('w1');
  await cluster.until('db', (view) => view.instances[0]?.state === 'unknown');
  await cluster.elapse(1000);
  await cluster.join('w1', 'a');
  await cluster.elapse(1000);
  t.match(await cluster.get('db'), { instances, failures: [], blocked: /its preflight/ });

  // Removing the service leaves no task behind.
  await cluster.call('removeService', { params });
  await cluster.elapse(1000);
  t.strictSame([cluster.state.tasks.size, cluster.state.services.byId.size], [0, 0]);
  cluster.sim.checkAll();
});

for (const slots of [1, 3])
  t.test(
    `beforeRollout gets the preflight's digest, despite a pause and jobs of ${slots} slots`,
    async (t) => {
      const cluster = await ServiceCluster.withWorkers(1, { slots: 4 });
      await cluster.deploy('db', DB);
      const run = { type: 'handler', name: 'work', input: null };
      // Three jobs fill the node beside the replica, and two more wait for room.
      for (const size of [1, 1, 1, slots, slots])
        await cluster.call('submitTask', {
          body: { run, priority: 1000, resources: { slots: size } },
        });
      await cluster.call('pause', { body: { queue: 'db' } });
      await cluster.elapse(1000);

      // The tag moves to another image after the preflight.
      cluster.digest = digest('a');
      await cluster.apply('db', { ...DB, image: 'db:2', beforeRollout: { command: ['migrate'] } });
      await cluster.until('db', () => cluster.preflights.length > 0);
      cluster.digest = digest('b');
      const view = await cluster.until('db', ({ blocked }) =>
        /task, which is running/.test(blocked ?? ''),
      );
      t.match(cluster.listAssignments().at(-1), {
        taskId: view.beforeRolloutTaskId,
        imageDigest: digest('a'),
      });

      await cluster.succeed(view.beforeRolloutTaskId as string);
      await cluster.settle('db');
      t.match(cluster.listAssignments().at(-1), {
        instance: { version: 2, imageDigest: digest('a') },
      });
      cluster.sim.checkAll();
    },
  );

t.test('nothing is migrated for a version that cannot start', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const first = await cluster.deploy('db', { image: 'db:1' });

  for (const [change, reason] of [
    [{ image: 'missing' }, /^no image$/],
    [{ resources: { slots: 11 } }, /needs 11 slots/],
    [{ secrets: ['KEY'] }, /has no secret KEY/],
  ] as const) {
    await cluster.apply('db', {
      image: 'db:2',
      update,
      beforeRollout: { command: ['m'] },
      ...change,
    });
    const view = await cluster.until('db', isRolledBack);
    t.match(view, { instances: first.instances, rollout: { failure: { reason } } });
    t.equal(view.beforeRolloutTaskId, undefined);
  }
});

t.test('the migration of a service with a writable mount runs on its node', async (t) => {
  const cluster = await ServiceCluster.withWorkers(2);
  const db = { image: 'db:1', mounts: [{ source: '/srv/db', target: '/data' }], update };
  await cluster.deploy('db', db);

  await cluster.apply('db', { ...db, beforeRollout: { command: ['m'] } });
  const view = await cluster.until('db', ({ blocked }) =>
    /task, which is running/.test(`${blocked}`),
  );
  const id = view.beforeRolloutTaskId as string;
  t.equal(cluster.state.tasks.get(id as never)?.status.nodeId, view.instances[0]?.nodeId);

  await cluster.succeed(id);
  t.equal((await cluster.settle('db')).version, 2);
});
