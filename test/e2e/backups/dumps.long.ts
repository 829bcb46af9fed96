/** Dumps that hang, are interrupted or collapse, and a cluster that is built anew, with a real store. */
import { spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { existsSync, readFileSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { toPublicKey } from '../../../src/backups/keys.ts';
import { createRecoveryKey } from '../../../src/manager/keys/recovery-key.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import { Terminal } from '../../support/e2e/pages.ts';
import t from '../../support/exact-tap.ts';
import { containing } from '../../support/pattern.ts';
import { waitFor } from '../../support/wait.ts';
import { addStore, skipWithoutTools, waitForBackup } from './volume-setup.ts';

t.setTimeout(0);

const sh = (script: string) => ['sh', '-c', script];
const COPY = 'cat $QUORATE_VOLUME_DB/rows';

/** Deploys a service whose volume holds the file `rows`. A new `release` replaces its instance. */
async function deploy({ client }: TestCluster, backup: object, release = 1): Promise<void> {
  await client.apply({
    name: 'shop',
    services: {
      db: {
        command: sh(
          `cd $QUORATE_VOLUME_DB; [ -e rows ] || echo empty > rows; exec sleep 9999${release}`,
        ),
        volumes: [{ name: 'db' }],
        healthCheck: { command: sh('test -s $QUORATE_VOLUME_DB/rows') },
        update: { minHealthyTime: 0 },
      },
    },
    volumes: {
      db: { backup: { dump: sh(COPY), restore: sh('cat > $QUORATE_VOLUME_DB/rows'), ...backup } },
    },
  });
  await waitFor(
    'the rollout',
    async () => (await client.services.get('shop.db')).state === 'ready',
  );
}

// The subtests run in order, and share the cluster and the backups of the volume shop.db.
t.test('backups of a volume', { skip: skipWithoutTools('garage'), timeout: 0 }, async (t) => {
  const folder = temporary(t);
  const at = (name: string): string => join(folder, name);
  const startCluster = async (name: string): Promise<TestCluster> => {
    const started = await TestCluster.start(t, { managers: 1, workers: [] });
    await started.local.startWorker('w1', ['--volumes', at(name)]).ready;
    return started;
  };

  const cluster = await startCluster('old');
  const { client } = cluster;
  const { store, key, keyFile, restoreArgs } = await addStore(t, cluster, 'garage');
  const withKey = ['--recovery-key-file', keyFile];
  const rows = randomBytes(1 << 20);

  /** This dump never ends, and holds the lock of a file for as long as it runs. */
  const hanging = ['flock', at('lock'), ...sh(`touch ${at('begun')}; sleep 9999`)];
  const waitForDump = async (): Promise<void> => {
    await waitFor('a dump', () => existsSync(at('begun')));
    rmSync(at('begun'));
  };
  const waitForExit = () =>
    waitFor(
      'the end of the dump',
      () => spawnSync('flock', ['-n', at('lock'), 'true']).status === 0,
    );
  const getStatus = async () => (await client.volumes.get('shop.db')).backup;
  const listAlerts = async () => (await cluster.cli('status')).stdout;

  await t.test('a silent dump is ended, and its error names the limit', async (t) => {
    await deploy(cluster, { dump: hanging, idleTimeout: '3s' });
    await waitForDump();
    await waitForExit();
    t.match(
      await waitFor('the failure', async () => (await getStatus())?.error),
      /nothing for 3s.*idleTimeout/,
    );
    t.notOk(existsSync(at('begun')), 'there was no second attempt');
  });

  await t.test('verify fails while a volume has no backup', async (t) => {
    await client.backups.create();
    const missing = /no backup of these volumes.*: shop\.db\./;
    t.match(await cluster.cli('backup', 'verify', ...withKey), { code: 1, stderr: missing });

    const direct = `quorate backup verify --from ${store.address.to} --endpoint ${store.address.endpoint}`;
    await t.rejects(new Terminal(t, store.env).run(`${direct} ${withKey.join(' ')}`), {
      message: missing,
    });
  });

  await t.test(
    'neither deploys nor a new command cost a running dump an attempt',
    { timeout: 0 },
    async (t) => {
      await deploy(cluster, { dump: hanging });
      await waitForDump();
      const taskId = (await getStatus())?.taskId ?? '';

      // The task has three attempts.
      for (const release of [2, 3, 4]) {
        await deploy(cluster, { dump: hanging }, release);
        await waitForDump();
      }
      t.match(await getStatus(), { state: 'waiting', taskId });

      // The dump command now works. The release stays 4, so the instance is not replaced.
      await deploy(cluster, {}, 4);
      await waitForExit();
      await waitForBackup(cluster, 'shop.db');
      t.match(await client.getTask(taskId), { state: 'succeeded', attempt: 1 });
      t.match(await cluster.cli('backup', 'verify', ...withKey), { code: 0 });
    },
  );

  // This is the good backup of 1 MiB, to which later subtests refer.
  writeFileSync(at('old/shop.db/data/rows'), rows);
  const full = await client.volumes.backup('shop.db');

  await t.test('a pipe that hides the failure of a dump raises a warning', async (t) => {
    await deploy(cluster, { dump: sh('false | gzip'), keep: { last: 1, hourly: 0, daily: 0 } }, 4);
    await client.volumes.backup('shop.db');
    await waitFor(
      'retention',
      async () => (await client.volumes.listBackups('shop.db')).length <= 2,
    );

    // Although the volume keeps only one backup, the good one stays beside the tiny new one.
    t.match(await listAlerts(), containing(`--backup ${full.id}`));
    t.match((await cluster.cli('volumes', 'backups', 'shop.db')).stdout, / \d{3} B .* 1\.0 MiB /s);
  });

  await t.test(
    'an encrypted file is restored, and is not called damaged',
    { timeout: 0 },
    async (t) => {
      const file = at('cluster.age');
      const inspect = (...flags: string[]) => cluster.cli('backup', 'inspect', file, ...flags);
      await cluster.cli('backup', 'download', file);
      writeFileSync(at('other-key'), createRecoveryKey().text);

      t.match((await inspect()).stderr, /is encrypted\. Name the file/);
      t.match(
        (await inspect('--recovery-key-file', at('other-key'))).stderr,
        /another recovery key/,
      );
      t.match(await inspect(...withKey), { code: 0, stdout: /complete/ });
      t.match(
        await cluster.cli('restore', file, '--data-dir', at('copy'), '--name', 'm9', ...withKey),
        { code: 0 },
      );

      truncateSync(file, 500);
      t.match((await inspect(...withKey)).stderr, /cannot be decrypted to its end/);
    },
  );

  await t.test('a full quota is not called a missing permission', async (t) => {
    await store.garage('bucket', 'set-quotas', 'backups', '--max-size', '1KiB');
    await t.rejects(client.backups.create(), { message: /the quota of .* is used up/ });
    await store.garage('bucket', 'set-quotas', 'backups', '--max-size', 'none');
  });

  await t.test(
    "a cluster that was built anew restores the old cluster's backup",
    { timeout: 0 },
    async (t) => {
      await cluster.stop();
      const newCluster = await startCluster('new');
      await newCluster.client.ca.setRecoveryKey(toPublicKey(key));
      await newCluster.client.backups.setStore({
        ...store.address,
        credentials: store.credentials,
        recoveryKey: key,
      });
      await deploy(newCluster, {});
      const own = await waitForBackup(newCluster, 'shop.db');

      t.match(await newCluster.client.volumes.planRestore('shop.db'), {
        volumes: [{ backup: { id: own.id } }],
        warnings: [/a backup of shop\.db that another cluster/],
      });

      t.match(await newCluster.cli(...restoreArgs('shop.db', '--backup', full.id)), {
        code: 0,
        stderr: /holds 1\.0 MiB.*was made by another cluster/s,
      });
      t.ok(readFileSync(at('new/shop.db/data/rows')).equals(rows));
    },
  );
});
