/**
 * Volumes on real workers, with programs and with containers.
 *
 * The service `db` appends `start` and `stop` to the file `log` in its volume, so that file shows
 * which instances have used the data, and in which order. A worker that gets SIGINT stops its
 * instances, whereas SIGTERM leaves containers running for the next worker to adopt.
 */
import { spawnSync } from 'node:child_process';
import * as fs from 'node:fs';
import { join } from 'node:path';
import type { Child, LocalManager } from '../../../src/cli/lib/processes/children.ts';
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import { IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { WAIT_MS, waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const LIMIT = { timeout: WAIT_MS };

/**
 * Starts a manager, and returns functions that start and stop workers and watch the service `db`.
 * `at(node, volume)` is the directory of a volume.
 */
async function startCluster(t: Test, workerArgs: string[] = []) {
  const cluster = await TestCluster.start(t, { managers: 1, workers: [], workerArgs });
  const folder = temporary(t);
  fs.chmodSync(folder, 0o755);
  const { client, local } = cluster;
  const at = (...names: string[]): string => join(folder, ...names);
  let seen = '';
  return {
    cluster,
    client,
    at,
    start: (node: string, ...args: string[]) =>
      local.startWorker(node, ['--volumes', at(node), ...args]).ready,
    stop: (node: string, signal: NodeJS.Signals) =>
      local.stopOne(local.workers.get(node) as Child, 120_000, signal),
    untilLog: (node: string, expected: string) =>
      waitFor(
        `the log on ${node} to be ${expected}`,
        () => {
          const path = at(node, 'db', 'data', 'log');
          seen = fs.existsSync(path) ? fs.readFileSync(path, 'utf8') : 'no log';
          return seen.trim().replaceAll('\n', ' ') === expected;
        },
        () => seen,
      ),
    untilBlocked: (reason: RegExp) =>
      waitFor(
        `db to wait for ${reason}`,
        async () => {
          seen = (await client.services.get('db')).blocked ?? '';
          return reason.test(seen);
        },
        () => seen,
      ),
  };
}

/** Takes a second to stop, so that a successor which does not wait would show in the log. */
const SERVER = `cd $QUORATE_VOLUME_DB; trap 'sleep 1; echo stop >> log; exit' TERM
echo start >> log; while :; do sleep 0.1 & wait; done`;
const DB: ServiceDefinition = {
  command: ['sh', '-c', SERVER],
  volumes: [{ name: 'db', target: '/data' }],
  update: { minHealthyTime: 0 },
};

t.test('a program keeps its data', { timeout: 0 }, async (t) => {
  const { cluster, client, at, start, stop, untilLog, untilBlocked } = await startCluster(t);
  await start('w1');
  await client.services.upsert('db', DB);
  await untilLog('w1', 'start');
  await start('w2');

  const run = (volume: string, script: string) =>
    cluster.cli('run', '--volume', volume, '--', 'sh', '-c', script);
  t.match(await run('db:ro', 'cat $QUORATE_VOLUME_DB/log'), { code: 0, stdout: 'start\n' });
  const skip = spawnSync('unshare', ['--mount', 'true']).status !== 0 && 'needs the right to mount';
  await t.test('a reader cannot write', { skip }, async (t) => {
    t.match(await run('db:ro', 'rm $QUORATE_VOLUME_DB/log'), { stderr: /Read-only file system/ });
  });

  // A volume in use cannot be deleted, and a drain does not move it.
  t.match(await cluster.cli('volumes', 'delete', 'db'), { stderr: /volumeConflict.*service db/ });
  t.match(await cluster.cli('nodes', 'drain', 'w1'), { stderr: /volume db stays on w1/ });
  await client.nodes.undrain('w1');

  // The tasks of a workflow share a second volume.
  const member = (script: string) => ({
    run: { type: 'exec' as const, argv: ['sh', '-c', `cd $QUORATE_VOLUME_MY_FILES; ${script}`] },
    volumes: [{ name: 'my-files', shared: true }],
  });
  await client.workflows.submit({
    id: 'flow',
    tasks: [
      { id: 'a', ...member('echo a > a') },
      { id: 'b', ...member('echo b > b') },
      { id: 'both', ...member('cat a b'), dependsOn: ['a', 'b'] },
    ],
  });
  t.equal(
    (await client.waitFor('flow:both', LIMIT)).result?.output,
    'a\nb\n',
    'members pass files',
  );

  await client.services.waitFor('db', LIMIT);
  await cluster.killWorker('w1');
  await start('w1');
  await untilLog('w1', 'start stop start');
  t.pass('the program of a killed worker ends before its successor starts');

  // The service waits for its data while the node is gone, and when it returns with an empty disk.
  await stop('w1', 'SIGINT');
  await untilBlocked(/^volume db is on node w1, which is gone/);

  fs.renameSync(at('w1'), at('old-disk'));
  await start('w1');
  await untilBlocked(/^volume db is missing on node w1/);
  t.strictSame(fs.readdirSync(at('w1')), ['.lock'], 'a new disk gets no empty volume');

  // A volume moves only to a node that has a complete copy.
  t.match(await cluster.cli('volumes', 'move', 'db', 'w2'), { stderr: /w2 has no copy/ });
  await stop('w2', 'SIGINT');
  t.equal(spawnSync('cp', ['-a', at('old-disk', 'db'), at('w2')]).status, 0);
  fs.truncateSync(at('w2', 'db', 'data', 'log'), 3);
  await start('w2');
  await t.rejects(client.volumes.move('db', 'w2'), { message: /is incomplete/ });

  // The move must notice the complete copy before the worker's next scan.
  spawnSync('cp', ['-a', at('old-disk', 'db'), at('w2')]);
  await client.volumes.move('db', 'w2');
  t.match(await cluster.cli('volumes', 'move', 'db', 'w2'), { code: 0, stdout: /node +w2/ });
  await untilLog('w2', 'start stop start stop start');

  // The volume outlives its service, until it is deleted itself.
  await client.services.delete('db');
  await waitFor('the removal', async () => (await client.services.list()).length === 0);
  t.match(await cluster.cli('volumes'), { stdout: /^db +w2 +ready +none$/m });
  t.match(await cluster.cli('volumes', 'delete', 'db'), {
    code: 0,
    stdout: /^db is (being )?deleted/,
  });
  await waitFor(
    'the data to go',
    () => fs.readdirSync(at('w2')).sort().join() === '.lock,my-files',
    () => fs.readdirSync(at('w2')).join(),
  );
});

t.test('an outdated copy needs a flag, on any node', { timeout: 0 }, async (t) => {
  const { cluster, client, at, start, stop } = await startCluster(t);
  const write = async (text: string) => {
    const argv = ['sh', '-c', `cd $QUORATE_VOLUME_DB; echo ${text} >> log; cat log`];
    const { id } = await client.submit({ run: { type: 'exec', argv }, volumes: [{ name: 'db' }] });
    return (await client.waitFor(id, LIMIT)).result?.output;
  };

  // w2 gets a copy, which the next write on w1 makes outdated.
  await start('w1');
  await write('old');
  fs.mkdirSync(at('w2'));
  spawnSync('cp', ['-a', at('w1', 'db'), at('w2')]);
  await start('w2');

  const { session } = await client.nodes.get('w1');
  await write('new');
  await t.rejects(client.volumes.move('db', 'w2'), {
    code: 'volumeConflict',
    message: /is outdated/,
  });
  t.match(await client.nodes.get('w1'), { session }, 'a writer costs no registration');
  t.match(await cluster.cli('nodes'), { stdout: /CPU +MEM-USED +DISK-FREE.*\nw1 .* \d+% +[1-9]/ });

  // The old copy overwrites the data on w1 itself.
  await stop('w1', 'SIGINT');
  spawnSync('cp', ['-a', at('w2', 'db'), at('w1')]);
  await start('w1');
  t.match(await client.volumes.get('db'), { state: 'outdated' }, 'a disk that was set back');
  t.match(await cluster.cli('volumes', 'move', 'db', 'w1', '--allow-outdated'), { code: 0 });
  t.equal(await write('again'), 'old\nagain\n');

  // This is how the guide undoes a restore. The move comes before the worker's next scan.
  spawnSync('cp', ['-a', at('w1', 'db'), at('earlier')]);
  fs.writeFileSync(at('earlier', 'id'), 'earlier');
  await write('unwanted');
  fs.renameSync(at('w1', 'db'), at('unwanted'));
  fs.renameSync(at('earlier'), at('w1', 'db'));
  await client.volumes.move('db', 'w1', { allowOutdated: true });
  t.equal(await write('swapped'), 'old\nagain\nswapped\n');

  // The command before a rollout cannot enter this volume.
  const beforeRollout = { command: ['sh', '-c', 'cd $QUORATE_VOLUME_DB'] };
  await client.services.upsert('db', { ...DB, beforeRollout });
  await t.rejects(client.services.waitFor('db', LIMIT), /beforeRollout failed/);
});

t.test('a node that returns sets replaced data aside', { timeout: 0 }, async (t) => {
  const { cluster, client, at, start, stop } = await startCluster(t);
  await start('w1');
  for (const name of ['db', 'junk'])
    await cluster.cli(
      'run',
      '--volume',
      name,
      '--',
      'sh',
      '-c',
      `seq 9999 > $QUORATE_VOLUME_${name.toUpperCase()}/rows`,
    );

  await stop('w1', 'SIGINT');
  t.match(await cluster.cli('volumes', 'delete', 'db', 'junk'), {
    stdout: /WILL BE ERASED when that node returns/,
  });

  // While w1 is away, a new volume takes the name `db`.
  await start('w2');
  await client.volumes.create('db', 'w2');
  await start('w1');
  await waitFor(
    'a measured copy',
    async () => (await client.volumes.listSetAside())[0]?.bytes != null,
  );

  const [copy, ...others] = await client.volumes.listSetAside();
  t.match([copy, others], [{ name: 'db', nodeId: 'w1' }, []]);
  t.match(fs.readFileSync(`${copy?.path}/data/rows`, 'utf8'), /9999\n$/);
  t.notOk(fs.existsSync(at('w1', 'junk')), 'a volume that nothing has replaced is erased');
  t.match(await cluster.cli('volumes'), { stdout: /db@\S+ +w1 +\d+ KiB/ });

  t.match(await cluster.cli('volumes', 'delete', `db@${copy?.id}`), { code: 0 });
  await waitFor(
    'the copy to be removed',
    () => fs.readdirSync(at('w1', '.set-aside')).length === 0,
  );
  t.match(await client.volumes.list(), [{ name: 'db', nodeId: 'w2' }], 'the volume itself stays');
});

t.test('a restored cluster waits for the data', { timeout: 0 }, async (t) => {
  // A stopping worker would else wait for a replacement, which no other node can run.
  const args = ['--drain-timeout', '0s'];
  const { cluster, client, at, start, stop, untilLog, untilBlocked } = await startCluster(t, args);
  const { local } = cluster;

  const succeed = async (...args: string[]) => {
    const { code, stderr } = await cluster.cli(...args);
    t.equal(code, 0, `quorate ${args[0]}`, { stderr });
  };
  const restore = async (backup: string) => {
    const { directory, name } = local.places[0] as LocalManager;
    await local.stopOne(local.managers.get(1) as Child);
    fs.rmSync(directory, { recursive: true });
    const target = ['--data-dir', directory, '--name', name];
    const key = ['--recovery-key-file', local.recoveryKeyFile];
    await succeed('restore', at(backup), '--take-over', ...target, ...key);
    await cluster.restart(1);
    await succeed('resume');
  };

  await start('w1');
  await succeed('backup', at('before'));
  await client.services.upsert('db', DB);
  await client.services.waitFor('db', { timeout: WAIT_MS });
  let log = 'start';
  await untilLog('w1', log);
  await succeed('backup', at('after'));

  // The backup `after` knows the volume, and `before` does not. With either backup, the service
  // waits on an empty disk, and starts when the data is put back.
  for (const [backup, reason] of [
    ['after', /^volume db is missing on node w1/],
    ['before', /^volume db is unknown, and autoCreateVolumes is off/],
  ] as const) {
    await stop('w1', 'SIGINT');
    fs.renameSync(at('w1'), at('old-disk'));
    await restore(backup);
    await start('w1');
    await client.services.upsert('db', DB);
    await untilBlocked(reason);
    t.strictSame(fs.readdirSync(at('w1')), ['.lock'], `${backup}: a new disk stays empty`);

    await stop('w1', 'SIGINT');
    fs.renameSync(at('old-disk', 'db'), at('w1', 'db'));
    fs.rmSync(at('old-disk'), { recursive: true });
    await start('w1');
    log += ' stop start';
    await untilLog('w1', log);
  }
});

t.test('a container', { skip: PrivateEngine.missing() ?? false, timeout: 0 }, async (t) => {
  const engine = await PrivateEngine.start();
  t.teardown(() => engine.close());
  const mountable = temporary(t);
  fs.writeFileSync(join(mountable, 'value'), '42');
  const { client, at, start, stop, untilLog } = await startCluster(t, [
    ...['--docker-host', engine.socket, '--allow-user', '0', '--allow-user', '1000:1001'],
    ...['--allow-mount', mountable],
  ]);
  await start('w1');
  await client.services.upsert('db', { ...DB, image: IMAGE, network: 'none', user: '1000:1001' });
  await untilLog('w1', 'start');

  const submit = async (script: string, { readOnly }: { readOnly: boolean }) => {
    const { id } = await client.submit({
      run: { type: 'container', image: IMAGE, network: 'none', command: ['sh', '-c', script] },
      volumes: [{ name: 'db', target: '/v', readOnly }],
      maxAttempts: 1,
    });
    return id;
  };
  const reader = await client.waitFor(
    await submit('cat /v/log; touch /v/x 2>/dev/null', { readOnly: true }),
    LIMIT,
  );
  t.match(reader.result, { output: 'start\n', exitCode: 1 }, 'a reader cannot write');

  // A second writer waits for the service, even after a new worker has adopted its container.
  const writer = await submit('echo task >> /v/log', { readOnly: false });
  await client.services.waitFor('db', LIMIT);
  await stop('w1', 'SIGTERM');
  await start('w1');
  t.match(await client.explain(writer), { summary: /Its volume has another writer/ });
  await client.services.delete('db');
  await untilLog('w1', 'start stop task');
  t.match(fs.statSync(at('w1', 'db', 'data')), { uid: 1000, gid: 1001 }, 'the first owner stays');
  await client.waitFor(writer, LIMIT);

  // The image now declares a VOLUME inside the volume, which must not hide the data.
  engine.docker('create', '--name', 'plain', IMAGE);
  engine.docker('commit', '--change', 'VOLUME /v/rows /v/rows/1/2/3', 'plain', IMAGE);
  await client.waitFor(await submit('echo kept > /v/rows/a', { readOnly: false }), LIMIT);
  t.equal(fs.readFileSync(at('w1', 'db', 'data', 'rows', 'a'), 'utf8'), 'kept\n');

  const read = async (script: string) => {
    const { result } = await client.waitFor(await submit(script, { readOnly: true }), LIMIT);
    return `${result?.output ?? ''}${result?.error ?? ''}`;
  };
  t.match(await read('cat /v/rows/a >&2; touch /v/rows/b'), /^kept\n.*Read-only file system/);

  // Another volume and a file can be mounted below that VOLUME too.
  const append = 'cat /v/rows/conf/c >> /v/rows/a; touch /v/rows/wal/w; echo shared >> /v/log';
  await client.services.upsert('shared', {
    image: IMAGE,
    network: 'none',
    command: ['sh', '-ec', `${append}; sleep 1000`],
    volumes: [
      { name: 'db', target: '/v', shared: true },
      { name: 'wal', target: '/v/rows/wal' },
    ],
    files: [{ target: '/v/rows/conf/c', content: 'more\n' }],
    beforeRollout: { command: ['cat', '/v/rows/a', '/v/rows/conf/c'] },
    update: { minHealthyTime: 0 },
  });
  await client.services.waitFor('shared', LIMIT);
  await untilLog('w1', 'start stop task shared');

  const rows = at('w1', 'db', 'data', 'rows');
  t.equal(fs.readFileSync(join(rows, 'a'), 'utf8'), 'kept\nmore\n', 'a shared writer keeps it');
  t.same(fs.readdirSync(at('w1', 'wal', 'data')), ['w']);
  const sources = engine.docker('inspect', '-f', '{{json .Mounts}}', engine.docker('ps', '-q'));
  t.notMatch(sources, /db\/data\//, 'no source is a path that a task can change');

  await client.services.delete('shared');
  await waitFor('the writer to end', () => engine.docker('ps', '-q') === '');

  // A job can have a mounted file inside a volume that it only reads, and still return a value.
  const volumes = [{ name: 'db', target: '/v', readOnly: true }];
  const mounts = [{ source: join(mountable, 'value'), target: '/v/rows/conf/c', readOnly: true }];
  const container = { image: IMAGE, network: 'none', mounts };
  const command = ['sh', '-c', 'cat /v/rows/conf/c > $QUORATE_VALUE_FILE'];
  const job = await client.submit({ run: { type: 'container', ...container, command }, volumes });
  t.match((await client.waitFor(job.id, LIMIT)).result, { value: 42 });

  // The same is true of a file inside a read-only mount, in a job without any volume.
  const config = join(mountable, 'config');
  fs.mkdirSync(config);
  fs.writeFileSync(join(config, 'c'), '0');
  const nested = [{ source: config, target: '/v/rows/conf', readOnly: true }, ...mounts];
  const plain = await client.submit({
    run: { type: 'container', ...container, mounts: nested, command },
  });
  t.match((await client.waitFor(plain.id, LIMIT)).result, { value: 42 });

  // The next worker must read the files of such an instance, in order to restart it in place.
  await client.services.upsert('reader', {
    ...container,
    command: ['sleep', '1000'],
    volumes,
    files: [{ target: '/outside', content: ' and more' }],
    update: { minHealthyTime: 0 },
  });
  await client.services.waitFor('reader', LIMIT);
  const findReader = () => engine.docker('ps', '-q');
  const adopted = findReader();
  await stop('w1', 'SIGTERM');
  await start('w1');
  t.equal(findReader(), adopted);
  engine.docker('kill', adopted);
  await waitFor('the restart', () => !['', adopted].includes(findReader()));
  t.equal(engine.docker('exec', findReader(), 'cat', '/v/rows/conf/c', '/outside'), '42 and more');
  await client.services.delete('reader');

  // The directory at the VOLUME is removed, and then replaced by a link to a path of the node.
  fs.renameSync(rows, `${rows}.old`);
  t.equal(await read('ls /v'), 'log\nrows.old\n', 'a reader needs no directory at the VOLUME');
  fs.symlinkSync(at('w1', 'wal', 'data'), rows);
  t.match(await read('cat /v/rows/w'), /No such file/, 'a link does not lead to the node');
});

t.test(
  'neither an image nor an adoption gives a container rights',
  { skip: PrivateEngine.missing() ?? false, timeout: 0 },
  async (t) => {
    const engine = await PrivateEngine.start();
    t.teardown(() => engine.close());
    const { client, start, stop, untilLog } = await startCluster(t, [
      '--docker-host',
      engine.socket,
    ]);

    // The image forges the label in which workers record what a container writes to.
    engine.docker('create', '--name', 'plain', IMAGE);
    engine.docker('commit', '--change', 'LABEL quorate.writes=other', 'plain', 'labelled');
    engine.docker('create', '--name', 'foreign', 'labelled');

    await start('w1');
    const container = { image: 'labelled', network: 'none' };
    await client.services.upsert('idle', {
      ...container,
      command: ['sleep', '1000'],
      update: { minHealthyTime: 0 },
    });
    await client.services.waitFor('idle', LIMIT);
    await client.services.upsert('db', { ...DB, ...container });
    await untilLog('w1', 'start');

    const { id } = await client.submit({
      run: { type: 'container', ...container, command: ['cat', '/proc/self/status'] },
    });
    const { result } = await client.waitFor(id, LIMIT);
    const capabilities = BigInt(`0x${/CapBnd:\s+(\w+)/.exec(result?.output ?? '')?.[1]}`);
    t.equal(capabilities & (1n << 27n), 0n, 'it lacks CAP_MKNOD');

    await client.services.waitFor('db', LIMIT);
    const listIds = () => engine.docker('ps', '--quiet').split('\n').filter(Boolean);
    await stop('w1', 'SIGTERM');
    const asRoot = listIds();
    t.equal(asRoot.length, 2);

    // The next worker does not allow root, so it must stop both containers instead of adopting
    // them.
    await start('w1', '--allow-user', '1000');
    t.same(
      listIds().filter((containerId) => asRoot.includes(containerId)),
      [],
      'no container of root is left',
    );
    await untilLog('w1', 'start stop');
  },
);
