/**
 * Runs the shell blocks of README.md and docs/ against real processes, with local addresses and
 * paths in place of those on the page.
 */
import { spawnSync } from 'node:child_process';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { release } from 'node:os';
import { join } from 'node:path';
import {
  allocateManagers,
  freePort,
  type LocalManager,
} from '../../../src/cli/lib/processes/children.ts';
import { readKeyring } from '../../../src/manager/keys/keyring.ts';
import { IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { BLOCKS, Terminal } from '../../support/e2e/pages.ts';
import { startReceiver } from '../../support/e2e/receiver.ts';
import t from '../../support/exact-tap.ts';
import { containing } from '../../support/pattern.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(600_000);

/** Commands that this file does not run. A pattern is matched against `PAGE, HEADING: COMMAND`. */
const EXCEPTIONS: Readonly<Record<string, RegExp>> = {
  'run by test/e2e/deploy/quick-start.ts and systemd-cases.ts':
    /^docs\/operations\/setup.md, Three machines with systemd:/,
  'run by test/e2e/installer/lifecycle.long.ts, upkeep.long.ts and install.long.ts':
    /^docs\/operations\/install.md,/,
  'run by test/e2e/installer/restore.long.ts':
    /^docs\/operations\/restore.md, (Run the restore|Rehearse with a drill):/,
  'run by test/e2e/proxies/hosting.long.ts': /^docs\/operations\/setup.md, Behind one URL:/,
  'run by test/e2e/proxies/https.long.ts': /^docs\/guides\/networks.md,/,
  'run by test/e2e/installer/guide.long.ts and test/e2e/applications/first-deployment.long.ts':
    /^docs\/guides\/first-deployment.md,/,
  'run by test/e2e/documentation/batch-jobs.test.ts':
    /^docs\/guides\/batch-jobs.md,(?!.*: snakemake )/,
  'not run: it needs Snakemake': /^docs\/guides\/batch-jobs.md,.*: snakemake /,
  'run by test/e2e/agent/agent.test.ts': /^docs\/operations\/agent.md,/,
  'run by test/e2e/backups/guide.long.ts':
    /^docs\/operations\/(backup|restore).md, (Set the store|Change the settings|Watch the backups|Decrypt a backup with age|Restore from the store):/,
  'run by test/e2e/python/django.test.ts': /^docs\/guides\/django.md,/,
  'run by test/e2e/python/python.test.ts': /^docs\/guides\/python.md,/,
  'run by test/e2e/package/sources.long.ts, with another URL':
    /^docs\/guides\/sdk.md, From a git URL:/,
  'run by test/e2e/deploy/containers.ts': /^docs\/operations\/setup.md, (Containers|Kubernetes):/,
  'run by test/e2e/deploy/kubelet.ts':
    /^docs\/operations\/setup.md, (Updating the pods|From \w+ managers to \w+|Opening the dashboard):/,
  'run by test/e2e/deploy/systemd-cases.ts': /^docs\/operations\/setup.md, A worker without root:/,
  'run by test/e2e/recovery/runbook.long.ts':
    /^docs\/operations\/alerts.md, (noLeader|managerSilent|stateDiverged|disksFull|queueLate):/,
  'run by test/e2e/recovery/way-back.test.ts':
    /^docs\/operations\/alerts.md, (A command cannot be applied|A controller fails):/,
  'not run: they build, test and publish this repository':
    /^(README.md, Quorate:|docs\/internals\/releasing.md,)/,
  'run by test/e2e/package/readme.long.ts':
    /^README.md, (Install|A job|Features|Three managers, .*):/,
  'run by test/e2e/package/tutorial.long.ts': /^docs\/tutorial.md,/,
  'not run: a global install changes the machine': /^docs\/.*npm install --global/,
  'not run: they need a running systemd (test/unit/deploy/systemd.slow.test.ts checks the units)':
    /: (systemctl|timedatectl)\b/,
};

/** Every line of every shell block. `command` is the line without its trailing comment. */
const ALL = BLOCKS.filter(({ language }) => language === 'sh').flatMap(({ page, heading, text }) =>
  text
    .trim()
    .split('\n')
    .map((line) => ({
      page,
      heading,
      command: line.replace(/ {2,}#.*/, ''),
      label: `${page}, ${heading}: ${line}`,
    })),
);
const TO_RUN = ALL.filter(
  ({ label }) => !Object.values(EXCEPTIONS).some((pattern) => pattern.test(label)),
);
/** `follow` removes each command that it runs. The last test checks that none is left. */
const uncovered = new Set(TO_RUN);

type Replacements = Readonly<Record<string, string>>;
interface Selection {
  readonly heading?: string;
  /** Selects by the text of the command. */
  readonly only?: RegExp;
  readonly replace?: Replacements;
}

/** Runs the selected commands of a page in order, and returns their combined stdout. */
async function follow(
  terminal: Terminal,
  page: string,
  { heading, only = /^/, replace = {} }: Selection = {},
): Promise<string> {
  const selected = TO_RUN.filter(
    (line) =>
      line.page === page && line.heading === (heading ?? line.heading) && only.test(line.command),
  );
  if (selected.length === 0)
    throw new Error(`${page} has no command ${only} under ${heading ?? 'any heading'}`);

  let output = '';
  for (const line of selected) {
    uncovered.delete(line);
    let { command } = line;
    for (const [from, to] of Object.entries(replace)) command = command.replaceAll(from, to);
    output += await terminal.run(command);
  }
  return output;
}

/** A place is the name, directory and free ports of one manager. */
const threePlaces = async (): Promise<[LocalManager, LocalManager, LocalManager]> =>
  (await allocateManagers(3, '.', null)) as [LocalManager, LocalManager, LocalManager];
const getApi = ({ apiPort }: LocalManager): string => `127.0.0.1:${apiPort}`;
/** The default peer port may be in use. */
const withPeerPort = ({ peerPort }: LocalManager): Replacements => ({
  'quorate manager ': `quorate manager --listen-peer 127.0.0.1:${peerPort} `,
});

/** Leaves behind what docs/operations/setup.md does: a login, three token files and a worker. */
async function startCluster(terminal: Terminal, first: LocalManager, ...others: LocalManager[]) {
  const startManager = (place: LocalManager): string =>
    `quorate manager --data-dir ${place.directory} --name ${place.name} --listen ${getApi(place)} --listen-peer 127.0.0.1:${place.peerPort}`;
  const managers = [first, ...others].map((place) => `https://${getApi(place)}`).join(',');

  for (const command of [
    `quorate init --data-dir ${first.directory} --out admin-token`,
    startManager(first),
    `quorate login ${getApi(first)} --token-file admin-token`,
    'quorate tokens create managers --role manager --out manager-token',
    'quorate tokens create workers --role worker --out worker-token',
    ...others.flatMap((place) => [
      `quorate join ${getApi(first)} --data-dir ${place.directory} --token-file manager-token`,
      startManager(place),
    ]),
    `quorate worker --managers ${managers} --node build-1 --token-file worker-token --allow exec`,
  ])
    await terminal.run(command);
}

const missingTool = ['curl', 'jq'].find(
  (name) => spawnSync(name, ['--version']).error !== undefined,
);
const skip = missingTool === undefined ? false : `${missingTool} is not installed`;
const noEngine = PrivateEngine.missing();

t.test(
  'the commands for tasks, workers, logs, schedules and events run on the cluster of quorate dev',
  { skip },
  async (t) => {
    const port = await freePort(new Set(), null);
    const terminal = new Terminal(t, { QUORATE_MANAGERS: `127.0.0.1:${port}` });
    // These stand in for the programs that the pages' tasks run.
    terminal.addProgram('make', 'echo made $1');
    terminal.addProgram('python3', 'echo "GPUs $CUDA_VISIBLE_DEVICES, password $DB_PASSWORD"');
    mkdirSync(join(terminal.home, 'secrets'));
    writeFileSync(join(terminal.home, 'secrets/DB_PASSWORD'), 'a-password\n', { mode: 0o600 });

    const replace = {
      'quorate dev': `quorate dev --port ${port}`,
      ':7101': `:${port}`,
      ID: 'example',
      'tasks?wait=10s': 'tasks?wait=1m',
      '/tmp/old': 'old',
      '/etc/quorate/secrets': 'secrets',
      // The task of docs/guides/tasks.md needs devices and secrets on the same worker.
      'worker --device': 'worker --secrets secrets --device',
      // The stand-in for train.py prints its secret, and a masked stdout would give the exit code 74.
      '-- python3 train.py': '--as-log -- python3 train.py',
      'jobs.ts': `'${join(import.meta.dirname, '../../../src/cli/lib/sample-handlers.ts')}'`,
    };
    const page = (path: string): Promise<string> => follow(terminal, path, { replace });

    await terminal.run(`quorate dev --port ${port}`);
    await terminal.run('quorate run --id example -- echo output');
    t.match(
      await page('docs/guides/logs.md'),
      /^made test\n(output\n){3}\S+Z output\n\{.*"output":"output\\n"/,
    );
    t.match(await page('docs/guides/schedules.md'), /Europe\/Berlin/);
    t.match(
      await follow(terminal, 'docs/operations/monitoring.md', { heading: 'Over HTTP', replace }),
      /"cursor".*^id: /ms,
    );
    t.match(await page('docs/operations/alerts.md'), /example/);

    for (const name of ['frame.sh', 'encode.sh']) terminal.addProgram(name, 'echo done');
    const [pipeline, , printed] = BLOCKS.filter(({ page }) => page === 'docs/guides/workflows.md');
    writeFileSync(join(terminal.home, 'pipeline.yaml'), pipeline?.text ?? '');
    const output = await follow(terminal, 'docs/guides/workflows.md', { heading: 'A pipeline' });
    // The elements of its array print in either order.
    t.strictSame(output.split('\n').sort(), printed?.text.split('\n').sort());
    t.match(
      await follow(terminal, 'docs/guides/workflows.md', {
        heading: 'Fan-out and fan-in with arrays',
        replace: { './': '' },
      }),
      /50 succeeded/,
    );

    await follow(terminal, 'docs/operations/monitoring.md', { heading: 'The dashboard' });
    t.equal(JSON.parse(await page('docs/guides/http-api.md')).result.output, 'hello\n');
    await page('docs/guides/handlers.md');

    writeFileSync(join(terminal.home, 'password.txt'), 'a-password\n');
    writeFileSync(join(terminal.home, 'production.env'), 'KEY=a-key\n');
    t.match(await page('docs/guides/secrets.md'), /shop +DB_PASSWORD +1 .*shop +KEY +1 /s);
    t.notMatch(await terminal.run('quorate status'), /recovery key/, 'dev needs no backups');

    writeFileSync(join(terminal.home, 'url.txt'), (await startReceiver(t)).url('/hook'));
    t.match(await page('docs/operations/notifications.md'), /ops +slack +active .*muted until/s);
    t.match(await page('docs/guides/worker.md'), containing(release()));
    t.match(await page('docs/guides/tasks.md'), /^GPUs \d,\d, password \*\*\*\n$/);
  },
);

t.test('the demo of README.md starts, with a dashboard and tasks', async (t) => {
  const port = await freePort(new Set(), null);
  const terminal = new Terminal(t, { QUORATE_MANAGERS: `127.0.0.1:${port}` });
  await follow(terminal, 'README.md', {
    heading: 'The dashboard',
    replace: { 'npx ': '', 'quorate dev': `quorate dev --port ${port}` },
  });
  await t.resolves(waitFor('tasks', async () => (await terminal.run('quorate ls --json')) !== ''));
});

t.test(
  'a cluster with TLS is monitored, backed up and restored as the pages say',
  { skip },
  async (t) => {
    const [m1, m2, m3] = await threePlaces();
    // On the addresses of the page, TLS is the default.
    const terminal = new Terminal(t, { QUORATE_TLS: 'true' });
    /** Adapts a command to the manager at `place`. The page's m2 stands for any joining manager. */
    const on = (place: LocalManager): Replacements => ({
      ...withPeerPort(place),
      '/var/lib/quorate/manager': place.directory,
      '/etc/prometheus/': '',
      '--name m2': `--name ${place.name}`,
      '10.0.0.1:7101': getApi(m1),
      '10.0.0.2:7101': getApi(place),
    });
    const untilManagers = (count: number, role: RegExp): Promise<unknown> =>
      waitFor(
        `${count} managers`,
        async () => (await terminal.run('quorate managers --json')).match(role)?.length === count,
      );

    await startCluster(terminal, m1, m2, m3);
    await untilManagers(3, /"role":"(leader|follower)"/g);
    t.equal(await terminal.run('quorate run --id kept -- echo hello'), 'hello\n');

    for (const heading of ['Prometheus', 'Using your own Prometheus'])
      await follow(terminal, 'docs/operations/monitoring.md', { heading, replace: on(m1) });
    const token = readFileSync(join(terminal.home, 'quorate-token'), 'utf8').trim();
    t.match(
      await terminal.run(
        `curl --fail --cacert quorate.pem -H 'authorization: Bearer ${token}' https://${getApi(m1)}/metrics`,
      ),
      /^quorate_tasks/m,
    );
    await follow(terminal, 'docs/operations/upgrade.md');

    await terminal.run('quorate backup key --recovery-key-file recovery-key');
    await follow(terminal, 'docs/operations/backup.md', { heading: 'Back up to a file' });
    await follow(terminal, 'docs/operations/restore.md', { heading: 'Rehearse by hand' });

    // The cluster stops, m1 loses its disk, and the backup is restored there.
    await terminal.stop();
    rmSync(join(terminal.home, m1.directory), { recursive: true });
    await follow(terminal, 'docs/operations/restore.md', {
      heading: 'Restore a cluster by hand',
      only: /--name m1/,
      replace: on(m1),
    });
    await waitFor('a leader', () => terminal.run('quorate status').catch(() => null));
    await follow(terminal, 'docs/operations/restore.md', {
      heading: 'Restore a cluster by hand',
      only: /^quorate (login|status|tokens)/,
      replace: on(m1),
    });
    await follow(terminal, 'docs/operations/restore.md', { heading: 'Before you resume' });

    // m2 joins the restored cluster, which still has the task.
    await follow(terminal, 'docs/operations/restore.md', {
      heading: 'Restore a cluster by hand',
      only: /^quorate join|--name m2/,
      replace: on(m2),
    });
    await untilManagers(2, /"role":/g);
    t.equal(await terminal.run('quorate logs kept'), 'hello\n');
  },
);

t.test(
  'after the steps for a stolen disk no old credential works, and the tasks run',
  { skip },
  async (t) => {
    const [m1, m2] = await threePlaces();
    const terminal = new Terminal(t, { QUORATE_TLS: 'true' });
    const on = (place: LocalManager): Replacements => ({
      ...withPeerPort(place),
      '/var/lib/quorate/manager': place.directory,
      '10.0.0.1:7101': getApi(m1),
      '10.0.0.2:7101': getApi(m2),
    });
    const step = (heading: string, place = m1): Promise<string> =>
      follow(terminal, 'docs/operations/restore.md', { heading, replace: on(place) });

    await startCluster(terminal, m1, m2);
    await terminal.run('quorate pause');
    await terminal.run('quorate submit --id kept -- echo hello');

    // The thief has the certificate of m1 and all three tokens, which work at first.
    const stolen = readKeyring(join(terminal.home, m1.directory))?.own;
    writeFileSync(join(terminal.home, 'stolen.pem'), `${stolen?.certificate}${stolen?.key}`);
    const credentials = [
      '--cert stolen.pem',
      ...['admin', 'manager', 'worker'].map(
        (role) => `-H "authorization: Bearer $(cat ${role}-token)"`,
      ),
    ];
    const statuses = (place: LocalManager): Promise<string[]> =>
      Promise.all(
        credentials.map((flags) =>
          terminal.run(
            `curl -sk --retry 5 -o /dev/null -w '%{http_code}' ${flags} https://${getApi(place)}/v1/whoami`,
          ),
        ),
      );
    t.same(await statuses(m1), ['200', '200', '200', '200']);
    const oldCa = await terminal.run('quorate ca --json');

    await step('1. Isolate and save');
    await terminal.stop();
    await step('2. Replace the CA and all tokens');
    await step('3. Join the other managers', m2);
    t.match(await step("4. Look for the thief's work"), /kept +pending/);
    await step('5. Join the workers, and resume');

    await waitFor('the task to run', async () =>
      (await terminal.run('quorate tasks --state succeeded')).includes('kept'),
    );
    t.match(await terminal.run('quorate nodes'), /^build-1 +ready .* workers/m);
    t.notMatch(await terminal.run('quorate ca --json'), containing(oldCa.trim()));
    for (const place of [m1, m2]) t.same(await statuses(place), ['401', '401', '401', '401']);
  },
);

t.test(
  'the commands of docs/reference/cli.md found a cluster, and prepare more directories',
  async (t) => {
    const places = await threePlaces();
    const [m1] = places;
    const terminal = new Terminal(t, { QUORATE_MANAGERS: getApi(m1) });
    const initialCluster = places.map((place) => `${place.name}=${getApi(place)}`).join(',');

    const startManager = (place: LocalManager): Promise<string> =>
      follow(terminal, 'docs/reference/cli.md', {
        heading: 'manager',
        only: /^quorate manager /,
        replace: {
          ...withPeerPort(place),
          '--name m1': `--name ${place.name}`,
          DIR: place.directory,
          'm1=HOST:PORT,m2=HOST:PORT,m3=HOST:PORT': initialCluster,
          'm1=...,m2=...,m3=...': initialCluster,
        },
      });
    await Promise.all(places.map(startManager));
    await waitFor(
      'three voters',
      async () => (await terminal.run('quorate managers')).match(/follower/g)?.length === 2,
    );

    const replace = { 'HOST:PORT': getApi(m1), DIR: '"$(mktemp -d ./data.XXXXXX)"' };
    t.match(
      await follow(terminal, 'docs/reference/cli.md', { only: /^quorate (init|join) /, replace }),
      /joins cluster/,
    );
  },
);

t.test(
  'the commands of docs/guides/containers.md run on a real engine',
  { skip: noEngine ?? false },
  async (t) => {
    const engine = await PrivateEngine.start();
    t.teardown(() => engine.close());
    for (const name of ['alpine', 'ghcr.io/team/train:4']) engine.docker('tag', IMAGE, name);

    const port = await freePort(new Set(), null);
    const terminal = new Terminal(t, {
      QUORATE_MANAGERS: `127.0.0.1:${port}`,
      DOCKER_HOST: `unix://${engine.socket}`,
    });
    const replace = { 'mount /data': `mount ${terminal.home}` };

    await terminal.run(`quorate dev --managers 1 --workers 0 --port ${port}`);
    await follow(terminal, 'docs/guides/containers.md', {
      heading: 'What a worker allows',
      replace,
    });
    t.match(
      await follow(terminal, 'docs/guides/containers.md', {
        heading: 'Tasks in containers',
        replace,
      }),
      /^hello from \S+\n/,
    );
  },
);

t.test('every command of a shell block was run, or is a listed exception', { skip }, async (t) => {
  t.strictSame(
    [...uncovered]
      .filter(({ page }) => noEngine === null || page !== 'docs/guides/containers.md')
      .map(({ label }) => label),
    [],
  );
  for (const [reason, pattern] of Object.entries(EXCEPTIONS))
    t.ok(
      ALL.some(({ label }) => pattern.test(label)),
      `still in use: ${reason}`,
    );
});
