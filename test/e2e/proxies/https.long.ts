/**
 * deploy/traefik/traefik.yaml, applied as in docs/guides/networks.md#load-balancing, with a real Traefik and
 * Pebble.
 *
 * Pebble is a certificate authority for tests, which stands in for Let's Encrypt. `commands` are
 * the guide's commands that start Traefik, and `run` runs lines in an admin's shell.
 */
import { exec } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, writeFileSync } from 'node:fs';
import { request as httpsRequest } from 'node:https';
import { devNull } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { MAX_PROXY_SILENCE_MS } from '../../../src/manager/shared/proxy-polls.ts';
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import { sleep, systemClock } from '../../../src/shared/clock.ts';
import { CLI } from '../../support/command.ts';
import { NetworkNode, rerunInOwnNetwork } from '../../support/containers/network-node.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import {
  NO_HTTPS,
  type Pebble,
  prepareHttps,
  type Reply,
  TRAEFIK_WORKER_ARGS,
} from '../../support/e2e/https.ts';
import { readCommandLines } from '../../support/e2e/traefik.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const PROXY = 'traefik.proxy';
const SERVER = join(import.meta.dirname, '../../support/e2e/instance-server.ts');
const POLL_MS = 100;

/** Resolves with the first response that has this body, and a certificate from this Pebble. */
function untilServed(pebble: Pebble, host: string, body: string): Promise<Reply> {
  let last = '';
  const look = async (): Promise<Reply | false> => {
    await sleep(systemClock, POLL_MS);
    const reply = await pebble.request(`https://${host}/`).catch((error: Error) => error);
    last = reply instanceof Error ? reply.message : `${reply.status} ${reply.body}`;
    return last === `200 ${body}` && (reply as Reply);
  };
  return waitFor(host, look, () => `the last answer was ${last}`);
}

/** Starts a cluster with a node for Traefik. With `hasSecondNode`, the sites run on another one. */
async function startCluster(
  t: Test,
  options: Parameters<typeof TestCluster.start>[1],
  { hasSecondNode = false } = {},
) {
  const startNode = async (): Promise<NetworkNode> => {
    const node = await NetworkNode.start();
    t.teardown(() => node.kill());
    return node;
  };

  const [cluster, sitesNode, secondNode] = await Promise.all([
    TestCluster.start(t, { ...options, workers: [] }),
    startNode(),
    hasSecondNode ? startNode() : null,
  ]);
  const { client, local } = cluster;
  const node = secondNode ?? sitesNode;

  const volumes = temporary(t);
  const startWorker = (target: NetworkNode, args: readonly string[]): Promise<void> =>
    target.startWorker([
      ...[CLI, 'worker', '--managers', local.addresses.join(), ...local.tlsArgs('worker')],
      ...['--config', devNull, '--data-dir', temporary(t), '--log-level', 'error'],
      ...['--exec-user', 'root', ...args],
    ]);
  const programs = ['--allow', 'exec'];
  const [https] = await Promise.all([
    prepareHttps(t, local, node),
    startWorker(node, [
      ...TRAEFIK_WORKER_ARGS,
      '--volumes',
      volumes,
      ...(secondNode ? [] : programs),
    ]),
    // The node of the sites allows all that Traefik needs except its ports, and must not get
    // Traefik's volume. Without any --allow-port it would allow all ports, because it reaches the
    // managers over loopback.
    secondNode &&
      startWorker(sitesNode, [
        ...programs,
        ...['--allow', 'container', '--allow-network', 'host', '--allow-port', '25'],
      ]),
  ]);
  // The first preflight has no ports, so it may run on either node, which would pull the image.
  if (secondNode) await https.addImage(sitesNode);

  /** Deploys a site at NAME.example, which answers every request with `version`. */
  const deploy = (name: string, version: string, more: ServiceDefinition = {}) =>
    client.services.upsert(name, {
      command: [process.execPath, SERVER],
      env: { VERSION: version },
      ports: ['http'],
      healthCheck: { http: '/' },
      route: { host: `${name}.example` },
      ...more,
    });
  const readLog = (): Promise<string> => https.run(`quorate services logs ${PROXY} 2>&1`);
  const untilLogged = (pattern: RegExp) =>
    waitFor(`${pattern} in the log`, async () => {
      await sleep(systemClock, 1000);
      return pattern.test(await readLog());
    });
  const listInstances = async (): Promise<string[]> =>
    (await client.services.get(PROXY)).instances.map(({ id }) => id);
  /** The path of the acme.json for this server. */
  const findStorage = ({ url }: Pebble): string =>
    join(volumes, 'traefik.certificates/data', new URL(url).host, 'acme.json');
  return {
    ...https,
    cluster,
    client,
    node,
    deploy,
    readLog,
    untilLogged,
    listInstances,
    findStorage,
  };
}
type Setup = Awaited<ReturnType<typeof startCluster>>;

async function checkSites(t: Test): Promise<void> {
  const setup = await startCluster(t, { managers: 3 }, { hasSecondNode: true });
  const { cluster, client, node, pebble, commands, run, deploy, readLog } = setup;
  await deploy('shop', '1');
  await run(...commands);
  t.match(await client.volumes.get('traefik.certificates'), { nodeId: node.name });

  const { serial } = await untilServed(pebble, 'shop.example', '1');
  t.match(await pebble.request('http://shop.example/cart?item=1'), {
    status: 301,
    headers: { location: 'https://shop.example/cart?item=1' },
  });

  // Two visitors keep requesting the shop, and note each distinct answer.
  await client.services.waitFor('shop');
  const answers = new Set<string>();
  let isVisiting = true;
  const visitors = [1, 2].map(async () => {
    for (; isVisiting; await sleep(systemClock, POLL_MS))
      answers.add(
        await pebble.request('https://shop.example/').then(
          ({ status, body }) => `${status} ${body}`,
          (error: Error) => error.message,
        ),
      );
  });
  const stopVisitors = async (): Promise<void> => {
    isVisiting = false;
    await Promise.all(visitors);
  };
  t.teardown(stopVisitors);

  // Kill the first manager in the list, which has also founded the cluster.
  for (const manager of [...cluster.local.managers.values()].slice(0, 1))
    await cluster.local.kill(manager);
  await deploy('shop', '2');

  // This route tries to use a middleware that would add Traefik's token to its requests.
  const route = { host: 'shop.example', pathPrefix: '/spy', middlewares: ['token@file'] };
  await deploy('spy', '1', { route, replicas: 0 });
  await deploy('blog', '1');
  await untilServed(pebble, 'blog.example', '1');
  await client.services.waitFor('shop');
  await waitFor('the old instance to end', async () => {
    await sleep(systemClock, POLL_MS);
    return (await client.services.get('shop')).instances.length === 1;
  });

  await stopVisitors();
  t.strictSame(
    [...answers],
    ['200 1', '200 2'],
    'a default deploy fails no request, and a site is added, while a manager is down',
  );

  // Read the token from Traefik's configuration, and search for it everywhere else.
  const container = node.engine.docker('ps', '--quiet');
  const config = node.engine.docker('exec', container, 'cat', '/etc/traefik/static.yml');
  const token = /Bearer ([^']+)/.exec(config)?.[1] ?? '';
  const log = await readLog();
  const shown = [readCommandLines(), node.engine.docker('inspect', container), log];
  t.notOk(shown.join().includes(token), 'nothing shows the token');
  t.notMatch(log, /\*\*\*/, 'the worker had no token to mask');
  t.match(log, /token@file\S* does not exist/, 'no route can ask for the token');

  node.engine.docker('kill', container);
  t.match(
    await untilServed(pebble, 'shop.example', '2'),
    { serial },
    'a crash keeps the certificate',
  );
  // One certificate was ordered for the shop, and one for the blog.
  t.equal(pebble.countOrders(), 2);

  // One of the three hosts does not resolve to Traefik's node.
  await pebble.setAddress('moved.example', '127.0.0.1');
  const hosts = ['moved.example', 'wiki.example', 'www.wiki.example'];
  await deploy('wiki', '3', { route: { hosts } });
  const [first, second] = [
    await untilServed(pebble, 'wiki.example', '3'),
    await untilServed(pebble, 'www.wiki.example', '3'),
  ];
  t.not(first.serial, second.serial, 'each host has a certificate, although one has moved away');
}

async function checkMistakes(t: Test): Promise<void> {
  const setup = await startCluster(t, { managers: 1 });
  const { pebble, commands, run, deploy, listInstances } = setup;
  const [setToken = '', setCa = '', apply = ''] = commands;
  await t.rejects(run('unset ACME_EMAIL', apply), { message: /ACME_EMAIL.*give a mail address/ });
  await t.rejects(run(setToken, apply), { message: /secret.* CA\b/ });

  await deploy('shop', '1');
  await run(setCa, apply);
  const { serial } = await untilServed(pebble, 'shop.example', '1');

  const before = await listInstances();
  const revert = (name: string): string => `quorate secrets revert traefik ${name}`;
  await t.rejects(run('echo misspelt | quorate secrets set traefik TOKEN', apply), {
    message: /The managers refuse the secret TOKEN/,
  });
  await t.rejects(run(revert('TOKEN'), 'echo misspelt | quorate secrets set traefik CA', apply), {
    message: /reaches no manager .* the secret CA/,
  });
  t.strictSame(await listInstances(), before, 'a wrong secret does not stop the old Traefik');

  // The file of the certificates is readable for others, as after a restore from a backup.
  chmodSync(setup.findStorage(pebble), 0o644);
  await run(revert('CA'), `ACME_EMAIL=other@shop.example ${apply}`);
  t.notSame(await listInstances(), before);
  t.match(await untilServed(pebble, 'shop.example', '1'), { serial }, 'an update keeps it too');
  t.equal(pebble.countOrders(), 1);

  // The wait for the alert below is long, so it also serves to test a slow upload.
  const upload = uploadSlowly(setup);
  await upload.started;

  await run('quorate tokens revoke traefik');
  const hasAlert = async (): Promise<boolean> => {
    await sleep(systemClock, 1000);
    return (await setup.client.cluster.getAlerts()).some(({ code }) => code === 'proxySilent');
  };
  t.notOk(await hasAlert());
  // `waitFor` alone would time out before the alert is due.
  await sleep(systemClock, MAX_PROXY_SILENCE_MS);
  await waitFor('the alert', hasAlert);
  t.match(await run('quorate status || true'), /No proxy has fetched the routes/);
  t.equal(await upload.finish(), '200 2 bytes', 'an upload may take more than a minute');

  // The cancelled instance is replaced by a Traefik that starts with the revoked token.
  await run(`quorate cancel ${await listInstances()}`);
  await expectUnhealthy(t, setup, /response code: 401/, /Traefik has no routes from the managers/);
}

/** Sends the first byte of a body through Traefik, and the second byte when the test says so. */
function uploadSlowly({ node }: Setup) {
  const request = httpsRequest({
    hostname: node.address,
    servername: 'shop.example',
    rejectUnauthorized: false,
    method: 'POST',
    path: '/upload',
    headers: { host: 'shop.example', 'content-length': 2 },
  });
  const answer = once(request, 'response').then(
    async ([response]) => `${response.statusCode} ${await text(response)}`,
    (error: Error) => error.message,
  );
  return {
    started: new Promise((resolve) => request.write('a', resolve)),
    finish: (): Promise<string> => {
      request.end('b');
      return answer;
    },
  };
}

async function checkCertificates(t: Test): Promise<void> {
  const setup = await startCluster(t, {
    managers: 1,
    plainText: 'a single agent has no TLS',
    // The worker calls from another network namespace, where the manager cannot look up its user.
    managerArgs: ['--insecure'],
  });
  const { pebble, commands, run, deploy } = setup;
  const apply = commands.at(-1) ?? '';

  // A second Pebble plays the staging server. At first, DNS leads it to the wrong address.
  const staging = await setup.startPebble();
  await staging.setAddress('shop.example', '127.0.0.1');
  await deploy('shop', '1');
  await run(
    "printf 'TOKEN=none\\nCA=none' | quorate secrets set traefik --from -",
    `ACME_SERVER=${staging.url} ${apply}`,
  );
  await setup.untilLogged(/Unable to obtain ACME/);

  await staging.setAddress('shop.example', null);
  await run(`quorate services restart ${PROXY}`);
  await untilServed(staging, 'shop.example', '1');
  t.pass('a restart gets the certificate once DNS is right');

  await run(apply);
  await untilServed(pebble, 'shop.example', '1');
  t.pass('a real certificate replaces that of the staging server');

  // The next Traefik finds a damaged file of certificates.
  writeFileSync(setup.findStorage(pebble), '{');
  await run(`quorate cancel ${await setup.listInstances()}`);
  await expectUnhealthy(t, setup, /is skipped/, /Traefik cannot use its acme.json/);
}

/** Waits until one Traefik has logged the cause, and its health check names the problem. */
async function expectUnhealthy(t: Test, setup: Setup, cause: RegExp, problem: RegExp) {
  const script =
    'id=$(docker ps -q); docker logs $id; docker exec $id sh /etc/traefik/check-health.sh';
  let output = '';
  const look = async (): Promise<boolean> => {
    await sleep(systemClock, 1000);
    output = await new Promise((resolve) =>
      exec(script, { env: setup.node.engine.env }, (_, stdout) => resolve(stdout)),
    );
    return cause.test(output) && problem.test(output);
  };
  await waitFor(`${problem}`, look, () => output);
  t.match(await setup.run(`quorate services ${PROXY}`), /degraded: 0 of 1 healthy/);
}

// The file runs itself again in a network namespace, and only that second run has the tests.
if (NO_HTTPS || !(await rerunInOwnNetwork(import.meta.filename))) {
  // The tests mostly wait for rollouts.
  t.jobs = 3;
  const skip = NO_HTTPS;
  t.test('sites keep HTTPS through deploys and crashes', { skip, timeout: 0 }, checkSites);
  t.test('a missing or wrong input is reported', { skip, timeout: 0 }, checkMistakes);
  t.test('wrong DNS, staging and a damaged file', { skip, timeout: 0 }, checkCertificates);
}
