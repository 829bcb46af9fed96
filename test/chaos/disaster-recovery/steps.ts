/**
 * The steps of the night. Each step gathers evidence, has verdict.ts judge that evidence, and leaves
 * a working shop. A step throws only if the night cannot continue.
 */

import { ALERT_KINDS } from '../../../src/model/alert-kinds.ts';
import { must } from '../../../src/model/util/invariant.ts';
import { packageVersion } from '../../../src/shared/package.ts';
import type { Machine } from '../../e2e/installer/bed.ts';
import { getScript, getSection } from '../../support/bookshop/readme.ts';
import type { Visit } from '../../support/bookshop/visitors.ts';
import { BLOCKS } from '../../support/e2e/pages.ts';
import { PACKED_FILE } from '../../support/own-package.ts';
import { countLosses, type Losses } from './losses.ts';
import { log, logError, type Shop, until } from './shop.ts';
import { NEXT_PACKAGE } from './software.ts';
import {
  findDatabaseMessage,
  judgeClusterLoss,
  judgeDatabaseLoss,
  judgeRoutine,
  listUnresolved,
  type Readings,
  type Rehearsal,
  SOME_ORDERS,
} from './verdict.ts';

export type Figures = Losses & {
  readonly commands: number;
  readonly 'seconds until the message'?: number | null;
  readonly 'seconds to recover'?: number;
};

export interface StepResult {
  readonly faults: readonly string[];
  readonly figures: Figures;
}

/** A problem is announced when it has lasted a minute, and an engine counts as silent after 20 s. */
const SILENCE_MS = 90_000;

const toSeconds = (ms: number): number => Math.round(ms / 1000);

/** systemd gives a unit a new invocation id at each start. */
const readInvocationId = (machine: Machine, unit: string): Promise<string> =>
  machine.run(`systemctl show '${unit}' -p InvocationID`);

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

/**
 * Stands in for the hourly backup, and lets some orders come before and after that backup. Returns
 * the ids of the orders that the backup must contain.
 */
async function backUpDatabase(shop: Shop): Promise<string[]> {
  await shop.waitForOrders(SOME_ORDERS);
  const savedIds = shop.acknowledged.map(({ id }) => id).filter((id) => !shop.lostIds.has(id));
  log(await shop.run('quorate volumes backup bookshop.db'));
  await shop.waitForOrders(SOME_ORDERS);
  return savedIds;
}

async function workInSilence(shop: Shop): Promise<StepResult> {
  const readProxy = (): Promise<string> =>
    shop.machines.n2.run("docker inspect --format '{{.Id}} {{.State.Pid}}' $(docker ps --quiet)");
  const firstProxy = await readProxy();

  await backUpDatabase(shop);
  const earlierVisits = await shop.visitors.take();
  const rehearsal = await rehearseRestore(shop);

  shop.release = '2';
  await shop.installRelease();
  await shop.type(getScript('Deploy a release'));
  await shop.waitForOrders();

  const replaced = await upgrade(shop);
  await shop.waitForOrders();

  replaced["Docker's process"] = await restartDocker(shop);
  await shop.waitForOrders();

  // The loop that sends the heartbeats also sends the messages, so a late heartbeat shows that the
  // leader has watched for long enough.
  await waitForHealth(shop);
  const quietAt = Date.now() + SILENCE_MS;
  await until('a late heartbeat', () => shop.heartbeats.some((at) => at > quietAt));
  const { messages } = shop;
  const proxy = { before: firstProxy, after: await readProxy() };

  const visits = [...earlierVisits, ...rehearsal.visits, ...(await shop.visitors.take())];
  const ledgers = await shop.settle(visits);
  return {
    faults: judgeRoutine({ visits, ledgers, rehearsal, messages, proxy, replaced }),
    figures: { commands: shop.typed.splice(0).length, ...countLosses(visits, ledgers) },
  };
}

async function rehearseRestore(shop: Shop): Promise<Rehearsal> {
  const readStartTime = (): Promise<string> => shop.query('select pg_postmaster_start_time()');
  const before = await readStartTime();

  const command = 'quorate volumes restore bookshop.db --test --recovery-key-file recovery-key';
  const output = await shop.type(command).catch(logError);

  const visits = await shop.visitors.take();
  return { output, visits, database: { before, after: await readStartTime() } };
}

/** Returns what the upgrade should have replaced on each machine. */
async function upgrade(shop: Shop): Promise<Record<string, Readings>> {
  const oldProcesses = new Map<Machine, string>();
  for (const machine of Object.values(shop.machines))
    oldProcesses.set(machine, await readInvocationId(machine, 'quorate-*'));

  await shop.run(`cp ${NEXT_PACKAGE} ..`);
  shop.editClusterFile((text) => text.replace(PACKED_FILE, 'quorate-next.tgz'));
  await shop.type('quorate cluster apply cluster.yaml');

  const replaced: Record<string, Readings> = {};
  for (const [machine, before] of oldProcesses) {
    const after = await readInvocationId(machine, 'quorate-*');
    const release = (await machine.run('quorate --version')).trim();
    replaced[`Quorate's process on ${machine.name}`] = { before, after };
    replaced[`the release on ${machine.name}`] = { before: packageVersion(), after: release };
  }
  return replaced;
}

async function restartDocker(shop: Shop): Promise<Readings> {
  const { n2 } = shop.machines;
  const before = await readInvocationId(n2, 'docker');

  await n2.run(
    `echo '{ "live-restore": true }' > /etc/docker/daemon.json; systemctl reload docker`,
  );
  await until('live restore', async () =>
    /Restore Enabled: true/.test(await n2.run('docker info')),
  );
  await shop.type(`ssh ${n2.ssh} systemctl restart docker`);

  return { before, after: await readInvocationId(n2, 'docker') };
}

async function loseDatabase(shop: Shop): Promise<StepResult> {
  const { n3 } = shop.machines;
  const readNode = async () => (await shop.client.volumes.get('bookshop.db')).nodeId;
  const oldNode = await readNode();
  const savedIds = await backUpDatabase(shop);

  // If step 1 has sent a message by mistake, that message must not count for this step.
  const diedAt = Date.now();
  const listMessages = () => shop.messages.filter(({ at }) => at >= diedAt);
  await n3.kill();
  log('the machine of the database has died');

  const findMessage = () => findDatabaseMessage(listMessages());
  const message = await until('a message about the database', findMessage).catch(logError);

  const startMs = performance.now();
  const command = /`(quorate volumes restore .*?)`/.exec(getSection('Back up'))?.[1] ?? '';
  await shop.type(`${command.replace('NODE', 'n2')} --yes`);
  const recoveredMs = await shop.waitForOrders();
  log('the shop is back');
  const node = { before: oldNode, after: await readNode() };

  // The dead machine is a problem of its own, which lasts until the machine has been replaced.
  await n3.wipe();
  await shop.installRelease([n3]);
  log(await shop.run('quorate cluster apply cluster.yaml'));
  await waitForHealth(shop);

  const isAllResolved = (): boolean => listUnresolved(listMessages()).length === 0;
  await until('the end of every problem to be announced', isAllResolved).catch(logError);
  const messages = listMessages();

  const visits = await shop.visitors.take();
  const ledgers = await shop.settle(visits);
  return {
    faults: judgeDatabaseLoss({ visits, ledgers, savedIds, diedAt, node, messages }),
    figures: {
      commands: shop.typed.splice(0).length,
      'seconds until the message': message === null ? null : toSeconds(message.at - diedAt),
      'seconds to recover': toSeconds(recoveredMs - startMs),
      ...countLosses(visits, ledgers),
    },
  };
}

async function loseEverything(shop: Shop): Promise<StepResult> {
  // In step 2 the database was older than the cluster's state. Here the database is newer, so the
  // cluster's backup does not even know of the dump that must be restored.
  await shop.waitForOrders(SOME_ORDERS);
  const output = await shop.run('quorate backup now');
  log(output);
  shop.clusterBackupId = /^(\S+) .* is in the store$/m.exec(output)?.[1];
  const loss = await destroyMachines(shop);

  const packed = /[\w.-]+\.tgz/.exec(await shop.run('cat cluster.yaml'))?.[0] ?? '';
  const files = ['cluster.yaml', 'prepare.sh', 'recovery-key'].map((name) => `bookshop/${name}`);
  shop.replaceComputer([packed, ...files]);
  await shop.rentMachines(['four', 'five', 'six']);

  const overdueAt = (shop.heartbeats.at(-1) ?? 0) + SILENCE_MS;
  await until('a heartbeat to be overdue', () => Date.now() > overdueAt);

  return restoreCluster(shop, loss, []);
}

/**
 * Restores the cluster's backup from step 3 once more. That backup knows nothing of the first
 * restored cluster: neither its epochs, nor its dumps of the database, nor the operator's login.
 */
async function loseEverythingAgain(shop: Shop): Promise<StepResult> {
  const backupId = must(shop.clusterBackupId, 'step 3 has made a backup of the cluster');
  const loss = await destroyMachines(shop);
  await shop.rentMachines(['seven', 'eight', 'nine']);

  return restoreCluster(shop, loss, ['--backup', backupId]);
}

/** What was noted about a cluster before its machines were destroyed. */
interface ClusterLoss {
  readonly savedIds: readonly string[];
  readonly lastEpoch: number;
  readonly rentedAt: number;
  readonly destroyedAt: number;
}

async function destroyMachines(shop: Shop): Promise<ClusterLoss> {
  const savedIds = await backUpDatabase(shop);
  const lastEpoch = await readEpoch(shop, shop.acknowledged.at(-1));

  await Promise.all(Object.values(shop.machines).map((machine) => machine.kill()));
  log('all machines have been destroyed');
  return { savedIds, lastEpoch, rentedAt: shop.rentedAt, destroyedAt: Date.now() };
}

/** The epoch of the attempt that has completed an order's task. */
async function readEpoch({ client }: Shop, visit: Visit | undefined): Promise<number> {
  const { id } = must(visit, 'the shop has acknowledged an order');
  const { epoch } = await client.waitFor(`order-${id}`, { timeout: '5m' });
  log(`the task of order ${id} has the epoch ${epoch}`);
  return epoch;
}

/** The commands of the guide to a restore under this heading. */
const getRestoreCommands = (heading: string): string[] =>
  BLOCKS.filter(
    (block) => block.page === 'docs/operations/restore.md' && block.heading === heading,
  ).flatMap(({ text }) => text.trim().split('\n'));

/** Follows the guide on the new machines. `flags` are added to the command that restores. */
async function restoreCluster(
  shop: Shop,
  { savedIds, lastEpoch, rentedAt, destroyedAt }: ClusterLoss,
  flags: readonly string[],
): Promise<StepResult> {
  const restoreBeganAt = Date.now();
  const startMs = performance.now();
  // The command asks whether the old cluster is off for good, because its last backup is recent.
  for (const command of getRestoreCommands('Run the restore'))
    await shop.type([command, ...flags, '--yes'].join(' '));
  await Promise.all([shop.pointDomain(), shop.pullTraefik(), shop.installRelease()]);
  for (const command of getRestoreCommands('Before you resume')) await shop.type(command);
  const recoveredMs = await shop.waitForOrders();
  log('the shop is back');

  await shop.connect();
  const firstOrder = shop.acknowledged.find((visit) => visit.startMs > startMs);
  const epoch = { before: lastEpoch, after: await readEpoch(shop, firstOrder) };

  await waitForHealth(shop);
  const hasHeartbeat = (): boolean => shop.heartbeats.some((at) => at > restoreBeganAt);
  await until('the heartbeat to return', hasHeartbeat).catch(logError);
  const heartbeats = shop.heartbeats.filter((at) => at > rentedAt);
  log(await shop.run('quorate status; quorate backup now; quorate volumes backup bookshop.db'));

  const visits = await shop.visitors.take();
  const ledgers = await shop.settle(visits);
  const evidence = { visits, ledgers, savedIds, destroyedAt, restoreBeganAt, heartbeats, epoch };
  return {
    faults: judgeClusterLoss(evidence),
    figures: {
      commands: shop.typed.splice(0).length,
      'seconds to recover': toSeconds(recoveredMs - startMs),
      ...countLosses(visits, ledgers),
    },
  };
}

export const STEPS = [
  {
    name: 'a rehearsed restore, a deploy, an upgrade and a restart of Docker send no message',
    play: workInSilence,
  },
  { name: "the database's machine dies, and one command brings the shop back", play: loseDatabase },
  { name: 'all machines are destroyed, and the shop returns on others', play: loseEverything },
  { name: 'the same backup of the cluster is restored a second time', play: loseEverythingAgain },
] as const;
