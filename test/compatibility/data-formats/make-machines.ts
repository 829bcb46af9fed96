/**
 * Lets an earlier release play machine-story.ts and back up its volumes, and then kills that release.
 * It needs MinIO. An agent stores the path of its package, so keep the clone in a temporary folder.
 * Usage: node test/compatibility/data-formats/make-machines.ts BUILT_CLONE
 */
import assert from 'node:assert/strict';
import { appendFileSync, existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { GetObjectCommand } from '@aws-sdk/client-s3';
import { createRecoveryKey } from '../../../src/manager/keys/recovery-key.ts';
import { BUCKET, startStore, type TestStore } from '../../support/backups/stores.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { FIXTURES, pack } from './archives.ts';
import { playBatchStory } from './batch-story.ts';
import { playMachineStory, SERVICE_VOLUMES } from './machine-story.ts';
import { NODES, startMachines, toTextFile } from './machines.ts';

const build = resolve(process.argv[2] ?? assert.fail('name a built clone of an earlier release'));
const { version } = JSON.parse(readFileSync(join(build, 'package.json'), 'utf8'));
const target = join(FIXTURES, version, 'machines.tar.gz');
assert.ok(!existsSync(target), `${target} exists already, and must never change`);

async function readObjects({ s3, listKeys }: TestStore) {
  const objects = [];
  for (const Key of await listKeys()) {
    const { Body, Metadata } = await s3.send(new GetObjectCommand({ Bucket: BUCKET, Key }));
    objects.push({ Key, Metadata, base64: await Body?.transformToString('base64') });
  }
  return objects;
}

t.setTimeout(0);
t.test(`${version} writes its machines`, { timeout: 0 }, async (t) => {
  const folder = temporary(t);
  const { client, stop } = await startMachines(t, { build, folder, env: { RELEASE: version } });
  await playMachineStory(client, NODES);
  await playBatchStory(client, NODES);

  for (const volume of SERVICE_VOLUMES) appendFileSync(toTextFile(folder, volume), 'backed up\n');
  const store = await startStore(t, 'minio');
  const { address, credentials } = store;
  const recoveryKey = createRecoveryKey().text;
  await client.backups.setStore({ ...address, credentials, recoveryKey });
  writeFileSync(join(folder, 'recovery-key'), recoveryKey);
  for (const volume of SERVICE_VOLUMES) await client.volumes.backup(volume);

  // A build that opens the fixture would otherwise call a port on which this store no longer listens.
  await client.backups.deleteStore();
  writeFileSync(join(folder, 'store.json'), JSON.stringify(await readObjects(store)));

  await stop('SIGKILL');
  pack(target, folder, readdirSync(folder));
  t.ok(existsSync(target), target);
});
