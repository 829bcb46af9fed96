/**
 * A version waits for the dependencies that were applied with it, and fails if they fail.
 *
 * A ServiceCluster is a real manager with fake workers (w1, w2, ...) in virtual time. `until` and
 * `settle` wait for a condition and for readiness. A migration runs until the test ends it, and the
 * program `slow` never becomes healthy.
 */

import type { ServiceDefinition, ServiceView } from '../../../src/protocol/schemas/services.ts';
import t from '../../support/exact-tap.ts';
import { idsOf, ServiceCluster } from '../../support/services/service-cluster.ts';

const update = { minHealthyTime: 500, maxFailures: 0 };
const release = (tag: string, ...dependsOn: string[]) => ({
  command: ['serve', tag],
  dependsOn,
  update,
});
const MIGRATING = { ...release('2'), beforeRollout: { command: ['migrate'] } };
const isRolledBack = ({ rollout }: ServiceView): boolean => rollout.state === 'rolledBack';

const applyAll = (cluster: ServiceCluster, services: Record<string, ServiceDefinition>) =>
  cluster.call('apply', { body: { services }, query: { source: '/a.yaml' } });

async function endMigration(
  cluster: ServiceCluster,
  { exitCode }: { exitCode: number },
): Promise<void> {
  const view = await cluster.until('api', ({ blocked }) => /its .* is running/.test(blocked ?? ''));
  await cluster.elapse(1500);
  await cluster.exit(view.beforeRolloutTaskId as string, exitCode);
}

/** Deploys web, which depends on cache, which depends on api. Also returns the view of web. */
async function open(api: ServiceDefinition = {}): Promise<[ServiceCluster, ServiceView]> {
  const cluster = await ServiceCluster.withWorkers(1);
  const cache = release('1', 'api');
  await applyAll(cluster, { web: release('1', 'cache'), cache, api: { ...release('1'), ...api } });
  return [cluster, await cluster.settle('web')];
}

for (const [name, between] of Object.entries({
  changed: { cache: release('2', 'api') },
  unchanged: { cache: release('1', 'api') },
  'not in the file': {},
}))
  t.test(
    `a failed migration fails what depends on it through a service that is ${name}`,
    async (t) => {
      const [cluster, webBefore] = await open();
      const file = { web: release('2', 'cache'), ...between, api: MIGRATING };

      await applyAll(cluster, file);
      await endMigration(cluster, { exitCode: 1 });
      t.match(await cluster.until('web', isRolledBack), {
        instances: webBefore.instances,
        rollout: { failure: { version: 2, reason: /was applied with it and has failed/ } },
      });

      await applyAll(cluster, file);
      await endMigration(cluster, { exitCode: 0 });
      t.match(await cluster.settle('web'), { instances: [{ version: 3 }] });
      cluster.sim.checkAll();
    },
  );

t.test('a dependent that is applied alone is not held', async (t) => {
  const [cluster] = await open();
  await applyAll(cluster, { cache: release('2', 'api'), api: MIGRATING });
  t.equal((await cluster.deploy('cache', release('2', 'api'))).version, 2);

  await endMigration(cluster, { exitCode: 1 });
  t.equal((await cluster.deploy('cache', release('3', 'api'))).version, 3);
});

t.test('a rollback or a removal of the dependency fails the dependent too', async (t) => {
  const [cluster, webBefore] = await open();
  for (const [reason, end] of [
    [/was rolled back/, () => cluster.rollback('api', { version: 1 })],
    [/was removed/, () => cluster.call('removeService', { params: { id: 'api' } })],
  ] as const) {
    await applyAll(cluster, { web: release('2', 'cache'), api: { command: ['slow'] } });
    await end();
    const view = await cluster.until('web', isRolledBack);
    t.match(view, { instances: webBefore.instances, rollout: { failure: { reason } } });
  }
});

t.test('applying again retries first versions', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const file = { web: release('1', 'api'), api: MIGRATING };

  await applyAll(cluster, file);
  await endMigration(cluster, { exitCode: 1 });
  await cluster.until('web', ({ rollout }) => rollout.state === 'failed', 1000);

  await applyAll(cluster, file);
  await endMigration(cluster, { exitCode: 0 });
  t.match(await cluster.get('web'), { rollout: { state: 'progressing' }, instances: [] });
  await cluster.settle('web');
});

t.test('applying again retries a dependency that could not be rolled back', async (t) => {
  const volumes = [{ name: 'data' }];
  const [cluster, webBefore] = await open({ volumes });
  const file = { web: release('2', 'cache'), api: { ...release('2'), volumes } };

  // Every new instance now exits at once. api has started on its volume, so it is not rolled back.
  cluster.brokenNodeId = 'w1';
  for (const version of [2, 3]) {
    await applyAll(cluster, file);
    const view = await cluster.until('web', isRolledBack);
    t.strictSame([view.rollout.failure?.version, idsOf(view)], [version, idsOf(webBefore)]);
  }

  cluster.brokenNodeId = '';
  await applyAll(cluster, file);
  t.match(await cluster.settle('web'), { instances: [{ version: 4 }] });
  cluster.sim.checkAll();
});
