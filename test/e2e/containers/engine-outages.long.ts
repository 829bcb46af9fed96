/**
 * An application, its jobs and its worker while their container engine is down. With Docker's
 * setting "live restore", containers keep running meanwhile. Without it, Docker stops them.
 */
import { execFileSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { createServer, type Socket } from 'node:net';
import { join } from 'node:path';
import { findNamespaces } from '../../../src/worker/executors/docker/networks/namespaces.ts';
import { startNetworkCluster } from '../../support/containers/network-cluster.ts';
import { type NetworkNode, rerunInOwnNetwork } from '../../support/containers/network-node.ts';
import { ENGINE, IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const UNLIMITED = { timeout: 0 };
/** The image has only a shell, so Perl is mounted. */
const CONTAINER = {
  image: IMAGE,
  mounts: ['/usr', '/lib', '/lib64']
    .filter((path) => existsSync(path))
    .map((path) => ({ source: path, target: path, readOnly: true })),
};
const service = (rest: object = {}) => ({
  ...CONTAINER,
  command: ['sleep', '999'],
  shutdownDelay: 0,
  stopTimeout: '2s',
  update: { minHealthyTime: 0 },
  ...rest,
});
const job = (id: string) => ({
  id,
  run: {
    type: 'container' as const,
    image: IMAGE,
    command: ['sh', '-c', `trap 'exit 0' TERM; while :; do sleep 0.1; done`],
  },
});

/**
 * Stops the engine, and returns the function that starts it again. With `hangs`, calls wait in the
 * meantime instead of failing, as they do behind the socket of systemd.
 */
async function stopEngine(t: Test, engine: PrivateEngine, { hangs }: { hangs: boolean }) {
  await engine.end('SIGTERM');

  const sockets: Socket[] = [];
  const server = createServer((socket) => sockets.push(socket.on('error', () => {})));
  const release = (): void => {
    if (server.listening) server.close();
    for (const socket of sockets) socket.destroy();
  };
  t.teardown(release);
  if (hangs) server.listen(engine.socket);

  return (): Promise<void> => {
    release();
    return engine.begin();
  };
}

async function checkOutages(t: Test): Promise<void> {
  const flags = ['--drain-timeout', '0'];
  const { cluster, nodes, startWorker, apply } = await startNetworkCluster(t, 1, flags);
  const { client } = cluster;
  const [node] = nodes as [NetworkNode];
  const { engine } = node;

  const listInstances = async (name: string) =>
    (await client.services.get(`shop.${name}`)).instances;
  const getStates = async (name: string) =>
    (await listInstances(name)).map(({ state }) => state).join();
  const findAlert = async () =>
    (await client.cluster.getAlerts()).find(({ code }) => code === 'engineSilent');

  const findContainer = (taskId = ''): string =>
    engine.docker('ps', '-q', '--no-trunc', '-f', `label=quorate.task=${taskId}`);
  const findPid = async (name: string): Promise<string> => {
    const [found] = await findNamespaces([findContainer((await listInstances(name))[0]?.id)]);
    return found?.pid ?? t.fail(`${name} has no process`).toString();
  };

  /**
   * Looks `name` up `count` times in the container of `pid`, and returns the distinct first
   * addresses. This needs no engine.
   */
  const resolve = (pid: string, name: string, count = 1): string[] => {
    const script = `print join(".", unpack "C4", scalar gethostbyname "${name}"), " " for 1..${count}`;
    const command = ['--target', pid, '--mount', '--net', '/usr/bin/perl', '-e', script];
    const output = execFileSync('nsenter', command, { encoding: 'utf8', env: {} });
    return [...new Set(output.match(/\S+/g))];
  };

  const restartEngine = async ({ hasLiveRestore }: { hasLiveRestore: boolean }): Promise<void> => {
    engine.hasLiveRestore = hasLiveRestore;
    await engine.end('SIGTERM');
    await engine.begin();
  };
  const untilHealthy = async (): Promise<void> => {
    for (const name of ['db', 'cache', 'app'])
      await waitFor(name, async () => (await getStates(name)) === 'healthy');
  };

  await restartEngine({ hasLiveRestore: true });
  const healthCheck = { command: ['sh', '-c', 'true'], interval: '1s', failureThreshold: 1 };
  const services = {
    db: service({ hostname: 'primary', healthCheck }),
    api: service({ replicas: 2 }),
    cache: service(),
    app: service(),
  };
  await apply(JSON.stringify({ name: 'shop', services }));

  for (const hangs of [false, true])
    await t.test(`live restore, and calls ${hangs ? 'hang' : 'fail'}`, UNLIMITED, async (t) => {
      await untilHealthy();
      const [app, cache] = [await findPid('app'), await findPid('cache')];
      const [before] = await listInstances('db');
      const [address = ''] = resolve(app, 'db');
      t.match(address, /^\d+\./);
      if (ENGINE === 'docker')
        await waitFor('the spread over both replicas', () => resolve(app, 'api', 40).length === 2);

      // Names still resolve without the engine.
      const startEngine = await stopEngine(t, engine, { hangs });
      t.same([resolve(app, 'db', 20), resolve(app, 'primary')], [[address], [address]]);
      await waitFor('the name of the replicas', () => resolve(app, 'api').length > 0);
      t.equal(resolve(app, 'app').length, 1, 'its own name');
      await waitFor(
        'the node to refuse containers',
        async () => (await client.nodes.get(node.name)).capabilities?.containers === false,
      );

      // The worker also notices the death of an instance without the engine.
      t.equal(resolve(app, 'cache').length, 1);
      process.kill(Number(cache), 'SIGKILL');
      await waitFor('the exit to show', async () => (await getStates('cache')) === 'starting');
      await waitFor('its name to go', () => resolve(app, 'cache').length === 0);

      t.match(await waitFor('the alert', findAlert), { subject: node.name, text: /Docker/ });
      t.equal(await getStates('db'), 'healthy', 'a check that could not run is no verdict');

      await startEngine();
      await waitFor('the end of the alert', async () => (await findAlert()) === undefined);
      await untilHealthy();
      t.match(await listInstances('db'), [{ id: before?.id, state: 'healthy' }]);
      t.equal(await findPid('app'), app);
    });

  await t.test('a worker stops while its job runs on without the engine', UNLIMITED, async (t) => {
    await client.submit(job('orphan'));
    const id = await waitFor('the job', () => findContainer('orphan') || null);

    const startEngine = await stopEngine(t, engine, { hangs: true });
    t.equal(await node.stopWorker('SIGTERM'), 0);

    await startEngine();
    // The reaper is the process that removes the containers that a worker has left behind.
    await waitFor('the reaper', () => !engine.docker('ps', '-aq', '--no-trunc').includes(id));
    await client.cancel('orphan');
    await startWorker(node);
    await untilHealthy();
  });

  await t.test(
    'a worker that starts before its engine adopts its services',
    UNLIMITED,
    async (t) => {
      const [before, pid] = [await listInstances('db'), await findPid('db')];

      const startEngine = await stopEngine(t, engine, { hangs: false });
      t.equal(await node.stopWorker('SIGTERM'), 0);
      let isWaiting = false;
      const started = startWorker(node, (line) => {
        isWaiting ||= line.includes('waits up to');
      });
      await waitFor('the worker to wait', () => isWaiting);
      await waitFor('its loss', async () => (await client.nodes.get(node.name)).state === 'lost');

      await startEngine();
      await started;
      await untilHealthy();
      t.match(await listInstances('db'), [{ id: before[0]?.id }]);
      t.equal(await findPid('db'), pid);
    },
  );

  if (ENGINE !== 'docker') return;
  await restartEngine({ hasLiveRestore: false });
  for (const hangs of [false, true])
    await t.test(`no live restore, and calls ${hangs ? 'hang' : 'fail'}`, UNLIMITED, async (t) => {
      const id = `stopped-${hangs}`;
      await client.submit(job(id));
      await waitFor('the job', () => findContainer(id) || null);
      await untilHealthy();

      const startEngine = await stopEngine(t, engine, { hangs });
      await waitFor('the exit to show', async () => (await getStates('app')) === 'starting');
      await waitFor('the failed check', async () => (await getStates('db')).includes('unhealthy'));
      await waitFor('the note', async () =>
        (await client.getTask(id)).progress?.message?.includes('has exited'),
      );
      t.equal((await client.getTask(id)).state, 'running', 'the outcome is still open');

      t.equal(await node.stopWorker(hangs ? 'SIGTERM' : 'SIGINT'), 0);
      t.match(await client.getTask(id), { state: 'pending', attempts: [{ outcome: 'released' }] });

      await client.cancel(id);
      await startEngine();
      await startWorker(node);
    });

  await t.test('a database has time to flush when Docker stops it', UNLIMITED, async (t) => {
    const source = temporary(t);
    // The flush takes 12 s, which is more than Docker's default of 10 s.
    const script = `trap 'sleep 12; touch flushed; exit' TERM; touch ready; while :; do sleep 0.1; done`;
    const mounts = [{ source, target: '/data' }];
    await client.services.upsert(
      'slow',
      service({ command: ['sh', '-c', script], cwd: '/data', mounts, stopTimeout: '60s' }),
    );
    await waitFor('the database', () => existsSync(join(source, 'ready')));

    await engine.end('SIGTERM');
    t.ok(existsSync(join(source, 'flushed')));
  });
}

const missing = PrivateEngine.missing();
// The file runs itself again in a private network, and only that second run has the test.
if (missing !== null || !(await rerunInOwnNetwork(import.meta.filename)))
  t.test('outages of the container engine', { skip: missing ?? false, timeout: 0 }, checkOutages);
