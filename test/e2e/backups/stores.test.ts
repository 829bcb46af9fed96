/** The code in src/backups against real stores, without a cluster. */
import { execFileSync } from 'node:child_process';
import { createHash, randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import {
  CreateBucketCommand,
  DeleteObjectCommand,
  PutBucketLifecycleConfigurationCommand,
  PutBucketVersioningCommand,
  PutObjectCommand,
  PutObjectLockConfigurationCommand,
} from '@aws-sdk/client-s3';
import { encrypt } from '../../../src/backups/age.ts';
import { chooseBackup, describeBackup, listBackups } from '../../../src/backups/catalog.ts';
import { readBackup, readEncrypted } from '../../../src/backups/download.ts';
import { toAgeIdentity, toRecipient } from '../../../src/backups/keys.ts';
import { createBackupName, toKey } from '../../../src/backups/layout.ts';
import type { ObjectStore } from '../../../src/backups/object-store.ts';
import { probeStore } from '../../../src/backups/probe.ts';
import { prune } from '../../../src/backups/retention.ts';
import { S3Store } from '../../../src/backups/s3.ts';
import { openStore } from '../../../src/backups/store.ts';
import { PART_BYTES, uploadData, writeManifest } from '../../../src/backups/upload.ts';
import { createRecoveryKey } from '../../../src/manager/keys/recovery-key.ts';
import type {
  BackupName,
  BackupSource,
  StoreAddress,
  StoreCredentials,
} from '../../../src/model/backups/store.ts';
import { systemRandom } from '../../../src/shared/random.ts';
import { startFaultyProxy } from '../../support/backups/faulty-proxy.ts';
import { BUCKET, STORE_KINDS, skipWithout, startStore } from '../../support/backups/stores.ts';
import t from '../../support/exact-tap.ts';
import { remove, temporary } from '../../support/processes.ts';

const KEY = createRecoveryKey();
const RECIPIENT = toRecipient(KEY.publicKey);
/** The source of a backup of the cluster's state, as opposed to a volume's. */
const STATE: BackupSource = { clusterId: 'one', timeline: '1.aaa', volume: null };
const ONLY_NEWEST = { last: 1, hourly: 0, daily: 0 };
const LARGE = randomBytes(PART_BYTES + 100_000);

let revision = 0;
const nextName = (source = STATE) => createBackupName(source, ++revision, Date.now(), systemRandom);
const sha256 = (bytes: Uint8Array) => createHash('sha256').update(bytes).digest('hex');

async function* stream(bytes: Uint8Array, error?: Error): AsyncIterable<Uint8Array> {
  yield bytes;
  if (error !== undefined) throw error;
}

/** Uploads a backup and its manifest. */
async function write(store: ObjectStore, name: BackupName, data = stream(Buffer.from('data'))) {
  const stored = await uploadData(store, name, data);
  const origin = { createdBy: 'm1', version: '0.8.0' };
  await writeManifest(store, {
    format: 1,
    ...name,
    ...stored,
    ...origin,
    content: 'state',
    recipient: RECIPIENT,
  });
  return name;
}

const listIds = async (store: ObjectStore) => (await listBackups(store)).map(({ id }) => id);
const findNewest = async (store: ObjectStore) =>
  describeBackup(store, chooseBackup(await listBackups(store)));

for (const kind of STORE_KINDS)
  t.test(kind, { skip: skipWithout(kind) }, async (t) => {
    const realStore = await startStore(t, kind);
    // `proxy.decide` chooses the fate of each request from its method and URL.
    const proxy = await startFaultyProxy(t, realStore.address.endpoint);

    /** Opens a store under a prefix of the bucket, through the proxy, and clears its faults. */
    const open = async (
      prefix: string,
      changes: Partial<StoreAddress & StoreCredentials> = {},
      maxAttempts = 2,
    ) => {
      proxy.decide = () => 'pass';
      const address = {
        ...realStore.address,
        endpoint: proxy.endpoint,
        to: `s3://${BUCKET}/${prefix}`,
      };
      const { accessKeyId, secretAccessKey } = { ...realStore.credentials, ...changes };
      const store = await openStore(
        { ...address, ...changes },
        { accessKeyId, secretAccessKey },
        { maxAttempts },
      );
      t.teardown(() => store.close());
      return store;
    };
    const overwrite = (Key: string, Body: Uint8Array | string) =>
      realStore.s3.send(new PutObjectCommand({ Bucket: BUCKET, Key, Body }));

    await t.test('the probe says which setting is wrong', async (t) => {
      const probe = async (changes = {}) =>
        probeStore(
          await open('probe', changes, /* maxAttempts */ 1),
          STATE.clusterId,
          systemRandom,
        );
      t.equal(await probe(), null);
      t.same(await realStore.listKeys('probe/'), [], 'the probe leaves nothing behind');

      for (const [changes, code, message] of [
        [{ accessKeyId: `GK${'f'.repeat(24)}` }, 'storeAccessDenied', /Check AWS_ACCESS_KEY_ID/],
        [{ secretAccessKey: 'f'.repeat(64) }, 'storeAccessDenied', /Check AWS_SECRET_ACCESS_KEY/],
        [{ to: 's3://absent/x' }, 'storeMisconfigured', /the bucket absent does not exist/],
        [{ region: 'us-west-2' }, 'storeMisconfigured', /region us-west-2 is wrong.*eu-test-1/],
        [{ endpoint: 'http://127.0.0.1:1' }, 'storeUnreachable', /ECONNREFUSED/],
        [
          { endpoint: realStore.address.endpoint.replace('http', 'https') },
          'storeMisconfigured',
          /with http:\/\/ instead/,
        ],
      ] as const)
        await t.rejects(probe(changes), { code, message });

      // The thread of an opened store has a Date of its own, so this store runs in the test's thread.
      const direct = new S3Store(realStore.address, realStore.credentials, { maxAttempts: 1 });
      t.teardown(() => direct.close());
      const { now } = Date;
      Date.now = () => now() - 3 * 86_400_000;
      await t
        .rejects(probeStore(direct, 'one', systemRandom), {
          code: 'storeMisconfigured',
          message: /a clock is wrong/,
        })
        .finally(() => Object.assign(Date, { now }));
    });

    await t.test(
      'a backup of several parts comes back, although the answer to its completion is lost',
      async (t) => {
        const store = await open('large');
        let completions = 0;
        proxy.decide = (request) =>
          /^POST .*uploadId=/.test(request) && ++completions === 1 ? 'loseAnswer' : 'pass';
        await write(store, nextName(), encrypt(stream(LARGE), RECIPIENT));
        t.equal(completions, 2);

        const backup = await findNewest(store);
        const otherKey = createRecoveryKey().text;
        t.equal(
          sha256(await buffer(readBackup(store, backup, [otherKey, KEY.text]))),
          sha256(LARGE),
        );
        await t.rejects(buffer(readBackup(store, backup, [otherKey])), {
          code: 'recoveryKeyWrong',
          message: new RegExp(`needs the recovery key whose public half is ${RECIPIENT}`),
        });

        await t.test(
          'the age command decrypts it',
          { skip: skipWithout('age-keygen') },
          async (t) => {
            const directory = temporary('age');
            t.teardown(() => remove(directory));
            const identity = join(directory, 'identity');
            writeFileSync(identity, toAgeIdentity(KEY.text));
            t.equal(execFileSync('age-keygen', ['-y', identity]).toString().trim(), RECIPIENT);
            const input = await buffer(readEncrypted(store, backup));
            const plain = execFileSync('age', ['-d', '-i', identity], {
              input,
              maxBuffer: 2 * LARGE.length,
            });
            t.equal(sha256(plain), sha256(LARGE));
          },
        );
      },
    );

    await t.test(
      'a failed upload leaves no backup, and the next success removes its remains',
      async (t) => {
        const store = await open('cut');
        const failure = new Error('the source failed');
        // Three uploads fail: in their source, at their second part, and at their manifest. A
        // backup has two objects, its data (.age) and its manifest (.json).
        const [broken, cut, unlisted] = [nextName(), nextName(), nextName()];
        await t.rejects(write(store, broken, encrypt(stream(LARGE, failure), RECIPIENT)), {
          message: failure.message,
        });

        let isCut = false;
        proxy.decide = (request) => {
          isCut ||= request.includes('partNumber=2');
          return isCut ? 'cut' : 'pass';
        };
        await t.rejects(write(store, cut, stream(LARGE)), { code: 'storeUnreachable' });

        proxy.decide = (request) => (request.includes('.json') ? 'cut' : 'pass');
        await t.rejects(write(store, unlisted), { code: 'storeUnreachable' });

        proxy.decide = () => 'pass';
        t.same(await listIds(store), []);
        t.equal(await realStore.countUploads(`cut/${toKey(cut, 'age')}`), 1);

        const good = await write(store, nextName());
        await prune(store, good, ONLY_NEWEST);
        t.same(await realStore.listKeys('cut/'), [
          `cut/${toKey(good, 'age')}`,
          `cut/${toKey(good, 'json')}`,
        ]);
        t.equal(await realStore.countUploads(`cut/${toKey(cut, 'age')}`), 0);
      },
    );

    await t.test(
      'a damaged newest backup is reported, and never replaced by an older backup',
      async (t) => {
        const store = await open('damaged');
        const writeEncrypted = () =>
          write(store, nextName(), encrypt(stream(Buffer.from('data')), RECIPIENT));
        await writeEncrypted();
        const newest = await writeEncrypted();

        const [data, manifest] = [
          `damaged/${toKey(newest, 'age')}`,
          `damaged/${toKey(newest, 'json')}`,
        ];
        const bytes = await buffer(readEncrypted(store, await findNewest(store)));
        const flip = (at: number) => bytes.map((byte, index) => (index === at ? byte ^ 1 : byte));

        for (const [damage, reason] of [
          [() => overwrite(data, flip(bytes.length - 1)), 'SHA-256'],
          [() => overwrite(data, flip(3)), '(SHA-256|cannot be decrypted)'],
          [
            async () =>
              overwrite(data, await buffer(encrypt(stream(Buffer.from('evil')), RECIPIENT))),
            'SHA-256',
          ],
          [() => overwrite(data, bytes.subarray(0, 100)), 'has 100 bytes instead of'],
          [
            () => realStore.s3.send(new DeleteObjectCommand({ Bucket: BUCKET, Key: data })),
            'data is missing',
          ],
          [() => overwrite(manifest, '{"format":'), 'manifest is unreadable'],
        ] as const) {
          await damage();
          await t.rejects(buffer(readBackup(store, await findNewest(store), [KEY.text])), {
            code: 'backupDamaged',
            message: new RegExp(`${newest.id} is damaged: .*${reason}`),
          });
        }
      },
    );

    await t.test('retention deletes only older backups of the same source', async (t) => {
      const store = await open('prod');
      const volume = (name: string, id: string) => ({ ...STATE, volume: { name, id } });
      // Some names are prefixes of others, which a careless listing would confuse.
      const sources = [
        STATE,
        { ...STATE, clusterId: 'one2' },
        { ...STATE, timeline: '1.aaab' },
        volume('data', '1'),
        volume('data', '12'),
        volume('data2', '1'),
      ];

      const old = await Promise.all(sources.map((source) => write(store, nextName(source))));
      for (const neighbour of ['prod2', 'prod/eu']) await write(await open(neighbour), nextName());
      await overwrite('prod/one/1.aaa/state/notes.json', 'not ours');
      t.equal((await listIds(store)).length, sources.length, 'a nested prefix is another store');

      for (const expired of old) {
        const before = await realStore.listKeys('prod');
        const latest = await write(store, nextName(expired.source));
        t.equal(await prune(store, latest, ONLY_NEWEST), 1);
        const after = await realStore.listKeys('prod');
        t.same(
          before.filter((key) => !after.includes(key)),
          [`prod/${toKey(expired, 'age')}`, `prod/${toKey(expired, 'json')}`],
        );
      }

      const refs = await listBackups(store);
      t.throws(() => chooseBackup(refs), { code: 'backupAmbiguous', message: /2 clusters/ });
      t.equal(chooseBackup(refs, { clusterId: 'one2' }).source.clusterId, 'one2');
      t.equal(await prune(store, nextName(), ONLY_NEWEST), 0, 'nothing expires without a success');
    });

    await t.test('credentials that may not delete give a warning', async (t) => {
      const store = await open('append-only');
      proxy.decide = (request) => (request.startsWith('DELETE') ? 'deny' : 'pass');
      t.match(await probeStore(store, 'one', systemRandom), /may not delete/);
    });

    if (kind === 'minio')
      await t.test(
        'a versioned bucket gives a warning until it has a lifecycle rule',
        async (t) => {
          const Bucket = 'versioned';
          const { s3 } = realStore;
          await s3.send(new CreateBucketCommand({ Bucket }));
          await s3.send(
            new PutBucketVersioningCommand({
              Bucket,
              VersioningConfiguration: { Status: 'Enabled' },
            }),
          );
          const store = await open('', { to: `s3://${Bucket}/production` });
          const probe = () => probeStore(store, 'one', systemRandom);
          const expireBelow = (Prefix: string) => {
            const expiration = { NoncurrentVersionExpiration: { NoncurrentDays: 7 } };
            const Rules = [
              { ID: 'old', Status: 'Enabled' as const, Filter: { Prefix }, ...expiration },
            ];
            return s3.send(
              new PutBucketLifecycleConfigurationCommand({
                Bucket,
                LifecycleConfiguration: { Rules },
              }),
            );
          };

          proxy.decide = (request) => (/\?(versioning|lifecycle)/.test(request) ? 'deny' : 'pass');
          t.match(await probe(), /NoncurrentVersionExpiration/, 'without further permissions');

          proxy.decide = () => 'pass';
          await expireBelow('logs/');
          t.match(await probe(), /frees no space/);
          await expireBelow('prod');
          t.equal(await probe(), null);
        },
      );

    if (kind === 'minio')
      await t.test('a bucket with Object Lock takes backups', async (t) => {
        const Bucket = 'locked';
        await realStore.s3.send(
          new CreateBucketCommand({ Bucket, ObjectLockEnabledForBucket: true }),
        );
        const Rule = { DefaultRetention: { Mode: 'COMPLIANCE', Days: 1 } } as const;
        await realStore.s3.send(
          new PutObjectLockConfigurationCommand({
            Bucket,
            ObjectLockConfiguration: { ObjectLockEnabled: 'Enabled', Rule },
          }),
        );

        const store = await open('', { to: `s3://${Bucket}` });
        await write(store, nextName(), stream(LARGE));
        const latest = await write(store, nextName());
        await prune(store, latest, ONLY_NEWEST);
        t.same(await listIds(store), [latest.id]);
      });
  });
