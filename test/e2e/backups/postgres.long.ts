/**
 * PostgreSQL loses its machine under a steady load of inserts, and is restored on another machine.
 * Then the first machine returns. The database runs once in a container, and once as a program.
 */
import { execFile, execFileSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { startNetworkCluster } from '../../support/containers/network-cluster.ts';
import { type NetworkNode, rerunInOwnNetwork } from '../../support/containers/network-node.ts';
import { PrivateEngine } from '../../support/containers/private-engine.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { containing } from '../../support/pattern.ts';
import { waitFor } from '../../support/wait.ts';
import { addStore, skipWithoutTools, waitForBackup } from './volume-setup.ts';

const POSTGRES = '/usr/lib/postgresql/15/bin';

/** As in the official image, a first server without TCP runs the init scripts, and is then stopped. */
const ENTRYPOINT = `#!/bin/sh -e
if [ ! -s "$PGDATA/PG_VERSION" ]; then
  initdb --no-sync -U shop --encoding UTF8
  echo 'host all all all trust' >> "$PGDATA/pg_hba.conf"
  pg_ctl -w -o "-h '' -k /tmp" start
  sleep 3
  psql -U shop -d postgres -c 'create database shop'
  pg_ctl -w -m fast stop
fi
exec postgres -h '*' -k /tmp
`;

/** Builds the image from this machine's PostgreSQL and its libraries, without a registry. */
function buildImage(t: Test, { engine }: NetworkNode): void {
  const names = ['postgres', 'initdb', 'psql', 'pg_ctl', 'pg_dump', 'pg_restore', 'pg_isready'];
  const programs = ['/bin/sh', '/bin/sleep', ...names.map((name) => join(POSTGRES, name))].join(
    ' ',
  );
  const script = `mkdir -p etc bin; mkdir -m 1777 tmp; chmod 755 .
    echo postgres:x:999:999::/tmp:/bin/sh > etc/passwd
    cp -L --parents ${programs} $(ldd ${programs} | grep -o '/[^ ]* ' | sort -u) .
    cp -r --parents /usr/share/postgresql/15 /usr/share/zoneinfo/UTC /usr/share/zoneinfo/Etc /usr/lib/postgresql/15/lib/plpgsql.so /usr/lib/postgresql/15/lib/dict_snowball.so .
    echo "$ENTRYPOINT" > bin/entrypoint; chmod 755 bin/entrypoint
    tar -c . | docker import "$@" - postgres:15`;
  const changes = [
    'USER postgres',
    `ENV PATH=/bin:${POSTGRES} PGDATA=/data/pg PGHOST=/tmp`,
    'ENTRYPOINT ["entrypoint"]',
    'EXPOSE 5432',
  ];
  execFileSync('sh', ['-ec', script, 'sh', ...changes.flatMap((change) => ['--change', change])], {
    cwd: temporary(t),
    env: { ...engine.env, ENTRYPOINT },
  });
}

const FILES = {
  container: `name: shop
services:
  db:
    image: postgres:15
    stopSignal: SIGINT
    shutdownDelay: 0s
    ulimits: { nofile: 1000 }
    ports: [{ name: sql, static: 5432 }]
    volumes: [{ name: db, target: /data }]
    healthCheck: { run: [pg_isready, -U, shop] }
    update: { minHealthyTime: 0s }
volumes:
  db:
    backup:
      dump: [pg_dump, -U, shop, -Fc, shop]
      restore: [pg_restore, -U, shop, -d, shop, --exit-on-error]
`,
  program: `name: shop
services:
  db:
    run: [sh, '\${files.dir}/start-db.sh']
    files: [{ target: /start-db.sh, source: ${join(packageRoot(), 'examples/bookshop/start-db.sh')} }]
    stopSignal: SIGINT
    shutdownDelay: 0s
    ports: [{ name: sql, static: 5432 }]
    volumes: [{ name: db }]
    env: { PGDATABASE: postgres, PGUSER: shop, PGPASSWORD: secret, PGHOST: 127.0.0.2 }
    healthCheck: { run: [pg_isready, -p, '\${ports.sql}'] }
    update: { minHealthyTime: 0s }
volumes:
  db:
    backup:
      dump: [pg_dump, -p, '\${ports.sql}', -Fc]
      restore: [pg_restore, -p, '\${ports.sql}', -d, postgres, --exit-on-error]
`,
};

/** This restore fails at the first row of the table `filler`, which is the MD5 of 1. */
const REJECTING_RESTORE = `restore: [sh, -c, "psql -U shop -c 'create table filler (md5 text check (false))' && pg_restore -U shop -d shop -a -t filler --exit-on-error"]`;
const FIRST_ROW = 'c4ca4238a0b923820dcc509a6f75849b';

/**
 * Contents that can be dumped, but not restored. Each has the SQL that creates it, the SQL that
 * drops it, and the error of its restore.
 */
const HANDMADE_ROLE = [
  'create role clerk; grant select on orders to clerk',
  'drop owned by clerk',
  /role "clerk" does not exist/,
] as const;
const EARTH_INDEX = [
  'create extension earthdistance cascade; create table places as select 1.0::float8 x; create index on places using gist (ll_to_earth(x, x))',
  'drop table places',
  /type "earth" does not exist/,
] as const;

async function loseMachine(t: Test, kind: keyof typeof FILES): Promise<void> {
  const volumes = temporary(t);
  execFileSync('chmod', ['755', volumes]);
  const allowed =
    kind === 'container' ? ['--allow', 'container', '--allow-user', '999'] : ['--allow', 'exec'];
  const { cluster, nodes, startWorker, apply } = await startNetworkCluster(t, 2, (node) => [
    ...allowed,
    '--volumes',
    join(volumes, node.name),
  ]);
  const { client } = cluster;
  const [first, second] = nodes as [NetworkNode, NetworkNode];

  if (kind === 'container') for (const node of nodes) buildImage(t, node);
  const { restoreArgs } = await addStore(t, cluster, 'minio');
  await client.volumes.create('shop.db', first.name);
  await apply(FILES[kind]);

  /**
   * Resolves with the lines of the result, or with null if the query fails. A select from a missing
   * table gives no lines, so that an empty database does not pass for an unreachable one.
   */
  const query = ({ address }: NetworkNode, sql: string): Promise<string[] | null> =>
    promisify(execFile)(
      join(POSTGRES, 'psql'),
      ['-h', address, '-U', 'shop', '-d', kind === 'container' ? 'shop' : 'postgres', '-Atc', sql],
      {
        env: { PGPASSWORD: 'secret', PGCONNECT_TIMEOUT: '2' },
        timeout: 20_000,
      },
    ).then(
      ({ stdout }) => stdout.trim().split('\n'),
      (error: Error) =>
        /does not exist/.test(error.message) && sql.startsWith('select') ? [] : null,
    );

  const schema =
    'create table orders (id int primary key); create table filler as select md5(n::text) from generate_series(1, 500000) n';
  await waitFor('the database', () => query(first, schema));
  await waitFor(
    'the first backup',
    async () => (await client.volumes.get('shop.db')).backup?.state !== 'waiting',
  );

  // The error of a failed restore quotes a row, which only the node's private log may show.
  if (kind === 'container') {
    await client.volumes.backup('shop.db');
    await apply(FILES[kind].replace(/restore: .*/, REJECTING_RESTORE));
    const { stderr } = await cluster.cli(...restoreArgs('shop.db'));
    const [, path = '', id = ''] = /only in (\S+) on node .* quorate logs (\S+)/.exec(stderr) ?? [];
    const log = readFileSync(path, 'utf8');
    t.match(log, /pg_restore: error.*Failing row/s, "the private log has the command's error");
    t.match(log, /STATEMENT: +COPY/, "and the server's log");
    t.match(log, containing(FIRST_ROW));
    const shown = [stderr, await cluster.cli('logs', id), await client.getTask(id)];
    t.notMatch(JSON.stringify(shown), containing(FIRST_ROW), 'the task shows no row');
    await apply(FILES[kind]);
    await waitFor('the old database', () => query(first, 'select 1'));
  }

  // `--test` rehearses a restore. It must pass now, and fail for contents that cannot be restored.
  const rehearse = async () => {
    await client.volumes.backup('shop.db');
    return cluster.cli(...restoreArgs('shop.db', '--test'));
  };
  t.match(await rehearse(), { code: 0 });

  // The small image of this test has no extensions.
  const unrestorable = kind === 'program' ? [HANDMADE_ROLE, EARTH_INDEX] : [HANDMADE_ROLE];
  for (const [create, drop, complaint] of unrestorable) {
    t.ok(await query(first, create));
    const { code, stderr } = await rehearse();
    t.equal(code, 1);
    t.match(readFileSync(/only in (\S+) on node/.exec(stderr)?.[1] ?? '', 'utf8'), complaint);
    t.ok(await query(first, drop));
  }

  // A backup is made while orders are inserted.
  const acknowledged: string[] = [];
  let isLoading = true;
  const load = (async () => {
    for (let id = 1; isLoading; id++)
      if (await query(first, `insert into orders values (${id})`)) acknowledged.push(`${id}`);
  })();
  t.teardown(() => {
    isLoading = false;
  });
  await waitFor('some orders', () => acknowledged.length >= 20);

  const beforeDump = [...acknowledged];
  t.match(await cluster.cli('volumes', 'backup', 'shop.db'), { code: 0 });
  const afterDump = acknowledged.length;
  await waitFor('orders that no backup has', () => acknowledged.length >= afterDump + 5);

  // The first machine goes down, and its worker stays away. The second machine takes the volume.
  await first.reboot();
  isLoading = false;
  await load;
  await waitFor(
    'the loss of the node',
    async () => (await client.volumes.get('shop.db')).state === 'unavailable',
  );

  const restore = cluster.cli(...restoreArgs('shop.db', '--node', second.name));
  let failure: string | null = null;
  void restore.then(({ code, stderr }) => {
    if (code !== 0) failure = stderr;
  });

  // The very first answer on the usual port must already have all the data. The count of `filler`
  // is negated, so that it differs from every order's id.
  const rows = await waitFor(
    'the restored database',
    () => {
      if (failure !== null) throw new Error(failure);
      return query(second, 'select id from orders union all select -count(*) from filler');
    },
    undefined,
    240_000,
  );
  t.match(await restore, { code: 0 });

  t.same(
    [...beforeDump, '-500000'].filter((id) => !rows.includes(id)),
    [],
    'every order from before the dump is there',
  );
  t.notOk(rows.includes(acknowledged.at(-1) ?? ''), 'the last order is only on the lost machine');
  await waitForBackup(cluster, 'shop.db');

  // The first machine returns, and sets its old data aside.
  await startWorker(first);
  const copy = await waitFor('the old data to be listed', async () =>
    (await client.volumes.listSetAside()).find(({ bytes }) => bytes !== null),
  );
  t.equal(
    readFileSync(
      join(copy.path, 'data', kind === 'container' ? 'pg' : 'data', 'PG_VERSION'),
      'utf8',
    ),
    '15\n',
  );
  t.equal(await query(first, 'select 1'), null, 'the old copy is not served');
  t.match(await client.volumes.get('shop.db'), { nodeId: second.name, state: 'ready' });
}

const skip =
  PrivateEngine.missing() ??
  (existsSync(POSTGRES) ? skipWithoutTools('minio') : 'postgresql is not installed');
t.setTimeout(0);
// The file runs itself again in a private network, and only that second run has the tests.
if (skip || !(await rerunInOwnNetwork(import.meta.filename)))
  for (const kind of ['container', 'program'] as const)
    t.test(`PostgreSQL as a ${kind}`, { skip, timeout: 0 }, (t) => loseMachine(t, kind));
