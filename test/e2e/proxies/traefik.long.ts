/**
 * A real Traefik, configured as in docs/guides/networks.md#load-balancing, sends load to a service of programs and one of
 * containers. There are three managers, and each node has its own network and engine.
 */
import { existsSync } from 'node:fs';
import { devNull } from 'node:os';
import { dirname, join } from 'node:path';
import type { ServiceDefinition, ServiceEndpoint } from '../../../src/protocol/schemas/services.ts';
import { sleep, systemClock } from '../../../src/shared/clock.ts';
import { CLI } from '../../support/command.ts';
import { NetworkNode, rerunInOwnNetwork } from '../../support/containers/network-node.ts';
import { IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import { NO_TRAEFIK, startTraefik } from '../../support/e2e/traefik.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

/** This server responds with its variable VERSION. The version `neverReady` responds with 500. */
const SERVER = join(import.meta.dirname, '../../support/e2e/instance-server.ts');
const NO_ENGINE = PrivateEngine.missing() ?? false;

const ask = (url: string): Promise<string> =>
  fetch(url).then(
    async (response) => `${response.status} ${await response.text()}`.trim(),
    (error: Error) => error.message,
  );

// The image has no Node.js, so containers mount that of the host.
const MOUNTS = [...new Set(['/usr', '/lib', '/lib64', dirname(process.execPath)])]
  .filter((path) => existsSync(path))
  .map((path) => ({ source: path, target: path, readOnly: true }));
const RUNS: Record<string, ServiceDefinition> = {
  programs: { command: [process.execPath, SERVER] },
  containers: {
    image: IMAGE,
    command: [process.execPath, '/server.mts'],
    mounts: [...MOUNTS, { source: SERVER, target: '/server.mts', readOnly: true }],
  },
};
const IDS = Object.keys(RUNS);
const forBothServices = <Result>(call: (id: string) => Promise<Result>): Promise<Result[]> =>
  Promise.all(IDS.map((id) => call(id)));

/** Starts a cluster, both services and the load. */
async function startShop(
  t: Test,
  { nodeCount, replicas }: { nodeCount: number; replicas: number },
) {
  const [cluster, nodes] = await Promise.all([
    TestCluster.start(t, { workers: [] }),
    Promise.all(
      Array.from({ length: nodeCount }, async () => {
        const node = await NetworkNode.start();
        t.teardown(() => node.kill());
        return node;
      }),
    ),
  ]);
  const { client, local } = cluster;

  const workerArgs = [
    ...[CLI, 'worker', '--managers', local.addresses.join(), ...local.tlsArgs('worker')],
    ...['--config', devNull, '--data-dir', temporary(t), '--log-level', 'error'],
    ...['--exec-user', 'root', '--port-range', '9000-9099', '--slots', '20'],
  ];
  const folder = temporary(t);
  // Traefik uses the credentials that this command writes into the folder.
  t.match(await cluster.cli('prometheus', folder), { code: 0 });
  const [url] = await Promise.all([
    startTraefik(t, local, folder),
    ...nodes.map((node) => node.startWorker(workerArgs)),
  ]);

  const deploy = async (id: string, version: string, changes: ServiceDefinition = {}) => {
    await client.services.upsert(id, {
      replicas,
      ports: ['http'],
      healthCheck: { http: '/healthz', timeout: '10s' },
      update: { maxSurge: 2, minHealthyTime: '2s', maxFailures: 0 },
      route: { pathPrefix: `/${id}` },
      env: { VERSION: version },
      ...RUNS[id],
      ...changes,
    });
    return client.services.waitFor(id, { timeout: '3m' });
  };
  await forBothServices((id) => deploy(id, '1'));
  await forBothServices((id) =>
    waitFor('the route', async () => (await ask(`${url}/${id}`)) === '200 1'),
  );

  // Two callers for each service count their responses, under keys such as `programs 200 1`.
  let counts: Record<string, number> = {};
  let isRunning = true;
  const callers = [...IDS, ...IDS].map(async (id) => {
    while (isRunning) {
      const response = `${id} ${await ask(`${url}/${id}`)}`;
      counts[response] = (counts[response] ?? 0) + 1;
      await sleep(systemClock, 40);
    }
  });

  const stopLoad = async (): Promise<void> => {
    isRunning = false;
    await Promise.all(callers);
  };
  t.teardown(stopLoad);

  /** Every request since the last call must have been answered by one of these versions. */
  const expectOnly = (versions: readonly string[], event: string): void => {
    const expected = IDS.flatMap((id) => versions.map((version) => `${id} 200 ${version}`));
    t.strictSame(Object.keys(counts).sort(), expected.sort(), `no request fails: ${event}`);
    t.comment(`at ${process.uptime().toFixed()} s: ${JSON.stringify(counts)}`);
    counts = {};
  };

  /** The ids of a service's instances, once it has `count` and all are healthy. */
  const settle = (id: string, count = replicas): Promise<string[]> =>
    waitFor(`${count} healthy instances of ${id}`, async () => {
      const { instances } = await client.services.get(id);
      const isSettled = instances.every(({ state }) => state === 'healthy');
      return (
        isSettled && instances.length === count && instances.map((instance) => instance.id).sort()
      );
    });

  return { cluster, client, nodes, workerArgs, url, deploy, settle, expectOnly, stopLoad };
}
type Shop = Awaited<ReturnType<typeof startShop>>;

async function checkRollouts(t: Test): Promise<void> {
  const shop = await startShop(t, { nodeCount: 2, replicas: 4 });
  const { cluster, client, nodes, url, deploy, settle, expectOnly } = shop;

  const updates = forBothServices((id) => deploy(id, '2'));
  await waitFor('the first instance to stop', async () =>
    (await client.services.get('programs')).instances.some(({ state }) => state === 'stopping'),
  );
  const { serverId } = await cluster.killLeader();
  for (const service of await updates)
    t.match(service, { version: 2, counts: { updated: 4, total: 4 }, failureCount: 0 });
  expectOnly(['1', '2'], 'an update, during which the leader dies');

  // `fixed` has a fixed port in its container. It starts now, and is checked further below.
  await client.services.upsert('fixed', {
    ...RUNS['containers'],
    env: { VERSION: '1' },
    ports: [{ name: 'http', containerPort: 80 }],
    route: { pathPrefix: '/fixed' },
    update: { minHealthyTime: '1s' },
    shutdownDelay: 0,
  });
  // Two updates fail, and neither may replace an instance.
  const before = await forBothServices(settle);
  await forBothServices(async (id) => {
    const update = { healthyDeadline: '3s', maxFailures: 0 };
    await t.rejects(deploy(id, 'neverReady', { update }), {
      code: 'rolloutFailed',
      message: /rolled back to version 2.*status 500|ECONN|hang up/,
    });
    await settle(id);
    const huge = {
      resources: { memory: '256GiB' },
      update: { maxSurge: 0, progressDeadline: '3s' },
    };
    await t.rejects(deploy(id, '3', huge), { code: 'rolloutFailed', message: /memory/ });
    await deploy(id, '2');
  });
  t.strictSame(await forBothServices(settle), before);
  expectOnly(['2'], 'an update that is never healthy, and one that fits nowhere');

  // The port of `fixed` is published in the worker's range, but not on the link to the managers.
  await client.services.waitFor('fixed');
  const { nodeId, host, ports } = (
    await client.services.listEndpoints('fixed')
  )[0] as ServiceEndpoint;
  const node = nodes.find(({ name }) => name === nodeId) as NetworkNode;
  t.match(`${host}:${ports['http']}`, new RegExp(`^${node.address}:90\\d\\d$`));
  t.equal(await ask(`http://${node.controlAddress}:${ports['http']}`), 'fetch failed');

  // With a second manager dead, there is no quorum. The worker must repair a crash by itself.
  await cluster.killLeader();
  t.equal(await ask(`http://${host}:${ports['http']}/crash`), 'fetch failed');
  await Promise.all([
    waitFor('a restart on the same port', async () => (await ask(`${url}/fixed`)) === '200 1'),
    // The longer the outage lasts, the longer Traefik pauses between its polls.
    sleep(systemClock, 10_000),
  ]);
  await cluster.restart(serverId);
  await client.services.delete('fixed');

  // The quorum is back. Scale down, and drain a node.
  await forBothServices((id) => client.services.scale(id, 2));
  const { name } = node;
  t.match(await cluster.cli('nodes', 'drain', name), { code: 0 });
  await checkUnhealthyContainers(t, shop);
  await forBothServices(async (id) => {
    await settle(id, 2);
    t.notOk((await client.services.listEndpoints(id)).some(({ nodeId }) => nodeId === name));
  });

  await waitFor('the route to go', async () => (await ask(`${url}/fixed`)).startsWith('404'));
  await shop.stopLoad();
  expectOnly(['2'], 'a scale-down and a drain just after an outage of the managers');
}

/** A published port accepts connections even if nothing listens behind it. */
async function checkUnhealthyContainers(t: Test, { client }: Shop): Promise<void> {
  const update = { minHealthyTime: 0, healthyDeadline: '2s', maxFailures: 0 };
  const idle = { image: IMAGE, command: ['sleep', '1000'], update, shutdownDelay: 0 };
  await client.apply({
    services: {
      deaf: { ...idle, ports: ['http'] },
      failing: { ...idle, healthCheck: { command: ['ls', '/missing'] } },
    },
  });
  for (const id of ['deaf', 'failing']) {
    await t.rejects(client.services.waitFor(id), { message: /not healthy within 2 s/ });
    await client.services.delete(id);
  }
}

async function checkOutages(t: Test): Promise<void> {
  const shop = await startShop(t, { nodeCount: 3, replicas: 3 });
  const { client, nodes, workerArgs, url, settle, expectOnly, stopLoad } = shop;
  const untilState = (state: string, some = nodes) =>
    waitFor(`nodes to be ${state}`, async () => {
      const views = await Promise.all(some.map(({ name }) => client.nodes.get(name)));
      return views.every((view) => view.state === state);
    });

  /** Resolves when both services are complete without this node. */
  const untilReplaced = ({ name }: NetworkNode) =>
    forBothServices((id) =>
      waitFor(`${id} to be replaced`, async () => {
        const endpoints = await client.services.listEndpoints(id);
        return endpoints.filter(({ nodeId }) => nodeId !== name).length === 3;
      }),
    );

  const findBusyNode = async (): Promise<NetworkNode> => {
    const [endpoint] = await client.services.listEndpoints('containers');
    return nodes.find(({ name }) => name === endpoint?.nodeId) as NetworkNode;
  };

  const first = await findBusyNode();
  first.setCutOff(true);
  await untilReplaced(first);
  first.setCutOff(false);
  await untilState('ready');
  await forBothServices(settle);
  expectOnly(['1'], 'a cut between one node and the managers');

  for (const node of nodes) node.setCutOff(true);
  await untilState('lost');
  // Add a route as a marker. Once Traefik knows that route, it has also fetched the endpoints that
  // the managers list while all nodes are lost.
  await client.services.upsert('marker', {
    ...RUNS['programs'],
    replicas: 0,
    ports: ['http'],
    route: { pathPrefix: '/marker' },
  });
  await waitFor('the new route', async () => (await ask(`${url}/marker`)).startsWith('503'));
  for (const id of IDS) t.equal(await ask(`${url}/${id}`), '200 1');
  t.equal((await client.services.listEndpoints('containers')).length, 3);

  for (const node of nodes) node.setCutOff(false);
  await untilState('ready');
  await forBothServices(settle);
  expectOnly(['1'], 'a cut between all nodes and the managers');

  // Containers keep running while their workers restart.
  const listContainers = (): string[] => nodes.map(({ engine }) => engine.docker('ps', '-q'));
  await waitFor('three containers', () => listContainers().join(' ').match(/\w+/g)?.length === 3);
  const containers = listContainers();

  for (const node of nodes) {
    t.equal(await node.stopWorker('SIGTERM'), 0);
    await node.startWorker(workerArgs);
  }
  await forBothServices(settle);
  t.strictSame(listContainers(), containers);
  await stopLoad();
  expectOnly(['1'], 'a restart of every worker in turn');

  const second = await findBusyNode();
  const diedAt = systemClock.nowMs();
  await second.kill();
  await untilReplaced(second);
  const seconds = ((systemClock.nowMs() - diedAt) / 1000).toFixed(1);
  t.pass(`the instances of a dead node were replaced after ${seconds} s`);
}

// The file runs itself again in a network namespace, and only that second run has the tests.
if (NO_ENGINE || !(await rerunInOwnNetwork(import.meta.filename))) {
  // The tests mostly wait for leases and shutdown delays.
  t.jobs = 2;
  const skip = NO_TRAEFIK || NO_ENGINE;
  t.test('rollouts, an outage of the managers, and a drain', { skip, timeout: 0 }, checkRollouts);
  t.test('cuts, restarts of workers, and a dead node', { skip, timeout: 0 }, checkOutages);
}
