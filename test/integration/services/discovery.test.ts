/**
 * Which instances the list of endpoints, the targets for Prometheus and Traefik's configuration
 * contain. The program `slow` stays in the state `starting` until the test sets its health.
 */
import t from '../../support/exact-tap.ts';
import { VirtualCluster } from '../../support/manager/virtual-cluster.ts';
import { ServiceCluster } from '../../support/services/service-cluster.ts';

const WEB = { ports: ['http'], route: { rule: 'Host(`a.example`)' } };

/** How many instances each kind of discovery lists. */
async function countListed(cluster: ServiceCluster): Promise<number[]> {
  const traefik = JSON.stringify(await cluster.call('getTraefikConfig'));
  return [
    (await cluster.call('listEndpoints', { params: { id: 'api' } })).endpoints.length,
    (await cluster.call('listServiceTargets')).length,
    traefik.split('"url"').length - 1,
  ];
}

t.test('an instance is listed only while it is healthy', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.apply('api', { ...WEB, command: ['slow'] });
  const { instances } = await cluster.until('api', ({ instances }) => instances[0]?.host === 'w1');
  t.same(await countListed(cluster), [0, 0, 0]);

  await cluster.setHealth(instances[0]?.id as string, 'healthy');
  t.same(await countListed(cluster), [1, 1, 1]);

  await cluster.setHealth(instances[0]?.id as string, 'unhealthy');
  t.same(await countListed(cluster), [0, 0, 0]);
});

t.test('an instance is unlisted while it still runs', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('api', { ...WEB, shutdownDelay: '7s', stopTimeout: '3s' });

  // The fake worker receives the stop, but keeps the instance running.
  cluster.holdsStops = true;
  await cluster.call('scaleService', { params: { id: 'api' }, body: { replicas: 0 } });
  await cluster.until('api', () => cluster.workers.get('w1')?.stopping.size === 1);
  t.same(await countListed(cluster), [0, 0, 0]);
  t.match(
    [...(cluster.workers.get('w1')?.attempts.values() ?? [])],
    [{ stopTimeout: 3000, instance: { shutdownDelay: 7000 } }],
  );
});

t.test("Traefik's document has no empty map", async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const services = { api: { loadBalancer: { servers: [] } } };

  await cluster.deploy('api', { ports: ['http'], replicas: 0 });
  t.strictSame(await cluster.call('getTraefikConfig'), { http: { services } });

  await cluster.deploy('api', { ...WEB, replicas: 0 });
  const routers = { api: { ...WEB.route, service: 'api' } };
  t.strictSame(await cluster.call('getTraefikConfig'), { http: { routers, services } });

  await cluster.call('removeService', { params: { id: 'api' } });
  await cluster.elapse(1000);
  t.strictSame(await cluster.call('getTraefikConfig'), {});
});

t.test('the same instances give the same bytes, also after a restart', async (t) => {
  const cluster = await ServiceCluster.open(['a', 'b']);
  await cluster.deploy('web', { ...WEB, replicas: 12 });
  await cluster.deploy('api', { ...WEB, replicas: 3 });
  const read = async () => JSON.stringify(await cluster.call('getTraefikConfig'));
  const before = await read();

  await cluster.deploy('unrelated', {});
  t.equal(await read(), before);

  await cluster.restartManager();
  t.equal(await read(), before);
});

t.test('without a quorum, discovery fails instead of listing nothing', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  const { leader } = sim;
  for (const follower of sim.followers) sim.crash(follower);
  await sim.elapse(5000);

  for (const route of ['getTraefikConfig', 'listServiceTargets', 'listEndpoints'] as const)
    t.equal(await sim.codeOf(sim.call(leader, route, { params: { id: 'api' } })), 'noLeader');
});

t.test('a sticky route gets a cookie of its own, and replaces no instance', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const withSticky = (sticky: boolean) => ({ ...WEB, route: { ...WEB.route, sticky } });
  const readService = async () => (await cluster.call('getTraefikConfig')).http?.services['api'];
  await cluster.deploy('api', WEB);
  const plain = (await readService()) as { loadBalancer: object };

  await cluster.deploy('api', withSticky(true));
  const cookie = { name: 'quorate_api', httpOnly: true, sameSite: 'lax' };
  t.same(await readService(), { loadBalancer: { ...plain.loadBalancer, sticky: { cookie } } });

  await cluster.deploy('api', withSticky(false));
  t.same(await readService(), plain);
});
