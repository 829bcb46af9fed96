/**
 * Deploys broken workers with real processes, while five jobs a second arrive. Each time, `apply`
 * must exit with 1 and print the cause, the old version must stay, and no job may fail.
 */
import { existsSync, writeFileSync } from 'node:fs';
import { devNull } from 'node:os';
import { join } from 'node:path';
import { must } from '../../../src/model/util/invariant.ts';
import { sleep, systemClock } from '../../../src/shared/clock.ts';
import { CLI } from '../../support/command.ts';
import { NetworkNode, rerunInOwnNetwork } from '../../support/containers/network-node.ts';
import { IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import { BLOCKS } from '../../support/e2e/pages.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';
import { install, MISSING_PROGRAM, ROOT, SHOP_PATH } from './shop.ts';

t.setTimeout(0);

const JOB_EVERY_MS = 200;
const QUICK = { minHealthyTime: '2s' };
/** A broken version ends the wait early. The long time keeps a slow machine from passing it. */
const PATIENT = { minHealthyTime: '1m' };

/**
 * EXCUSE(began-on-incompatible-version): only the incompatible release in `breakSteps` stores this
 * sleep. A workflow that has begun on that release cannot continue after the rollback.
 */
const BEGAN_ON_INCOMPATIBLE = /'charge' is stored as sleep, and is now called as step/;

const toTypeScript = (name: string, body: string): string => `
import { defineHandlers } from 'quorate-cluster';
export default defineHandlers({ ${name}: async (order, { step, sleep }) => { ${body} } });
`;

const toPython = (name: string, body: string): string => `
from quorate import handler

@handler
def ${name}(order, context):
    ${body}
`;

async function startCluster(t: Test): Promise<TestCluster> {
  const cluster = await TestCluster.start(t, { workers: [] });
  const { local } = cluster;
  const node = await NetworkNode.start();
  t.teardown(() => node.kill());

  // The token is limited to the handlers, and does not cover the queues of the services.
  const secrets = temporary(t);
  const limits = ['--role', 'worker', '--queue', 'send*'];
  const { stdout } = await cluster.cli('tokens', 'create', 'senders', ...limits);
  writeFileSync(join(secrets, 'QUORATE_TOKEN'), stdout);

  await node.startWorker([
    ...[CLI, 'worker', '--managers', local.addresses.join(), ...local.tlsArgs('worker')],
    ...['--config', devNull, '--data-dir', temporary(t), '--log-level', 'error'],
    ...['--exec-user', 'nobody', '--secrets', secrets, '--slots', '20'],
  ]);
  return cluster;
}

interface Setup {
  readonly name: string;
  readonly handler: string;
  readonly isPython?: boolean;
  readonly isContainer?: boolean;
}

/** The image has only a shell, so the rest is mounted. */
const CONTAINER = {
  image: IMAGE,
  user: 'worker',
  network: 'host',
  mounts: ['/usr', '/lib', '/lib64', ROOT]
    .filter((path) => existsSync(path))
    .map((path) => ({ source: path, target: path, readOnly: true })),
};

/** Deploys two workers whose handler has this body. Every job must return `sent`. */
async function startApplication(t: Test, cluster: TestCluster, setup: Setup, firstBody: string) {
  const { name, handler, isPython, isContainer } = setup;
  const { client } = cluster;
  const serviceId = `${name}.worker`;
  let releases = 0;

  const apply = async (body: string, update: object, managers = cluster.local.addresses) => {
    const module = `${ROOT}/shop/${name}${++releases}.${isPython ? 'py' : 'mjs'}`;
    writeFileSync(module, (isPython ? toPython : toTypeScript)(handler, body));

    const command = `${ROOT}/shop/node_modules/quorate-cluster/dist/bin/quorate.js`;
    const worker = {
      ...(isContainer && CONTAINER),
      run: ['node', command, 'worker', '--handlers', module],
      // A worker with Python handlers needs a temporary directory, and the image has none.
      env: { PATH: SHOP_PATH, TMPDIR: '/dev/shm', QUORATE_MANAGERS: managers.join() },
      secrets: ['QUORATE_TOKEN'],
      replicas: 2,
      update,
    };
    const path = join(temporary(t), `${name}.json`);
    writeFileSync(path, JSON.stringify({ name, services: { worker } }));

    const result = await cluster.cli('apply', path, '--timeout', '3m');
    t.comment(`${process.uptime().toFixed()} s:\n${result.stdout}${result.stderr}`);
    return result;
  };

  const untilWorkers = (count: number) =>
    waitFor(`${count} workers of ${name}`, async () => {
      const nodes = await client.nodes.list();
      return nodes.filter((node) => node.capabilities?.handlers.includes(handler)).length >= count;
    });
  const listInstanceIds = async () =>
    (await client.services.get(serviceId)).instances
      .filter(({ state }) => state === 'healthy')
      .map(({ id }) => id);

  const applyUnderLoad = async (...args: Parameters<typeof apply>) => {
    let isDone = false;
    const applying = apply(...args).finally(() => {
      isDone = true;
    });
    const jobs: Promise<unknown>[] = [];
    for (; !isDone; await sleep(systemClock, JOB_EVERY_MS))
      jobs.push(client.run(handler, {}).catch(String));

    const outcomes = await Promise.all(jobs);
    const judged = outcomes.filter((outcome) => !BEGAN_ON_INCOMPATIBLE.test(String(outcome)));
    t.same([...new Set(judged)], ['sent'], `${judged.length} of ${jobs.length} jobs succeed`);
    return applying;
  };

  const expectRollback = async (cause: RegExp, ...args: Parameters<typeof apply>) => {
    const before = await listInstanceIds();
    t.match(await applyUnderLoad(...args), { code: 1, stderr: cause });
    t.same(await listInstanceIds(), before, 'the old instances have stayed');
  };

  t.match(await apply(firstBody, QUICK), { code: 0 });
  await untilWorkers(2);
  return { apply, applyUnderLoad, expectRollback, untilWorkers };
}

/** The guide wraps the long line of the error, and shortens its output with dots. */
function readShownOutput(): RegExp {
  const block = BLOCKS.find(
    ({ page, heading }) => page === 'docs/guides/deploying.md' && heading === 'Broken workers',
  );
  const escaped = must(block, 'the guide shows a bad deploy').text.replace(/[[\]()]/g, '\\$&');
  return new RegExp(escaped.replaceAll('...', '.*').replace(/\s+/g, '\\s+'));
}

async function throwInTypeScript(t: Test, cluster: TestCluster): Promise<void> {
  const good = "return 'sent';";
  const shop = await startApplication(t, cluster, { name: 'shop', handler: 'sendReceipt' }, good);

  await shop.expectRollback(readShownOutput(), 'return order.customer.email;', {});
  t.match(await shop.apply(good, QUICK), { code: 0, stderr: /not tried.*sendReceipt/ });
  t.match(await shop.applyUnderLoad(good, {}), { code: 0, stderr: /passed.*sendReceipt/ });
}

async function breakSteps(t: Test, cluster: TestCluster): Promise<void> {
  const toBody = ({ first = "step('charge', () => 1)", ship = "'sent'" } = {}) => `
    await ${first};
    await sleep('pack', '5s');
    try { return await step('ship', () => ${ship}); }
    catch { return await step('refund', () => 'refunded'); }`;
  const setup = { name: 'parcels', handler: 'sendParcel', isContainer: true };
  const { expectRollback } = await startApplication(t, cluster, setup, toBody());

  await expectRollback(/sendParcel.*street/s, toBody({ ship: 'order.address.street' }), PATIENT);
  await expectRollback(/sendParcel.*charge/s, toBody({ first: "sleep('charge', 1)" }), PATIENT);
}

async function loseManagers(t: Test, cluster: TestCluster): Promise<void> {
  const good = 'return "sent"';
  const setup = { name: 'texts', handler: 'sendText', isPython: true };
  const { expectRollback } = await startApplication(t, cluster, setup, good);

  const update = { ...QUICK, healthyDeadline: '10s', progressDeadline: '15s' };
  await expectRollback(/has not registered/, good, update, ['https://127.0.0.1:1']);

  const { failure } = (await cluster.client.services.get('texts.worker')).rollout;
  const instanceId = /quorate logs (\S+)\. /.exec(failure?.reason ?? '')?.[1] ?? '';
  const { stdout, stderr } = await cluster.cli('logs', instanceId);
  t.match(stdout + stderr, /127\.0\.0\.1:1\b/, 'the command in the message shows the cause');
}

async function throwInFailover(t: Test, cluster: TestCluster): Promise<void> {
  const good = 'return "sent"';
  const setup = { name: 'letters', handler: 'sendLetter', isPython: true, isContainer: true };
  const letters = await startApplication(t, cluster, setup, good);

  await Promise.all([
    letters.expectRollback(/sendLetter.*customer/s, 'return order["customer"]', PATIENT),
    letters.untilWorkers(3).then(() => cluster.killLeader()),
  ]);
  t.match(await letters.applyUnderLoad(good, QUICK), { code: 0 });
}

async function leakSecret(t: Test, cluster: TestCluster): Promise<void> {
  const leak = "throw new Error('refused ' + process.env.QUORATE_TOKEN + '!');";
  const inProgram = { name: 'notes', handler: 'sendNote' };
  const notes = await startApplication(t, cluster, inProgram, "return 'sent';");
  await notes.expectRollback(/refused \*{3}!/, leak, PATIENT);

  const toStep = (body: string) => `return step('send', () => { ${body} });`;
  const inContainer = { name: 'cards', handler: 'sendCard', isContainer: true };
  const cards = await startApplication(t, cluster, inContainer, toStep("return 'sent';"));
  await cards.expectRollback(/refused \*{3}!/, toStep(leak), PATIENT);
}

const STORIES = {
  'the secret of a service is masked in the errors of its handlers and steps': leakSecret,
  'a TypeScript program throws, and is repaired': throwInTypeScript,
  'a TypeScript container has a broken step, and then cannot replay': breakSteps,
  'a Python program does not reach the managers': loseManagers,
  'a Python container throws while the leader dies, and is repaired': throwInFailover,
};

const missing =
  PrivateEngine.missing() ?? (!existsSync('/usr/bin/python3') && 'python3 is missing');
const skip = MISSING_PROGRAM || (missing && `NOT CHECKED: ${missing}`);
// The file runs itself again in a private network, and only that second run has the tests.
if (skip || !(await rerunInOwnNetwork(import.meta.filename))) {
  if (!skip) install();
  // The stories mostly wait for their rollouts.
  t.jobs = 2;
  for (const [name, play] of Object.entries(STORIES))
    t.test(name, { skip, timeout: 0 }, async (t) => play(t, await startCluster(t)));
}
