/** A service's `problems` name what keeps its instances from serving now, and nothing older. */
import t from '../../support/exact-tap.ts';
import { firstIdOf, ServiceCluster } from '../../support/services/service-cluster.ts';

async function deployWeb() {
  const cluster = await ServiceCluster.open(['a']);
  const first = firstIdOf(await cluster.deploy('web', { image: 'web' }));
  const listProblems = async () =>
    ((await cluster.get('web')).problems ?? []).map(({ code, instanceId }) => [code, instanceId]);
  return { cluster, first, listProblems };
}

t.test('a crash is a problem only until the replacement has proven itself', async (t) => {
  const { cluster, first, listProblems } = await deployWeb();
  await cluster.crash(first);
  t.same(await listProblems(), [['failed', first]]);

  await cluster.until('web', ({ counts }) => counts.healthy === 1);
  t.same(await listProblems(), [['failed', first]], 'it could be a crash loop');
  const second = firstIdOf(await cluster.until('web', ({ state }) => state === 'ready'));
  t.same(await listProblems(), []);

  await cluster.setHealth(second, 'unhealthy', 'status 500');
  t.match(await cluster.get('web'), { state: 'degraded', failures: [{ instanceId: first }] });
  t.same(await listProblems(), [['unhealthy', second]]);
});

t.test('a crash does not explain why the replacement needs long to start', async (t) => {
  const { cluster, first, listProblems } = await deployWeb();
  const blamesCrash = async () => (await listProblems()).some(([, id]) => id === first);
  cluster.holdsPulls = true;
  await cluster.crash(first);

  await cluster.elapse(5000);
  t.ok(await blamesCrash());
  await cluster.elapse(60_000);
  t.notOk(await blamesCrash());
});

t.test('an instance on a lost node is a problem', async (t) => {
  const { cluster, first, listProblems } = await deployWeb();
  cluster.kill('w1');
  await cluster.until('web', ({ instances }) => instances[0]?.state === 'unknown');
  t.same(await listProblems(), [['nodeLost', first]]);
});

t.test('a wait for a directory is not a failed health check', async (t) => {
  const { cluster, first, listProblems } = await deployWeb();
  await cluster.setHealth(first, 'waiting', 'another instance writes to /data');
  t.match((await cluster.get('web')).instances, [{ state: 'starting', message: String }]);
  t.same(await listProblems(), []);
});
