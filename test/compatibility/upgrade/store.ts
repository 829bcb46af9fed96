/**
 * The previous release backs up a cluster and its volumes to a store, and then all machines are
 * lost. This build restores everything from that store.
 */
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { LocalManager } from '../../../src/cli/lib/processes/children.ts';
import { quorate } from '../../chaos/upgrade.ts';
import { skipWithout, startStore } from '../../support/backups/stores.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { LocalCluster } from '../../support/local-cluster.ts';
import { Machine } from './machine.ts';

t.setTimeout(0);

const VOLUMES = ['notes.db', 'notes.files'];

const sh = (script: string) => ['sh', '-c', script];

/** `db` is saved as a dump, and `files` as an archive. Each migration adds a line to a file. */
const describeNotes = (migrationLog: string) => ({
  name: 'notes',
  services: {
    app: {
      command: sh('touch $QUORATE_VOLUME_DB/text; exec sleep 1h'),
      beforeRollout: { command: sh(`echo migrated >> ${migrationLog}`) },
      volumes: [{ name: 'db' }, { name: 'files' }],
      update: { minHealthyTime: 0 },
    },
  },
  volumes: {
    db: {
      backup: {
        dump: sh('base64 $QUORATE_VOLUME_DB/text'),
        restore: sh('base64 --decode > $QUORATE_VOLUME_DB/text'),
        ready: ['true'],
      },
    },
    files: { backup: { live: true } },
  },
});

async function checkStore(t: Test): Promise<void> {
  const folder = temporary(t);
  const machine = new Machine(folder, 'machine');
  const { address, credentials, env } = await startStore(t, 'minio');
  const cluster = await LocalCluster.start({
    managers: 1,
    workers: ['w1'],
    workerArgs: ['--exec-user', `${process.getuid?.()}`],
    directory: folder,
    mainOf: () => machine.main,
  });
  t.teardown(async () => void (await cluster.close()));

  const { client, recoveryKeyFile } = cluster;
  const migrationLog = join(folder, 'migrations');
  const fileIn = (node: string, volume: string) =>
    join(folder, 'volumes', node, volume, 'data/text');
  const untilServing = () => client.services.waitFor('notes.app', { timeout: '2m' });
  const succeed = async (...args: string[]): Promise<void> => {
    const { code, stdout, stderr } = await quorate(machine, cluster, args, env);
    if (code !== 0) throw new Error(`${args.join(' ')} exits with ${code}: ${stdout}${stderr}`);
  };

  // The previous release makes the backups.
  await client.apply(describeNotes(migrationLog));
  await untilServing();
  for (const volume of VOLUMES) writeFileSync(fileIn('w1', volume), `the data of ${volume}`);
  await client.submit({ id: 'later', run: { type: 'exec', argv: ['true'] }, delay: '1d' });

  const recoveryKey = readFileSync(recoveryKeyFile, 'utf8').trim();
  await client.backups.setStore({ ...address, credentials, recoveryKey });
  for (const volume of VOLUMES) await client.volumes.backup(volume);
  await client.backups.create();

  // Only the store and the recovery key are left.
  const { directory, name } = cluster.places[0] as LocalManager;
  await cluster.stop();
  for (const path of [directory, join(folder, 'volumes')]) rmSync(path, { recursive: true });

  machine.install('new');
  const withKey = ['--recovery-key-file', recoveryKeyFile, '--yes'];
  const source = [address.to, '--endpoint', address.endpoint];
  await succeed(
    'restore',
    ...source,
    '--take-over',
    '--data-dir',
    directory,
    '--name',
    name,
    ...withKey,
  );
  await cluster.startManager(1).ready;
  await cluster.startWorker('w2').ready;
  t.match(await client.getTask('later'), { state: 'pending' }, 'the cluster has its task');

  // The volumes of one service move to another node together.
  await succeed('volumes', 'restore', 'notes.db', '--node', 'w2', ...withKey);
  for (const volume of VOLUMES)
    t.equal(readFileSync(fileIn('w2', volume), 'utf8'), `the data of ${volume}`, volume);

  // The cluster is still paused, so the newest dump is still that of the previous release.
  await succeed('volumes', 'restore', 'notes.db', '--test', ...withKey);

  await client.cluster.resume();
  await client.services.restart('notes.app', { migrate: true });
  await untilServing();
  t.equal(readFileSync(migrationLog, 'utf8'), 'migrated\n'.repeat(2), 'the migration ran again');
  cluster.assertNobodyDied();
}

t.test(
  'a lost cluster is restored from the store of the previous release',
  { skip: skipWithout('minio'), timeout: 0 },
  checkStore,
);
