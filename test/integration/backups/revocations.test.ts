/** A restore must not make a revoked token valid again, so a backup follows each revocation. */

import { createReadStream, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { QuorateClient } from '../../../src/client/index.ts';
import { readBackupHeader } from '../../../src/manager/backups/file.ts';
import { scheduleBackups } from '../../../src/manager/backups/schedule.ts';
import { createRecoveryKey } from '../../../src/manager/keys/recovery-key.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { startFaultyProxy } from '../../support/backups/faulty-proxy.ts';
import { skipWithout, startStore } from '../../support/backups/stores.ts';
import { VERSION_10 } from '../../support/cluster/replicas.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { InProcessCluster } from '../../support/manager/in-process-cluster.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import { WAIT_MS, waitUntil } from '../../support/wait.ts';

t.setTimeout(300_000);

const NEEDS_STORE = { skip: skipWithout('minio') };

async function startCluster(t: Test, count: number, flags = {}) {
  const cluster = await InProcessCluster.open(t, count, flags);
  const managers = [...cluster.running.keys()].map((id) => cluster.addressOf(id));
  const client = cluster.closing(new QuorateClient({ managers, requestTimeout: WAIT_MS }));

  /** Creates and revokes a token, and returns the revision of the revocation. */
  const revoke = async (): Promise<number> => {
    const { id } = await client.tokens.create({ name: 'leaked', role: 'read' });
    return (await client.tokens.revoke(id)).revision as number;
  };
  return { cluster, client, revoke };
}

async function setStore(t: Test, client: QuorateClient) {
  const { address, credentials } = await startStore(t, 'minio');
  const proxy = await startFaultyProxy(t, address.endpoint);
  const recoveryKey = createRecoveryKey().text;
  const endpoint = proxy.endpoint;
  await client.backups.setStore({ ...address, endpoint, credentials, recoveryKey, every: '24h' });

  const untilBackupOf = (revision: number) =>
    waitUntil(`a backup of revision ${revision}`, async () => {
      const { store } = await client.backups.getStore();
      return (store?.last?.revision ?? -1) >= revision;
    });
  await untilBackupOf(0);
  return { proxy, untilBackupOf };
}

t.test('the next leader makes the backup that a revocation is owed', NEEDS_STORE, async (t) => {
  const { cluster, client, revoke } = await startCluster(t, 3);
  const { proxy, untilBackupOf } = await setStore(t, client);

  let isHanging = false;
  proxy.decide = () => {
    if (isHanging) return 'pass';
    isHanging = true;
    return 'hang';
  };
  const revision = await revoke();
  await waitUntil('the upload has begun', () => isHanging);

  await cluster.stop(await cluster.leads());
  await t.resolves(untilBackupOf(revision));
});

t.test(
  'during an upgrade, the state stays as it was, and the leader backs up',
  NEEDS_STORE,
  async (t) => {
    const { cluster, client, revoke } = await startCluster(t, 1, {
      disableController: ['version'],
    });
    await cluster.lowerVersion(VERSION_10);
    const { untilBackupOf } = await setStore(t, client);

    await untilBackupOf(await revoke());
    const { version, access } = cluster.at(1).replica.state;
    t.same([version.number, access.revokedRevision], [10, undefined]);
  },
);

t.test('a directory gets each revocation, and keeps its earlier backups', async (t) => {
  const { cluster, revoke } = await startCluster(t, 1);
  const directory = join(cluster.root, 'backups');
  const clock = new ManualClock();
  // A check ends by setting a timer of 10 s for the next check.
  let hasChecked = false;
  const after = clock.after.bind(clock);
  clock.after = (ms, call) => {
    if (ms === 10_000) hasChecked = true;
    return after(ms, call);
  };

  const startSchedule = () => {
    const source = { replica: cluster.at(1).replica, clock, version: '1', logger: silentLogger };
    return scheduleBackups(source, { everyMs: 30 * 86_400_000, keep: 3, directory });
  };
  const readRevisions = async (): Promise<number[]> => {
    const names = readdirSync(directory).sort();
    const read = (name: string) => readBackupHeader(name, createReadStream(join(directory, name)));
    return (await Promise.all(names.map(read))).map(({ meta }) => meta.index);
  };
  /** Starts a schedule for one check. The leader's first check decides at once. */
  const checkOnce = async (): Promise<number> => {
    await clock.advance(10_000);
    const schedule = startSchedule();
    await waitUntil('the check', () => hasChecked);
    hasChecked = false;
    await schedule.stop();
    return schedule.stats.succeeded;
  };

  await revoke();
  t.equal(await checkOnce(), 1);
  const [first] = await readRevisions();
  t.equal(await checkOnce(), 0, 'the newest file has the revocation');

  let revision = 0;
  for (let count = 0; count < 4; count++) {
    revision = await revoke();
    t.equal(await checkOnce(), 1);
  }
  const revisions = await readRevisions();
  t.same([revisions.length, revisions[0]], [2, first], 'the early backups replace each other');
  t.ok((revisions[1] as number) >= revision);

  await revoke();
  await cluster.stop(1);
  await cluster.start(1);
  await cluster.leads();
  await cluster.at(1).replica.read();
  t.equal(await checkOnce(), 1, 'a restart forgets nothing');
});
