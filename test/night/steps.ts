/** The three steps of the night. Each step leaves a working shop, and returns its figures. */
import { ALERT_KINDS } from '../../src/model/alert-kinds.js';
import { packageVersion } from '../../src/shared/package.js';
import { BLOCKS } from '../e2e/pages.js';
import type { Test } from '../exact-tap.js';
import { getScript, getSection } from '../week/readme.js';
import type { Visit } from '../week/visitors.js';
import type { Losses } from './losses.js';
import { log, type Shop, until } from './shop.js';
import { NEXT_PACKAGE } from './software.js';

export type Figures = Losses & {
  readonly commands: number;
  readonly 'seconds until the message'?: number;
  readonly 'seconds to recover'?: number;
};

const THREE_MINUTES_MS = 180_000;
/** A problem is announced when it has lasted a minute, and an engine counts as silent after 20 s. */
const SILENCE_MS = 90_000;
/** The visitors place this many orders in five seconds. */
const SOME_ORDERS = 20;

const toSeconds = (ms: number): number => Math.round(ms / 1000);

/** Waits until the cluster has no alert that the channel would announce. */
async function waitForHealth({ client }: Shop): Promise<void> {
  await until('the alerts to end', async () => {
    const alerts = (await client.cluster.getAlerts()).filter(
      ({ code, level }) => !/diskLow/i.test(code) && (level === 'bad' || ALERT_KINDS[code].isSent),
    );
    if (alerts.length > 0) throw new Error(JSON.stringify(alerts));
    return true;
  });
}

/** Stands in for the hourly backup. Returns the visits that were acknowledged before it began. */
async function backUpDatabase(shop: Shop): Promise<Visit[]> {
  const acknowledged = shop.visitors.ended.filter(({ failure }) => failure === null);
  log(await shop.run('quorate volumes backup bookshop.db'));
  return acknowledged;
}

async function listMissing(shop: Shop, visits: readonly Visit[]): Promise<string[]> {
  const orders = await shop.readOrders();
  return visits.map(({ id }) => id).filter((id) => !orders.has(id));
}

/** The subjects in the headings of a kind, such as `node n3` in `PROBLEM: node n3, since …`. */
const listSubjects = (shop: Shop, kind: string): string[] =>
  shop.messages.flatMap(({ text }) =>
    [...text.matchAll(new RegExp(`^(?:${kind}): ([^,]+)`, 'gm'))].map(([, name = '']) => name),
  );

async function workInSilence(t: Test, shop: Shop): Promise<Figures> {
  const { m1, n2, n3 } = shop.machines;
  const readProxy = (): Promise<string> =>
    n2.run("docker inspect --format '{{.Id}} {{.State.Pid}}' $(docker ps --quiet)");
  // systemd gives a unit a new invocation id at each start.
  const readInvocationIds = (unit: string, machines = [m1, n2, n3]): Promise<string[]> =>
    Promise.all(machines.map((machine) => machine.run(`systemctl show '${unit}' -p InvocationID`)));
  const proxy = await readProxy();

  shop.release = '2';
  await shop.installRelease();
  await shop.type(getScript('Deploy a release'));
  await shop.waitForOrders();

  const agents = await readInvocationIds('quorate-*');
  await shop.run(`cp ${NEXT_PACKAGE} ..`);
  shop.editClusterFile((text) => text.replace(packageVersion(), 'next'));
  await shop.type('quorate cluster apply cluster.yaml');
  for (const [index, agent] of (await readInvocationIds('quorate-*')).entries())
    t.not(agent, agents[index], 'the upgrade has restarted Quorate on the machine');
  for (const machine of [m1, n2, n3])
    t.not(await machine.run('quorate --version'), `${packageVersion()}\n`, 'it has a new release');
  await shop.waitForOrders();

  const engine = await readInvocationIds('docker', [n2]);
  await n2.run(
    `echo '{ "live-restore": true }' > /etc/docker/daemon.json; systemctl reload docker`,
  );
  await until('live restore', async () =>
    /Restore Enabled: true/.test(await n2.run('docker info')),
  );
  await shop.type(`ssh ${n2.ssh} systemctl restart docker`);
  t.notSame(await readInvocationIds('docker', [n2]), engine, 'Docker has restarted');
  await shop.waitForOrders();

  // The loop that sends the heartbeats also sends the messages, so a late heartbeat shows that the
  // leader has watched for long enough.
  await waitForHealth(shop);
  const quietAt = Date.now() + SILENCE_MS;
  await until('a late heartbeat', () => shop.heartbeats.some((at) => at > quietAt));
  t.same(shop.messages, [], 'no message was sent');
  t.equal(await readProxy(), proxy, "Traefik's container has run throughout");

  const losses = await shop.countLosses(await shop.visitors.take());
  t.match(losses, {
    'orders lost': 0,
    'orders left in the state "new"': 0,
    'payments repeated': 0,
    'payments skipped': 0,
    'mails skipped': 0,
  });
  return { commands: shop.typed.splice(0).length, ...losses };
}

async function loseDatabase(t: Test, shop: Shop): Promise<Figures> {
  const { n3 } = shop.machines;
  t.match(await shop.client.volumes.get('bookshop.db'), { nodeId: 'n3' });
  await shop.waitForOrders(SOME_ORDERS);
  const saved = await backUpDatabase(shop);
  await shop.waitForOrders(SOME_ORDERS);

  const diedAt = Date.now();
  await n3.kill();
  log('the machine of the database has died');

  const message = await until('a message about the database', () =>
    shop.messages.find(({ text }) => text.includes('PROBLEM: service bookshop.db')),
  );
  t.ok(message.at - diedAt <= THREE_MINUTES_MS, 'the message arrives within three minutes');

  const startMs = performance.now();
  const command = /`(quorate volumes restore .*?)`/.exec(getSection('Back up'))?.[1] ?? '';
  await shop.type(`${command.replace('NODE', 'n2')} --yes`);
  const recoveredMs = await shop.waitForOrders();
  log('the shop is back');

  const commands = shop.typed.splice(0).length;
  t.match(await shop.client.volumes.get('bookshop.db'), { nodeId: 'n2' });
  t.same(await listMissing(shop, saved), [], 'the orders from before the backup are there');

  // The dead machine is a problem of its own, which lasts until the machine has been replaced.
  await n3.wipe();
  await shop.installRelease([n3]);
  log(await shop.run('quorate cluster apply cluster.yaml'));
  await waitForHealth(shop);

  const listProblems = (): string[] => listSubjects(shop, 'PROBLEM|WARNING');
  await until('the end of every problem to be announced', () =>
    listProblems().every((subject) => listSubjects(shop, 'RESOLVED').includes(subject)),
  );
  t.ok(listProblems().includes('node n3'), 'the dead machine was named');
  t.same(listProblems(), [...new Set(listProblems())], 'no problem was announced twice');

  const losses = await shop.countLosses(await shop.visitors.take());
  t.match(losses, { 'payments repeated': 0, 'payments skipped': 0 });
  t.ok(losses['orders lost'] >= SOME_ORDERS, 'the orders from after the backup count as lost');
  return {
    commands,
    'seconds until the message': toSeconds(message.at - diedAt),
    'seconds to recover': toSeconds(recoveredMs - startMs),
    ...losses,
  };
}

/** The commands of the guide to a restore under this heading. */
const getRestoreCommands = (heading: string): string[] =>
  BLOCKS.filter(
    (block) => block.page === 'docs/operations/restore.md' && block.heading === heading,
  ).flatMap(({ text }) => text.trim().split('\n'));

async function loseEverything(t: Test, shop: Shop): Promise<Figures> {
  // In step 2 the database was older than the cluster's state. Here the database is newer, so the
  // cluster's backup does not even know of the dump that must be restored.
  await shop.waitForOrders(SOME_ORDERS);
  log(await shop.run('quorate backup now'));
  await shop.waitForOrders(SOME_ORDERS);
  const lostEarlier = new Set(await listMissing(shop, [...shop.visitors.ended]));
  const saved = (await backUpDatabase(shop)).filter(({ id }) => !lostEarlier.has(id));
  await shop.waitForOrders(SOME_ORDERS);

  await Promise.all(Object.values(shop.machines).map((machine) => machine.kill()));
  log('all machines have been destroyed');

  const { heartbeats } = shop;
  const gaps = heartbeats.slice(1).map((at, index) => at - (heartbeats[index] ?? at));
  t.ok(Math.max(...gaps) < THREE_MINUTES_MS, 'until now, a monitor would have raised no alarm');

  const packed = /quorate-\S+\.tgz/.exec(await shop.run('cat cluster.yaml'))?.[0] ?? '';
  const files = ['cluster.yaml', 'prepare.sh', 'recovery-key'].map((name) => `bookshop/${name}`);
  shop.replaceComputer([packed, ...files]);
  await shop.rentMachines(['four', 'five', 'six']);

  const overdueAt = (heartbeats.at(-1) ?? 0) + SILENCE_MS;
  await until('a heartbeat to be overdue', () => Date.now() > overdueAt);
  t.same(shop.heartbeats, heartbeats, 'the heartbeat has stopped');

  const startMs = performance.now();
  // The command asks whether the old cluster is off for good, because its last backup is recent.
  for (const command of getRestoreCommands('Run the restore')) await shop.type(`${command} --yes`);
  await Promise.all([shop.pointDomain(), shop.pullTraefik(), shop.installRelease()]);
  for (const command of getRestoreCommands('Before you resume')) await shop.type(command);
  const recoveredMs = await shop.waitForOrders();
  log('the shop is back');

  await shop.connect();
  t.same(await listMissing(shop, saved), [], `all ${saved.length} saved orders are there`);

  await waitForHealth(shop);
  await until('the heartbeat to return', () => shop.heartbeats.length > heartbeats.length);
  log(await shop.run('quorate status; quorate backup now; quorate volumes backup bookshop.db'));

  const losses = await shop.countLosses(await shop.visitors.take());
  t.match(losses, { 'payments repeated': 0 });
  t.ok(losses['orders lost'] >= SOME_ORDERS, 'the orders from after the backup count as lost');
  return {
    commands: shop.typed.splice(0).length,
    'seconds to recover': toSeconds(recoveredMs - startMs),
    ...losses,
  };
}

export const STEPS = [
  { name: 'a deploy, an upgrade and a restart of Docker send no message', play: workInSilence },
  { name: "the database's machine dies, and one command brings the shop back", play: loseDatabase },
  { name: 'all machines are destroyed, and the shop returns on others', play: loseEverything },
] as const;
