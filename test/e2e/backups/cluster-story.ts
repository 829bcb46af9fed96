/** Three managers back up to a real store, meet trouble, are lost, and are restored from the store. */
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { CopyObjectCommand, PutObjectCommand } from '@aws-sdk/client-s3';
import { toKey } from '../../../src/backups/layout.ts';
import { QuorateClient, type StoredBackup } from '../../../src/client/index.ts';
import { createRecoveryKey } from '../../../src/manager/keys/recovery-key.ts';
import { startFaultyProxy } from '../../support/backups/faulty-proxy.ts';
import { BUCKET, type StoreKind, skipWithout, startStore } from '../../support/backups/stores.ts';
import { cli, startCli, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import type { Test } from '../../support/exact-tap.ts';
import { freePort } from '../../support/manager/process-helpers.ts';
import { containing } from '../../support/pattern.ts';
import { waitFor } from '../../support/wait.ts';

const parseLines = <Line>(text: string): Line[] =>
  text
    .split('\n')
    .filter(Boolean)
    .map((line) => JSON.parse(line));

export async function runClusterStory(t: Test, kind: StoreKind): Promise<void> {
  const directory = temporary(t);
  const path = (name: string): string => join(directory, name);
  mkdirSync(path('tmp'));
  const [realStore, cluster] = await Promise.all([
    startStore(t, kind),
    TestCluster.start(t, { managers: 3, workers: [] }),
  ]);
  const proxy = await startFaultyProxy(t, realStore.address.endpoint);
  const { client, local } = cluster;
  const { backups } = client;
  const { to } = realStore.address;

  const firstKey = ['--recovery-key-file', local.recoveryKeyFile];
  const secondKey = ['--recovery-key-file', path('second-key')];
  const withCluster = (args: string[], env = {}) =>
    cli(t, ['backup', ...args], { managers: local.addresses, env });
  /** Runs a command as on a computer that has never seen the cluster. */
  const withoutCluster = (...args: string[]) =>
    cli(t, [...args, '--endpoint', realStore.address.endpoint], {
      env: { ...realStore.env, TMPDIR: path('tmp') },
    });

  const untilAlert = (code: string) =>
    waitFor(`the alert ${code}`, async () =>
      (await client.cluster.getAlerts()).find((alert) => alert.code === code),
    );
  /** Waits until the cluster's latest backup satisfies `isWanted`, and returns that backup. */
  const untilLast = async (isWanted: (last: StoredBackup) => boolean = () => true) =>
    waitFor('a backup', async () => {
      const last = (await backups.getStore()).store?.last;
      return last != null && isWanted(last) && last;
    });

  await t.test('a store needs the recovery key and working, permanent credentials', async (t) => {
    const set = ['store', 'set', to, '--endpoint', proxy.endpoint];
    writeFileSync(path('other-key'), createRecoveryKey().text);
    for (const [flags, env, stderr] of [
      [[], {}, /recoveryKeyWrong.*must show the key/],
      [
        ['--recovery-key-file', path('other-key')],
        {},
        /recoveryKeyWrong.*not the recovery key of the cluster/,
      ],
      [firstKey, { AWS_SESSION_TOKEN: 'x' }, /temporary/],
      [
        firstKey,
        { AWS_SECRET_ACCESS_KEY: 'wrong' },
        /storeAccessDenied.*manager m\d.*AWS_SECRET_ACCESS_KEY/,
      ],
    ] as const)
      t.match(await withCluster([...set, ...flags], { ...realStore.env, ...env }), { stderr });

    let probes = 0;
    proxy.decide = (request) => (/^PUT .*probe-/.test(request) && ++probes === 3 ? 'cut' : 'pass');
    t.match(
      await withCluster([...set, ...firstKey], realStore.env),
      { code: 1, stderr: /storeUnreachable/ },
      'one manager of three fails',
    );
    t.equal((await backups.getStore()).store, null);

    await client.secrets.set('shop', { PASSWORD: 'the-password' });
    t.match(await withCluster([...set, ...firstKey], realStore.env), { code: 0, stderr: '' });
    await untilLast();
    t.match(await cluster.cli('status'), {
      stdout: /backup +\S+ s ago, in s3:\/\/backups\/production at http/,
    });

    const metrics = await (
      await cluster.fetch(`${local.addressOf(await local.leader())}/metrics`)
    ).text();
    t.match(
      metrics,
      /^quorate_backup_last_success_timestamp_seconds\{destination="store"\} \d{10}$/m,
    );
    t.match(metrics, /^quorate_backup_interval_seconds 0$/m);
  });

  await t.test('the credentials are neither replaced by accident nor shown', async (t) => {
    const colleague = {
      AWS_ACCESS_KEY_ID: 'other',
      AWS_SECRET_ACCESS_KEY: 'other',
      AWS_REGION: 'other',
    };
    const changed = await withCluster(['store', 'set', '--every', '1h', '--json'], colleague);
    t.match(JSON.parse(changed.stdout), {
      changed: true,
      store: { everyMs: 3_600_000, region: realStore.address.region },
    });

    t.match(await withCluster([path('plain')]), { code: 0 });
    const visible = [
      changed.stdout,
      gunzipSync(readFileSync(path('plain'))),
      JSON.stringify(await client.cluster.get()),
    ];
    for (const credential of Object.values(realStore.credentials))
      t.notMatch(visible.join(), containing(credential));
  });

  await t.test('the leader is killed during an upload', async (t) => {
    // Random inputs cannot be compressed, so the backup has several parts.
    for (let index = 0; index < 20; index++)
      await client.submit('nobody', randomBytes(480_000).toString('base64'), {
        id: `large-${index}`,
      });

    let cutKey = '';
    proxy.decide = (request) => {
      if (cutKey !== '' || !request.includes('partNumber=2')) return 'pass';
      cutKey = request.slice(`PUT /${BUCKET}/`.length, request.indexOf('?'));
      return 'hang';
    };

    const before = await backups.list();
    const creating = backups.create();
    await waitFor('the second part', () => cutKey !== '');
    await client.submit('nobody', null, { id: 'during-upload' });
    t.same(await backups.list(), before, 'the cluster works, and does not list the upload');
    t.equal(await realStore.countUploads(cutKey), 1);

    await cluster.killLeader();
    const created = await creating;
    t.same(await backups.list(), [created, ...before], 'the next leader has made the backup');

    await waitFor(
      'the cleanup',
      async () => (await realStore.listKeys(cutKey.replace(/age$/, ''))).length === 0,
    );
    t.equal(await realStore.countUploads(cutKey), 0);
    t.match(await withCluster(['verify', ...firstKey]), {
      code: 0,
      stdout: containing(created.id),
    });

    for (let index = 0; index < 20; index++) await client.cancel(`large-${index}`);
  });

  await t.test('verify does not pass off the backup of another cluster', async (t) => {
    const last = await untilLast();
    const copyOf = (key: string) => key.replace(last.source.clusterId, 'neighbour');
    for (const kind of ['age', 'json'] as const) {
      const key = toKey(last, kind);
      const CopySource = `${BUCKET}/production/${key}`;
      const Key = `production/shared/${copyOf(key)}`;
      await realStore.s3.send(new CopyObjectCommand({ Bucket: BUCKET, CopySource, Key }));
    }

    proxy.decide = (request) => (/^(PUT|POST) .*\/state\//.test(request) ? 'deny' : 'pass');
    await withCluster(['store', 'set', `${to}/shared`, ...firstKey]);
    t.match(await withCluster(['verify', ...firstKey]), { code: 4, stderr: /backupNotFound/ });
    t.match(await withCluster(['verify', '--cluster', 'neighbour', ...firstKey]), { code: 0 });

    await withCluster(['store', 'set', to, ...firstKey]);
    proxy.decide = () => 'pass';
    await backups.create();
  });

  await t.test('the store is cut off, and later refuses deletions', async (t) => {
    const before = await backups.list();
    const keepOne = ['store', 'set', '--keep-last', '1', '--keep-hourly', '0', '--keep-daily', '0'];
    proxy.decide = (request) => (request.startsWith('DELETE') ? 'deny' : 'pass');
    t.match(await withCluster(keepOne), { code: 0, stderr: /warning: .*may not delete/ });

    proxy.decide = () => 'cut';
    await t.rejects(backups.create(), { code: 'storeUnreachable' });
    t.match(await untilAlert('backupStoreFailing'), { text: containing(proxy.endpoint) });

    proxy.decide = (request) => (request.startsWith('DELETE') ? 'deny' : 'pass');
    const created = await backups.create();
    t.match(await untilAlert('backupsNotDeleted'), { level: 'warn' });
    t.same(await backups.list(), [created, ...before]);

    proxy.decide = () => 'pass';
    await backups.create();
    await waitFor(
      'retention, also of the backups of the first leader',
      async () => (await backups.list()).length === 1,
    );
    await waitFor(
      'the end of the warning',
      async () => (await backups.getStore()).store?.warning === null,
    );
    await withCluster(['store', 'set', '--keep-last', '12']);
  });

  await t.test(
    'a new recovery key gets a backup at once, and older backups need the old key',
    async (t) => {
      const old = await untilLast();
      t.match(await withCluster(['key', ...secondKey]), { stderr: /still need the earlier key/ });
      const fresh = await untilLast(({ recipient }) => recipient !== old.recipient);

      const { stdout } = await withCluster(['list']);
      for (const { id, recipient } of [old, fresh])
        t.match(stdout, new RegExp(`${id} .* ${recipient?.slice(0, 12)} `));
      t.match(await withCluster(['verify', '--backup', old.id, ...secondKey]), {
        code: 1,
        stderr: /recoveryKeyWrong/,
      });

      await t.test(
        'the age command alone decrypts a download',
        { skip: skipWithout('age-keygen') },
        async (t) => {
          t.match(await withCluster(['download', path('encrypted')]), {
            code: 0,
            stdout: /still encrypted/,
          });
          writeFileSync(
            path('identity'),
            (await cli(t, ['backup', 'age-identity', ...secondKey])).stdout,
          );
          execFileSync('age', [
            '-d',
            '-i',
            path('identity'),
            '-o',
            path('decrypted'),
            path('encrypted'),
          ]);
          t.match(await cli(t, ['backup', 'inspect', path('decrypted')]), {
            code: 0,
            stdout: /complete/,
          });
        },
      );
    },
  );

  // The cluster is lost, and its newest backup is damaged. The remaining steps have only the store.
  await client.submit('nobody', null, { id: 'acknowledged' });
  const good = await backups.create();
  const damaged = await backups.create();
  t.same(await cluster.stop(), []);
  const Key = `production/${toKey(damaged, 'age')}`;
  await realStore.s3.send(
    new PutObjectCommand({ Bucket: BUCKET, Key, Body: randomBytes(damaged.bytes ?? 0) }),
  );

  const restore = (name: string, ...flags: string[]) =>
    withoutCluster('restore', to, '--data-dir', path(name), '--name', 'r1', '--json', ...flags);

  const startRestored = async (t: Test, name: string, token: string) => {
    const address = `127.0.0.1:${await freePort()}`;
    const listen = ['--listen', address, '--listen-peer', `127.0.0.1:${await freePort()}`];
    startCli(t, ['manager', '--tls', '--data-dir', path(name), '--name', 'r1', ...listen]);
    const restored = new QuorateClient({
      managers: [`https://${address}`],
      token,
      requestTimeout: '90s',
    });
    t.teardown(() => restored.close());
    return restored;
  };

  await t.test('without the cluster, a damaged backup and a wrong key are refused', async (t) => {
    const { stdout } = await withoutCluster('backup', 'list', '--from', to, '--json');
    t.same(parseLines<StoredBackup>(stdout).slice(0, 2), [damaged, good]);

    const refusal = { code: 1, stderr: new RegExp(`backupDamaged.*${damaged.id}`) };
    t.match(await withoutCluster('backup', 'verify', '--from', to, ...secondKey), refusal);
    t.match(await withoutCluster('backup', 'download', path('nothing'), '--from', to), refusal);
    t.match(await restore('nothing', '--take-over', ...secondKey), refusal);
    t.match(await restore('nothing', '--backup', good.id, ...firstKey), {
      code: 1,
      stderr: /recoveryKeyWrong/,
    });

    t.notOk(existsSync(path('nothing')));
    t.same(readdirSync(path('tmp')), [], 'no decrypted data is left behind');
  });

  await t.test('an independent copy never changes the store of the original', async (t) => {
    const keysBefore = await realStore.listKeys();
    const { adminToken, recoveryKey } = JSON.parse(
      (await restore('drill', '--backup', good.id, '--with-secrets', ...secondKey)).stdout,
    );
    const drill = await startRestored(t, 'drill', adminToken);
    t.equal((await drill.backups.getStore()).store, null);

    // The endpoint is spelled differently from that of the original.
    const settings = {
      ...realStore.address,
      credentials: realStore.credentials,
      recoveryKey: readFileSync(path('second-key'), 'utf8'),
    };
    t.match(await drill.backups.setStore(settings), {
      store: { isReadOnly: true },
      warnings: [/only read/],
    });
    t.match((await drill.backups.list())[1], { id: good.id });
    await t.rejects(drill.backups.create(), { code: 'storeAccessDenied' });
    await t.rejects(drill.backups.delete(good.id), { code: 'storeAccessDenied' });
    t.same(await realStore.listKeys(), keysBefore);

    await drill.backups.setStore({ ...settings, recoveryKey, to: `${to}-copy` });
    t.not(
      (await drill.backups.create()).source.clusterId,
      good.source.clusterId,
      'another prefix works',
    );
  });

  await t.test(
    'a take-over has the tasks, the secrets and the store, and keeps the earlier backups',
    async (t) => {
      t.match(
        await restore('restored', '--take-over', '--backup', good.id, ...firstKey, ...secondKey),
        { code: 0 },
      );
      const restored = await startRestored(t, 'restored', local.credentials.token as string);
      t.match(await restored.getTask('acknowledged'), { state: 'pending' });
      t.match(await restored.secrets.list(), [{ name: 'PASSWORD', storedVersions: [1] }]);

      const earlier = (await restored.backups.list()).filter(
        ({ source }) => source.timeline === good.source.timeline,
      );
      const keep = { last: 1, hourly: 0, daily: 0 };
      await restored.backups.setStore({ ...realStore.address, endpoint: proxy.endpoint, keep });
      await restored.backups.create();
      const latest = await restored.backups.create();
      await waitFor(
        'retention',
        async () => (await restored.backups.list()).length === earlier.length + 1,
      );
      t.same(await restored.backups.list(), [latest, ...earlier]);

      await restored.backups.delete(damaged.id);
      t.same(await realStore.listKeys(Key.replace(/age$/, '')), []);
    },
  );
}
