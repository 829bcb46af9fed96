/** A restore of a backup from before `quorate backup key` lets the operator choose the next key. */
import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { toPublicKey, toRecipient } from '../../../src/backups/keys.ts';
import { QuorateClient } from '../../../src/client/index.ts';
import { Restore } from '../../../src/installer/backups/restore.ts';
import { parseClusterFile } from '../../../src/installer/cluster-file.ts';
import { readGivenOrSavedKeys } from '../../../src/installer/recovery-keys.ts';
import { createRecoveryKey } from '../../../src/manager/keys/recovery-key.ts';
import { skipWithout, startStore } from '../../support/backups/stores.ts';
import { CLI } from '../../support/command.ts';
import { cli, startCli, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { leaderless, toSituation } from '../../support/installer/cluster-story.ts';
import { freePort } from '../../support/manager/process-helpers.ts';
import { WAIT_MS } from '../../support/wait.ts';

t.setTimeout(600_000);

const hasScript = spawnSync('script', ['--version']).status === 0;

t.test('the recovery key was replaced', { skip: skipWithout('minio') }, async (t) => {
  const folder = temporary(t);
  const path = (name: string): string => join(folder, name);
  const store = await startStore(t, 'minio');
  const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
  const { client, local } = cluster;

  const oldKey = readFileSync(local.recoveryKeyFile, 'utf8').trim();
  await client.backups.setStore({
    ...store.address,
    credentials: store.credentials,
    recoveryKey: oldKey,
  });
  const old = await client.backups.create();
  await cluster.cli('backup', path('old.backup'));
  await cluster.cli('backup', 'key', '--recovery-key-file', path('newer-key'));
  const newer = await client.backups.create();
  await cluster.cli('backup', path('newer.backup'));
  await cluster.stop();

  const keys = [
    '--recovery-key-file',
    local.recoveryKeyFile,
    '--recovery-key-file',
    path('newer-key'),
  ];
  const fromStore = [store.address.to, '--endpoint', store.address.endpoint];
  const oldFromStore = [...fromStore, '--backup', old.id];
  const toArgs = (name: string, flags: string[]) => [
    'restore',
    '--data-dir',
    path(name),
    '--name',
    'r1',
    '--json',
    ...keys,
    ...flags,
  ];
  const restore = (name: string, ...flags: string[]) =>
    cli(t, toArgs(name, flags), { env: store.env });

  /** Starts a restored manager, and returns the keys of all backups that it has made. */
  async function listRecipients(name: string): Promise<Set<string | null>> {
    const address = `127.0.0.1:${await freePort()}`;
    const listen = ['--listen', address, '--listen-peer', `127.0.0.1:${await freePort()}`];
    const manager = startCli(t, [
      'manager',
      '--tls',
      '--data-dir',
      path(name),
      '--name',
      'r1',
      ...listen,
    ]);
    const restored = new QuorateClient({
      managers: [address],
      ...local.credentials,
      requestTimeout: WAIT_MS,
    });
    const { timeline } = (await restored.backups.create()).source;
    const backups = await restored.backups.list();
    await restored.close();
    manager.process.kill();
    await manager.done;
    return new Set(
      backups
        .filter(({ source }) => source.timeline === timeline)
        .map(({ recipient }) => recipient),
    );
  }

  await t.test('a script must choose, and nothing is changed until it does', async (t) => {
    for (const source of [oldFromStore, [path('old.backup')]])
      t.match(await restore('nothing', ...source, '--take-over', '--yes'), {
        code: 2,
        stderr: /has another recovery key.*--next-key keep or --next-key new/s,
      });
    t.notOk(existsSync(path('nothing')));
  });

  await t.test('a drill and the newest backup need no choice', async (t) => {
    t.match(await restore('drill', ...oldFromStore), { code: 0 });
    t.match(await restore('newest', ...fromStore, '--take-over'), { code: 0 });
    t.match(await restore('newest-file', path('newer.backup'), '--take-over'), { code: 0 });
    t.match(await restore('nothing', ...oldFromStore, '--next-key', 'new'), { code: 2 });
  });

  await t.test('a terminal is asked', { skip: !hasScript && 'needs script' }, async (t) => {
    const words = [process.execPath, CLI, ...toArgs('asked', [path('old.backup'), '--take-over'])];
    const command = words.map((word) => `'${word}'`).join(' ');
    const result = spawnSync('script', ['-qec', command, '/dev/null'], {
      input: 'new\n',
      encoding: 'utf8',
    });
    t.match(result, { status: 0, stdout: /Type keep or new.*"recoveryKey":/s });
  });

  await t.test('cluster apply asks too, and saves a new key on this computer', async (t) => {
    Object.assign(process.env, store.env, { XDG_CONFIG_HOME: path('config') });
    const backups = { to: store.address.to, endpoint: store.address.endpoint };
    const text = `package: 0.8.0\nmachines: { a1: { address: 127.0.0.1 } }\nbackups: ${JSON.stringify(backups)}`;
    const file = parseClusterFile(text, 'cluster.yaml', { agent: [], manager: [], worker: [] });
    const situation = toSituation({ members: '', file: 'a1', cluster: leaderless(null) });

    /** Resolves with the public key that the founder gets. */
    const run = async (choices: object): Promise<unknown> => {
      const defaults = {
        backup: old.id,
        isDrill: false,
        withSecrets: false,
        lostNodes: [],
        uncheckedVolumes: [],
      };
      const options = { ...defaults, confirm: async () => true, ...choices };
      const restore = new Restore(options as never, file, [local.recoveryKeyFile]);
      const { steps } = await restore.makePlan(situation, [], temporary(t));
      await restore.confirm();

      let publicKey: unknown;
      const nothing = async () => {};
      const host = {
        ...{ noteRestoring: nothing, install: nothing, stopIfEmpty: nothing },
        async restore(...args: unknown[]) {
          publicKey = args[3];
          return { cluster: 'c' };
        },
      };
      for (const step of steps)
        if (step.kind === 'restore')
          await restore.putBackup(step.machine, step.record, [], () => host as never);
      return publicKey;
    };

    await t.rejects(run({}), /--next-key/);
    t.equal(await run({ isDrill: true }), null);
    t.equal(await run({ nextKey: 'keep' }), null);
    t.same([await run({ nextKey: 'new' })], readGivenOrSavedKeys([]).map(toPublicKey));
  });

  await t.test('the restored cluster uses only the chosen key', async (t) => {
    const created = await restore('new', ...oldFromStore, '--take-over', '--next-key', 'new');
    const recipient = toRecipient(toPublicKey(JSON.parse(created.stdout).recoveryKey));
    t.notOk([old.recipient, newer.recipient].includes(recipient));
    t.same(await listRecipients('new'), new Set([recipient]));

    await restore('kept', ...oldFromStore, '--take-over', '--next-key', 'keep');
    t.same(await listRecipients('kept'), new Set([old.recipient]));

    // This is how `quorate cluster apply` passes a key that it has created.
    const { publicKey } = createRecoveryKey();
    await restore('given', path('newer.backup'), '--take-over', '--next-public-key', publicKey);
    t.same(await listRecipients('given'), new Set([toRecipient(publicKey)]));
  });
});
