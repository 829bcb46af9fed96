/**
 * The time of a volume's backup beside `tar | gzip | age` with an upload to the same MinIO, and the
 * worker's peak memory. Half of the volume is files of 4 to 28 KiB, and gzip halves the data. At the
 * end, the volume is restored and compared. The sides alternate. This needs minio, age and Linux.
 * `node dist/bench/volume-backups.js [--mib 2048] [--rounds 3]`
 */
import { execFileSync, spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { toPublicKey, toRecipient } from '../src/backups/keys.js';
import { createBackupName } from '../src/backups/layout.js';
import { openStore } from '../src/backups/store.js';
import { uploadData } from '../src/backups/upload.js';
import { createRecoveryKey } from '../src/manager/keys/recovery-key.js';
import { startStore } from '../test/support/backups/stores.js';
import { LocalCluster } from '../test/support/local-cluster.js';
import { remove, temporary, waitFor } from '../test/support/processes.js';
import { printTable, ratios, series, spread, writeResult } from '../test/support/report.js';

const { values } = parseArgs({
  options: { mib: { type: 'string', default: '2048' }, rounds: { type: 'string', default: '3' } },
});
const mib = Number(values.mib);
const rounds = Number(values.rounds);

/** Returns the number of files. */
function fill(directory: string): number {
  const write = (name: string, bytes: number) =>
    writeFileSync(join(directory, name), randomBytes(bytes / 2).toString('hex'));
  const small = mib * 32;
  for (let index = 0; index < small; index++) {
    if (index % 256 === 0) mkdirSync(join(directory, `${index >> 8}`));
    write(`${index >> 8}/${index}`, (1 + (index % 7)) << 12);
  }
  for (let index = 0; index < mib / 32; index++) write(`large-${index}`, 16 << 20);
  return small + mib / 32;
}

async function measureSeconds(work: () => Promise<unknown>): Promise<number> {
  const startMs = performance.now();
  await work();
  return (performance.now() - startMs) / 1000;
}

const stops: (() => Promise<void>)[] = [];
const folder = temporary('volume-backups');
const { address, credentials } = await startStore(
  { teardown: (stop) => stops.push(stop) },
  'minio',
);
const cluster = await LocalCluster.start({
  managers: 1,
  workers: ['w'],
  directory: folder,
  workerArgs: ['--volumes', join(folder, 'volumes')],
});
const store = await openStore(address, credentials);

try {
  const { client } = cluster;
  const { text: key, publicKey } = createRecoveryKey();
  await client.ca.setRecoveryKey(publicKey);
  await client.backups.setStore({ ...address, credentials, recoveryKey: key });

  const status = `/proc/${cluster.workers.get('w')?.pid}/status`;
  const readPeakMiB = () => Number(/VmHWM:\s*(\d+)/.exec(readFileSync(status, 'utf8'))?.[1]) / 1024;
  const idleMiB = readPeakMiB();

  await client.apply({
    services: { idle: { command: ['sleep', '9999'], volumes: [{ name: 'files' }] } },
    volumes: {
      files: { backup: { live: true, every: '1d', keep: { last: 1, hourly: 0, daily: 0 } } },
    },
  });
  await waitFor(
    'the first backup',
    async () => (await client.volumes.list())[0]?.backup?.last ?? null,
    60_000,
  );

  const data = join(folder, 'volumes/files/data');
  const files = fill(data);
  execFileSync('sync', ['-f', data]);

  const pipe = async (round: number): Promise<void> => {
    const script = `tar -c . | gzip | age -r ${toRecipient(toPublicKey(key))}`;
    const { stdout } = spawn('sh', ['-c', script], {
      cwd: data,
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    await uploadData(
      store,
      createBackupName(
        { clusterId: 'pipe', timeline: '1.a', volume: null },
        round,
        Date.now(),
        'a',
      ),
      stdout,
    );
  };

  const [own, piped] = [[], []] as [number[], number[]];
  for (let round = 0; round < rounds; round++) {
    own.push(await measureSeconds(() => client.volumes.backup('files')));
    piped.push(await measureSeconds(() => pipe(round)));
  }
  const backupMiB = readPeakMiB();

  const plan = await client.volumes.planRestore('files');
  const restoreSeconds = await measureSeconds(() =>
    client.volumes.restore(plan, { recoveryKeys: [key] }),
  );
  execFileSync('diff', [
    '-r',
    data,
    join(folder, `volumes/.set-aside/files@${plan.volumes[0]?.replaces?.id}/data`),
  ]);

  const times = { seconds: series(own), pipeSeconds: series(piped), overPipe: ratios(own, piped) };
  const memory = { idleMiB, backupMiB, restoreMiB: readPeakMiB() };
  printTable(
    `A backup of ${mib} MiB in ${files} files`,
    ['Quorate, s', 'tar | gzip | age, s', 'ratio'],
    [Object.values(times).map(spread)],
  );
  console.log({ restoreSeconds, workerPeak: memory });

  writeResult('volume-backups', {
    mib,
    files,
    rounds,
    ...times,
    restoreSeconds,
    workerPeak: memory,
  });
} finally {
  store.close();
  await cluster.close();
  for (const stop of stops) await stop();
  remove(folder);
}
