/**
 * An update that cannot succeed stops no serving instance, and a rollback restores what ran before.
 * The program `crash` exits at once, and the program `slow` never becomes healthy.
 *
 * `ServiceCluster` has a real manager and fake workers (w1, w2, ...) in virtual time. `settle`
 * waits until all replicas of a service are available. `deploy` applies a service and waits for its
 * rollout. `listed` returns the instances that discovery lists. `cluster.digest` is the image to
 * which every tag points at the moment.
 */

import type { ServiceDefinition, ServiceView } from '../../../../src/protocol/schemas/services.ts';
import t from '../../../support/exact-tap.ts';
import {
  callerOf,
  firstIdOf,
  idsOf,
  nodesOf,
  ServiceCluster,
} from '../../../support/services/service-cluster.ts';

const CRASH = { command: ['crash'] };
const release = (name: string) => ({ command: ['serve', name] });
const digestOf = (digit: string): string => `sha256:${digit.repeat(64)}`;
const isRolledBack = ({ rollout }: ServiceView): boolean => rollout.state === 'rolledBack';
const restart = (cluster: ServiceCluster) =>
  cluster.call('restartService', { params: { id: 'api' }, body: {} });

const KINDS: Record<string, ServiceDefinition> = {
  replicated: { replicas: 2 },
  'without surge': { replicas: 2, update: { maxSurge: 0 } },
  exclusive: { exclusive: true, leaseDuration: '5m' },
  global: { mode: 'global', update: { maxSurge: 0 } },
  'global with surge': { mode: 'global' },
  writer: { image: 'db', mounts: [{ source: '/srv', target: '/srv' }] },
};
const MISTAKES: [ServiceDefinition, RegExp][] = [
  [{ resources: { memory: '256GiB' } }, /needs 262144 MiB of memory.*can never fit here/],
  [{ secrets: ['MISSPELT'] }, /has no secret MISSPELT/],
];

for (const [kind, definition] of Object.entries(KINDS))
  t.test(`a version that fits nowhere stops nothing, and is rolled back (${kind})`, async (t) => {
    const cluster = await ServiceCluster.withWorkers(2);
    for (const [mistake, reason] of MISTAKES) {
      const ids = idsOf(await cluster.deploy('api', definition));

      const update = { ...definition.update, progressDeadline: '10s' };
      await cluster.apply('api', { ...definition, ...mistake, update });
      await cluster.elapse(2000);
      t.strictSame(await cluster.listed('api'), ids);
      t.match((await cluster.get('api')).blocked, reason);

      await cluster.crash(ids[0] as string);
      const { rollout } = await cluster.until('api', ({ counts }) => counts.healthy === ids.length);
      t.equal(rollout.state, 'progressing', 'the old version keeps all its replicas meanwhile');

      const listed = await cluster.listed('api');
      const view = await cluster.until('api', isRolledBack);
      t.strictSame([idsOf(view), view.version], [listed, 1]);
      t.match(view.rollout.failure?.reason, reason);
    }
    cluster.sim.checkAll();
  });

t.test('an instance is stopped only if that frees enough slots for the new version', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1, { slots: 6 });
  const definition = { replicas: 3, update: { maxSurge: 0 } };
  const ids = idsOf(await cluster.deploy('api', { ...definition, resources: { slots: 2 } }));

  // All six slots are in use. Stopping an instance would free two, and the new version needs three.
  await cluster.apply('api', { ...definition, resources: { slots: 3 } });
  await cluster.elapse(3000);
  t.strictSame(await cluster.listed('api'), ids);
  t.match((await cluster.get('api')).blocked, /even in place of an old instance/);

  // A version of the old size does roll out. Otherwise `deploy` would throw.
  await cluster.deploy('api', { ...definition, ...release('2'), resources: { slots: 2 } });
});

t.test('scale and drain work during an update that fits nowhere', async (t) => {
  const cluster = await ServiceCluster.withWorkers(2);
  await cluster.deploy('api', { replicas: 4 });

  await cluster.apply('api', { replicas: 2, secrets: ['MISSPELT'] });
  await cluster.elapse(2000);
  t.equal((await cluster.listed('api')).length, 4);

  for (const replicas of [5, 1, 2]) {
    await cluster.scale('api', replicas);
    await cluster.until('api', ({ counts }) => counts.healthy === replicas);
  }

  await cluster.call('drainNode', { params: { id: 'w1' }, body: {} });
  await cluster.until('api', (view) => nodesOf(view).join() === 'w2,w2');
});

t.test('a global service without a matching node is not ready', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.apply('api', { mode: 'global', secrets: ['MISSPELT'] });
  await cluster.elapse(1000);
  t.match(await cluster.get('api'), { state: 'degraded', blocked: /no secret MISSPELT/ });
});

t.test('a pause does not use up the progress deadline', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('api', {});

  // Only the pause after a restore holds back instances.
  await cluster.pauseAsRestored();
  await cluster.apply('api', {
    ...release('2'),
    update: { progressDeadline: '2s', minHealthyTime: '4s' },
  });
  await cluster.elapse(5000);

  await cluster.call('resume', { body: {} });
  t.equal((await cluster.settle('api')).version, 2);
});

t.test('a rollback restores the number of replicas, unless a user has scaled since', async (t) => {
  // These count replicas. `inFile` is in the update, and `scaled` is set during the update.
  for (const { before, inFile, scaled, expected } of [
    { before: 3, inFile: 1, scaled: null, expected: 3 },
    // A service that had no replicas keeps the number from the update.
    { before: 0, inFile: 2, scaled: null, expected: 2 },
    { before: 2, inFile: 4, scaled: null, expected: 2 },
    { before: 2, inFile: 2, scaled: 4, expected: 4 },
    { before: 3, inFile: 2, scaled: 1, expected: 1 },
    { before: 3, inFile: 2, scaled: 2, expected: 2 },
  ] as const) {
    const cluster = await ServiceCluster.withWorkers(1);
    await cluster.deploy('api', {});
    await cluster.scale('api', before);
    await cluster.settle('api');

    await cluster.apply('api', { ...CRASH, replicas: inFile });
    if (scaled !== null) await cluster.scale('api', scaled);
    const { version, counts } = await cluster.until('api', isRolledBack);
    t.strictSame([version, counts.healthy], [1, expected]);
  }
});

t.test('a rollback by hand keeps the larger count of the two versions', async (t) => {
  for (const [first, second] of [
    [3, 1],
    [1, 3],
  ] as const) {
    const cluster = await ServiceCluster.withWorkers(1);
    await cluster.deploy('api', { replicas: first });
    await cluster.deploy('api', { ...release('2'), replicas: second });

    await cluster.call('rollbackService', { params: { id: 'api' }, body: { requestId: 'back' } });
    t.equal((await cluster.settle('api')).counts.healthy, 3);
  }
});

t.test('an update without `replicas` keeps the number that `scale` has set', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('api', {});
  await cluster.scale('api', 3);
  t.equal((await cluster.deploy('api', release('2'))).counts.healthy, 3);
});

t.test('healthy instances survive several bad updates, even a repeated update', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const ids = idsOf(await cluster.deploy('api', { replicas: 2 }));
  await cluster.apply('api', { command: ['slow'] });
  await cluster.elapse(1000);

  for (let round = 0; round < 2; round++) {
    await cluster.apply('api', CRASH);
    const view = await cluster.until('api', isRolledBack);
    t.strictSame([view.version, idsOf(view)], [1, ids]);
  }
});

t.test(
  'a rollback restores the whole definition, and a failed route is never served',
  async (t) => {
    const cluster = await ServiceCluster.withWorkers(1);
    const web = (host: string) => ({ ports: ['http'], route: { host } });
    const getRoutedHost = async () =>
      /Host\(`(.*?)`/.exec(JSON.stringify(await cluster.call('getTraefikConfig')))?.[1];

    const first = await cluster.deploy('api', { ...web('a.example'), spreadBy: 'zone' });
    await cluster.apply('api', { ...web('b.example'), ...CRASH, mode: 'global' });
    t.equal(await getRoutedHost(), 'a.example');
    t.strictSame((await cluster.until('api', isRolledBack)).definition, first.definition);

    t.strictSame(idsOf(await cluster.deploy('api', web('typo.example'))), idsOf(first));
    t.equal(await getRoutedHost(), 'typo.example');

    await cluster.rollback('api');
    t.equal(await getRoutedHost(), 'a.example');
    t.strictSame(idsOf(await cluster.settle('api')), idsOf(first));
  },
);

t.test('a token cannot roll back to a route whose host it may not use', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('api', { ports: ['http'], route: { host: 'bank.example' } });
  await cluster.deploy('api', release('2'));

  for (const body of [{}, { version: 1 }])
    await t.rejects(cluster.rollback('api', body, callerOf('execute', ['api'])), {
      code: 'permissionDenied',
      message: /not granted the host bank\.example/,
    });
});

t.test('each rollback goes one release further back, and skips restarts', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);

  /** Rolls back, and returns the name of the release that then runs. */
  const rollBack = async (body = {}) => {
    await cluster.rollback('api', body);
    return (await cluster.settle('api')).definition.command?.[1];
  };

  // The releases are versions 1 to 3, and the restart makes version 4 from release 3.
  for (const name of ['1', '2', '3']) await cluster.deploy('api', release(name));
  await restart(cluster);
  const restarted = await cluster.settle('api');
  await cluster.exit(firstIdOf(restarted), 0);
  t.match(
    await cluster.settle('api'),
    { version: 4, failureCount: 1, rollout: { state: 'complete' } },
    'an exit after the rollout, even with code 0, is replaced and not rolled back',
  );

  t.strictSame([await rollBack(), await rollBack()], ['2', '1']);
  await t.rejects(rollBack(), { code: 'serviceConflict' });
  t.equal(await rollBack({ version: 3 }), '3');

  // A service keeps ten versions, but eleven restarts must not push out the target of a rollback.
  await cluster.deploy('api', release('4'));
  for (let count = 0; count < 11; count++) {
    await restart(cluster);
    await cluster.settle('api');
  }
  t.equal(await rollBack(), '3');
});

t.test('a version of which only some replicas have served is a target of a rollback', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1, { slots: 4 });
  await cluster.apply('api', {
    replicas: 3,
    resources: { slots: 2 },
    update: { minHealthyTime: 0 },
  });
  // Only two of the three replicas fit into the four slots.
  await cluster.until('api', ({ counts }) => counts.available === 2);
  await cluster.elapse(500);

  await cluster.apply('api', { ...CRASH, resources: { slots: 0 } });
  t.equal((await cluster.until('api', ({ rollout }) => rollout.failure !== null)).version, 1);
});

t.test('on a full node, a rollback stops instances first if the update did so', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1, { slots: 2 });
  await cluster.deploy('api', { replicas: 2 });
  await cluster.deploy('api', { ...release('2'), update: { maxSurge: 0 } });

  await cluster.rollback('api');
  t.equal((await cluster.settle('api')).version, 1);
});

t.test('a version keeps the image of its first pull', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const getDigests = () =>
    [...(cluster.workers.get('w1')?.attempts.values() ?? [])].map(
      (attempt) => attempt.instance?.imageDigest,
    );

  // The worker reports no digest for the first image.
  t.equal((await cluster.deploy('api', { image: 'local' })).versions[0]?.imageDigest, null);

  cluster.digest = digestOf('a');
  t.equal((await cluster.deploy('api', { image: 'web' })).versions[1]?.imageDigest, digestOf('a'));

  // The tag moves, but a restart keeps the image.
  cluster.digest = digestOf('b');
  await restart(cluster);
  await cluster.settle('api');
  t.strictSame(getDigests(), [digestOf('a')]);

  // With `pull: always`, a restart follows the tag, and a rollback returns to the earlier image.
  await cluster.deploy('api', { image: 'web', pull: 'always' });
  cluster.digest = digestOf('c');
  await restart(cluster);
  t.equal((await cluster.settle('api')).versions.at(-1)?.imageDigest, digestOf('c'));

  await cluster.rollback('api');
  await cluster.settle('api');
  t.strictSame(getDigests(), [digestOf('b')]);
});

t.test('each node keeps its own build of an image', async (t) => {
  const cluster = await ServiceCluster.withWorkers(2);
  // `local:` marks an image that was built on its node, and that no registry has.
  cluster.digest = `local:${digestOf('a')}`;
  await cluster.deploy('api', { image: 'built' });
  cluster.digest = `local:${digestOf('b')}`;
  await cluster.deploy('api', { image: 'built', replicas: 2 });

  cluster.digest = `local:${digestOf('c')}`;
  await restart(cluster);
  await cluster.settle('api');

  const attempts = cluster.listAssignments();
  t.same(attempts.map(({ instance }) => instance?.imageDigest).sort(), [
    `local:${digestOf('a')}`,
    `local:${digestOf('b')}`,
  ]);
});

t.test('an instance that has found another image under the tag is replaced', async (t) => {
  const cluster = await ServiceCluster.withWorkers(2);
  // w2 is silent until the tag has moved, so it pulls another image than w1.
  const lateWorker = cluster.workers.get('w2');
  cluster.kill('w2');
  cluster.digest = digestOf('a');
  await cluster.apply('api', { image: 'web', replicas: 2, update: { minHealthyTime: 500 } });
  const [, second] = idsOf(await cluster.until('api', ({ counts }) => counts.healthy === 1));

  cluster.digest = digestOf('b');
  cluster.workers.set('w2', lateWorker as NonNullable<typeof lateWorker>);
  t.equal(idsOf(await cluster.settle('api')).includes(second as string), false);
});

for (const maxSurge of [0, 1])
  t.test(`one broken node does not roll a global update back (surge ${maxSurge})`, async (t) => {
    const cluster = await ServiceCluster.withWorkers(3);
    const definition = { mode: 'global', update: { maxSurge, minHealthyTime: 500 } } as const;
    // Every instance on this node exits at once.
    cluster.brokenNodeId = 'w2';
    await cluster.apply('api', definition);
    await cluster.until(
      'api',
      ({ rollout, counts }) => rollout.failures > 1 && counts.available === 2,
    );

    await cluster.apply('api', { ...definition, ...release('2') });
    const view = await cluster.until('api', ({ rollout }) => rollout.state !== 'progressing');
    t.match(view, { version: 2, state: 'degraded', rollout: { state: 'complete' } });

    await cluster.apply('api', { ...definition, ...CRASH });
    t.equal((await cluster.until('api', isRolledBack)).version, 2);
  });
