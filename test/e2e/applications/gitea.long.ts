/** Two copies of a real Gitea with PostgreSQL, in containers on one agent, from the same file. */
import { execFile, execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, writeFileSync } from 'node:fs';
import { devNull } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { CLI } from '../../support/command.ts';
import { PrivateEngine } from '../../support/containers/private-engine.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const POSTGRES = '/usr/lib/postgresql/15/bin';
const GITEA = spawnSync('sh', ['-c', 'command -v gitea'], { encoding: 'utf8' }).stdout.trim();
const PORTS = { one: 3001, two: 3002 };

const APP_INI = `WORK_PATH = /data
RUN_USER = app
[database]
DB_TYPE = postgres
HOST = db:5432
NAME = postgres
USER = app
[server]
DISABLE_SSH = true
[security]
INSTALL_LOCK = true
INTERNAL_TOKEN = ${'t'.repeat(43)}
[oauth2]
ENABLED = false
JWT_SECRET = ${'A'.repeat(43)}
`;

const toFile = (name: string, port: number): string => `name: ${name}
singleNode: true
x-common: &common
  update: { minHealthyTime: 0s, maxFailures: 0 }
  shutdownDelay: 0s
  ulimits: { nofile: 1000 }
services:
  db:
    <<: *common
    image: postgres:15
    stopSignal: SIGINT
    volumes: [{ name: db, target: /data }]
    healthCheck: { tcp: true, port: 5432, interval: 1s }
  web:
    <<: *common
    image: gitea:1
    dependsOn: [db]
    ports: [{ name: http, static: ${port}, containerPort: 3000 }]
    volumes: [{ name: web, target: /data }]
    files: [{ target: /data/custom/conf/app.ini, source: ./app.ini }]
    healthCheck: { http: /api/healthz, interval: 1s, timeout: 30s }
`;

/** As in the official image, the entry point creates the database at the first start. */
const POSTGRES_ENTRYPOINT = `#!/bin/sh -e
if [ ! -d "$PGDATA" ]; then
  initdb --no-sync --encoding UTF8
  echo 'host all all all trust' >> "$PGDATA/pg_hba.conf"
fi
exec postgres -h '*' -k /tmp
`;

/** Builds both images from this machine's files, because the test reaches no registry. */
function buildImages(t: Test, engine: PrivateEngine): void {
  /**
   * Makes an image of `programs` and their libraries. The script `fill` adds more files, and
   * `changes` are Dockerfile instructions.
   */
  const build = (tag: string, programs: string[], fill: string, ...changes: string[]): void => {
    const script = `mkdir -p etc bin; mkdir -m 1777 tmp; chmod 755 .
      echo app:x:1000:1000::/data:/bin/sh > etc/passwd
      cp -L --parents $PROGRAMS $(ldd $PROGRAMS $GITEA | grep -o '/[^ ]* ' | sort -u) .
      ${fill}
      tar -c . | docker import "$@" - ${tag}`;
    const all = ['USER app', `ENV PATH=/bin:/usr/bin:${POSTGRES}`, ...changes];
    execFileSync('sh', ['-ec', script, 'sh', ...all.flatMap((change) => ['--change', change])], {
      cwd: temporary(t),
      env: { ...engine.env, PROGRAMS: programs.join(' '), GITEA, POSTGRES_ENTRYPOINT },
    });
  };

  build(
    'postgres:15',
    ['/bin/sh', ...['postgres', 'initdb', 'psql', 'pg_dump'].map((name) => join(POSTGRES, name))],
    `cp -r --parents /usr/share/postgresql /usr/share/zoneinfo /usr/lib/postgresql/15/lib/*.so .
     echo "$POSTGRES_ENTRYPOINT" > bin/entrypoint; chmod 755 bin/entrypoint`,
    'ENV PGDATA=/data/pg PGHOST=/tmp PGDATABASE=postgres',
    'ENTRYPOINT ["entrypoint"]',
  );

  // This image has no shell.
  build(
    'gitea:1',
    ['/usr/bin/git'],
    'cp $GITEA bin',
    'ENV GITEA_WORK_DIR=/data USER=app',
    'CMD ["gitea", "web"]',
  );
}

const skip =
  PrivateEngine.missing() ??
  (GITEA === ''
    ? 'gitea is not installed (conda-forge has it)'
    : !existsSync(POSTGRES) && 'postgresql is not installed');

t.test(
  'a user is made in one copy, and restored into the other',
  { skip, timeout: 0 },
  async (t) => {
    const folder = temporary(t);
    const data = join(folder, 'data');
    const engine = await PrivateEngine.start({ hasBridge: true, hasFirewall: true });
    t.teardown(() => engine.close());
    buildImages(t, engine);

    // With these arguments, nsenter runs a command in the engine's network.
    const enter = ['--target', String(engine.pid), '--net'];
    const flags = ['--data-dir', data, '--config', devNull, '--docker-host', engine.socket];
    const agent = spawn(
      'nsenter',
      [
        ...enter,
        process.execPath,
        CLI,
        'agent',
        ...flags,
        '--allow-service-exec',
        '--allow-ulimit',
        'nofile=1000',
        '--log-level',
        'error',
        '--json',
        '--with-parent',
      ],
      { stdio: ['pipe', 'pipe', 'inherit'] },
    );
    t.teardown(async () => void (agent.kill('SIGKILL') && (await once(agent, 'exit'))));

    let announced = '';
    agent.stdout.on('data', (chunk) => {
      announced += chunk;
    });
    await waitFor(
      'the agent',
      () => announced.includes('"ready"'),
      () => announced,
    );

    /** Runs a command line on the agent's machine. Rejects unless it succeeds. */
    const sh = async (line: string): Promise<string> => {
      const script = `exec < /dev/null; quorate() { ${process.execPath} ${CLI} "$@"; }; ${line}`;
      const options = { cwd: folder, env: { ...process.env, QUORATE_MANAGERS: data } };
      return (await promisify(execFile)('nsenter', [...enter, 'sh', '-ec', script], options))
        .stdout;
    };
    /** Returns the HTTP status of a request with Alice's password. */
    const logIn = (port: number): Promise<string> =>
      sh(
        `curl -s --noproxy '*' -o /dev/null -w '%{http_code}' -u alice:correct-horse http://127.0.0.1:${port}/api/v1/user`,
      );
    const logInToBoth = () => Promise.all(Object.values(PORTS).map(logIn));

    writeFileSync(join(folder, 'app.ini'), APP_INI);
    await Promise.all(
      Object.entries(PORTS).map(([name, port]) => {
        writeFileSync(join(folder, `${name}.yaml`), toFile(name, port));
        return sh(
          `quorate apply ${name}.yaml --timeout 3m || { for each in db web; do quorate services logs ${name}.$each >&2; done; false; }`,
        );
      }),
    );

    await sh(
      'quorate services exec one.web -- gitea admin user create --admin --username alice --password correct-horse --email alice@example.com',
    );
    t.same(await logInToBoth(), ['200', '401'], 'each copy has its own db:5432');

    await sh('quorate services exec one.db -- pg_dump --clean > dump.sql');
    await sh('quorate services scale two.web 0');
    await sh(
      'quorate services exec two.db -- psql --single-transaction -v ON_ERROR_STOP=1 < dump.sql',
    );
    await sh('quorate services scale two.web 1');
    t.same(await logInToBoth(), ['200', '200'], 'the dump has carried the user over');
    t.match(
      await sh('quorate audit --action exec'),
      /two\.db.*psql.*\n.*one\.db.*pg_dump.*\n.*one\.web.*gitea admin/,
    );
  },
);
