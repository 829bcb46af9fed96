/** What a worker gets if it registers under the name of a node whose token has been revoked. */
import { nodeId } from '../../../../src/model/ids.ts';
import t from '../../../support/exact-tap.ts';
import {
  createToken,
  type Holder,
  joinAs,
  revoke,
  toRegistration,
} from '../../../support/manager/two-teams.ts';
import { ServiceCluster } from '../../../support/services/service-cluster.ts';
import { SimRandom } from '../../../support/simulated/random.ts';

type Limits = Parameters<typeof createToken>[3];

const SECRET = 'made-up-password';
const REFUSED = { code: 'nodeConflict', message: /quorate nodes delete n$/, retryAfterMs: null };
const B = { queues: ['b-*'] };

/** Deploys a service with a secret. */
async function deploy(cluster: ServiceCluster, name: string): Promise<void> {
  await cluster.call('setSecrets', { body: { application: name, values: { KEY: SECRET } } });
  const web = { command: ['serve'], secrets: ['KEY'], update: { minHealthyTime: 0 } };
  await cluster.call('apply', { body: { name, secrets: ['KEY'], services: { web } } });
  await cluster.elapse(1000);
}

/** The token is revoked, and the node is lost. Its instances stay, as nothing can replace them. */
async function abandon(cluster: ServiceCluster, holder: Holder): Promise<void> {
  await revoke(cluster, holder);
  cluster.workers.delete('n');
  await cluster.elapse(15_000);
}

async function openAbandoned(limits: Limits): Promise<ServiceCluster> {
  const cluster = await ServiceCluster.withWorkers(0);
  const owner = await createToken(cluster, 'owner', 'worker', limits);
  await joinAs(cluster, 'n', owner);
  await deploy(cluster, 'b-shop');
  await abandon(cluster, owner);
  return cluster;
}

/** Registers a worker that claims the node's attempts. Returns what the worker has obtained. */
async function takeOver(cluster: ServiceCluster, holder: Holder, fields: object = {}) {
  const body = toRegistration(cluster, 'n', { incarnation: holder.caller.name, ...fields });
  const { keep, session } = await cluster.call('registerNode', { body }, holder);
  const reader = await cluster.sim.watch(cluster.sim.leader, 'n', session);
  void reader.drain();
  await cluster.sim.elapse(100);

  cluster.sim.checkAll();
  return { kept: keep.length, hasSecret: JSON.stringify(reader.lines).includes(SECRET) };
}

for (const [name, before, after] of [
  ["another team's token", B, { queues: ['a-*'] }],
  ['a narrower successor of an unlimited token', {}, B],
  ['a token with only some of the queues', { queues: ['a-*', 'b-*'] }, B],
  ['a token that fixes another zone', { labels: { zone: 'a' } }, { labels: { zone: 'dmz' } }],
  ['a token that drops a label', { labels: { zone: 'a', vault: 'y' } }, { labels: { zone: 'a' } }],
] satisfies [string, Limits, Limits][])
  t.test(`a freed name does not go to ${name}, until the node is removed`, async (t) => {
    const cluster = await openAbandoned(before);
    const successor = await createToken(cluster, 'successor', 'worker', after);
    await t.rejects(takeOver(cluster, successor), REFUSED);

    const { held } = toRegistration(cluster, 'n');
    await cluster.call('removeNode', { params: { id: 'n' } });
    t.equal((await takeOver(cluster, successor, { held })).kept, 0);
  });

for (const [name, before, after, fields] of [
  ['an equal token', { ...B, labels: { zone: 'a' } }, { ...B, labels: { zone: 'a' } }, {}],
  [
    'an equal token with several labels',
    { labels: { zone: 'a', disk: 'ssd' } },
    { labels: { zone: 'a', disk: 'ssd' } },
    {},
  ],
  ['a wider token', B, { queues: ['b*', 'c'] }, {}],
  ['an unlimited token', B, {}, {}],
  ['a token that fixes the labels that the node has', B, { ...B, labels: { zone: 'a' } }, {}],
  ['an equal token and labels of its own', B, B, { labels: { zone: 'new' } }],
] satisfies [string, Limits, Limits, object][])
  t.test(`a worker keeps its attempts with ${name}`, async (t) => {
    const cluster = await openAbandoned(before);
    const successor = await createToken(cluster, 'successor', 'worker', after);
    t.same(await takeOver(cluster, successor, fields), { kept: 1, hasSecret: true });
  });

t.test("a worker's claims about another team's volume count for nothing", async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  await cluster.join('n', 'a');
  await cluster.call('createVolume', { params: { id: 'b-data' }, body: { nodeId: 'n' } });
  await cluster.elapse(1000);
  const volume = cluster.state.volumes.byName.get('b-data');
  cluster.workers.delete('n');
  await cluster.call('removeNode', { params: { id: 'n' } });

  const toCopy = (name: string) => ({ name, id: 'old', path: '/x', setAsideAt: 1, bytes: 1 });
  await takeOver(cluster, await createToken(cluster, 'a', 'worker', { queues: ['a-*'] }), {
    volumes: [{ name: 'b-data', id: volume?.id, generation: 99 }],
    setAsideCopies: [toCopy('b-data'), toCopy('a-data')],
  });

  t.same(cluster.state.volumes.byName.get('b-data'), volume);
  t.match((await cluster.call('listVolumes')).setAside, [{ name: 'a-data' }]);
});

t.test('whatever tokens come and go, no node holds an attempt outside its scope', async (t) => {
  const SCOPES = [['a-*'], ['b-*'], ['a-*', 'b-*'], ['a-shop.*'], ['a*', 'b*']];
  const random = new SimRandom(1);
  const cluster = await ServiceCluster.withWorkers(0);
  for (const name of ['a-shop', 'a-blog', 'b-shop']) await deploy(cluster, name);

  const counts = { kept: 0, refused: 0 };
  for (let round = 0; round < 25; round++) {
    const queues = random.pick(SCOPES);
    const holder = await createToken(cluster, `token-${round}`, 'worker', { queues });
    const outcome = await takeOver(cluster, holder).catch((error) => {
      if (error.code !== REFUSED.code) throw error;
      return null;
    });

    if (outcome === null) {
      counts.refused++;
      if (random.chance(0.5)) await cluster.call('removeNode', { params: { id: nodeId('n') } });
      continue;
    }
    counts.kept += outcome.kept;
    await cluster.join('n', 'a');
    await cluster.elapse(20_000);
    await abandon(cluster, holder);
  }
  t.ok(counts.kept > 0 && counts.refused > 0, JSON.stringify(counts));
});
