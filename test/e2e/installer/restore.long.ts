/**
 * `quorate cluster apply --restore`, with MinIO and then with Garage. Each test continues with the
 * machines that the previous test has left. The user's computer reaches the machines only through
 * SSH.
 *
 * `runInBed` provides empty machines with real systemd and sshd, and this process plays the user's
 * computer. `machine.run` runs a script as root, and rejects if the script fails. The cluster
 * begins on a1 to a3, moves to n1 to n3, and moves back. A drill restores an independent copy
 * beside the live cluster. The file `key` has the recovery key, which decrypts the backups.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { GetObjectCommand, PutObjectCommand } from '@aws-sdk/client-s3';
import { createRecoveryKey } from '../../../src/manager/keys/recovery-key.ts';
import { BUCKET, skipWithout, startStore, type TestStore } from '../../support/backups/stores.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { containing } from '../../support/pattern.ts';
import { createWait } from '../../support/wait.ts';
import { type Machine, type Result, runInBed } from './bed.ts';
import { type Entry, packBuild, QUORATE, writeClusterFile } from './package.ts';

const PATIENCE_MS = 180_000;
/** The address of the user's computer on the public network, where the stores listen. */
const STORE_HOST = '192.0.2.254';
const SECRET = 'correct-horse';
const RESTORE = ['--restore', '--recovery-key-file', 'key'];
/** A run is killed when it prints one of these for the first time. */
const PHASES =
  /^Downloading|uploading|restoring the backup|starting cluster|n1: starting$|n2: joining|n3: joining|w1: starting|^You are logged in/;

/** Each start of an instance appends what it has received to a file in its volume. */
const APPLICATION = `name: shop
secrets: [PASSWORD]
services:
  db:
    run: [sh, -c, 'echo "$$MANAGERS $$PASSWORD" >> "$$QUORATE_VOLUME_DATA/starts"; exec sleep 3600']
    env: { MANAGERS: '\${cluster.managers}', PASSWORD: '\${secrets.PASSWORD}' }
    volumes: [{ name: data }]
    constraints: [{ label: disk, operator: in, values: [ssd] }]
    update: { minHealthyTime: 1s }
  uploads:
    run: [sleep, '3600']
    volumes: [{ name: uploads }]
    constraints: [{ label: disk, operator: notIn, values: [ssd] }]
    update: { minHealthyTime: 1s }
  legacy:
    run: [sleep, '3600']
    env: { MANAGERS: 'https://10.0.0.1:7101' }
    update: { minHealthyTime: 1s }
volumes:
  data: { backup: { live: true } }
  uploads: { backup: { live: true } }
`;

const until = createWait({ withinMs: PATIENCE_MS, everyMs: 500, pausesFirst: true });

await runInBed(async (bed) => {
  const skip = skipWithout('minio') || skipWithout('garage');
  if (skip) return void (await t.test('restores', { skip }, async () => {}));

  // The stores outlive single tests, so `owner` collects their teardowns for the end of the file.
  const stops: (() => Promise<void>)[] = [];
  const owner = { teardown: (stop: () => Promise<void>) => stops.push(stop) };
  let store = await startStore(owner, 'minio', { host: STORE_HOST });

  const machines = await Promise.all(
    ['a1', 'a2', 'a3', 'w1', 'n1', 'n2', 'n3'].map((name) => bed.add(name)),
  );
  type Seven = [Machine, Machine, Machine, Machine, Machine, Machine, Machine];
  const [a1, a2, a3, w1, n1, n2, n3] = machines as Seven;
  bed.setPrivateNetworkReachable(false);

  const home = (path: string): string => join(bed.home, path);
  const worker: Entry = { machine: w1, role: 'worker', settings: { label: { disk: 'ssd' } } };
  const oldEntries: Entry[] = [{ machine: a1 }, { machine: a2 }, { machine: a3 }, worker];
  // The founder has the role manager here, because such a machine restores as another user than root.
  const newEntries: Entry[] = [
    { machine: n1, role: 'manager' },
    { machine: n2 },
    { machine: n3 },
    worker,
  ];
  const top = { package: packBuild(home('quorate.tgz')), settings: { allow: ['exec'] } };
  const toSection = ({ address }: TestStore) => ({ ...address, every: '1h' });

  /** Starts `quorate`. The exit code in `done` is null if the command was killed. */
  function start(args: string[], env: object, onLine = (_line: string): void => {}) {
    const child = spawn(process.execPath, [QUORATE, ...args], {
      env: { ...bed.env, ...env },
      cwd: bed.home,
    });
    const output = { stdout: '', stderr: '' };
    for (const name of ['stdout', 'stderr'] as const)
      createInterface(child[name]).on('line', (line) => {
        output[name] += `${line}\n`;
        if (args[0] === 'cluster' || name === 'stderr') console.log(`# ${line}`);
        onLine(line);
      });
    return { child, done: once(child, 'close').then(([code]): Result => ({ code, ...output })) };
  }

  const APPLY = ['cluster', 'apply', 'cluster.yaml'];
  function apply(entries: Entry[], flags: string[], env: object = store.env): Promise<Result> {
    writeClusterFile(bed, { ...top, backups: toSection(store) }, entries);
    return start([...APPLY, ...flags], env).done;
  }

  async function quorate(...args: string[]): Promise<string> {
    const { code, stdout, stderr } = await start(args, {}).done;
    if (code !== 0) throw new Error(`quorate ${args.join(' ')} has failed: ${stderr}`);
    return stdout;
  }

  const readJson = async (...args: string[]) =>
    (await quorate(...args, '--json'))
      .split('\n')
      .filter(Boolean)
      .map((line) => JSON.parse(line));
  const listJobs = async (): Promise<string[]> =>
    (await readJson('tasks')).map(({ id }) => id).sort();
  const readStarts = async (): Promise<string[]> =>
    (await w1.run('find /var/lib/quorate -name starts -exec cat {} +')).split('\n').filter(Boolean);
  /** The line that an instance of `db` appends to its file in a cluster with these managers. */
  const toStart = (managers: Machine[]): string =>
    `${managers.map(({ address }) => `https://${address}:7101`).join()} ${SECRET}`;
  /** Deletes the user's logins and saved keys, as on a new computer. */
  const forgetCluster = (): void => rmSync(home('.config'), { recursive: true, force: true });
  const listBackups = async (): Promise<string[]> =>
    (await store.listKeys()).filter((key) => /\/state\/.*\.age$/.test(key));
  const readId = (key = ''): string => /([^/]+)\.age$/.exec(key)?.[1] ?? '';

  /** The tasks that every restored cluster must have. */
  const acknowledged: string[] = [];
  async function submit(id: string, ...command: string[]): Promise<void> {
    await quorate('submit', '--id', id, '--', ...command);
    acknowledged.push(id);
  }

  async function expectNoTrace(t: Test, ...empty: Machine[]): Promise<void> {
    for (const machine of empty)
      t.equal(await machine.run('ls /opt'), '', `${machine.name} is unchanged`);
  }

  /** Searches the machines' files and journals for the recovery key, and for a leftover backup. */
  async function expectNoKey(t: Test, ...all: Machine[]): Promise<void> {
    const key = readFileSync(home('key'), 'utf8').trim();
    const search = `{ grep -rlF -D skip -e '${key}' /var /etc /run /tmp /root /opt/quorate/{restoring,machine.json}; journalctl | grep -F -e '${key}'; ls -d /var/lib/quorate/restore*; } 2>/dev/null || true`;
    for (const machine of all)
      t.equal(
        await machine.run(`bash -c "${search}"`),
        '',
        `${machine.name} has neither the key nor the file`,
      );
  }

  let clusterId = '';
  await t.test('a new cluster gets the store, and keeps its credentials', async (t) => {
    const create = ['--create', '--recovery-key-file', 'key'];
    t.match(await apply(oldEntries, create, {}), { code: 2, stderr: /set AWS_ACCESS_KEY_ID/ });
    const temporary = { ...store.env, AWS_SESSION_TOKEN: 'x' };
    t.match(await apply(oldEntries, create, temporary), { code: 2, stderr: /temporary/ });
    await expectNoTrace(t, a1);

    const created = await apply(oldEntries, create);
    t.match(created, { code: 0, stdout: containing('Backups go to s3://backups/production') });
    clusterId = /logged in to cluster (\w+)/.exec(created.stdout)?.[1] ?? '';

    // Other credentials in the environment are ignored, unless the user asks for an update.
    const colleague = { AWS_ACCESS_KEY_ID: 'other', AWS_SECRET_ACCESS_KEY: 'other' };
    t.match(await apply(oldEntries, [], colleague), { code: 0, stdout: /nothing to change/ });
    const replaced = await apply(oldEntries, ['--update-credentials'], colleague);
    t.match(replaced, { code: 1, stderr: /storeAccessDenied/ });

    // Deploy and back up what the later tests will restore.
    writeFileSync(home('shop.yaml'), APPLICATION);
    writeFileSync(home('secrets.env'), `PASSWORD=${SECRET}\n`);
    await quorate('secrets', 'set', 'shop', '--from', 'secrets.env');
    await quorate('apply', 'shop.yaml');
    t.same(await readStarts(), [toStart([a1, a2, a3])]);

    await quorate('volumes', 'backup', 'shop.uploads');
    await submit('done', 'true');
    for (const id of ['long-1', 'long-2', 'long-3']) await submit(id, 'sleep', '3600');
    await quorate('backup', 'now');
  });

  await t.test(
    'a restore is refused while the cluster runs, and a drill leaves it alone',
    async (t) => {
      t.match(await apply(oldEntries, [...RESTORE, '--yes']), { code: 1, stderr: /is running/ });
      const elsewhere = [{ machine: n1 }];
      t.match(await apply(elsewhere, [...RESTORE, '--yes']), {
        code: 1,
        stderr: /still has a quorum/,
      });

      writeFileSync(home('wrong'), createRecoveryKey().text);
      const wrong = await apply(elsewhere, [
        '--restore',
        '--drill',
        '--recovery-key-file',
        'wrong',
      ]);
      t.match(wrong, { code: 1, stderr: /recoveryKeyWrong/ });
      await expectNoTrace(t, n1);

      // A wrong key beside the right one does no harm. The drill must write nothing to the store.
      const objects = await store.listKeys();
      const drill = await apply(elsewhere, [...RESTORE, '--recovery-key-file', 'wrong', '--drill']);
      t.match(drill, { code: 0, stdout: /independent copy of cluster.*quorate login --context/s });
      t.same(await listJobs(), acknowledged.toSorted());
      t.notMatch(await quorate('status'), containing(clusterId));
      t.not((await start(['backup', 'now'], {}).done).code, 0, 'the copy makes no backup');
      t.match(await apply(elsewhere, []), { code: 0, stdout: /nothing to change/ });
      t.same(await store.listKeys(), objects);

      // In the live cluster, the three long tasks are still in their first attempt.
      await quorate('login', '--context', clusterId);
      t.match(
        await readJson('tasks', '--state', 'running'),
        [{}, {}, {}].map(() => ({ attempt: 1 })),
      );
      await n1.wipe();
    },
  );

  await t.test('a drill gets secrets and volumes, and warns of a variable', async (t) => {
    const flags = ['--drill', '--with-secrets', '--cluster', clusterId];
    const lost = ['a1', 'a2', 'a3'].flatMap((name) => ['--lost', name]);
    const env = { ...store.env, QUORATE_MANAGERS: `https://${a1.address}:7101` };
    t.match(await apply([{ machine: n1 }], [...RESTORE, ...flags, ...lost], env), {
      code: 0,
      stdout: /commands will go to https:.*The volume shop\.uploads is ready/s,
    });
    t.match(await readJson('secrets'), [{ storedVersions: [1] }]);

    await quorate('login', '--context', clusterId);
    await n1.wipe();
  });

  await t.test('a manager that has survived is not replaced', async (t) => {
    // The next test will damage the second of these backups, and restore the first.
    await submit('last', 'true');
    await quorate('backup', 'now');
    await quorate('submit', '--id', 'only-in-the-damaged-backup', '--', 'true');
    await quorate('backup', 'now');

    await Promise.all([a1.kill(), a2.kill()]);
    const isAlone = async () =>
      /quorate recover/.test((await apply(newEntries, [...RESTORE, '--yes', '--dry-run'])).stderr);
    await t.resolves(until('the refusal that names recover', isAlone));
    await a3.kill();
  });

  await t.test('only the managers are lost, and the restore is killed in each phase', async (t) => {
    forgetCluster();
    t.match(await apply(newEntries, RESTORE), {
      code: 1,
      stdout: /has not missed a backup/,
      stderr: /--yes/,
    });

    // Flip one bit near the end of the newest backup.
    const [good, newest] = (await listBackups()).slice(-2);
    const object = { Bucket: BUCKET, Key: newest };
    const { Body } = await store.s3.send(new GetObjectCommand(object));
    const bytes = Buffer.from((await Body?.transformToByteArray()) ?? []);
    bytes.writeUInt8(bytes.readUInt8(bytes.length - 40) ^ 1, bytes.length - 40);
    await store.s3.send(new PutObjectCommand({ ...object, Body: bytes }));

    const damaged = await apply(newEntries, [...RESTORE, '--yes']);
    t.match(damaged, { code: 1, stderr: new RegExp(`backupDamaged.*--backup ${readId(good)}`) });
    await expectNoTrace(t, n1, n2, n3);

    // Kill each run in the first phase that no earlier run has reached, until a run ends by itself.
    const flags = [...RESTORE, '--yes', '--backup', readId(good)];
    const phases: string[] = [];
    let result: Result;
    do {
      let isKilled = false;
      const run = start([...APPLY, ...flags], store.env, (line) => {
        const phase = PHASES.exec(line)?.[0];
        if (isKilled || phase === undefined || phases.includes(phase)) return;
        phases.push(phase);
        isKilled = run.child.kill('SIGKILL');
      });
      result = await run.done;
    } while (result.code === null);

    t.match(
      result,
      { code: 0, stderr: '' },
      `the run after ${phases.length} kills completes the work`,
    );
    for (const phase of [
      'uploading',
      'restoring the backup',
      'starting cluster',
      'n3: joining',
      'w1: starting',
    ])
      t.ok(phases.includes(phase), phase);
    t.match(result.stdout, /addresses of the old managers, .*quorate resume\n$/s);

    await quorate('backup', 'now');
    // Each restore begins a timeline, which is part of a backup's key. The original cluster has one
    // too.
    const timelines = new Set(
      (await listBackups()).map((key) => key.split('/').slice(1, 3).join()),
    );
    t.equal(timelines.size, 2, 'the store has seen only one restored cluster');
    t.same(await listJobs(), acknowledged.toSorted());
    t.same(await readJson('tasks', '--state', 'running'), [], 'the cluster is paused');
    t.match(await readJson('volumes'), [
      { name: 'shop.data', state: 'ready', nodeId: 'w1' },
      // The agent that had this volume has a successor with another name.
      { name: 'shop.uploads', state: 'ready', nodeId: /^n[23]$/ },
    ]);
    await expectNoKey(t, n1, n2, n3, w1);

    await quorate('resume');
    await until('the service to start again', async () => (await readStarts()).length > 1);
    t.same(await readStarts(), [toStart([a1, a2, a3]), toStart([n1, n2, n3])]);
    t.match(await apply(newEntries, [...RESTORE, '--yes']), { code: 1, stderr: /is running/ });
  });

  await t.test('the backups move to another store, if the user shows the key', async (t) => {
    store = await startStore(owner, 'garage', { host: STORE_HOST });
    t.match(await apply(newEntries, []), {
      code: 1,
      stderr: /recoveryKeyWrong.*--recovery-key-file/,
    });
    const moved = await apply(newEntries, ['--recovery-key-file', 'key', '--update-credentials']);
    t.match(moved, { code: 0, stdout: /Backups go to/ });

    await submit('after-the-first-restore', 'sleep', '3600');
    for (const name of ['shop.data', 'shop.uploads']) await quorate('volumes', 'backup', name);
    await quorate('backup', 'now');
  });

  await t.test('all machines are lost, and one command restores the cluster', async (t) => {
    await Promise.all([n1, n2, n3].map((machine) => machine.kill()));
    await Promise.all([a1, a2, a3, w1].map((machine) => machine.wipe()));
    forgetCluster();

    const result = await apply(oldEntries, [...RESTORE, '--yes']);
    t.match(result, {
      code: 0,
      stderr: '',
      stdout: /Restoring the volume shop\.data on w1 as it was at/,
    });
    t.equal((await readStarts()).length, 2, 'the volume is back');
    t.match(await quorate('status'), containing(clusterId));
    t.same(await listJobs(), acknowledged.toSorted());
    t.equal(existsSync(home('.config/quorate/recovery-keys')), false);
    await expectNoKey(t, a1, a2, a3, w1);

    const check =
      "{ run: [sh, -c, 'test $$P = correct-horse && exec sleep 3600'], env: { P: '${secrets.PASSWORD}' }, update: { minHealthyTime: 1s } }";
    writeFileSync(
      home('check.yaml'),
      `name: shop\nsecrets: [PASSWORD]\nservices:\n  check: ${check}\n`,
    );
    await quorate('resume');
    await t.resolves(quorate('apply', 'check.yaml'), 'the secret has its value');
  });

  await t.test('a machine that the first run has skipped gets its volume later', async (t) => {
    await quorate('volumes', 'backup', 'shop.data');
    await quorate('backup', 'now');
    await Promise.all([a1, a2, a3].map((machine) => machine.wipe()));
    await w1.run('systemctl stop quorate-worker; find /var/lib/quorate -mindepth 1 -delete');

    const skipped = await apply(oldEntries, [...RESTORE, '--yes']);
    t.match(skipped, { code: 1, stderr: /--replace-disk w1/ });

    const joined = await apply(oldEntries, ['--replace-disk', 'w1']);
    t.match(joined, { code: 0, stdout: /The volume shop\.data is missing/ });
    t.notMatch(joined.stdout, /Restoring the volume/, 'only --restore replaces a volume');

    t.match(await apply(oldEntries, [...RESTORE, '--yes', '--replace-disk', 'w1']), {
      code: 0,
      stdout: /The volume shop\.data is ready/,
    });
    t.not((await readStarts()).length, 0);
    await quorate('resume');
  });

  await t.test('a manager is reinstalled in place, and restored from a file', async (t) => {
    await quorate('backup', 'cluster.backup');
    await Promise.all([a2.kill(), a3.kill(), a1.wipe()]);

    writeClusterFile(bed, top, [{ machine: a1 }, worker]);
    const result = await start([...APPLY, ...RESTORE, '--backup', 'cluster.backup'], {}).done;
    t.match(result, { code: 0, stderr: '', stdout: /have not come back: .*a2, a3/ });
    t.same(await listJobs(), acknowledged.toSorted());

    await quorate('backup', 'now');
    await quorate('backup', 'store', 'delete');
    t.match(await start(APPLY, {}).done, { code: 0, stdout: /No backups leave these machines/ });
  });

  for (const stop of stops) await stop();
});
