/**
 * What users of other products have reported about their notifications, on real processes and with
 * the real delays. The cases run side by side, because they mostly wait. To show that nothing is
 * sent, a case counts heartbeats: three of them prove that the leader has watched for two minutes.
 */
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import {
  allocateManagers,
  asChild,
  Child,
  freePort,
  managerArgs,
} from '../../../src/cli/lib/processes/children.ts';
import { QuorateClient, Worker } from '../../../src/index.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import { BLOCKS, Terminal } from '../../support/e2e/pages.ts';
import { startReceiver } from '../../support/e2e/receiver.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { LocalCluster } from '../../support/local-cluster.ts';
import { createWait } from '../../support/wait.ts';

t.setTimeout(1_500_000);
t.jobs = 5;

const THREE_MINUTES_MS = 180_000;
const ENV = { QUORATE_EXEC_USER: String(process.getuid?.()), DOCKER_HOST: 'unix:///no-engine' };

const until = createWait({ withinMs: THREE_MINUTES_MS, everyMs: 250 });

/**
 * Adds the channel `ops` for messages and the watchdog `dog` for heartbeats, and returns their
 * inbox. The machine's own disk may be low, so its alerts are excluded.
 */
async function watch(t: Test, client: QuorateClient) {
  const receiver = await startReceiver(t);
  const exclude = ['diskLow', 'nodeDiskLow'] as const;
  const add = (name: string, fields: object = {}) =>
    client.channels.upsert(name, {
      format: 'slack',
      url: receiver.url(`/${name}`),
      exclude: [...exclude],
      ...fields,
    });
  await add('ops');
  await add('dog', { format: 'heartbeat', exclude: [] });
  const messages = (): string[] => receiver.to('/ops').map(({ body }) => JSON.parse(body).text);

  return {
    ...receiver,
    add,
    messages,
    async waitForMessage(pattern: RegExp, withinMs?: number): Promise<void> {
      const startedAt = Date.now();
      const hasArrived = () => messages().some((message) => pattern.test(message));
      await until(String(pattern), hasArrived, undefined, withinMs);
      t.comment(`${pattern} was announced after ${Math.round((Date.now() - startedAt) / 1000)} s`);
    },
    async watchTwoMinutes(): Promise<void> {
      const count = receiver.to('/dog').length + 3;
      const hasBeaten = () => receiver.to('/dog').length >= count;
      await until('heartbeats', hasBeaten, undefined, 2 * THREE_MINUTES_MS);
    },
  };
}

async function startCluster(t: Test, managers: number, workers: string[]) {
  const cluster = await LocalCluster.start({
    managers,
    workers,
    directory: temporary(t),
    env: ENV,
  });
  t.teardown(() => cluster.close());
  return { cluster, client: cluster.client, inbox: await watch(t, cluster.client) };
}

const getManager = (cluster: LocalCluster, id: number) => cluster.managers.get(id) as Child;

async function deploy(client: QuorateClient, name: string, script: string, replicas = 1) {
  const service = { command: ['sh', '-c', script], replicas, update: { minHealthyTime: '2s' } };
  await client.apply({ services: { [name]: service } });
  await untilReady(client, name);
}

const untilReady = (client: QuorateClient, name: string) =>
  until(`${name} is ready`, async () => (await client.services.get(name)).state === 'ready');

/** An agent runs programs only under another user, to which it must be able to switch. */
const AS_ROOT = { skip: process.getuid?.() === 0 ? false : 'it needs root' };

t.test('restarting each agent in turn, and a good deploy, send nothing', AS_ROOT, async (t) => {
  const terminal = new Terminal(t);
  const places = await allocateManagers(3, temporary(t), null);
  const tokenFile = join(terminal.home, 'token');
  await terminal.run(`quorate init --data-dir ${places[0]?.directory} --out ${tokenFile}`);

  const flags = ['--token-file', tokenFile, '--allow', 'exec', '--exec-user', 'nobody'];
  const start = (id: number): Child => {
    const args = asChild(['agent', ...managerArgs(places, id).slice(1), ...flags]);
    return new Child(`agent ${id}`, args, { env: ENV });
  };
  const agents = [1, 2, 3].map(start);
  t.teardown(() => Promise.all(agents.map((agent) => agent.stop(undefined, 'SIGINT'))));
  await Promise.all(agents.map(({ ready }) => ready));

  const client = new QuorateClient({
    managers: places.map(({ apiPort }) => `https://127.0.0.1:${apiPort}`),
    token: readFileSync(tokenFile, 'utf8').trim(),
  });
  t.teardown(() => client.close());
  const inbox = await watch(t, client);
  await deploy(client, 'web', 'exec sleep 9000', 3);
  await deploy(client, 'web', 'exec sleep 9001', 3);

  for (const signal of ['SIGTERM', 'SIGKILL'] as const)
    for (const [index, agent] of [...agents.entries()]) {
      await agent.stop(undefined, signal);
      agents[index] = start(index + 1);
      await agents[index].ready;
      await untilReady(client, 'web');
    }

  await inbox.watchTwoMinutes();
  t.same(inbox.messages(), []);
});

t.test('a dead worker, a dead leader and a lost majority are each announced', async (t) => {
  const { cluster, inbox } = await startCluster(t, 3, ['w1']);
  const terminal = new Terminal(t, {
    QUORATE_MANAGERS: cluster.addresses.join(),
    QUORATE_TOKEN_FILE: cluster.tokenFile('admin'),
  });
  await terminal.run('quorate status --check');

  await cluster.kill(cluster.workers.get('w1') as Child);
  await inbox.waitForMessage(/PROBLEM: node w1, since .*\n.*\nNext: quorate nodes w1/);
  await t.rejects(terminal.run('quorate status --check'), /exited with 1/);
  await terminal.run('quorate status');

  const first = await cluster.leader();
  await cluster.kill(getManager(cluster, first));
  await inbox.waitForMessage(/PROBLEM: managerSilent/);

  const second = await cluster.leader();

  // The remaining follower dies too, so the majority is lost. The ids 1, 2 and 3 add up to 6.
  const other = 6 - first - second;
  await cluster.kill(getManager(cluster, other));
  const killedAt = Date.now();
  await inbox.waitForMessage(/manager (\S+): 1 problem.*Manager \1 sees no leader/s);
  t.same(
    inbox.to('/dog').filter(({ at }) => at > killedAt + 1000),
    [],
    'the heartbeats have stopped',
  );
  t.equal(inbox.messages().length, 3);

  // A manager that dies before it has noted its message will repeat that message.
  const notices = join(cluster.places[second - 1]?.directory ?? '', 'no-leader');
  await until(
    'the note',
    () => existsSync(notices) && /"announced":\{/.test(readFileSync(notices, 'utf8')),
  );
  await cluster.kill(getManager(cluster, second));
  await Promise.all([1, 2, 3].map((id) => cluster.startManager(id).ready));
  await inbox.waitForMessage(/RESOLVED: noLeader/, 3 * THREE_MINUTES_MS);
  await inbox.waitForMessage(/RESOLVED: managerSilent/);

  // There are three problems and two resolutions. The majority was lost right after the second
  // message, so that message may be repeated.
  const headings = inbox.messages().map((text) => text.match(/^[A-Z]+: [^,]+/gm)?.join());
  t.comment(headings.join('; '));
  t.equal(new Set(headings).size, 5);
  t.ok(headings.length <= 6);
  t.equal(headings.filter((heading) => heading === 'PROBLEM: noLeader').length, 1);
});

t.test('10,000 failures and three failovers give a handful of messages', async (t) => {
  const { cluster, client, inbox } = await startCluster(t, 3, []);
  await inbox.add('ops', { include: ['tasksFailed'] });
  const worker = new Worker({
    managers: cluster.addresses,
    token: readFileSync(cluster.tokenFile('worker'), 'utf8').trim(),
    capacity: { slots: 100 },
    logger: silentLogger,
    handlers: {
      fail: async () => {
        throw new Error('@everyone the database is gone');
      },
    },
  });

  await worker.start();
  try {
    const task = { run: { type: 'handler', name: 'fail' }, maxAttempts: 1 } as const;
    for (let round = 1; round <= 4; round++) {
      await client.submitMany(Array.from({ length: 2500 }, () => task));
      const hasFailed = async () => (await client.cluster.get()).tasks.failed === round * 2500;
      await until('the tasks have failed', hasFailed, undefined, 2 * THREE_MINUTES_MS);
      if (round === 2) await inbox.waitForMessage(/tasksFailed/);
      if (round === 4) break;
      const leader = await cluster.leader();
      await cluster.kill(getManager(cluster, leader));
      await cluster.startManager(leader).ready;
    }
    await inbox.watchTwoMinutes();
    t.ok(inbox.messages().length <= 4, inbox.messages().join('\n'));
    t.comment(`${inbox.messages().length} messages`);
  } finally {
    await worker.close();
  }
});

t.test('a crash loop after a green deploy is announced once', async (t) => {
  const { client, inbox } = await startCluster(t, 1, ['w1']);
  await deploy(client, 'web', 'sleep 30; exit 1');
  await inbox.waitForMessage(/PROBLEM: service web/, 2 * THREE_MINUTES_MS);
  await inbox.watchTwoMinutes();
  t.equal(inbox.messages().length, 1);
  t.ok((await client.services.get('web')).failureCount >= 6);
});

t.test('long errors reach Discord, and dead receivers delay nothing', async (t) => {
  const { cluster, client, inbox } = await startCluster(t, 1, ['w1']);
  const terminal = new Terminal(t, {
    QUORATE_MANAGERS: cluster.addresses.join(),
    QUORATE_TOKEN_FILE: cluster.tokenFile('admin'),
  });
  writeFileSync(join(terminal.home, 'url.txt'), `${inbox.url('/ops')}\n`);
  const block = BLOCKS.find(
    ({ page, text }) => /first-deployment/.test(page) && /notify/.test(text),
  );
  let output = '';
  for (const command of block?.text.trim().split('\n') ?? []) output = await terminal.run(command);
  t.equal(output, 'ops: delivered, with status 200\n', 'the step of the first deployment');

  // The receiver never answers at /hang, and nothing listens for `down`. Eight services then fail
  // with long errors that contain a mention.
  await inbox.add('discord', { format: 'discord' });
  await inbox.add('hang');
  await inbox.add('down', { url: `http://127.0.0.1:${await freePort(new Set(), null)}` });
  const service = { command: [`/@everyone/${'missing/'.repeat(400)}`] };
  const names = Array.from({ length: 8 }, (_, index) => `broken-${index}`);
  await client.apply({ services: Object.fromEntries(names.map((name) => [name, service])) });

  const texts = () =>
    inbox
      .to('/discord')
      .map(({ body }) => JSON.parse(body).content)
      .join();
  await until('Discord has all names', () => names.every((name) => texts().includes(name)));
  t.same(
    inbox.to('/discord').filter(({ status }) => status !== 200),
    [],
  );
  t.notMatch(texts(), /@everyone/);

  // A hanging request does not keep the manager from stopping.
  const attempts = inbox.to('/hang').length;
  await until('a request hangs', () => inbox.to('/hang').length > attempts);
  const stopped = await cluster.stopOne(getManager(cluster, 1));
  t.ok(stopped.clean);
  t.comment(
    `the manager stopped ${Date.now() - (inbox.to('/hang').at(-1)?.at ?? 0)} ms after the request`,
  );

  await cluster.startManager(1).ready;
  await inbox.waitForMessage(/channelFailing hang/, 2 * THREE_MINUTES_MS);
  await inbox.waitForMessage(/channelFailing down/);
});
