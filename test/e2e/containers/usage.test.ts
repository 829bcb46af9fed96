/** The CPU and memory of real programs and containers, and the times of a container's lines. */

import { IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { TestCluster } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

/** Keeps a file of 40 MiB in memory, and is always busy. The file `cached` must not count. */
const getScript = (file: string, cached = '/dev/null'): string =>
  `exec 3>${file}; rm ${file}; head -c 40M /dev/zero >&3; head -c 40M /dev/zero >${cached}; echo ready; while :; do :; done`;
const resources = { cpuMillis: 100, memoryMiB: 128 };

/** Checks the figures of a running task in the API, the CLI and the metrics, and cancels it. */
async function checkUsage(t: Test, cluster: TestCluster, id: string): Promise<void> {
  const { client } = cluster;
  let seen: unknown;
  // The task uses about its limit of 100 thousandths of a core, or less on a busy machine.
  const usage = await waitFor(
    'its figures',
    async () => {
      const [found] = (await client.cluster.getUsage({ taskId: id })).tasks;
      seen = found;
      const { cpuMillis = null, memoryMiB = null } = found ?? {};
      const cpu = cpuMillis ?? 0;
      return cpu >= 30 && cpu <= 130 && (memoryMiB ?? 0) >= 40 && found;
    },
    () => JSON.stringify(seen),
  );

  t.match(usage, { cpuLimitMillis: 100, memoryLimitMiB: 128, unavailable: null, queue: 'busy' });
  t.ok((usage.memoryMiB as number) < 60, `${usage.memoryMiB} MiB`);
  t.match((await cluster.cli('stats', id)).stdout, / busy +w1 +0\.\d\d\/0\.1 +[45]\d\/128MiB /);

  // The last target is the worker. Its metrics are by queue, and name no task.
  const targets = (await (
    await cluster.fetch(`${cluster.local.addresses[0]}/v1/prometheus/targets`)
  ).json()) as { targets: string[] }[];
  const metrics = await (await fetch(`http://${targets.at(-1)?.targets[0]}/metrics`)).text();
  t.match(metrics, /^quorate_worker_tasks_memory_bytes\{queue="busy"\} [456]\d{7}$/m);
  t.notMatch(metrics, new RegExp(id));

  t.match((await cluster.cli('logs', '-t', id)).stdout, /^\d{4}-\S+Z ready\n$/);

  await client.cancel(id);
  await client.waitFor(id);
  t.same((await client.cluster.getUsage()).tasks, []);
}

const METRICS = ['--listen-metrics', '127.0.0.1:0'];

t.test('a program is measured through its control group, also after a failover', async (t) => {
  const cluster = await TestCluster.start(t, { workers: ['w1'], workerArgs: METRICS });
  const { client } = cluster;
  const argv = ['sh', '-c', getScript(`/dev/shm/quorate-usage-${process.pid}`)];
  await client.submit({ id: 'a-program', run: { type: 'exec', argv }, resources, queue: 'busy' });

  if (!(await client.nodes.get('w1')).limits) {
    const getReason = async () => (await client.cluster.getUsage()).tasks[0]?.unavailable;
    await waitFor('the reason', async () => (await getReason()) === 'noControlGroup');
    t.pass('its figures', { skip: 'the worker cannot create control groups here' });
    return;
  }

  await cluster.restart((await cluster.killLeader()).serverId);
  await checkUsage(t, cluster, 'a-program');
});

const skip = PrivateEngine.missing() ?? false;
t.test('a container is measured through its engine', { skip, timeout: 0 }, async (t) => {
  const engine = await PrivateEngine.start();
  t.teardown(() => engine.close());
  const cluster = await TestCluster.start(t, {
    managers: 1,
    workers: ['w1'],
    workerArgs: ['--docker-host', engine.socket, ...METRICS],
  });

  const command = ['sh', '-c', getScript('/dev/shm/file', '/cached')];
  await cluster.client.submit({
    id: 'a-container',
    run: { type: 'container', image: IMAGE, network: 'none', command },
    resources,
    queue: 'busy',
    stopTimeout: 0,
  });
  await checkUsage(t, cluster, 'a-container');
});
