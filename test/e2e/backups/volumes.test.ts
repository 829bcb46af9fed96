/** Backups and restores of volumes, with real workers, SQLite and MinIO. */
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import * as fs from 'node:fs';
import { join } from 'node:path';
import { GetObjectCommand, PutObjectCommand } from '@aws-sdk/client-s3';
import { createRecoveryKey } from '../../../src/manager/keys/recovery-key.js';
import { BUCKET } from '../../backups/stores.js';
import t from '../../exact-tap.js';
import { environmentFor, TestCluster, waitFor } from '../cluster.js';
import { addStore, createNotes, skipWithoutTools, waitForBackup } from './volume-setup.js';

t.setTimeout(0);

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

t.test(
  'a service gets its data back on another node',
  { skip: skipWithoutTools('minio'), timeout: 0 },
  async (t) => {
    const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
    const { client } = cluster;
    const notes = createNotes(t, cluster);
    const { at, query } = notes;
    await notes.startWorker('w1', '--slots', '1');
    t.match(
      (await notes.apply()).changes.find(({ id }) => id === 'notes.db'),
      { warnings: [{ code: 'backupStoreMissing' }] },
    );
    await notes.waitUntilHealthy('w1');
    const { store, proxy, keyFile, key, restoreArgs } = await addStore(t, cluster, 'minio');
    await Promise.all(['notes.db', 'notes.files'].map((name) => waitForBackup(cluster, name)));

    query(
      at('w1', 'notes.db'),
      "create table notes (text); insert into notes values ('saved row')",
    );
    const files = at('w1', 'notes.files', 'data');
    fs.mkdirSync(at('outside'));
    fs.writeFileSync(at('outside', 'private'), 'not in the volume');
    fs.writeFileSync(`${files}/large`, randomBytes(9 << 20));
    const owner = process.getuid?.() === 0 ? 'chown -h 1234:5678 sub sub/a out' : 'true';
    execFileSync(
      'sh',
      [
        '-ec',
        `mkdir -m 2750 sub; echo a > sub/a; chmod 604 sub/a; ln sub/a hard; ln -s ${at('outside')} out; ln -s ../../../outside/private up; mkfifo pipe; ${owner}`,
      ],
      { cwd: files },
    );
    const tree = describeTree(files);
    let losses = 0;
    proxy.decide = (request) =>
      request.includes('partNumber=2') && losses++ === 0 ? 'loseAnswer' : 'pass';
    t.match(await cluster.cli('volumes', 'backup', 'files'), {
      code: 0,
      stdout: /9\.0 MiB\) is in the store/,
    });
    const good = await client.volumes.backup('notes.db');

    const readPrivateLog = (kind: string): string => {
      const path = at('w1', '.logs', `notes.db.${kind}.log`);
      t.equal(fs.statSync(path).mode & 0o777, 0o600);
      return fs.readFileSync(path, 'utf8');
    };

    await t.test('a bad dump is no backup', async (t) => {
      for (const [script, message] of [
        [
          'head -c 9999999 /dev/urandom; sqlite3 $QUORATE_VOLUME_DB/db .dump >&2; exit 3',
          /sh has exited with the code 3; .* only in \S+notes\.db\.backup-failed\.log on node w1/,
        ],
        ['true', /has written nothing/],
      ] as const) {
        await notes.apply({ dump: ['sh', '-c', script] });
        await t.rejects(client.volumes.backup('notes.db'), { code: 'volumeTaskFailed', message });
      }
      t.equal((await client.volumes.listBackups('notes.db'))[0]?.id, good.id);
      t.match(readPrivateLog('backup-failed'), /saved row/);
      t.match(await cluster.cli('status'), { stdout: /backup of volume notes\.db has failed/ });
      t.match(await cluster.cli('volumes'), { stdout: /notes\.db .* ago \(failing\)/ });
    });

    await t.test('a restore that fails leaves the old data in service', async (t) => {
      // sqlite3 creates the table, and then prints the statement with the row that it cannot parse.
      const load = `sed 's/VALUES/VALUE/' | sqlite3 -bail $QUORATE_VOLUME_DB/db || exit 4`;
      await notes.apply({ restore: ['sh', '-c', load] });
      query(at('w1', 'notes.db'), "insert into notes values ('newer row')");
      const plan = await client.volumes.planRestore('notes.db');
      await t.rejects(client.volumes.restore(plan, { recoveryKeys: [createRecoveryKey().text] }), {
        code: 'recoveryKeyWrong',
      });
      await t.rejects(client.volumes.restore(plan, { recoveryKeys: [key] }), {
        message: /exited with the code 4; .*notes\.db\.restore-failed\.log on node w1/,
      });
      t.match(readPrivateLog('restore-failed'), /the app starts.*saved row/s);
      for (const { id } of await client.listTasks({ kind: 'backup' })) {
        const shown = [await cluster.cli('logs', id), await client.getTask(id)];
        t.notMatch(JSON.stringify(shown), /saved row|the app starts|X-Amz/, `${id} shows no data`);
      }
      await notes.waitUntilHealthy('w1');
      await notes.waitUntilTidy('w1');
      t.equal(query(at('w1', 'notes.db'), 'select count(*) from notes'), '2');
      await notes.apply();
    });

    await t.test('a damaged backup stops nothing', async (t) => {
      const { id } = await client.volumes.backup('notes.files');
      const object = {
        Bucket: BUCKET,
        Key: (await store.listKeys()).find((each) => each.endsWith(`${id}.age`)),
      };
      const bytes = Buffer.from(
        (await (await store.s3.send(new GetObjectCommand(object))).Body?.transformToByteArray()) ??
          [],
      );
      await store.s3.send(
        new PutObjectCommand({ ...object, Body: Buffer.from(bytes).fill(7, 5e6, 5e6 + 8) }),
      );
      const listInstances = async () =>
        (await client.services.get('notes.app')).instances.map((each) => each.id);
      const before = await listInstances();
      t.match(await cluster.cli(...restoreArgs('notes.files')), {
        code: 1,
        stderr: /cannot be decrypted/,
      });
      t.same(await listInstances(), before);
      await store.s3.send(new PutObjectCommand({ ...object, Body: bytes }));
      await waitFor(
        'the retention',
        async () => (await client.volumes.listBackups('notes.files')).length === 2,
      );
      t.match(
        await cluster.cli(
          'backup',
          'download',
          at('files.tar.gz'),
          '--backup',
          id,
          '--recovery-key-file',
          keyFile,
        ),
        { code: 0 },
      );
      t.notMatch(
        execFileSync('tar', ['-xzOf', at('files.tar.gz')], { maxBuffer: 2e7, encoding: 'latin1' }),
        /not in the volume/,
        'no link was followed',
      );
    });

    await notes.startWorker('w2');
    await cluster.killWorker('w1');
    await waitFor(
      'the loss of w1',
      async () => (await client.volumes.get('notes.db')).state === 'unavailable',
    );
    t.match(await cluster.cli(...restoreArgs('notes.db')), {
      code: 5,
      stderr: /choose a ready node/,
    });
    const args = restoreArgs('notes.db', '--node', 'w2', '--backup', good.id);
    t.match(await cluster.cli(...args.filter((each) => each !== '--yes')), {
      code: 1,
      stderr: /notes\.files will be restored.*will be stopped.*--yes/s,
    });
    t.match(await cluster.cli(...args), {
      code: 0,
      stdout: /restored notes\.db and notes\.files on node w2/,
    });
    await notes.waitUntilHealthy('w2');
    t.equal(query(at('w2', 'notes.db'), 'select * from notes'), 'saved row');
    t.equal(describeTree(at('w2', 'notes.files', 'data')), tree);
    t.same(fs.readdirSync(at('outside')), ['private']);

    await notes.startWorker('w1');
    await waitFor(
      'the old data to be set aside',
      async () => (await client.volumes.listSetAside()).length === 2,
    );
    const [copy] = await client.volumes.listSetAside();
    t.equal(
      query(copy?.path ?? '', 'select count(*) from notes'),
      '2',
      'the returning node keeps its newer row',
    );

    const tasks = await cluster.cli('tasks', '--kind', 'backup', '--json');
    t.match(tasks.stdout, /notes\.db:restore/);
    t.notMatch(tasks.stdout, /saved row|X-Amz|fileKey/, 'a task shows no data, URL or key');
  },
);

t.test(
  'a worker in the temporary instance takes no tasks',
  { skip: skipWithoutTools('minio'), timeout: 0 },
  async (t) => {
    const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
    const { client } = cluster;
    const notes = createNotes(t, cluster);
    const { key } = await addStore(t, cluster, 'minio');
    await notes.startWorker('w1');
    const [loading, loaded] = [notes.at('loading'), notes.at('loaded')];
    const load = `cat > $QUORATE_VOLUME_DB/rows; touch ${loading}; until [ -e ${loaded} ]; do sleep 0.05; done`;
    const env = { ...environmentFor(cluster.local.addresses), QUORATE_DATA_DIR: notes.at('app') };
    await client.apply({
      name: 'notes',
      services: {
        app: {
          command: [process.execPath, join(import.meta.dirname, '../sdk-worker.js')],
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
    const constraints = [{ label: 'node.id', operator: 'in' as const, values: ['images-1'] }];
    const { id } = await client.submit('untilThere', { file: loading }, { constraints });
    t.match(await client.getTask(id), { state: 'pending' });
    fs.writeFileSync(loaded, '');
    await restore;
    t.match(await client.waitFor(id), { state: 'succeeded' });
  },
);

t.test(
  'a volume is saved again if the recovery key is replaced during its backup',
  { skip: skipWithoutTools('minio'), timeout: 0 },
  async (t) => {
    const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
    const { client } = cluster;
    const notes = createNotes(t, cluster);
    await addStore(t, cluster, 'minio');
    await notes.startWorker('w1');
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
    const plan = await client.volumes.planRestore('notes.db');
    await t.resolves(client.volumes.restore(plan, { recoveryKeys: [newKey] }));
  },
);
