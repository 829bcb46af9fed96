/** An update that cannot succeed costs nothing, and a rollback restores what ran. */

import type { ServiceDefinition, ServiceView } from '../../../src/protocol/schemas/services.js';
import t from '../../exact-tap.js';
import { callerOf, idsOf, nodesOf, ServiceCluster } from './helpers.js';

const CRASH = { command: ['crash'] };
const release = (name: string) => ({ command: ['serve', name] });
const digestOf = (digit: string): string => `sha256:${digit.repeat(64)}`;
const isRolledBack = ({ rollout }: ServiceView): boolean => rollout.state === 'rolledBack';
const restart = (c: ServiceCluster) =>
  c.call('restartService', { params: { id: 'api' }, body: {} });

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
    const c = await ServiceCluster.open(['a', 'a']);
    for (const [mistake, reason] of MISTAKES) {
      const ids = idsOf(await c.deploy('api', definition));
      const update = { ...definition.update, progressDeadline: '10s' };
      await c.apply('api', { ...definition, ...mistake, update });
      await c.elapse(2000);
      t.strictSame(await c.listed('api'), ids);
      t.match((await c.get('api')).blocked, reason);
      await c.crash(ids[0] as string);
      const { rollout } = await c.until('api', ({ counts }) => counts.healthy === ids.length);
      t.equal(rollout.state, 'progressing', 'the old version is kept at strength meanwhile');
      const listed = await c.listed('api');
      const view = await c.until('api', isRolledBack);
      t.strictSame([idsOf(view), view.version], [listed, 1]);
      t.match(view.rollout.failure?.reason, reason);
    }
    c.sim.checkAll();
  });

t.test('an instance is stopped only for a version that fits into its room', async (t) => {
  const c = await ServiceCluster.open(['a'], 6);
  const definition = { replicas: 3, update: { maxSurge: 0 } };
  const ids = idsOf(await c.deploy('api', { ...definition, resources: { slots: 2 } }));
  await c.apply('api', { ...definition, resources: { slots: 3 } });
  await c.elapse(3000);
  t.strictSame(await c.listed('api'), ids);
  t.match((await c.get('api')).blocked, /even in place of an old instance/);
  await c.deploy('api', { ...definition, ...release('2'), resources: { slots: 2 } });
});

t.test('scale and drain work during an update that fits nowhere', async (t) => {
  const c = await ServiceCluster.open(['a', 'a']);
  await c.deploy('api', { replicas: 4 });
  await c.apply('api', { replicas: 2, secrets: ['MISSPELT'] });
  await c.elapse(2000);
  t.equal((await c.listed('api')).length, 4);
  for (const replicas of [5, 1, 2]) {
    await c.scale('api', replicas);
    await c.until('api', ({ counts }) => counts.healthy === replicas);
  }
  await c.call('drainNode', { params: { id: 'w1' }, body: {} });
  await c.until('api', (view) => nodesOf(view).join() === 'w2,w2');
});

t.test('a global service without a matching node is not ready', async (t) => {
  const c = await ServiceCluster.open(['a']);
  await c.apply('api', { mode: 'global', secrets: ['MISSPELT'] });
  await c.elapse(1000);
  t.match(await c.get('api'), { state: 'degraded', blocked: /no secret MISSPELT/ });
});

t.test('a pause does not use up the progress deadline', async (t) => {
  const c = await ServiceCluster.open(['a']);
  await c.deploy('api', {});
  await c.pauseAsRestored();
  await c.apply('api', {
    ...release('2'),
    update: { progressDeadline: '2s', minHealthyTime: '4s' },
  });
  await c.elapse(5000);
  await c.call('resume', { body: {} });
  t.equal((await c.settle('api')).version, 2);
});

t.test('a rollback neither undoes scale nor leaves fewer replicas than before', async (t) => {
  for (const [before, inFile, scaled, expected] of [
    [3, 1, null, 3],
    [0, 2, null, 2],
    [2, 4, null, 2],
    [2, 2, 4, 4],
    [3, 2, 1, 1],
    [3, 2, 2, 2],
  ] as const) {
    const c = await ServiceCluster.open(['a']);
    await c.deploy('api', {});
    await c.scale('api', before);
    await c.settle('api');
    await c.apply('api', { ...CRASH, replicas: inFile });
    if (scaled !== null) await c.scale('api', scaled);
    const { version, counts } = await c.until('api', isRolledBack);
    t.strictSame([version, counts.healthy], [1, expected]);
  }
});

t.test('a rollback by hand keeps the larger count of the two versions', async (t) => {
  for (const [first, second] of [
    [3, 1],
    [1, 3],
  ] as const) {
    const c = await ServiceCluster.open(['a']);
    await c.deploy('api', { replicas: first });
    await c.deploy('api', { ...release('2'), replicas: second });
    await c.call('rollbackService', { params: { id: 'api' }, body: { requestId: 'back' } });
    t.equal((await c.settle('api')).counts.healthy, 3);
  }
});

t.test('a file without a count keeps the scaled one', async (t) => {
  const c = await ServiceCluster.open(['a']);
  await c.deploy('api', {});
  await c.scale('api', 3);
  t.equal((await c.deploy('api', release('2'))).counts.healthy, 3);
});

t.test('good instances stay through bad versions, also when one is sent again', async (t) => {
  const c = await ServiceCluster.open(['a']);
  const ids = idsOf(await c.deploy('api', { replicas: 2 }));
  await c.apply('api', { command: ['slow'] });
  await c.elapse(1000);
  for (let round = 0; round < 2; round++) {
    await c.apply('api', CRASH);
    const view = await c.until('api', isRolledBack);
    t.strictSame([view.version, idsOf(view)], [1, ids]);
  }
});

t.test(
  'a rollback restores the whole definition, and a failed route is never served',
  async (t) => {
    const c = await ServiceCluster.open(['a']);
    const web = (host: string) => ({ ports: ['http'], route: { host } });
    const getRule = async () =>
      /Host\(`(.*?)`/.exec(JSON.stringify(await c.call('getTraefikConfig')))?.[1];
    const first = await c.deploy('api', { ...web('a.example'), spreadBy: 'zone' });
    await c.apply('api', { ...web('b.example'), ...CRASH, mode: 'global' });
    t.equal(await getRule(), 'a.example');
    t.strictSame((await c.until('api', isRolledBack)).definition, first.definition);

    t.strictSame(idsOf(await c.deploy('api', web('typo.example'))), idsOf(first));
    t.equal(await getRule(), 'typo.example');
    await c.rollback('api');
    t.equal(await getRule(), 'a.example');
    t.strictSame(idsOf(await c.settle('api')), idsOf(first));
  },
);

t.test('a rollback needs the grant of the host that it restores', async (t) => {
  const c = await ServiceCluster.open(['a']);
  await c.deploy('api', { ports: ['http'], route: { host: 'bank.example' } });
  await c.deploy('api', release('2'));
  for (const body of [{}, { version: 1 }])
    await t.rejects(c.rollback('api', body, callerOf('execute', ['api'])), {
      code: 'permissionDenied',
      message: /not granted the host bank\.example/,
    });
});

t.test('rollbacks go back in order, past restarts, and never to what they left', async (t) => {
  const c = await ServiceCluster.open(['a']);
  const back = async (body = {}) => {
    await c.rollback('api', body);
    return (await c.settle('api')).definition.command?.[1];
  };
  for (const name of ['1', '2', '3']) await c.deploy('api', release(name));
  await restart(c);
  await c.crash(idsOf(await c.settle('api'))[0] as string, 0);
  t.match(
    await c.settle('api'),
    { version: 4, failureCount: 1, rollout: { state: 'complete' } },
    'an exit after the watched time, even with 0, is replaced and not rolled back',
  );
  t.strictSame([await back(), await back()], ['2', '1']);
  await t.rejects(back(), { code: 'serviceConflict' });
  t.equal(await back({ version: 3 }), '3');
  await c.deploy('api', release('4'));
  for (let count = 0; count < 11; count++) {
    await restart(c);
    await c.settle('api');
  }
  t.equal(await back(), '3');
});

t.test('a version that has served in part is a target', async (t) => {
  const c = await ServiceCluster.open(['a'], 4);
  await c.apply('api', { replicas: 3, resources: { slots: 2 }, update: { minHealthyTime: 0 } });
  await c.until('api', ({ counts }) => counts.available === 2);
  await c.elapse(500);
  await c.apply('api', { ...CRASH, resources: { slots: 0 } });
  t.equal((await c.until('api', ({ rollout }) => rollout.failure !== null)).version, 1);
});

t.test('a rollback makes room for itself as the update did', async (t) => {
  const c = await ServiceCluster.open(['a'], 2);
  await c.deploy('api', { replicas: 2 });
  await c.deploy('api', { ...release('2'), update: { maxSurge: 0 } });
  await c.rollback('api');
  t.equal((await c.settle('api')).version, 1);
});

t.test('a version keeps the image of its first pull', async (t) => {
  const c = await ServiceCluster.open(['a']);
  const getDigests = () =>
    [...(c.workers.get('w1')?.attempts.values() ?? [])].map((each) => each.instance?.imageDigest);
  t.equal((await c.deploy('api', { image: 'local' })).versions[0]?.imageDigest, null);
  c.digest = digestOf('a');
  t.equal((await c.deploy('api', { image: 'web' })).versions[1]?.imageDigest, digestOf('a'));
  c.digest = digestOf('b');
  await restart(c);
  await c.settle('api');
  t.strictSame(getDigests(), [digestOf('a')]);
  await c.deploy('api', { image: 'web', pull: 'always' });
  c.digest = digestOf('c');
  await restart(c);
  t.equal((await c.settle('api')).versions.at(-1)?.imageDigest, digestOf('c'));
  await c.rollback('api');
  await c.settle('api');
  t.strictSame(getDigests(), [digestOf('b')]);
});

t.test('each node keeps its own build of an image', async (t) => {
  const c = await ServiceCluster.open(['a', 'a']);
  c.digest = `local:${digestOf('a')}`;
  await c.deploy('api', { image: 'built' });
  c.digest = `local:${digestOf('b')}`;
  await c.deploy('api', { image: 'built', replicas: 2 });
  c.digest = `local:${digestOf('c')}`;
  await restart(c);
  await c.settle('api');
  const attempts = [...c.workers.values()].flatMap((each) => [...each.attempts.values()]);
  t.same(attempts.map(({ instance }) => instance?.imageDigest).sort(), [
    `local:${digestOf('a')}`,
    `local:${digestOf('b')}`,
  ]);
});

t.test('an instance that has found another image under the tag is replaced', async (t) => {
  const c = await ServiceCluster.open(['a', 'a']);
  const late = c.workers.get('w2');
  c.kill('w2');
  c.digest = digestOf('a');
  await c.apply('api', { image: 'web', replicas: 2, update: { minHealthyTime: 500 } });
  const [, second] = idsOf(await c.until('api', ({ counts }) => counts.healthy === 1));
  c.digest = digestOf('b');
  c.workers.set('w2', late as NonNullable<typeof late>);
  t.equal(idsOf(await c.settle('api')).includes(second as string), false);
});

for (const maxSurge of [0, 1])
  t.test(`one broken node does not roll a global update back (surge ${maxSurge})`, async (t) => {
    const c = await ServiceCluster.open(['a', 'a', 'a']);
    const definition = { mode: 'global', update: { maxSurge, minHealthyTime: 500 } } as const;
    c.brokenNodeId = 'w2';
    await c.apply('api', definition);
    await c.until('api', ({ rollout, counts }) => rollout.failures > 1 && counts.available === 2);
    await c.apply('api', { ...definition, ...release('2') });
    const view = await c.until('api', ({ rollout }) => rollout.state !== 'progressing');
    t.match(view, { version: 2, state: 'degraded', rollout: { state: 'complete' } });
    await c.apply('api', { ...definition, ...CRASH });
    t.equal((await c.until('api', isRolledBack)).version, 2);
  });
