/**
 * Backups and restores of volumes, with real workers, SQLite and MinIO. Each test deploys its own
 * application on its own worker, so no test depends on another. `createNotes` describes that
 * application: the service `app`, with SQLite in the volume `db` and plain files in `files`. Its
 * `at(node, volume)` is the directory of a volume.
 */
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import * as fs from 'node:fs';
import { join } from 'node:path';
import { GetObjectCommand, PutObjectCommand } from '@aws-sdk/client-s3';
import { createRecoveryKey } from '../../../src/manager/keys/recovery-key.ts';
import { BUCKET } from '../../support/backups/stores.ts';
import { environmentFor, TestCluster } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';
import { addStore, createNotes, skipWithoutTools, waitForBackup } from './volume-setup.ts';

t.setTimeout(0);

const OPTIONS = { skip: skipWithoutTools('minio'), timeout: 0 };
/** The service takes the only slot, so backups and restores must work on a full node. */
const ONE_SLOT = ['--slots', '1'];
const SAVE_ROW = "create table notes (text); insert into notes values ('saved row')";
const ADD_NEWER_ROW = "insert into notes values ('newer row')";
const COUNT_ROWS = 'select count(*) from notes';
/** A backup of this size is uploaded in two parts. */
const LARGE_BYTES = 9 * 1024 * 1024;

/** The name, type, mode, owner, link count and link target of everything in a directory. */
const describeTree = (cwd: string): string =>
  execFileSync(
    'sh',
    [
      '-c',
      'find . -printf "%p %y %m %U:%G %n %l\\n" | sort; find . -type f -exec cksum {} + | sort',
    ],
    { cwd, encoding: 'utf8' },
  );

/**
 * Fills a volume with what is hard to back up: a large file, unusual modes and owners, a hard link,
 * a pipe, and links to the new directory `outside`, which a backup must not follow.
 */
function writeAwkwardFiles(volume: string, outside: string): void {
  fs.mkdirSync(outside);
  fs.writeFileSync(join(outside, 'private'), 'not in the volume');
  fs.writeFileSync(join(volume, 'large'), randomBytes(LARGE_BYTES));

  const commands = [
    'mkdir -m 2750 sub',
    'echo a > sub/a',
    'chmod 604 sub/a',
    'ln sub/a hard',
    `ln -s ${outside} out`,
    'ln -s ../../../outside/private up',
    'mkfifo pipe',
  ];
  if (process.getuid?.() === 0) commands.push('chown -h 1234:5678 sub sub/a out');
  execFileSync('sh', ['-ec', commands.join('\n')], { cwd: volume });
}

/** Checks that only its owner can read a log, and returns the log's text. */
function readPrivateLog(t: Test, path: string): string {
  t.equal(fs.statSync(path).mode & 0o777, 0o600);
  return fs.readFileSync(path, 'utf8');
}

/** Checks that the backup and restore tasks of a node reveal no data, signed URL or key. */
async function checkTasksRevealNothing(t: Test, cluster: TestCluster, node: string): Promise<void> {
  const allTasks = await cluster.client.listTasks({ kind: 'backup' });
  const tasks = allTasks.filter(({ attempts }) => attempts.some(({ nodeId }) => nodeId === node));
  t.not(tasks.length, 0);

  for (const task of tasks) {
    const shown = [task, await cluster.cli('logs', task.id), await cluster.client.getTask(task.id)];
    t.notMatch(
      JSON.stringify(shown),
      /saved row|the app starts|X-Amz|fileKey/,
      `${task.id} shows no data`,
    );
  }
}

t.test('a service gets its data back on another node', OPTIONS, async (t) => {
  const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
  const { client } = cluster;
  const notes = createNotes(t, cluster);
  const { at, query } = notes;
  await notes.startWorker('w1', ...ONE_SLOT);

  // The first backups begin as soon as the cluster has a store.
  const { changes } = await notes.apply();
  t.match(
    changes.find(({ id }) => id === 'notes.db'),
    { warnings: [{ code: 'backupStoreMissing' }] },
  );
  await notes.waitUntilHealthy('w1');
  const { proxy, restoreArgs } = await addStore(t, cluster, 'minio');
  await Promise.all(['notes.db', 'notes.files'].map((name) => waitForBackup(cluster, name)));

  query(at('w1', 'notes.db'), SAVE_ROW);
  writeAwkwardFiles(at('w1', 'notes.files', 'data'), at('outside'));
  const savedTree = describeTree(at('w1', 'notes.files', 'data'));

  // Both volumes are backed up, although one response of the store is lost.
  let losses = 0;
  proxy.decide = (request) =>
    request.includes('partNumber=2') && losses++ === 0 ? 'loseAnswer' : 'pass';
  t.match(await cluster.cli('volumes', 'backup', 'files'), {
    code: 0,
    stdout: /9\.0 MiB\) is in the store/,
  });
  const backup = await client.volumes.backup('notes.db');

  // The node is lost with a row that no backup has.
  query(at('w1', 'notes.db'), ADD_NEWER_ROW);
  await notes.startWorker('w2');
  await cluster.killWorker('w1');
  await waitFor(
    'the loss of w1',
    async () => (await client.volumes.get('notes.db')).state === 'unavailable',
  );

  // The restore needs a ready node and a confirmation.
  t.match(await cluster.cli(...restoreArgs('notes.db')), {
    code: 5,
    stderr: /choose a ready node/,
  });
  const args = restoreArgs('notes.db', '--node', 'w2', '--backup', backup.id);
  t.match(await cluster.cli(...args.filter((arg) => arg !== '--yes')), {
    code: 1,
    stderr: /notes\.files will be restored.*will be stopped.*--yes/s,
  });
  t.match(await cluster.cli(...args), {
    code: 0,
    stdout: /restored notes\.db and notes\.files on node w2/,
  });

  await notes.waitUntilHealthy('w2');
  t.equal(query(at('w2', 'notes.db'), 'select * from notes'), 'saved row');
  t.equal(describeTree(at('w2', 'notes.files', 'data')), savedTree);
  t.same(fs.readdirSync(at('outside')), ['private']);

  await notes.startWorker('w1');
  await waitFor(
    'the old data to be set aside',
    async () => (await client.volumes.listSetAside()).length === 2,
  );
  const [copy] = await client.volumes.listSetAside();
  t.equal(query(copy?.path ?? '', COUNT_ROWS), '2', 'the returning node keeps its newer row');

  const tasks = await cluster.cli('tasks', '--kind', 'backup', '--json');
  t.match(tasks.stdout, /notes\.db:restore/);
  t.notMatch(tasks.stdout, /saved row|X-Amz|fileKey/, 'a task shows no data, URL or key');
});

t.test('on a shared manager and store', OPTIONS, async (t) => {
  const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
  const { client } = cluster;
  const { store, key, keyFile, restoreArgs } = await addStore(t, cluster, 'minio');

  /** Deploys the application `name` on a new worker, and waits for the first backups. */
  async function deploy(name: string, node: string) {
    const app = createNotes(t, cluster, name);
    await app.startWorker(node, ...ONE_SLOT);
    // The volume ties the service to this test's worker.
    await client.volumes.create(`${name}.db`, node);
    await app.apply();
    await app.waitUntilHealthy(node);
    await waitForBackup(cluster, `${name}.db`);
    await waitForBackup(cluster, `${name}.files`);
    return app;
  }

  await t.test('a dump that fails or is empty does not become a backup', async (t) => {
    const blog = await deploy('blog', 'w1');
    blog.query(blog.at('w1', 'blog.db'), SAVE_ROW);
    const good = await client.volumes.backup('blog.db');

    const failingDump =
      'head -c 9999999 /dev/urandom; sqlite3 $QUORATE_VOLUME_DB/db .dump >&2; exit 3';
    await blog.apply({ dump: ['sh', '-c', failingDump] });
    await t.rejects(client.volumes.backup('blog.db'), {
      code: 'volumeTaskFailed',
      message:
        /sh has exited with the code 3; .* only in \S+blog\.db\.backup-failed\.log on node w1/,
    });

    await blog.apply({ dump: ['sh', '-c', 'true'] });
    await t.rejects(client.volumes.backup('blog.db'), {
      code: 'volumeTaskFailed',
      message: /has written nothing/,
    });

    const [newest] = await client.volumes.listBackups('blog.db');
    t.equal(newest?.id, good.id);
    t.match(readPrivateLog(t, blog.at('w1', '.logs', 'blog.db.backup-failed.log')), /saved row/);
    t.match(await cluster.cli('status'), { stdout: /backup of volume blog\.db has failed/ });
    t.match(await cluster.cli('volumes'), { stdout: /blog\.db .* ago \(failing\)/ });
    await checkTasksRevealNothing(t, cluster, 'w1');

    // The last good backup can still be restored.
    await blog.apply();
    t.match(await cluster.cli(...restoreArgs('blog.db', '--backup', good.id)), { code: 0 });
    t.equal(blog.query(blog.at('w1', 'blog.db'), 'select * from notes'), 'saved row');
  });

  await t.test('a restore that fails leaves the old data in service', async (t) => {
    const wiki = await deploy('wiki', 'w2');
    const database = wiki.at('w2', 'wiki.db');
    wiki.query(database, SAVE_ROW);
    await client.volumes.backup('wiki.db');

    // sqlite3 creates the table, and then prints the statement with the row that it cannot parse.
    const failingLoad = `sed 's/VALUES/VALUE/' | sqlite3 -bail $QUORATE_VOLUME_DB/db || exit 4`;
    await wiki.apply({ restore: ['sh', '-c', failingLoad] });
    wiki.query(database, ADD_NEWER_ROW);

    const plan = await client.volumes.planRestore('wiki.db');
    await t.rejects(client.volumes.restore(plan, { recoveryKeys: [createRecoveryKey().text] }), {
      code: 'recoveryKeyWrong',
    });
    await t.rejects(client.volumes.restore(plan, { recoveryKeys: [key] }), {
      message: /exited with the code 4; .*wiki\.db\.restore-failed\.log on node w2/,
    });

    const log = readPrivateLog(t, wiki.at('w2', '.logs', 'wiki.db.restore-failed.log'));
    t.match(log, /the app starts.*saved row/s);
    await checkTasksRevealNothing(t, cluster, 'w2');

    await wiki.waitUntilHealthy('w2');
    await wiki.waitUntilTidy('w2');
    t.equal(wiki.query(database, COUNT_ROWS), '2');

    // The failure does not block a restore with a working command.
    await wiki.apply();
    t.match(await cluster.cli(...restoreArgs('wiki.db')), { code: 0 });
  });

  await t.test('a damaged backup is refused before the service is stopped', async (t) => {
    const album = await deploy('album', 'w3');
    writeAwkwardFiles(album.at('w3', 'album.files', 'data'), album.at('outside'));
    const backup = await client.volumes.backup('album.files');

    // Overwrite eight bytes in the middle of the stored object.
    const keys = await store.listKeys();
    const object = { Bucket: BUCKET, Key: keys.find((name) => name.endsWith(`${backup.id}.age`)) };
    const { Body } = await store.s3.send(new GetObjectCommand(object));
    const bytes = Buffer.from((await Body?.transformToByteArray()) ?? []);
    const damaged = Buffer.from(bytes).fill(7, 5e6, 5e6 + 8);
    await store.s3.send(new PutObjectCommand({ ...object, Body: damaged }));

    const listInstances = async () =>
      (await client.services.get('album.app')).instances.map(({ id }) => id);
    const instancesBefore = await listInstances();
    t.match(await cluster.cli(...restoreArgs('album.files')), {
      code: 1,
      stderr: /cannot be decrypted/,
    });
    t.same(await listInstances(), instancesBefore);

    const tasks = await client.listTasks({ kind: 'backup' });
    t.notMatch(JSON.stringify(tasks), /X-Amz|fileKey/, 'a task shows no URL or key');

    // The refusal does not block a restore once the object is intact again.
    await store.s3.send(new PutObjectCommand({ ...object, Body: bytes }));
    t.match(await cluster.cli(...restoreArgs('album.files')), { code: 0 });
  });

  await t.test('old backups of files expire, and a backup follows no link', async (t) => {
    const drive = await deploy('drive', 'w4');
    await client.volumes.backup('drive.files');
    writeAwkwardFiles(drive.at('w4', 'drive.files', 'data'), drive.at('outside'));

    // This is the third backup, and the volume keeps two.
    const { id } = await client.volumes.backup('drive.files');
    await waitFor(
      'the retention',
      async () => (await client.volumes.listBackups('drive.files')).length === 2,
    );

    const archive = drive.at('files.tar.gz');
    const flags = ['--backup', id, '--recovery-key-file', keyFile];
    t.match(await cluster.cli('backup', 'download', archive, ...flags), { code: 0 });
    const contents = execFileSync('tar', ['-xzOf', archive], {
      maxBuffer: 2 * LARGE_BYTES,
      encoding: 'latin1',
    });
    t.notMatch(contents, /not in the volume/, 'no link was followed');
  });
});

// A restore loads its dump into a temporary instance of the service. Here, the service is itself a
// worker, whose node is images-1.
t.test('a worker in the temporary instance takes no tasks', OPTIONS, async (t) => {
  const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
  const { client } = cluster;
  const notes = createNotes(t, cluster);
  const { key } = await addStore(t, cluster, 'minio');
  await notes.startWorker('w1');

  // The restore command creates the file `loading`, and then waits for the file `loaded`.
  const [loading, loaded] = [notes.at('loading'), notes.at('loaded')];
  const load = `cat > $QUORATE_VOLUME_DB/rows; touch ${loading}; until [ -e ${loaded} ]; do sleep 0.05; done`;
  const env = { ...environmentFor(cluster.local.addresses), QUORATE_DATA_DIR: notes.at('app') };
  await client.apply({
    name: 'notes',
    services: {
      app: {
        command: [process.execPath, join(import.meta.dirname, '../../support/e2e/sdk-worker.ts')],
        env,
        volumes: [{ name: 'db' }],
        update: { minHealthyTime: 0 },
      },
    },
    volumes: { db: { backup: { dump: ['echo', 'rows'], restore: ['sh', '-c', load] } } },
  });

  const findWorker = async () =>
    (await client.nodes.list()).find(({ id, state }) => id === 'images-1' && state === 'ready');
  const { session } = await waitFor('the worker of the service', findWorker);
  await waitForBackup(cluster, 'notes.db');

  const plan = await client.volumes.planRestore('notes.db');
  const restore = client.volumes.restore(plan, { recoveryKeys: [key] });
  await waitFor('the load', () => fs.existsSync(loading));
  const temporary = await waitFor('the worker of the temporary instance', async () => {
    const node = await findWorker();
    return node?.session !== session && node;
  });
  t.match(temporary, { paused: true });

  // A task for that worker waits until the restore is over.
  const constraints = [{ label: 'node.id', operator: 'in' as const, values: ['images-1'] }];
  const { id } = await client.submit('untilThere', { file: loading }, { constraints });
  t.match(await client.getTask(id), { state: 'pending' });

  fs.writeFileSync(loaded, '');
  await restore;
  t.match(await client.waitFor(id), { state: 'succeeded' });
});

t.test(
  'a volume is saved again if the recovery key is replaced during its backup',
  OPTIONS,
  async (t) => {
    const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
    const { client } = cluster;
    const notes = createNotes(t, cluster);
    await addStore(t, cluster, 'minio');
    await notes.startWorker('w1');

    // The first dump is held back until the key has been replaced.
    const dump = notes.close('dump');
    await notes.apply();
    await dump.reached();
    const { text: newKey, publicKey } = createRecoveryKey();
    await client.ca.setRecoveryKey(publicKey);
    dump.open();

    await waitFor(
      'a second backup',
      async () => (await client.volumes.listBackups('notes.db')).length === 2,
    );
    await waitForBackup(cluster, 'notes.db');

    // The restore includes the service's other volume, whose new backup may not have begun yet.
    await waitForBackup(cluster, 'notes.files');
    await client.volumes.backup('notes.files');
    const plan = await client.volumes.planRestore('notes.db');
    await t.resolves(client.volumes.restore(plan, { recoveryKeys: [newKey] }));
  },
);

t.test(
  'backups outlast a busy store, and a refused download names the store',
  OPTIONS,
  async (t) => {
    const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
    const { client } = cluster;
    const notes = createNotes(t, cluster);
    const { proxy, keyFile } = await addStore(t, cluster, 'minio');
    await notes.startWorker('w1');
    await notes.apply();
    await notes.waitUntilHealthy('w1');
    await Promise.all(['notes.db', 'notes.files'].map((name) => waitForBackup(cluster, name)));

    /** Each kind of request fails more often than the three times that the SDK sends it. */
    const failAtFirst = (...patterns: RegExp[]) => {
      const remaining = new Map(patterns.map((pattern) => [pattern, 4]));
      proxy.decide = (request) => {
        const [pattern, count] = [...remaining].find(([each]) => each.test(request)) ?? [];
        if (!pattern || !count) return 'pass';
        remaining.set(pattern, count - 1);
        return 'busy';
      };
      return () => [...remaining.values()];
    };

    const countForVolume = failAtFirst(/^POST .*\?uploads/, /^POST .*uploadId=/, /^PUT .*\.json/);
    await client.volumes.backup('notes.db');
    const tasks = await client.listTasks({ kind: 'backup' });
    t.same(
      tasks.filter(({ attempts }) => attempts.length > 1),
      [],
      'no dump was made twice',
    );
    t.same(countForVolume(), [0, 0, 0]);

    const countForState = failAtFirst(/^PUT .*\/state\/.*\.age/);
    await client.backups.create();
    t.same(countForState(), [0]);

    proxy.decide = (request) => (/^GET .*\.age/.test(request) ? 'deny' : 'pass');
    t.match(await cluster.cli('backup', 'verify', '--recovery-key-file', keyFile), {
      code: 1,
      stderr: /may not read objects.*403 AccessDenied/,
    });
  },
);
