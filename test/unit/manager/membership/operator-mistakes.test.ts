/**
 * Operations that would stop a cluster, or leave it without backups, are refused or reported.
 *
 * `cluster.ask` repeats a call to a manager until its last argument accepts the response.
 */
import { X509Certificate } from 'node:crypto';
import { chownSync, mkdirSync, readdirSync, renameSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { QuorateClient } from '../../../../src/client/index.ts';
import { requireLeader } from '../../../../src/manager/bootstrap/join-intent.ts';
import {
  ensureEmptyDirectory,
  retireDirectory,
} from '../../../../src/manager/bootstrap/prepare.ts';
import { openStopped } from '../../../../src/manager/bootstrap/stopped-manager.ts';
import { readKeyring } from '../../../../src/manager/keys/keyring.ts';
import { systemClock } from '../../../../src/shared/clock.ts';
import t from '../../../support/exact-tap.ts';
import {
  EMPTY_INPUT,
  InProcessCluster,
  startTlsCluster,
} from '../../../support/manager/in-process-cluster.ts';
import { slow } from '../../../support/slow.ts';
import { waitUntil } from '../../../support/wait.ts';

t.setTimeout(300_000);

t.test(
  "root does not touch the data of another user's manager",
  { skip: process.geteuid?.() !== 0 && 'needs root' },
  async (t) => {
    const cluster = await InProcessCluster.open(t);
    await cluster.stop(1);
    const directory = cluster.directoryOf(1);

    // The owner of the file `position` counts as the manager's user.
    chownSync(join(directory, 'position'), 1234, 1234);
    const list = () => readdirSync(directory, { recursive: true });
    const before = list();

    for (const open of [openStopped, retireDirectory, () => cluster.start(1)])
      await t.rejects(async () => open(directory), { message: /sudo -u '#1234'/ });
    t.same(list(), before);

    // Now the manager is root's, and only its directory belongs to the other user.
    chownSync(join(directory, 'position'), 0, 0);
    chownSync(directory, 1234, 1234);
    await retireDirectory(directory);
    t.equal(
      await ensureEmptyDirectory(directory),
      directory,
      "root's manager rejoins on any mount",
    );

    // In an empty directory, the owner of the directory decides.
    const empty = join(directory, 'empty');
    mkdirSync(empty);
    chownSync(empty, 1234, 1234);
    await t.rejects(ensureEmptyDirectory(empty), { code: 'invalidConfig', message: /#1234/ });
    t.same(readdirSync(empty), []);
  },
);

t.test('a backup that cannot be written raises an alert', async (t) => {
  const cluster = await InProcessCluster.open(t, 1, {
    backupEvery: '1s',
    // This is a file, so no backup can be written into it.
    backupTo: import.meta.filename,
  });

  const { alerts } = await cluster.ask(1, 'getAlerts', EMPTY_INPUT, ({ alerts }) =>
    alerts.some(({ code }) => code === 'backupFailing'),
  );
  t.match(alerts[0], { subject: 'm1', level: 'bad', text: /EEXIST|ENOTDIR/ });
});

slow.test(
  'a CA is not pruned while it is needed, and nobody rejoins without a leader',
  async (t) => {
    let aheadMs = 0;
    const clock = { ...systemClock, wallMs: () => systemClock.wallMs() + aheadMs };
    const { cluster, admin, managers, closing, withToken } = await startTlsCluster(t, {}, clock);
    const oldTokens = await admin.tokens.list();

    // The dates of a certificate have whole seconds.
    aheadMs = 1000;
    const { certificates } = await admin.ca.rotate();
    const { publicKey } = new X509Certificate(certificates.at(-1) as string);
    const hasNewCertificate = (id: number) => {
      const keyring = readKeyring(cluster.directoryOf(id));
      return new X509Certificate(keyring?.own?.certificate ?? '').verify(publicKey);
    };
    await waitUntil('new certificates', () => [1, 2, 3].every(hasNewCertificate));
    await t.rejects(admin.ca.prune(), { code: 'caInUse', message: /tokens from before.*managers/ });

    // Replace the tokens from before the rotation.
    const { token } = await admin.tokens.create({ name: 'new', role: 'admin' });
    const client = closing(
      new QuorateClient({ managers: managers.map(({ apiAddress }) => apiAddress), token }),
    );
    for (const { id } of oldTokens) await client.tokens.revoke(id);

    // A manager that is down also prevents the pruning.
    const { serverId } = cluster.at(3).config;
    const isSilent = async () =>
      cluster.at(await cluster.leads()).replica.membership.health.silentMs(serverId) > 0;
    await cluster.stop(3);
    await waitUntil('m3 is silent', isSilent);
    await t.rejects(client.ca.prune(), { code: 'caInUse', message: /are down.*: m3\./ });

    await cluster.start(3, {}, { clock });
    await waitUntil('m3 is back', async () => !(await isSilent()));
    t.equal((await client.ca.prune()).certificates.length, 1);

    // `requireLeader` is the check before a rejoin. A fast clock shortens its wait for a leader.
    const transport = withToken(token);
    await requireLeader(transport, cluster.addressOf(1), systemClock);

    for (const id of [2, 3]) await cluster.stop(id);
    await waitUntil('no leader', () => cluster.at(1).replica.leaderId === 0);
    const fastClock = { ...systemClock, nowMs: () => 100 * systemClock.nowMs() };
    await t.rejects(requireLeader(transport, cluster.addressOf(1), fastClock), {
      code: 'quorumAtRisk',
    });
  },
);

slow.test('a follower makes the backups of a leader that lacks the flags', async (t) => {
  const cluster = await InProcessCluster.open(t, 3);
  const id = [1, 2, 3].find((managerId) => !cluster.at(managerId).replica.isLeader) as number;
  const backupTo = join(cluster.root, 'backups');

  // The backups go through a link, so that the test can take their disk away later.
  mkdirSync(`${backupTo}.disk`);
  symlinkSync(`${backupTo}.disk`, backupTo);

  await cluster.stop(id);
  await cluster.start(id, { backupEvery: '1s', backupTo });
  await waitUntil('a backup', () => readdirSync(backupTo).some((name) => name.endsWith('.backup')));

  // The leader reports that the flags differ, and later that the follower's backups fail.
  await cluster.leads();
  const leader = [1, 2, 3].find((managerId) => cluster.at(managerId).replica.isLeader) as number;
  const { alerts } = await cluster.ask(leader, 'getAlerts', EMPTY_INPUT, ({ alerts }) =>
    alerts.some(({ code }) => code === 'flagsDiffer'),
  );
  t.match(
    alerts.filter(({ code }) => code === 'flagsDiffer'),
    [{ subject: '--backup-every', text: /: off/ }],
  );

  const untilAlert = (managerId: number, pattern: RegExp) =>
    cluster.ask(managerId, 'getAlerts', EMPTY_INPUT, ({ alerts }) =>
      alerts.some(({ code, text }) => code === 'backupFailing' && pattern.test(text)),
    );
  renameSync(`${backupTo}.disk`, `${backupTo}.gone`);
  await untilAlert(leader, /backup of manager m\d fails/);

  // Restart without the only manager that makes backups.
  const getStoredFlags = (managerId = leader) =>
    cluster.at(managerId).replica.state.settings.managerFlags?.[id];
  await waitUntil('the stored flags', () => getStoredFlags()?.backupEveryMs === 1000);
  for (const managerId of [1, 2, 3]) await cluster.stop(managerId);
  const others = [1, 2, 3].filter((managerId) => managerId !== id);
  await Promise.all(others.map((managerId) => cluster.start(managerId)));
  const findLeader = () =>
    others.find((managerId) => cluster.at(managerId).replica.leadership !== null);
  await waitUntil('a new leader', () => findLeader() !== undefined);
  const next = findLeader() as number;
  await untilAlert(next, /No backups are made/);

  // Removing that manager also removes its flags from the state.
  const removal = { ...EMPTY_INPUT, params: { id: `m${id}` } };
  await cluster.ask(next, 'removeManager', removal, () => true);
  await waitUntil('the end of the stored flags', () => getStoredFlags(next) === undefined);
});
