/**
 * "Restored" must mean that the data is back. Valkey and an application with SQLite are restored in
 * good and bad ways, and the worker is killed in between. Both run as programs, and in containers.
 *
 * A restore checks itself: it starts a temporary instance of the service on the restored data, and
 * compares a new dump with the backup. With `--test`, it stops there and replaces nothing.
 */
import { execFileSync, spawnSync } from 'node:child_process';
import * as fs from 'node:fs';
import { dirname, join } from 'node:path';
import { startNetworkCluster } from '../../support/containers/network-cluster.ts';
import { type NetworkNode, rerunInOwnNetwork } from '../../support/containers/network-node.ts';
import { PrivateEngine } from '../../support/containers/private-engine.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';
import { addStore, skipWithoutTools } from './volume-setup.ts';

type Kind = 'program' | 'container';
type Shop = Awaited<ReturnType<typeof openShop>>;

const VALKEY = spawnSync('sh', ['-c', 'realpath "$(command -v valkey-server)"'], {
  encoding: 'utf8',
}).stdout.trim();
// Quorate fills in these placeholders when it starts a command.
const CACHE = `\${volumes.cache}`;
const PORT = `\${ports.cache}`;
const DB = `\${volumes.db}/sub/app.db`;
const sh = (script: string): string[] => ['sh', '-ec', script];
const run = (program: string, ...args: string[]): string =>
  execFileSync(program, args, { encoding: 'utf8' }).trim();

/** Builds the image from this machine's programs and their libraries, without a registry. */
function buildImage(t: Test, { engine }: NetworkNode): void {
  const tools = ['sh', 'sleep', 'cat', 'mkdir', 'sqlite3'].map((name) => `/bin/${name}`);
  const programs = [...tools, VALKEY, join(dirname(VALKEY), 'valkey-cli')].join(' ');
  const script = `mkdir etc; mkdir -m 1777 tmp; mkdir -m 700 data; chown 999:999 data
    echo shop:x:999:999::/tmp:/bin/sh > etc/passwd
    cp -L --parents ${programs} $(ldd ${programs} | grep -o '/[^ ]* ' | sort -u) .
    chmod 755 .
    tar -c . | docker import -c 'USER shop' -c 'ENV TMPDIR=/tmp PATH=/bin:${dirname(VALKEY)}' - shop:1`;
  execFileSync('sh', ['-ec', script], { cwd: temporary(t), env: engine.env });
}

/** At each start, the application creates its tables, records the start, and reports it over the network. */
async function openShop(t: Test, kind: Kind) {
  const folder = temporary(t);
  const at = (...names: string[]): string => join(folder, ...names);
  fs.chmodSync(folder, 0o755);
  fs.mkdirSync(at('config'));
  fs.mkdirSync(at('sockets'));
  fs.chmodSync(at('sockets'), 0o777);
  // A gate is a point at which the test can hold a script. This file names the closed gate, if any.
  const closeGate = (name: string): void => fs.writeFileSync(at('config/gate'), name);
  closeGate('');

  const { cluster, nodes, startWorker, apply } = await startNetworkCluster(t, 1, [
    ...['--allow', 'exec', '--allow', 'container', '--allow-user', '999', '--allow-mount', folder],
    ...['--volumes', at('volumes')],
  ]);
  const { client } = cluster;
  const [node] = nodes as [NetworkNode];
  if (kind === 'container') buildImage(t, node);
  const { restoreArgs, proxy } = await addStore(t, cluster, 'minio');

  /** Shell code that holds a temporary instance for as long as the gate `name` is closed. */
  const gate = (name: string): string =>
    `while [ "$QUORATE_TEMPORARY_INSTANCE$(cat ${at('config/gate')})" = 1${name} ]; do : > \${volumes.db}/waiting; sleep 0.2; done`;
  const mount = (name: string, readOnly: boolean) => ({
    source: at(name),
    target: at(name),
    readOnly,
  });
  const toService = (volume: string, script: string, mounts: ReturnType<typeof mount>[]) => ({
    command: sh(script),
    shutdownDelay: '0s',
    update: { minHealthyTime: '0s' },
    volumes: [{ name: volume, ...(kind === 'container' && { target: '/data' }) }],
    ...(kind === 'container' && { image: 'shop:1', ulimits: { nofile: 1000 }, mounts }),
  });

  // QUORATE_TEMPORARY_INSTANCE is 1 in a temporary instance. So a real start of the app inserts the
  // mark `x` and increments `mails`, and a temporary start uses `x1` and `mails1`.
  const cacheScript = `[ "$QUORATE_TEMPORARY_INSTANCE" ] || socket='--unixsocket ${at('sockets/live')}'
    exec valkey-server --port ${PORT} --dir ${CACHE} --protected-mode no --repl-diskless-sync-delay 0 $socket`;
  const appScript = `mkdir -p \${volumes.db}/sub
    sqlite3 -cmd '.timeout 9000' ${DB} "create table if not exists orders (text); create table if not exists starts (mark); insert into starts values ('x$QUORATE_TEMPORARY_INSTANCE')"
    valkey-cli -h ${node.address} incr mails$QUORATE_TEMPORARY_INSTANCE || true
    ${gate('start')}
    trap '${gate('stop')}; exit 143' TERM
    : > \${volumes.db}/started$QUORATE_EPOCH
    while :; do sleep 999 & wait; done`;
  const services = {
    cache: {
      ...toService('cache', cacheScript, [mount('sockets', false)]),
      ports: [{ name: 'cache', static: 6379 }],
    },
    app: {
      ...toService('db', appScript, [mount('config', true)]),
      dependsOn: ['cache'],
      healthCheck: { command: sh(`[ -e \${volumes.db}/started$QUORATE_EPOCH ]`) },
    },
  };

  const backups = {
    cache: {
      dump: sh(`valkey-cli -h 127.0.0.2 -p ${PORT} --rdb $TMPDIR/copy >&2; cat $TMPDIR/copy`),
      restore: { file: 'dump.rdb' },
    },
    db: {
      dump: sh(
        `${gate('dump')}; sqlite3 -cmd '.timeout 9000' ${DB} ".backup $TMPDIR/copy"; cat $TMPDIR/copy`,
      ),
      restore: { file: 'sub/app.db' },
    },
  };
  const toManifest = (changes: { cache?: object; db?: object } = {}) => ({
    name: 'shop',
    services,
    volumes: {
      cache: { backup: { ...backups.cache, ...changes.cache } },
      db: { backup: { ...backups.db, ...changes.db } },
    },
  });
  await apply(JSON.stringify(toManifest()));

  /** Waits until both services are healthy, and returns the ids of their instances. */
  const settle = () =>
    Promise.all(
      ['shop.cache', 'shop.app'].map((id) =>
        waitFor(
          id,
          async () =>
            (await client.services.get(id)).instances.find(({ state }) => state === 'healthy')?.id,
        ),
      ),
    );

  return {
    at,
    client,
    proxy,
    node,
    closeGate,
    settle,
    /** Changes the backup commands. Without an argument, it returns to the working commands. */
    declare: (changes?: Parameters<typeof toManifest>[0]) => client.apply(toManifest(changes)),
    valkey: (...args: string[]) => run('valkey-cli', '-h', node.address, ...args),
    sql: (text: string) =>
      run('sqlite3', '-cmd', '.timeout 9000', at('volumes/shop.db/data/sub/app.db'), text),
    /** The directories of unfinished restores. */
    listStaged: () =>
      fs.readdirSync(at('volumes')).filter((name) => /^\.(restore|tmp)-/.test(name)),
    async restore(name: string, backupId: string, ...flags: string[]) {
      const result = await cluster.cli(...restoreArgs(name, '--backup', backupId, ...flags));
      await settle();
      return result;
    },
    async killWorker(meanwhile: () => void) {
      await node.stopWorker('SIGKILL');
      meanwhile();
      await startWorker(node);
    },
  };
}

const FILL_CACHE = "for n = 1, 5000 do redis.call('set', 'key' .. n, n) end";

async function restoreCache(t: Test, shop: Shop): Promise<void> {
  const { valkey, declare, restore, client, at } = shop;
  valkey('eval', FILL_CACHE, '0');
  const { id } = await client.volumes.backup('shop.cache');
  valkey('set', 'newest', 'row');

  const instances = await shop.settle();
  t.match(await restore('shop.cache', id, '--test'), { code: 0, stdout: /has passed/ });

  // This restore command tries every way to reach the live service and its data.
  const attack = `valkey-cli -h ${shop.node.address} flushall; valkey-cli -h 127.0.0.2 flushall; valkey-cli -s ${at('sockets/live')} flushall
    echo > ${at('sockets/written')}; echo > ${at('volumes')}/shop.db/data/written; cat > ${CACHE}/dump.rdb`;
  await declare({ cache: { restore: ['sh', '-c', attack] } });
  t.match(await restore('shop.cache', id, '--test'), { code: 1, stderr: /a new dump has only/ });
  t.equal(valkey('get', 'newest'), 'row', 'a test reaches neither the port nor the socket file');
  t.same(
    ['sockets/written', 'volumes/shop.db/data/written'].filter((path) => fs.existsSync(at(path))),
    [],
  );
  t.same(
    [await shop.settle(), shop.listStaged()],
    [instances, []],
    'a test stops and leaves nothing',
  );

  // Writing the file beside a running server restores nothing, and the check notices that.
  await declare({ cache: { restore: sh(`cat > ${CACHE}/dump.rdb`) } });
  t.match(
    await restore('shop.cache', id),
    {
      code: 1,
      stderr: /a new dump has only .* restore: \{ file: NAME \} .* --skip-check shop\.cache\n$/,
    },
    'the server has overwritten the file',
  );
  t.equal(valkey('get', 'newest'), 'row');

  // The proper recipe brings back the 5000 keys, without the newer key.
  await declare();
  t.match(await restore('shop.cache', id), {
    code: 0,
    stderr: /instance of shop\.cache will be started/,
  });
  t.same(
    [valkey('eval', "return #redis.call('keys', 'key*')", '0'), valkey('get', 'newest')],
    ['5000', ''],
  );

  // After a change of the dump command, a smaller dump is still refused, and the error says why.
  valkey('set', 'newest', 'row');
  const smaller = { dump: sh('echo another format') };
  await declare({ cache: smaller });
  t.match(await restore('shop.cache', id, '--test'), {
    code: 1,
    stderr: /has not passed its check: .*dump command has changed/,
  });
  t.match(await restore('shop.cache', id), {
    code: 1,
    stderr: /dump command has changed.* --skip-check shop\.cache\n$/s,
  });
  t.equal(valkey('get', 'newest'), 'row', 'the volume was not replaced');

  // Valkey never reads this file, so the restore passes only without its check.
  await declare({ cache: { restore: { file: 'ignored.rdb' } } });
  t.match(await restore('shop.cache', id), { code: 1, stderr: /a new dump has only/ });
  t.match(await restore('shop.cache', id, '--skip-check', 'cache'), {
    code: 0,
    stderr: /Warning: .* is not checked/,
  });
  await declare();
}

/** Backs up 5000 orders, and then adds one. So 5000 rows mean restored data, and 5001 old data. */
async function backUpOrders({ sql, client }: Shop): Promise<string> {
  sql(
    'delete from starts; delete from orders; insert into orders select hex(randomblob(20)) from generate_series(1, 5000)',
  );
  const { id } = await client.volumes.backup('shop.db');
  sql("insert into orders values ('newest')");
  return id;
}

const COUNT = 'select count(*) from orders';

async function restoreSqlite(t: Test, shop: Shop): Promise<void> {
  const { sql, valkey, declare, restore, at } = shop;
  const id = await backUpOrders(shop);

  // The connection stays open while the file is written back, and then writes its own pages over it.
  const whileOpen = `cat > $TMPDIR/dump; sqlite3 ${DB} 'pragma journal_mode = wal; vacuum' ".system cat $TMPDIR/dump > ${DB}"`;
  await declare({ db: { restore: sh(whileOpen) } });
  t.match(await restore('shop.db', id), { code: 1, stderr: /has not passed its check/ });
  t.equal(sql(COUNT), '5001');

  await declare();
  valkey('del', 'mails', 'mails1');
  t.match(await restore('shop.db', id), { code: 0 });
  t.same([sql(COUNT), sql('select * from starts')], ['5000', 'x'], 'the check has left no trace');
  t.same(
    [valkey('get', 'mails'), valkey('get', 'mails1')],
    ['1', ''],
    'only the real instance had a network',
  );

  // This service cannot be checked without a network, but its restore worked before there was a check.
  const load = sh(`cat > $TMPDIR/dump; sqlite3 ${DB} ".restore $TMPDIR/dump"`);
  const dump = sh(`valkey-cli -h ${shop.node.address} ping >&2; cat ${DB}`);
  await declare({ db: { dump, restore: load } });
  t.match(await restore('shop.db', id), { code: 0, stderr: /repeating the check with a network/ });
  t.equal(sql(COUNT), '5000');
  await declare();
  t.same(fs.readdirSync(at('volumes/shop.db/data/sub')), ['app.db']);
}

/** A restore command that writes to the live volume's path must not reach the live data. */
async function nameOldPath(t: Test, shop: Shop): Promise<void> {
  const { sql, declare, restore, at, client } = shop;
  const id = await backUpOrders(shop);
  const old = at('volumes/shop.db/data/sub');
  const script = `mkdir -p ${old}; cat > ${old}/app.db`;

  const instances = await shop.settle();
  await declare({ db: { restore: sh(script) } });
  t.match(await restore('shop.db', id), {
    code: 1,
    stderr: /names the path .* Write \$\{volumes\.db\}/,
  });
  t.same(await shop.settle(), instances, 'nothing was stopped');

  fs.writeFileSync(at('config/load.sh'), script);
  await declare({ db: { restore: ['sh', at('config/load.sh')] } });
  t.match(await restore('shop.db', id), { code: 1 });
  t.equal(sql(COUNT), '5001', 'a path in a script does not lead to the old data');
  await declare();

  // A restore command that writes no file into the volume fails.
  const elsewhere = { dump: ['echo', 'rows'], restore: sh(`cat; mkdir \${volumes.db}/folder`) };
  await client.apply({
    name: 'idle',
    services: { app: { command: ['sleep', '999'], volumes: [{ name: 'db' }] } },
    volumes: { db: { backup: elsewhere } },
  });
  const backup = await waitFor(
    'a backup',
    async () => (await client.volumes.list()).find(({ name }) => name === 'idle.db')?.backup?.last,
  );
  t.match(await restore('idle.db', backup.id), { code: 1, stderr: /has stayed empty/ });
}

/** A test of a restore is refused if a mount has a pipe, which could lead to a live service. */
async function mountPipe(t: Test, shop: Shop): Promise<void> {
  const id = await backUpOrders(shop);
  run('mkfifo', shop.at('config/pipe'));
  t.match(await shop.restore('shop.db', id, '--test'), {
    code: 1,
    stderr: /was refused.* contains a socket/,
  });
  fs.rmSync(shop.at('config/pipe'));
}

async function killInEachPhase(t: Test, shop: Shop): Promise<void> {
  const { sql, at, proxy, listStaged } = shop;
  // Both return a function that sets up a hold. That function in turn returns a predicate, which
  // says whether the restore has reached the hold.
  const atGate = (name: string) => () => {
    shop.closeGate(name);
    return () =>
      listStaged().some((staged) => fs.existsSync(at('volumes', staged, 'data/waiting')));
  };
  const atDownload = (number: number) => () => {
    let seen = 0;
    proxy.decide = (request) =>
      /^GET .*X-Amz-Signature/.test(request) && ++seen === number ? 'hang' : 'pass';
    return () => seen >= number;
  };

  for (const [phase, hold, ...flags] of [
    ['the copy for the check', atDownload(2)],
    ['the start of the check', atGate('start')],
    ['the dump of the check', atGate('dump')],
    ['the stop of the check', atGate('stop')],
    ['the final copy', atDownload(3)],
    ['a test', atGate('dump'), '--test'],
  ] as const) {
    const id = await backUpOrders(shop);
    const isReached = hold();
    const restore = shop.restore('shop.db', id, ...flags);
    await waitFor(phase, isReached);
    await shop.killWorker(() => {
      t.equal(sql(COUNT), '5001', `the old data is in its place after a kill during ${phase}`);
      shop.closeGate('');
    });

    t.match(await restore, { code: 0 }, phase);
    t.equal(sql(COUNT), flags.length > 0 ? '5001' : '5000', phase);
    await waitFor('the new directories to be removed', () => listStaged().length === 0);
  }
}

const skip =
  PrivateEngine.missing() ??
  (VALKEY ? skipWithoutTools('minio') : 'valkey-server is not installed');
t.setTimeout(0);
// The file runs itself again in a private network, and only that second run has the tests.
if (skip || !(await rerunInOwnNetwork(import.meta.filename)))
  for (const kind of ['program', 'container'] as const) {
    t.test(`a ${kind} is restored only if its data is back`, { skip, timeout: 0 }, async (t) => {
      const shop = await openShop(t, kind);
      await restoreCache(t, shop);
      await restoreSqlite(t, shop);
      if (kind === 'program') await nameOldPath(t, shop);
      else await mountPipe(t, shop);

      const listContainers = () => shop.node.engine.docker('ps', '--all', '--format={{.Names}}');
      await waitFor(
        'the temporary containers of the restores to be removed',
        () => !/^quorate-\d+-\d+\./m.test(listContainers()),
        listContainers,
      );
    });
    t.test(
      `the worker is killed during the restore of a ${kind}`,
      { skip, timeout: 0 },
      async (t) => killInEachPhase(t, await openShop(t, kind)),
    );
  }
