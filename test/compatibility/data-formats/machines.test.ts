/** This build opens what a killed agent and a killed worker of each release have left behind. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join, parse } from 'node:path';
import { PutObjectCommand } from '@aws-sdk/client-s3';
import { isOlderRelease } from '../../../src/model/util/compare-releases.ts';
import { getNewestVersion, VERSIONS } from '../../../src/model/versions.ts';
import { BUCKET, skipWithout, startStore } from '../../support/backups/stores.ts';
import { cli } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { FIXTURES, listReleased, unpack } from './archives.ts';
import { checkBatchStory, setAgeOfBatchFiles } from './batch-story.ts';
import { checkMachineStory, SERVICE_VOLUMES } from './machine-story.ts';
import { NODES, startMachines, toTextFile } from './machines.ts';

for (const release of listReleased())
  t.test(`the machines of ${release}`, async (t) => {
    const folder = unpack(t, join(FIXTURES, release, 'machines.tar.gz'));
    setAgeOfBatchFiles(folder);
    const { client, dataDir, stop } = await startMachines(t, { build: packageRoot(), folder });
    await checkMachineStory(t, client, { nodes: NODES, release });
    if (!isOlderRelease(release, '0.15.0')) await checkBatchStory(t, client, NODES);

    await client.cluster.finishUpgrade();
    t.match(await client.cluster.get(), { clusterVersion: { number: getNewestVersion(VERSIONS) } });

    await t.test('its backups of volumes', { skip: skipWithout('minio') }, async (t) => {
      const { s3, address, credentials } = await startStore(t, 'minio');
      const objects = JSON.parse(readFileSync(join(folder, 'store.json'), 'utf8'));
      for (const { base64, ...object } of objects) {
        const Body = Buffer.from(base64, 'base64');
        await s3.send(new PutObjectCommand({ Bucket: BUCKET, Body, ...object }));
      }

      const keyFile = join(folder, 'recovery-key');
      const recoveryKey = readFileSync(keyFile, 'utf8');
      for (const volume of SERVICE_VOLUMES) writeFileSync(toTextFile(folder, volume), 'lost');
      await client.backups.setStore({ ...address, credentials, recoveryKey });

      const flags = ['--managers', dataDir, '--recovery-key-file', keyFile, '--yes'];
      for (const volume of SERVICE_VOLUMES) {
        // This build soon makes a newer backup, which the restore would prefer.
        const { Key } = objects.find(({ Key }: { Key: string }) => Key.includes(`/${volume}/`));
        const args = ['volumes', 'restore', volume, '--backup', parse(Key).name, ...flags];
        t.match(await cli(t, args), { code: 0 });
        t.match(readFileSync(toTextFile(folder, volume), 'utf8'), /^backed up$/m, volume);
      }
    });

    await stop('SIGINT');
  });
