import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { listTests, type Suite } from '../suites.js';
import { packageRoot } from '../support/package-root.js';
import type { Part } from './run.js';

/** The timeout only catches hangs. */
const TEST = [
  '--enable-source-maps',
  '--test',
  '--test-reporter=./dist/test/reporter.js',
  '--test-timeout=900000',
];

const ETCD_TEST = 'dist/test/e2e/applications/etcd.long.js';
const QUERIES_TEST = 'dist/test/queries/queries.long.js';
const GITEA_TEST = 'dist/test/e2e/applications/gitea.long.js';
const DASHBOARD_TEST = 'dist/test/browser/demo.long.js';
const AI_AGENT_TEST = 'dist/test/browser/ai-agent.long.js';
const QUEUE_INCIDENTS_TEST = 'dist/test/browser/incidents-queues.long.js';
const LOG_INCIDENTS_TEST = 'dist/test/browser/incidents-logs.long.js';
const FIRST_DEPLOYMENT_TEST = 'dist/test/e2e/applications/first-deployment.long.js';
const TRAEFIK_TEST = 'dist/test/e2e/proxies/traefik.long.js';
const HTTPS_TEST = 'dist/test/e2e/proxies/https.long.js';
const HOSTING_TEST = 'dist/test/e2e/proxies/hosting.long.js';
const WAGTAIL_TEST = 'dist/test/e2e/python/wagtail.long.js';
const SHOP_TEST = 'dist/test/e2e/applications/shop.long.js';
const SECRETS_TEST = 'dist/test/e2e/services/secrets.long.js';
const README_TEST = 'dist/test/install/readme.long.js';
const TUTORIAL_TEST = 'dist/test/install/tutorial.long.js';
const RESTARTS_TEST = 'dist/test/restarts/restarts.long.js';
const LOADS_TEST = 'dist/test/scenarios/loads.long.js';
const FUZZ_TEST = 'dist/test/unit/manager/fuzz/fuzz.long.js';

const LONG = process.env['LONG'] === '1';
/** Picks the smallest size that still finds bugs, or the full size before a release. */
const size = (usual: number, long: number): string => String(LONG ? long : usual);

/**
 * When the jobs of .ci/run share two cores, the simulations run a third of their seeds to save
 * time. The parallel jobs on GitHub and the nightly run have all seeds.
 */
const seeds = (usual: number, long: number): string =>
  size(process.env['FEWER_SEEDS'] === '1' ? Math.ceil(usual / 3) : usual, long);

const MUTANTS: Part = {
  name: 'mutants',
  what: 'known bugs are reintroduced one at a time; a test or checker must detect each',
  args: ['dist/test/mutants/main.js'],
};

/** These parts check timing, so they need an idle machine. */
const TIMED: readonly Part[] = [
  {
    name: 'delayed',
    what: 'a million delayed tasks cost almost no CPU; 10,000 that are due at once start within two seconds',
    args: ['dist/bench/delayed.js'],
  },
  {
    name: 'large-workflows',
    what: 'the largest arrays and workflows cause no election with the default timeout',
    args: [...TEST, 'dist/test/e2e/tasks/workflows.test.js'],
    env: { TAP_TIMEOUT: '400', IDLE_MACHINE: '1' },
  },
];

const LARGE_DISKS: Part = {
  name: 'disk-cure',
  what: "three disks of 10 GiB are filled with tasks of 100 kB; the runbook's steps bring the cluster back",
  args: [...TEST, '--test-timeout=7200000', 'dist/test/e2e/recovery/disk-cure.test.js'],
  env: { DISK_MIB: '10240' },
};

const onPodman = (name: string, files: readonly string[]): Part => ({
  name,
  what: `tests of containers run on Podman: ${files.join(', ')}`,
  args: [...TEST, '--test-concurrency=3', ...files.map((file) => findE2eTest(file))],
  env: { TAP_TIMEOUT: '400', TEST_ENGINE: 'podman' },
});

/** These parts need a Docker engine, and build a Debian image for it. */
const CONTAINERS: readonly Part[] = [
  {
    name: 'containers',
    what: "an image is built, and all managers of the compose file's cluster are stopped, killed and started at once",
    args: ['dist/test/deploy/containers.js'],
  },
  {
    name: 'pods',
    what: 'the pods for Kubernetes run as containers: a cluster is founded as docs/operations/deploy.md says, killed, and started at once',
    args: ['dist/test/deploy/containers.js', 'kubernetes'],
  },
];

/**
 * The parts of `make test-long`, in order. To add one, list a program or a test with larger
 * parameters. Node runs it from the package folder. It must print its seeds and exit with 0 on
 * success. If this machine cannot run it, it must exit with CANNOT_RUN (run.ts) and give the reason
 * as its last line on stderr.
 */
export const PARTS: readonly Part[] = [
  {
    name: 'sim-short',
    what: `${seeds(120, 2000)} short seeds of simulated clusters`,
    args: ['dist/test/sim/main.js', '--seeds', `1..${seeds(120, 2000)}`, '--faults-ms', '500'],
  },
  {
    name: 'sim-long',
    what: `${seeds(6, 40)} seeds with longer faults`,
    args: ['dist/test/sim/main.js', '--seeds', `1..${seeds(6, 40)}`],
  },
  {
    name: 'sim-disks',
    what: `${seeds(50, 500)} short seeds in which clusters are founded, disks are lost, copied and put back, and managers come and go`,
    args: [
      'dist/test/sim/main.js',
      '--seeds',
      `1..${seeds(50, 500)}`,
      '--profile',
      'disks',
      '--faults-ms',
      '500',
    ],
  },
  {
    name: 'sim-upgrades',
    what: `${seeds(50, 500)} short seeds in which managers switch back and forth between two builds`,
    args: [
      'dist/test/sim/main.js',
      '--seeds',
      `1..${seeds(50, 500)}`,
      '--profile',
      'upgrades',
      '--faults-ms',
      '1500',
    ],
  },
  {
    name: 'cluster-apply',
    what: 'a cluster on machines with systemd is created, grown, wiped, upgraded and rebooted by quorate cluster apply; and installed without SSH',
    args: [
      ...TEST,
      '--test-concurrency=1',
      '--test-timeout=3600000',
      'dist/test/machines/lifecycle.long.js',
      'dist/test/machines/install.long.js',
    ],
    env: { TAP_TIMEOUT: '3600' },
  },
  {
    name: 'cluster-apply-faults',
    what: 'quorate cluster apply meets unfit and dead machines, is killed in each of its phases, and runs twice at once',
    args: [...TEST, '--test-timeout=3600000', 'dist/test/machines/faults.long.js'],
    env: { TAP_TIMEOUT: '3600' },
  },
  {
    name: 'first-deployment',
    what: 'the guide from empty machines to HTTPS is followed, and commands reach a private cluster through SSH',
    args: [
      ...TEST,
      '--test-concurrency=1',
      ...['bed', 'tunnel', 'guide'].map((name) => `dist/test/machines/${name}.long.js`),
      FIRST_DEPLOYMENT_TEST,
    ],
  },
  {
    name: 'storage-kill',
    what: `a writing process is killed ${size(40, 100)} times and its storage reopened`,
    args: ['dist/test/chaos/storage-kill.js', size(40, 100)],
  },
  {
    name: 'e2e',
    what: 'the tests that start many real processes, which `make test` leaves out',
    args: [...TEST, '--test-concurrency=2', ...findTests('e2e')],
    env: { TAP_TIMEOUT: '400' },
  },
  onPodman('podman', ['containers', 'instances', 'images', 'engine-options']),
  onPodman('podman-more', [
    'contract',
    'stopped-containers',
    'health-commands',
    'exclusive',
    'exec',
    'service-config',
    'volumes',
    'volume-owners',
    'usage',
  ]),
  {
    name: 'slow-cases',
    what: 'the slow tests, files and sizes that `make test` leaves out (test/slow.ts, test/suites.ts)',
    args: ['--enable-source-maps', 'dist/test/run-groups.js', ...listFolder('dist/slow-groups')],
    env: { TAP_TIMEOUT: '400' },
  },
  {
    name: 'random-calls',
    what: 'random valid calls, after which no restart may show in the state',
    args: [...TEST, '--test-timeout=7200000', RESTARTS_TEST],
    env: { TAP_TIMEOUT: '0', SEEDS: process.env['SEEDS'] ?? `1..${seeds(50, 50)}` },
  },
  {
    name: 'scenario-loads',
    what: 'the scenarios of ordinary use on one slot, beside a backlog and under a rate limit',
    args: [...TEST, '--test-timeout=7200000', LOADS_TEST],
    env: { TAP_TIMEOUT: '0' },
  },
  {
    name: 'invalid-calls',
    what: 'random invalid calls, which may stop no manager',
    args: [...TEST, '--test-timeout=7200000', FUZZ_TEST],
    env: { TAP_TIMEOUT: '0' },
  },
  {
    name: 'etcd',
    what: 'a real etcd on three nodes finds its members by name, and keeps its quorum through an update',
    args: [...TEST, ETCD_TEST],
  },
  {
    name: 'gitea',
    what: 'two copies of a real Gitea with PostgreSQL share one agent; a user is made and a dump restored through exec',
    args: [...TEST, GITEA_TEST],
  },
  {
    name: 'traefik',
    what: 'programs and containers behind a real Traefik lose no request in updates, cuts and restarts',
    args: [...TEST, TRAEFIK_TEST],
  },
  {
    name: 'https',
    what: 'deploy/traefik gets certificates from Pebble, keeps them, and refuses wrong secrets',
    args: [...TEST, HTTPS_TEST],
  },
  {
    name: 'hosting',
    what: 'users who reach only a real nginx or Traefik lose nothing in a failover and a reload',
    args: [...TEST, HOSTING_TEST],
  },
  {
    name: 'wagtail',
    what: 'an unchanged Wagtail finds every edited page, and two sites do not run the tasks of each other',
    args: [...TEST, WAGTAIL_TEST],
  },
  {
    name: 'shop',
    what: 'examples/shop, with a real PostgreSQL, loses no order in updates, a cut, a reboot and a failover',
    args: [...TEST, SHOP_TEST],
  },
  {
    name: 'week',
    what: 'examples/bookshop goes from empty machines through a week of troubles (SEEDS=1..10 runs ten)',
    args: ['dist/test/week/main.js'],
    // Other parts read SEEDS too, so a run of several parts names the weeks with WEEKS.
    env: process.env['WEEKS'] ? { SEEDS: process.env['WEEKS'] } : {},
  },
  {
    name: 'secrets',
    what: 'secrets, with a real PostgreSQL and registry, through rotations, crashes and restores; nothing shows a value',
    args: [...TEST, SECRETS_TEST],
  },
  {
    name: 'leader-kills',
    what: `${size(6, 20)} leaders are killed under load`,
    args: [...TEST, 'dist/test/e2e/cluster/leader-kills.test.js'],
    env: { KILLS: size(6, 20) },
  },
  {
    name: 'programs',
    what: `${size(80, 500)} random programs are ended in random ways; no process is left, and their results are reported correctly`,
    args: ['dist/test/chaos/programs.js', size(80, 500)],
  },
  {
    name: 'task-containers',
    what: `${size(200, 1000)} tasks run in containers while their worker and their engine are killed and started again: none is left, and none runs twice under one epoch`,
    args: ['dist/test/chaos/containers.js', size(200, 1000)],
  },
  {
    name: 'worker-kills',
    what: 'workers are killed, and the leader at different times after them: their tasks run elsewhere within 12 s',
    args: [...TEST, 'dist/test/e2e/cluster/worker-kills.test.js'],
    env: { LEADER_DIES_MS: LONG ? '0,1500,3000,4500,5500' : '5500' },
  },
  {
    name: 'replaced-disks',
    what: 'disks of managers are replaced by empty ones in turn, under load, while leaders are killed',
    args: ['dist/test/chaos/replace.js', size(3, 6)],
  },
  {
    name: 'small-managers',
    what: 'three managers with 512 MiB each hold 100,000 reminders through a wiped disk and a failover, and run them',
    args: ['dist/test/chaos/small-managers.js'],
  },
  {
    name: 'backups',
    what: `${size(8, 50)} backups of a cluster under load, from any manager, while leaders are killed; each is restored and compared with what was acknowledged`,
    args: ['dist/test/chaos/backups.js', size(8, 50)],
  },
  {
    name: 'footprint',
    what: `${size(100_000, 10_000_000)} tasks pass through a cluster that keeps a few: its directories stay within three times what they hold`,
    args: [
      'dist/bench/footprint.js',
      '--tasks',
      size(100_000, 10_000_000),
      '--kept',
      size(10_000, 100_000),
      '--stops',
      size(2, 5),
      '--event-retention',
      '16MiB',
    ],
  },
  {
    name: 'aging',
    what: `an agent runs and purges tasks of 100 kB that log and fail, through ${size(8, 20)} restarts: its memory and disk stay within bounds`,
    args: ['dist/test/chaos/aging.js', size(8, 20)],
  },
  {
    name: 'old-disks',
    what: 'the cluster is recovered from each survivor in turn, and the two old disks start out of its reach: nothing runs for the old timeline',
    args: [...TEST, 'dist/test/e2e/recovery/old-disks.test.js'],
    env: { ROUNDS: size(2, 6) },
  },
  {
    name: 'hostile',
    what: `${size(5000, 100_000)} connections with random requests and as many with random peer frames: no crash, no 500, no growth`,
    args: ['dist/test/chaos/hostile.js', size(5000, 100_000)],
  },
  {
    name: 'peer-garbage',
    what: `a known peer sends garbage ${size(4000, 20_000)} times`,
    args: [...TEST, 'dist/test/unit/manager/peers/peers.test.js'],
    env: { GARBAGE: size(4000, 20_000) },
  },
  {
    name: 'dashboard',
    what: 'every view and action of the dashboard in Chromium, against the cluster of `quorate dev --demo`',
    args: [...TEST, DASHBOARD_TEST],
  },
  {
    name: 'incidents-queues',
    what: 'the causes of two incidents, all receivers down and one customer stuck, are found in three clicks or two commands',
    args: [...TEST, QUEUE_INCIDENTS_TEST],
  },
  {
    name: 'ai-agent',
    what: 'examples/ai-agent in Chromium repeats no finished call and no text when its worker is killed',
    args: [...TEST, AI_AGENT_TEST],
  },
  {
    name: 'incidents-logs',
    what: 'an error at a known time and a service that leaks memory are found in three clicks, or in two commands',
    args: [...TEST, LOG_INCIDENTS_TEST],
  },
  {
    name: 'queries',
    what: 'promtool evaluates every published alert and query on the metrics of the situation that it is for',
    args: [...TEST, QUERIES_TEST],
  },
  {
    name: 'long-tests',
    what: 'every other test file whose name ends in .long.ts',
    args: [...TEST, ...findTests('long').filter((file) => !hasOwnPart(file))],
    env: { ROUNDS: size(1, 12) },
  },
  {
    name: 'history',
    what: `managers are killed, partitioned and paused for ${size(20, 45)} s; the client history must be linearizable`,
    args: ['dist/test/chaos/history.js', '--seconds', size(20, 45)],
  },
  {
    name: 'upgrade',
    what: 'managers are upgraded to a build with a newer cluster version, rolled back and upgraded again under load; the client history must be linearizable',
    args: ['dist/test/chaos/upgrade.js'],
  },
  {
    name: 'quick-start',
    what: 'the commands of docs/operations/deploy.md are typed on three machines: a cluster over TLS, two workers and Prometheus in under five minutes',
    args: ['dist/test/deploy/quick-start.js'],
  },
  {
    name: 'manifests',
    what: 'a real Kubernetes control plane creates all five pods under Pod Security `restricted` and a quota',
    args: ['dist/test/deploy/kubernetes.js'],
  },
  {
    name: 'readme',
    what: 'the examples of README.md are typed in an empty project with the packed file, and print what it shows',
    args: [...TEST, README_TEST],
  },
  {
    name: 'tutorial',
    what: 'docs/tutorial.md is followed with the packed file, and prints what it shows',
    args: [...TEST, TUTORIAL_TEST],
  },
  {
    name: 'windows',
    what: 'the SDK, agents, `quorate dev` and commands run on Node.js for Windows, under Wine',
    // Node.js 24 does not start under Debian 12's Wine.
    args: ['dist/test/windows/main.js', '22', '20'],
  },
  {
    name: 'install',
    what: 'the packed file is installed and used on each supported release of Node.js',
    args: ['dist/test/install/main.js'],
  },
];

const make = (name: string, what: string, ...args: string[]): Part => ({
  name,
  what,
  program: 'make',
  args: ['--no-print-directory', ...args],
});

/**
 * Every long check, as `make test-nightly` runs them. `make test-long` leaves out those that are
 * added here unless they are named, because they need an idle machine, or take very long.
 */
export const NIGHTLY_PARTS: readonly Part[] = [
  ...PARTS,
  ...TIMED,
  {
    name: 'sim-prefetch',
    what: 'simulated workers prefetch a backlog of quick tasks under each kind of fault',
    args: [...TEST, '--test-timeout=3600000', 'dist/test/sim/prefetch.test.js'],
    env: { PREFETCH_SEEDS: size(12, 60) },
  },
  {
    name: 'week-outage',
    what: 'in a week of examples/bookshop the payment API is down for five minutes, and quorate status names the failing queue',
    args: ['dist/test/week/main.js'],
    env: { SEEDS: '8', OUTAGE_SECONDS: '300', READERS: '2000' },
  },
  MUTANTS,
  LARGE_DISKS,
  ...CONTAINERS,
  make('model', 'the Raft core is model-checked', 'model'),
  make('stacks', 'the packed SDK works with real bundlers and frameworks', 'test-stacks'),
  make(
    'upgrade-baseline',
    'a real cluster of the previous release is upgraded under load, and rolled back',
    'upgrade-test',
    'BASE=baseline',
  ),
  make('systemd', 'the shipped units run in a QEMU guest with systemd', 'test-systemd'),
  {
    name: 'kubernetes',
    what: 'the shipped manifests run on a real kubelet',
    args: ['dist/test/deploy/kubelet.js'],
  },
];

function findTests(suite: Suite): string[] {
  return listTests(suite).map((name) => `dist/${name}`);
}

function listFolder(folder: string): string[] {
  return readdirSync(join(packageRoot(), folder)).map((name) => `${folder}/${name}`);
}

function hasOwnPart(file: string): boolean {
  if (file.startsWith('dist/test/machines/')) return true;
  const files = [
    ETCD_TEST,
    DASHBOARD_TEST,
    TRAEFIK_TEST,
    HTTPS_TEST,
    HOSTING_TEST,
    SHOP_TEST,
    SECRETS_TEST,
    LOADS_TEST,
    README_TEST,
    TUTORIAL_TEST,
    FIRST_DEPLOYMENT_TEST,
    WAGTAIL_TEST,
    QUEUE_INCIDENTS_TEST,
    LOG_INCIDENTS_TEST,
    AI_AGENT_TEST,
    GITEA_TEST,
    QUERIES_TEST,
    RESTARTS_TEST,
    FUZZ_TEST,
  ];
  return files.includes(file);
}

function findE2eTest(name: string): string {
  return findTests('e2e').find((file) => file.endsWith(`/${name}.test.js`)) as string;
}
