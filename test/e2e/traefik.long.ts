/** A real Traefik, configured as in docs/services.md, in front of six instances under load. */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { appendFileSync, existsSync, readFileSync, readlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import t, { type Test } from '../exact-tap.js';
import { freePort } from '../../src/cli/lib/local/children.js';
import { sleep, systemClock } from '../../src/clock.js';
import type { ServiceDefinition } from '../../src/protocol/schemas/services.js';
import { IMAGE, PrivateEngine } from '../engine/private-engine.js';
import { temporary, TestCluster, waitFor } from './cluster.js';
import { BLOCKS } from './pages.js';

t.setTimeout(0);

const SERVER = join(import.meta.dirname, 'instance-server.js');
const NO_TRAEFIK =
  spawnSync('traefik', ['version']).error !== undefined &&
  "NOT CHECKED: conda-forge's package traefik is not installed";
const NO_ENGINE = PrivateEngine.missing() ?? false;

/** Returns the address of its entry point. */
async function startTraefik(t: Test, cluster: TestCluster): Promise<string> {
  const folder = temporary(t);
  t.match(await cluster.cli('prometheus', folder), { code: 0 });
  const taken = new Set<number>();
  const [web, own] = [await freePort(taken, null), await freePort(taken, null)];
  for (const name of ['traefik.yml', 'managers.yml']) {
    const text = (BLOCKS.find(({ text }) => text.startsWith(`# ${name}`))?.text ?? '')
      .replace(':80', `127.0.0.1:${web}`)
      .replaceAll(':7100', `:${own}`)
      .replace('TOKEN', readFileSync(join(folder, 'quorate-token'), 'utf8').trim())
      .replace(/https:\/\/m(\d):7101/g, (_, id) => cluster.local.addressOf(Number(id)));
    writeFileSync(join(folder, name), text);
  }
  appendFileSync(join(folder, 'traefik.yml'), 'global: { checkNewVersion: false }\n');
  const traefik = spawn('traefik', ['--configFile=traefik.yml'], { cwd: folder, stdio: 'ignore' });
  t.teardown(() => void traefik.kill('SIGKILL'));
  return `http://127.0.0.1:${web}`;
}

const ask = (url: string): Promise<string> =>
  fetch(url).then(
    async (response) => `${response.status} ${await response.text()}`.trim(),
    (error: Error) => error.message,
  );

/** Returns a function that ends the load, and resolves with the counts of the responses. */
function startLoad(t: Test, url: string): () => Promise<Record<string, number>> {
  const counts: Record<string, number> = {};
  let isRunning = true;
  const callers = Array.from({ length: 4 }, async () => {
    while (isRunning) {
      const response = await ask(url);
      counts[response] = (counts[response] ?? 0) + 1;
      await sleep(systemClock, 20);
    }
  });
  const stop = async (): Promise<Record<string, number>> => {
    isRunning = false;
    await Promise.all(callers);
    return counts;
  };
  t.teardown(async () => void (await stop()));
  return stop;
}

async function checkRollouts(t: Test, run: ServiceDefinition, workerArgs: string[]): Promise<void> {
  const cluster = await TestCluster.start(t, { workers: ['w1', 'w2', 'w3'], workerArgs });
  const { client } = cluster;
  const url = await startTraefik(t, cluster);
  const deploy = async (version: string, changes: ServiceDefinition = {}) => {
    await client.upsertService('api', {
      replicas: 6,
      ports: ['http'],
      healthCheck: { http: '/healthz', timeout: '10s' },
      update: { maxSurge: 3, minHealthyTime: '2s', maxFailures: 0 },
      route: { rule: 'PathPrefix(`/`)' },
      env: { VERSION: version },
      ...run,
      ...changes,
    });
    return client.waitForService('api', { timeout: '3m' });
  };
  await deploy('1');
  await waitFor('the route', async () => (await ask(url)) === '200 1');
  const stopLoad = startLoad(t, url);

  const update = deploy('2');
  await waitFor('the first instance to stop', async () =>
    (await client.getService('api')).instances.some(({ state }) => state === 'stopping'),
  );
  await cluster.killLeader();
  t.match(await update, { version: 2, counts: { updated: 6, total: 6 }, failureCount: 0 });

  await t.rejects(deploy('neverReady', { update: { healthyDeadline: '3s', maxFailures: 0 } }), {
    code: 'rolloutFailed',
    message: /rolled back to version 2.*status 500|ECONN|hang up/,
  });
  await deploy('2');

  t.match(await cluster.cli('nodes', 'drain', 'w1'), { code: 0 });
  await waitFor('the drain', async () => {
    const { instances } = await client.getService('api');
    return instances.length === 6 && instances.every(({ nodeId }) => nodeId !== 'w1');
  });
  const counts = await stopLoad();
  t.comment(JSON.stringify(counts));
  t.strictSame(Object.keys(counts).sort(), ['200 1', '200 2'], 'S2, S6: no request fails');

  await client.removeService('api');
  await waitFor('S3: the route to go', async () => (await ask(url)).startsWith('404'));
}

async function checkContainers(t: Test): Promise<void> {
  const engine = await PrivateEngine.start({ hasBridge: true });
  t.teardown(() => engine.close());
  // The image has no Node.js.
  const mounts = [...new Set(['/usr', '/lib', '/lib64', dirname(process.execPath)])]
    .filter((path) => existsSync(path))
    .map((path) => ({ source: path, target: path, readOnly: true }));
  const run: ServiceDefinition = {
    image: IMAGE,
    command: [process.execPath, '/server.mjs'],
    mounts: [...mounts, { source: SERVER, target: '/server.mjs', readOnly: true }],
  };
  const workerArgs = ['--allow', 'container', '--docker-host', engine.socket];
  for (const { source } of run.mounts ?? []) workerArgs.push('--allow-mount', source);

  await t.test('updates and a drain', { timeout: 0 }, (t) => checkRollouts(t, run, workerArgs));

  await t.test('checks, a fixed port, and a restarted worker', { timeout: 0 }, async (t) => {
    const cluster = await TestCluster.start(t, { managers: 1, workers: ['w1'], workerArgs });
    const { client } = cluster;
    const update = { minHealthyTime: 0, healthyDeadline: '2s', maxFailures: 0 };
    const idle = { image: IMAGE, command: ['sleep', '1000'], update, shutdownDelay: 0 };
    await client.apply({
      services: {
        deaf: { ...idle, ports: ['http'] },
        failing: { ...idle, healthCheck: { command: ['ls', '/missing'] } },
        passing: { ...idle, healthCheck: { command: ['ls', '/tmp'], timeout: '20s' } },
        fixed: {
          ...run,
          env: { VERSION: '1' },
          ports: [{ name: 'http', containerPort: 80 }],
          update: { minHealthyTime: '1s' },
          shutdownDelay: 0,
        },
      },
    });
    await t.rejects(client.waitForService('deaf'), { message: /not healthy within 2 s/ });
    await t.rejects(client.waitForService('failing'), { message: /not healthy within 2 s/ });
    for (const id of ['deaf', 'failing']) await client.removeService(id);
    for (const id of ['passing', 'fixed']) await client.waitForService(id);
    const before = await client.listEndpoints('fixed');
    await cluster.killWorker('w1');
    await cluster.local.startWorker('w1').ready;
    t.strictSame(await client.listEndpoints('fixed'), before);
    const address = `http://127.0.0.1:${before[0]?.ports['http']}`;
    await waitFor('a response', async () => (await ask(address)) === '200 1');
    await client.restartService('fixed');
    t.match(await client.waitForService('fixed'), { failureCount: 0 });
  });
}

const hasOwnNetwork = (): boolean =>
  readlinkSync('/proc/self/ns/net') !== readlinkSync(`/proc/${process.ppid}/ns/net`);

// The engine adds a bridge to the network, so this file runs again in a namespace.
if (NO_ENGINE === false && !hasOwnNetwork()) {
  const command = ['sh', '-c', 'ip link set lo up; exec "$@"', 'sh', process.execPath];
  const child = spawn('unshare', ['--net', ...command, import.meta.filename], { stdio: 'inherit' });
  process.exitCode = (await once(child, 'exit'))[0] ?? 1;
} else {
  // The tests mostly wait for the shutdown delay.
  t.jobs = 2;
  t.test('programs', { skip: NO_TRAEFIK, timeout: 0 }, (t) =>
    checkRollouts(t, { command: [process.execPath, SERVER] }, ['--allow', 'exec']),
  );
  t.test('containers', { skip: NO_TRAEFIK || NO_ENGINE, timeout: 0 }, checkContainers);
}
