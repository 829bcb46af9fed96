/** Checks the files, owner and mode that a volume gets, and compares them with plain Docker. */
import { execSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { ENGINE, IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import { writeApiCertificate } from '../../support/e2e/https.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { WAIT_MS, waitFor } from '../../support/wait.ts';

t.setTimeout(0);

/** A container that mounts the volume at `target`, or a script that root runs in its directory. */
type Step = string | { target: string; user?: string; readOnly?: true; shared?: true };
/**
 * Mount points. In the image, /full has a file and belongs to 70:71, /empty belongs to 80:81,
 * /roots belongs to root, and /none does not exist.
 */
const [FULL, EMPTY, ROOTS, NONE] = [
  { target: '/full' },
  { target: '/empty' },
  { target: '/roots' },
  { target: '/none' },
];
/**
 * The listing of a volume that was filled from /full. Each entry has a path, an owner and a mode.
 */
const FILLED = '. 70:71 750, ./page 70:71 644';
const COPY_IN = 'touch rows; chown -R 999:999 .; chmod 700 .';
/** In these cases, Quorate and plain Docker must leave the same listing. */
const LIKE_DOCKER: [name: string, steps: Step[], expectedListing: string][] = [
  ['data that was copied in', [COPY_IN, FULL], '. 999:999 700, ./rows 999:999 644'],
  [
    'nginx before PHP',
    [
      { ...NONE, shared: true },
      { ...FULL, shared: true },
    ],
    FILLED,
  ],
  ['an image without the directory', [EMPTY, { ...NONE, user: '1000' }], '. 80:81 2775'],
  ['a volume that was emptied', [FULL, 'rm page', FULL], FILLED],
];
/** These cases are tried only with Quorate. */
const UNLIKE_DOCKER: typeof LIKE_DOCKER = [
  ['a reader', ['chown 5:5 .', { ...FULL, readOnly: true }], '. 5:5 755'],
  [
    'a user, and then root beside it',
    [
      { ...ROOTS, user: '1000', shared: true },
      { ...ROOTS, shared: true },
    ],
    '. 1000:1000 755',
  ],
  ['a user after root', [ROOTS, { ...NONE, user: '1000' }], '. 1000:1000 755'],
  [
    'an interrupted copy',
    // A worker leaves this marker while it copies. The suffix is the hash of the empty path.
    ['touch page ../.quorate-filling-e3b0c442', { ...NONE, shared: true }, FULL],
    FILLED,
  ],
];

const shell = (cwd: string, script: string): string =>
  `${execSync(`umask 022; ${script}`, { cwd })}`.trim();
const describe = (path: string): string =>
  shell(path, "find . -printf '%p %U:%G %m\\n' | sort").replaceAll('\n', ', ');

/**
 * Starts a worker as the user `uid`, and returns its folder of volumes. That user may not be able
 * to reach Node.js and the package, so both are mounted into its home.
 */
function startWorker(t: Test, uid: number, args: string[]): string {
  const home = temporary(t);
  const script = `mkdir package; touch node; chown ${uid} .; mount --rbind "$1" package; mount --bind "$2" node
    shift 2; exec setpriv --reuid ${uid} --regid ${uid} --clear-groups ./node package/dist/bin/quorate.js "$@"`;
  const own = [
    'worker',
    '--node',
    `w${uid}`,
    '--data-dir',
    'data',
    '--volumes',
    'volumes',
    '--with-parent',
    '--log-level',
    'error',
  ];
  const worker = spawn(
    'unshare',
    ['--mount', 'sh', '-ec', script, 'sh', packageRoot(), process.execPath, ...own, ...args],
    {
      cwd: home,
      env: { PATH: process.env['PATH'], HOME: home },
      stdio: ['pipe', 'ignore', 'inherit'],
    },
  );
  t.teardown(async () => void (worker.kill('SIGINT') && (await once(worker, 'exit'))));
  return join(home, 'volumes');
}

const POSTGRES = '/usr/lib/postgresql/15/bin';
const NO_POSTGRES =
  !existsSync(POSTGRES) && "NOT CHECKED: Debian's package postgresql-15 is not installed";
/**
 * A killed PostgreSQL leaves its process id in two lock files. In the next container, the first health
 * check can get that same id. PostgreSQL would then take the check for another server, and exit. The
 * script can safely remove both files, because only one container at a time writes to the volume.
 */
const DATABASE = `[ -d /data/pg ] || initdb -N -A trust -U shop -D /data/pg
rm -f /data/pg/postmaster.pid /data/.s.PGSQL.5432.lock
exec postgres -D /data/pg -h 127.0.0.1 -k /data -F -c ssl=on -c ssl_cert_file=/cert -c ssl_key_file=$KEY`;

/** A real PostgreSQL refuses a key that others can read, and accepts one that has a mode and an owner. */
function checkFiles(t: Test, cluster: TestCluster, engine: PrivateEngine, uid: number) {
  return t.test('the mode and owner of files', { skip: NO_POSTGRES, timeout: 0 }, async (t) => {
    const folder = temporary(t);
    writeApiCertificate(folder);
    const id = `db${uid}`;
    const mounts = ['/usr', '/lib', '/lib64']
      .filter((path) => existsSync(path))
      .map((path) => ({ source: path, target: path, readOnly: true }));

    const apply = (target: string, permissions: string) => {
      const file = `services:
  ${id}:
    image: ${IMAGE}
    user: worker
    network: none
    mounts: ${JSON.stringify(mounts)}
    volumes: [{ name: ${id}, target: /data }]
    command: ${JSON.stringify(['sh', '-ec', DATABASE])}
    env: { PATH: '${POSTGRES}:/usr/bin:/bin', KEY: ${target} }
    healthCheck: { command: [psql, 'postgres://shop@127.0.0.1/postgres?sslmode=require', -c, ''], timeout: 1m }
    update: { minHealthyTime: 0s, maxFailures: 0, healthyDeadline: 3m }
    stopSignal: SIGINT
    files:
      - { target: /cert, source: api.pem }
      - { target: /data/script, content: '', mode: 755, owner: '7:8' }
      - { target: ${target}, source: api.key, ${permissions} }`;
      writeFileSync(join(folder, 'file.yaml'), file);
      return cluster.cli('apply', join(folder, 'file.yaml'));
    };

    const findContainer = () => engine.docker('ps', '--quiet', '--filter', 'label=quorate.task');
    const stat = (...paths: string[]) =>
      engine.docker('exec', findContainer(), 'stat', '-c', '%a %u:%g', ...paths).split('\n');

    if (uid === 0)
      t.match(await apply('/run/secrets/tls.key', ''), {
        code: 1,
        stderr: /group or world access/,
      });
    for (const target of ['/run/secrets/tls.key', '/data/keys/tls.key']) {
      const { code, stderr } = await apply(target, 'mode: 0600, owner: worker');
      t.equal(code, 0, stderr);
      t.same(stat(target, '/data/script'), ['600 1000:1000', '755 7:8']);
    }

    const getService = () => cluster.client.services.get(id);
    const before = await getService();
    engine.docker('kill', findContainer());
    let service = before;
    await waitFor(
      'a healthy instance after the crash',
      async () => {
        service = await getService();
        return service.failureCount > before.failureCount && service.counts.healthy === 1;
      },
      () => JSON.stringify(service.failures),
    );
    t.equal(service.failureCount, before.failureCount + 1, 'the first restart accepts the key');
    t.same(stat('/data/keys/tls.key'), ['600 1000:1000']);

    const serving = findContainer();
    t.match(await apply('/key', 'owner: wroker'), { code: 1, stderr: /has no user wroker/ });
    t.equal(findContainer(), serving, 'a misspelt owner does not stop the old instance');

    await cluster.client.services.delete(id);
    await waitFor(`the end of ${id}`, async () =>
      (await cluster.client.services.list()).every((other) => other.id !== id),
    );
  });
}

/**
 * A deleted volume disappears, even if its files belong to a container's user. Data that cannot be
 * removed raises an alert. The caller has created the volumes `new<uid>` and `v<uid>-0`.
 */
async function checkDeletion(
  t: Test,
  cluster: TestCluster,
  engine: PrivateEngine,
  folder: string,
  uid: number,
): Promise<void> {
  const listLeft = (name: string) => readdirSync(folder).filter((entry) => entry.includes(name));
  const listAlerts = async () =>
    (await cluster.client.cluster.getAlerts()).filter(({ code }) => code === 'volumeDataLeft');

  const name = `new${uid}`;
  shell(join(folder, name, 'data'), 'mkdir -m 700 own; touch own/rows; chown -R 1000 own');
  const { code, stdout } = await cluster.cli('volumes', 'delete', name);
  t.equal(code, 0, stdout);
  // On a slow machine, the command says that the worker has not finished.
  if (stdout.includes('is being deleted')) await waitFor(name, () => listLeft(name).length === 0);
  t.same(listLeft(name), []);
  t.notMatch(engine.docker('images') + engine.docker('ps', '--all'), /remover/);
  if (uid === 0) return;

  // A worker without root lets the engine remove only `data`, so root's files beside it remain.
  const stuck = `v${uid}-0`;
  shell(join(folder, stuck), 'mkdir -m 700 other; touch other/file');
  const failed = await cluster.cli('volumes', 'delete', stuck);
  const where = new RegExp(`remain in \\S+/volumes/\\.tmp-${stuck}-\\S+ on node w${uid}`);
  if (!failed.stdout.includes('is being deleted')) t.match(failed, { code: 1, stdout: where });
  t.match(await waitFor('the alert', async () => (await listAlerts())[0]), { text: where });
  shell(folder, `rm -r .tmp-${stuck}-*`);
  await waitFor('the alert to end', async () => (await listAlerts()).length === 0);
}

t.test('volumes', { skip: PrivateEngine.missing() ?? false, timeout: 0 }, async (t) => {
  const engine = await PrivateEngine.start();
  t.teardown(() => engine.close());
  // Let the group 1234 use the engine, and add the mount points to the image.
  shell(
    engine.folder,
    `chgrp 1234 . socket; chmod 750 .; chmod 660 socket; cd image; mkdir full empty roots; touch full/page
    chown -R 70:71 full; chmod 750 full; chown 80:81 empty; chmod 2775 empty; rm -r tmp`,
  );
  engine.addImage();

  const plainText = "a worker without root cannot read the cluster's tokens";
  const cluster = await TestCluster.start(t, {
    managers: 1,
    workers: [],
    plainText,
    managerArgs: ['--insecure'],
  });
  const { client, local } = cluster;

  for (const [name, steps, expected] of ENGINE === 'docker' ? LIKE_DOCKER : []) {
    const volume = engine.docker('volume', 'create');
    const path = engine.docker('volume', 'inspect', '-f', '{{.Mountpoint}}', volume);
    for (const step of steps)
      if (typeof step === 'string') shell(path, step);
      else
        engine.docker(
          'run',
          '--network=none',
          `--user=${step.user ?? ''}`,
          `--volume=${volume}:${step.target}`,
          IMAGE,
        );
    t.equal(describe(path), expected, `plain Docker: ${name}`);
  }

  for (const uid of [0, 1234])
    await t.test(`a worker with uid ${uid}`, async (t) => {
      const folder = startWorker(t, uid, [
        '--managers',
        local.addresses.join(),
        '--docker-host',
        engine.socket,
      ]);
      await waitFor('the worker', async () =>
        (await client.nodes.list()).some(({ id }) => id === `w${uid}`),
      );

      const run = async (
        name: string,
        { user, ...use }: Exclude<Step, string>,
        command = ['id'],
      ) => {
        const { id } = await client.submit({
          run: { type: 'container', image: IMAGE, network: 'none', command, ...(user && { user }) },
          volumes: [{ name, ...use }],
          maxAttempts: 1,
        });
        t.equal((await client.waitFor(id, { timeout: WAIT_MS })).result?.error, null);
      };

      for (const [index, [name, steps, expected]] of [...LIKE_DOCKER, ...UNLIKE_DOCKER].entries()) {
        const volume = `v${uid}-${index}`;
        await client.volumes.create(volume, `w${uid}`);
        await waitFor(volume, async () => (await client.volumes.get(volume)).state === 'ready');
        const path = join(folder, volume, 'data');
        for (const step of steps)
          if (typeof step === 'string') shell(path, step);
          else await run(volume, step);
        // On Podman, a worker without root does not refill an emptied volume that it cannot read
        // (see volume-owner.ts).
        const isUnreadable = ENGINE === 'podman' && uid !== 0 && steps.includes('rm page');
        t.equal(describe(path), isUnreadable ? '. 70:71 750' : expected, name);
      }

      await run(`new${uid}`, { ...NONE, user: '1000' }, ['touch', '/none/file']);
      await checkFiles(t, cluster, engine, uid);
      await checkDeletion(t, cluster, engine, folder, uid);
      if (uid === 0) return;
      // Under a worker without root, a user can write to a volume that root has used first.
      await run('open', NONE, ['touch', '/none/first']);
      await run('open', { ...NONE, user: '1000' }, ['touch', '/none/second']);
    });
});
