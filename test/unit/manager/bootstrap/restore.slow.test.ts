/**
 * A cluster with TLS is lost and restored from a backup. It starts paused, and its worker
 * reconnects unchanged.
 */
import { existsSync, readFileSync } from 'node:fs';
import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { Client } from '../../../../src/client/client.ts';
import { createHttpTransport, streamBackup } from '../../../../src/client/transport/http-call.ts';
import { ALL_SERVICES, ALL_TASKS } from '../../../../src/cluster/state/queues/paused.ts';
import { type Backup, openBackup, saveBackup } from '../../../../src/manager/backups/file.ts';
import { saveInitialRecoveryKey } from '../../../../src/manager/bootstrap/initial-access.ts';
import { decryptCas, restore } from '../../../../src/manager/bootstrap/restore.ts';
import { readKeyring } from '../../../../src/manager/keys/keyring.ts';
import {
  createRecoveryKey,
  decrypt,
  encryptFor,
} from '../../../../src/manager/keys/recovery-key.ts';
import type { RunningManager } from '../../../../src/manager/manager.ts';
import { silentLogger } from '../../../../src/shared/logger.ts';
import { systemRandom } from '../../../../src/shared/random.ts';
import { Worker } from '../../../../src/worker/worker.ts';
import { readIdentity } from '../../../../storage/read-identity.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { InProcessCluster } from '../../../support/manager/in-process-cluster.ts';
import { waitUntil } from '../../../support/wait.ts';

t.setTimeout(300_000);

const wallMs = Date.now();
const RANDOM_AND_TIME = { random: systemRandom, wallMs };

t.test('only the matching recovery key opens a sealed secret', async (t) => {
  const [mine, other] = [createRecoveryKey(), createRecoveryKey()];
  const sealed = encryptFor(mine.publicKey, 'a secret');

  t.equal(decrypt(mine.text, sealed), 'a secret');
  t.notSame(encryptFor(mine.publicKey, 'a secret'), sealed, 'the ciphertext differs each time');
  t.equal(decrypt(other.text, sealed), null);
  t.equal(decrypt('nonsense', sealed), null);
  t.equal(
    decrypt(mine.text, {
      ...sealed,
      box: `${sealed.box.startsWith('A') ? 'B' : 'A'}${sealed.box.slice(1)}`,
    }),
    null,
    'tampering is detected',
  );
});

interface Fixture {
  readonly folder: string;
  readonly recoveryKey: string;
  readonly client: Client;
  readonly address: string;
  readonly token: string;
  start(directory: string): Promise<RunningManager>;
}

/**
 * Prepares the directory `m1` of a single manager with TLS and a recovery key, but starts nothing.
 */
async function open(t: Test): Promise<Fixture> {
  const cluster = await InProcessCluster.create(t, 1, { tls: true });
  const { adminToken: token } = await cluster.init();
  const recovery = createRecoveryKey();
  saveInitialRecoveryKey(cluster.directoryOf(1), recovery.publicKey);
  const address = cluster.addressOf(1);
  const transport = cluster.closing(createHttpTransport({ token }));
  const client = cluster.closing(
    new Client({ managers: [address], transport, requestTimeout: 60_000 }),
  );

  return {
    folder: cluster.root,
    recoveryKey: recovery.text,
    client,
    address,
    token,
    start: async (dataDir) => {
      const manager = await cluster.start(1, { dataDir });
      await cluster.leads();
      return manager;
    },
  };
}

async function createTestBackup({ address, token, folder }: Fixture): Promise<Backup> {
  const response = await streamBackup(address, 60_000, { token });
  if (response.kind !== 'ok') throw new Error(JSON.stringify(response));
  const file = join(folder, 'backup');
  await saveBackup(file, response.bytes);
  return openBackup(file);
}

t.test(
  'a lost cluster is restored from its backup, paused, and its worker reconnects',
  async (t) => {
    const fixture = await open(t);
    const { folder, client, recoveryKey } = fixture;
    const old = await fixture.start(join(folder, 'm1'));
    await waitUntil(
      'the recovery key and the CA are in the state',
      () =>
        old.replica.state.access.recoveryKey !== null && old.replica.state.access.cas.length === 1,
    );

    // The tasks are named after their state in the backup. `running` holds the only slot until it
    // is aborted, so `waiting` stays pending.
    const started: string[] = [];
    const ended: string[] = [];
    let shouldHang = true;
    const worker = new Worker({
      nodeId: 'n1',
      managers: [fixture.address],
      token: fixture.token,
      dataDir: join(folder, 'worker'),
      capacity: { slots: 1 },
      logger: silentLogger,
      handlers: {
        work: async (input, { taskId, signal }) => {
          if (taskId === 'waiting') return input;
          started.push(taskId);
          if (!shouldHang || taskId === 'done') return taskId;
          await new Promise<void>((resolve) => signal.addEventListener('abort', () => resolve()));
          ended.push(taskId);
          throw signal.reason;
        },
      },
    });
    await worker.start();
    t.teardown(() => worker.close());

    const run = { type: 'handler', name: 'work' } as const;
    await client.submit({ id: 'done', run });
    await client.waitFor('done');
    for (const id of ['running', 'waiting'])
      await client.submit({
        id,
        run: { ...run, input: id.repeat(10_000) },
        maxAttempts: 3,
        backoff: { delay: 0 },
      });
    await waitUntil('a task runs', () => started.includes('running'));

    const backup = await createTestBackup(fixture);
    t.match(backup.header, { tls: true, tasks: { succeeded: 1, running: 1, pending: 1 } });
    const content = gunzipSync(readFileSync(join(folder, 'backup'))).toString('latin1');
    t.notMatch(content, /PRIVATE KEY/, 'the key of the CA is not stored in the clear');

    // The cluster accepts one more task, and is then lost.
    const { epoch, session } = old.replica.state;
    await client.submit({ id: 'later', run });
    await old.stop();

    // Only the recovery key opens the certificate authorities (CAs) in the backup.
    t.throws(() => decryptCas(backup.header, createRecoveryKey().text), {
      code: 'recoveryKeyWrong',
    });
    const cas = decryptCas(backup.header, recoveryKey);
    t.same(cas, readKeyring(join(folder, 'm1'))?.cas);

    const directory = join(folder, 'second');
    const { timeline } = await restore(backup, {
      directory,
      name: 'm1',
      takeOver: { cas },
      ...RANDOM_AND_TIME,
    });
    await t.rejects(
      restore(backup, { directory, name: 'm1', takeOver: { cas }, ...RANDOM_AND_TIME }),
      { code: 'invalidConfig' },
      'the directory is not empty any more',
    );

    // The restored manager is on a new timeline, which is a new branch of the cluster's history.
    const restored = await fixture.start(directory);
    t.equal(
      `${restored.replica.members.book.timeline.number}.${restored.replica.members.book.timeline.nonce}`,
      timeline,
    );
    await waitUntil(
      'the worker is back, with the certificate that it has',
      () => restored.replica.state.nodes.get('n1' as never)?.state === 'ready',
    );
    await waitUntil('the worker has stopped its old attempt', () => ended.includes('running'));
    t.equal(worker.nodeId, 'n1');

    t.equal((await client.getTask('done')).state, 'succeeded', 'earlier tasks are restored');
    await t.rejects(
      client.getTask('later'),
      { code: 'taskNotFound' },
      'tasks submitted after the backup are lost',
    );

    // Epochs number attempts, and sessions number registrations. A new timeline skips 2^40 of each.
    t.ok(restored.replica.state.epoch >= epoch + 2 ** 40, 'no epoch is reused');
    t.ok(restored.replica.state.session >= session + 2 ** 40);
    t.same([...restored.replica.state.paused.keys()], [ALL_SERVICES, ALL_TASKS]);

    shouldHang = false;
    await client.submit({ id: 'new', run });
    for (const id of ['running', 'waiting', 'new'])
      t.equal((await client.getTask(id)).state, 'pending', id);
    t.same(started, ['done', 'running'], 'nothing starts until the cluster is resumed');

    await client.cluster.resume();
    for (const id of ['running', 'waiting', 'new'])
      t.equal((await client.waitFor(id)).state, 'succeeded', id);
    t.ok(
      (await client.getTask('waiting')).result?.value === 'waiting'.repeat(10_000),
      'a large input is restored',
    );
    await waitUntil(
      'it has announced its new address',
      async () => (await client.managers.list())[0]?.api === fixture.address,
    );
  },
);

t.test(
  'without the recovery key a new CA is used, and a truncated state leaves an empty directory',
  async (t) => {
    const fixture = await open(t);
    const { folder } = fixture;
    const old = await fixture.start(join(folder, 'm1'));
    await waitUntil('the authority', () => old.replica.state.access.cas.length === 1);
    await fixture.client.submit({ id: 'a', run: { type: 'handler', name: 'x' } });
    const backup = await createTestBackup(fixture);
    await old.stop();

    const directory = join(folder, 'second');
    const broken: Backup = {
      ...backup,
      async *chunks() {
        for await (const chunk of backup.chunks()) {
          yield chunk;
          throw new Error('the disk broke');
        }
      },
    };

    const options = { directory, name: 'm1', takeOver: { cas: null }, ...RANDOM_AND_TIME };
    const oldFormat = { ...backup, header: { ...backup.header, recordVersion: 1 } };
    await t.rejects(restore(oldFormat, options), { code: 'backupFormat' });
    await t.rejects(
      restore({ ...backup, header: { ...backup.header, clusterVersion: 99 } }, options),
      { code: 'backupFormat' },
      'a backup of a newer cluster version is rejected',
    );
    t.notOk(existsSync(directory), 'nothing was touched');

    await t.rejects(restore(broken, options), { message: 'the disk broke' });
    t.equal(await readIdentity(directory), null, 'the directory has no identity');

    await restore(backup, options);
    // The failed restore has left none of its unfinished files behind.
    t.notOk(
      (await readdir(directory)).includes('creating') || existsSync(join(directory, 'filling')),
    );

    const restored = await fixture.start(directory);
    await waitUntil('the new authority', () => restored.replica.state.access.cas.length === 1);
    t.not(
      restored.replica.state.access.cas[0]?.certificate,
      readKeyring(join(folder, 'm1'))?.cas[0]?.certificate,
    );
    t.ok(restored.replica.state.tasks.has('a' as never));
  },
);
