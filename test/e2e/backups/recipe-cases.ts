/** Databases with the contents that simpler recipes have lost, for recipes.long.ts. */

export interface RecipeCase {
  /** The heading of the recipe in the page. */
  readonly heading: string;
  readonly title?: string;
  readonly tool: string;
  /** A change of the recipe that the page allows. */
  readonly edit?: (recipe: string) => string;
  /** The fields of the service that take the place of its image. */
  readonly program?: { readonly run?: string[]; readonly ports?: string[]; readonly env?: object };
  /** A shell command that reads statements from its standard input. */
  readonly client: string;
  readonly fill: string;
  /** Runs after the backup. It deletes data and, if there is a password, sets `second-password`. */
  readonly damage: string;
  readonly read: string;
  readonly expected: string;
}

/** As an init script might, this creates a role, and a partitioned table with a primary key. */
const START_POSTGRES = `export PGDATA=$QUORATE_VOLUME_DATA/pg
if [ ! -e $PGDATA ]; then
  echo $POSTGRES_PASSWORD | initdb --no-sync -U $POSTGRES_USER --pwfile /dev/stdin --auth-host scram-sha-256 --auth-local trust
  [ $POSTGRES_USER = postgres ] || echo "create database $POSTGRES_USER" | postgres --single -F postgres
  postgres --single -F $POSTGRES_USER <<END
create role from_init
create table orders (id int primary key) partition by range (id)
create table other_orders partition of orders default
END
fi
exec postgres -F -k $PGHOST`;

const POSTGRES: RecipeCase = {
  heading: 'PostgreSQL',
  tool: 'postgres',
  program: {
    run: ['sh', '-ec', START_POSTGRES],
    ports: ['sql'],
    env: { PGPORT: `\${ports.sql}`, PGHOST: `\${volumes.data}` },
  },
  client:
    'PGPASSWORD=$POSTGRES_PASSWORD psql -h 127.0.0.1 -U $POSTGRES_USER -At -v ON_ERROR_STOP=1',
  fill: `insert into orders select generate_series(1, 5000);
    grant select on orders to from_init;
    alter database :DBNAME set search_path = shop, public;
    alter database :DBNAME set timezone = 'Asia/Tokyo';`,
  damage: "truncate orders; alter role current_user password 'second-password';",
  read: 'select count(*) from orders; show search_path; show timezone;',
  expected: '5000\nshop, public\nAsia/Tokyo',
};

const POSTGRES_WITH_ROLES: RecipeCase = {
  ...POSTGRES,
  heading: 'PostgreSQL with roles',
  fill: `${POSTGRES.fill}
    create role by_hand; grant select on orders to by_hand;
    create extension earthdistance cascade;
    create table places as select 52.5::float8 as latitude, 13.4::float8 as longitude;
    create index nearby on places using gist (ll_to_earth(latitude, longitude));`,
  read: `${POSTGRES.read} select has_table_privilege('by_hand', 'orders', 'select'), 'nearby'::regclass;`,
  expected: `${POSTGRES.expected}\nt|nearby`,
};

const START_MARIADB = `flags="--no-defaults --datadir=$QUORATE_VOLUME_DATA/db --innodb-log-file-size=8M"
if [ ! -e $QUORATE_VOLUME_DATA/db ]; then
  mariadb-install-db $flags --skip-test-db --auth-root-authentication-method=normal
  mariadbd $flags --bootstrap <<END
flush privileges;
alter user root@localhost identified by '$MARIADB_ROOT_PASSWORD';
create database $MARIADB_DATABASE;
END
fi
exec mariadbd $flags --bind-address=127.0.0.1 --port=$MYSQL_TCP_PORT --socket=$QUORATE_VOLUME_DATA/socket`;

const MARIADB: RecipeCase = {
  heading: 'MariaDB',
  tool: 'mariadbd',
  program: {
    run: ['sh', '-ec', START_MARIADB],
    ports: ['sql'],
    env: { MYSQL_TCP_PORT: `\${ports.sql}` },
  },
  client: 'MYSQL_PWD=$MARIADB_ROOT_PASSWORD mariadb -h 127.0.0.1 -u root -N site',
  fill: `create table orders as select seq, x'00ff27' as bytes from seq_1_to_5000;
    create function twice(n int) returns int deterministic return 2 * n;
    create event nightly on schedule every 1 day do select 1;`,
  damage: "truncate orders; set password = password('second-password');",
  read: 'select twice(count(*)), hex(max(bytes)) from orders; select name from mysql.event;',
  expected: '10000\t00FF27\nnightly',
};

/** The application creates its table at its start, and keeps the database open, so rows stay in the WAL. */
const START_APPLICATION = `{
  echo 'pragma journal_mode = wal; create table if not exists notes (text);'
  sleep 9999
} | sqlite3 $QUORATE_VOLUME_DATA/site.db`;

const SQLITE: RecipeCase = {
  heading: 'SQLite',
  tool: 'sqlite3',
  program: { run: ['sh', '-ec', START_APPLICATION] },
  client: 'sqlite3 -bail -cmd ".timeout 10000" $QUORATE_VOLUME_DATA/site.db',
  fill: 'insert into notes select value from generate_series(1, 5000); pragma user_version = 7;',
  damage: 'delete from notes;',
  read: 'select count(*) from notes; pragma user_version; pragma integrity_check;',
  expected: '5000\n7\nok',
};

/** Makes the change that the page describes for a server with an append-only file. */
const withAppendOnlyFile = (recipe: string): string =>
  recipe.replace('--dir,', "--appendonly, 'yes', --dir,").replace('dump.rdb', 'appendonly.aof');

const listKeyValueCases = (title: string, adapt = (recipe: string) => recipe): RecipeCase[] =>
  ['valkey', 'redis'].map((server) => ({
    heading: 'Valkey or Redis',
    title: `${title}, on ${server}`,
    tool: `${server}-server`,
    edit: (recipe) =>
      adapt(recipe)
        .replace('valkey-server,', `${server}-server, --bind, 127.0.0.1, --port, '\${ports.kv}',`)
        .replace('valkey-cli,', `${server}-cli, -p, '\${ports.kv}',`)
        .replace('valkey-cli --rdb', `${server}-cli -p \${ports.kv} --rdb`),
    program: { ports: ['kv'] },
    client: `${server}-cli -e -p $QUORATE_PORT_KV`,
    fill: `eval "for i = 1, 5000 do redis.call('set', 'key' .. i, i) end" 0`,
    damage: 'flushall',
    read: 'dbsize\nget key4711',
    expected: '5000\n4711',
  }));

export const RECIPE_CASES: readonly RecipeCase[] = [
  POSTGRES,
  {
    ...POSTGRES,
    title: 'PostgreSQL, with a database that is itself named postgres',
    edit: (recipe) => recipe.replaceAll('site', 'postgres'),
  },
  POSTGRES_WITH_ROLES,
  MARIADB,
  SQLITE,
  ...listKeyValueCases('Valkey or Redis'),
  ...listKeyValueCases('Valkey or Redis with an append-only file', withAppendOnlyFile),
];
