import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import {
  ALL_PAGES,
  type Command,
  type ListParts,
  type Member,
  PRODUCT,
  runTests,
} from '../runner/checks/part.ts';
import { DOCKER } from '../runner/checks/tools.ts';
import { listTests } from '../runner/suites.ts';
import { packageRoot } from '../support/package-root.ts';

const listFiles = (): string[] =>
  listTests('e2e').map((path) => path.slice('test/'.length, -'.ts'.length));

/**
 * The files that every `.ci/run` runs. They show Quorate's mission on real processes: no task is
 * lost when managers or workers die, workers find the leader, and users can run tasks and services.
 */
const MISSION_FILES = [
  'e2e/cluster/leader-kills.test',
  'e2e/cluster/lost-responses.test',
  'e2e/cluster/managers.test',
  'e2e/cluster/planned-restart.test',
  'e2e/cluster/worker-kills.test',
  'e2e/python/python.test',
  'e2e/recovery/restore-drill.test',
  'e2e/services/services.test',
  'e2e/tasks/sdk.test',
];

/** The part `python` runs this file on every push. */
const PYTHON_PACKAGE_FILE = 'e2e/python/python-package.test';

/** The other files would take too long for one job on GitHub, so the longest are a member of their own. */
const LONGEST_FILES = [
  'e2e/agent/agent.test',
  'e2e/agent/agent-directory.test',
  'e2e/backups/minio.test',
  'e2e/cluster/backlog.test',
  'e2e/cluster/process-settings.test',
  'e2e/containers/images.test',
  'e2e/containers/instances.test',
  'e2e/containers/networks.test',
  'e2e/containers/preflights.test',
  'e2e/recovery/disk-cure.test',
  'e2e/recovery/salvage.test',
  'e2e/recovery/way-back.test',
  'e2e/access/credentials.test',
  'e2e/services/compose.test',
  'e2e/services/exec.test',
  'e2e/services/volume-owners.test',
  'e2e/services/volumes.test',
  'e2e/tasks/contract.test',
  'e2e/tasks/exclusive.test',
  'e2e/tasks/workflows.test',
];

/** The files directly in this folder are the code that its tests share. */
const SHARED_FILES = readdirSync(join(packageRoot(), 'test/e2e'), { withFileTypes: true })
  .filter((entry) => entry.isFile())
  .map(({ name }) => `test/e2e/${name}`);
const GUARDED = [...PRODUCT, 'python', 'test/support/containers', 'test/support', ...SHARED_FILES];

const runInOwnTmp = (files: readonly string[]): Command => [
  'bash',
  'test/e2e/in-own-tmp.sh',
  ...runTests(files, { concurrency: 2 }),
];

/** Whether a test names a page, or imports one of the helpers that read pages. */
function readsPages(file: string): boolean {
  const source = readFileSync(join(packageRoot(), `test/${file}.ts`), 'utf8');
  return /\.md'|(pages|runbook)\.ts'/.test(source);
}

const ENGINES = {
  podman: { title: 'Podman', tools: ['root', 'podman'] },
  containerd: {
    title: "Docker's containerd image store",
    tools: ['root', 'dockerd', 'NEW_DOCKER'],
  },
};

const onEngine = (
  engine: keyof typeof ENGINES,
  name: string,
  names: readonly string[],
): Member => ({
  name,
  what: `These tests of containers pass on ${ENGINES[engine].title}: ${names.join(', ')}.`,
  guards: ['src/worker/executors/docker', 'test/support/containers'],
  command: runTests(
    names.map((test) => listFiles().find((file) => file.endsWith(`/${test}.test`)) ?? test),
    { concurrency: 3 },
  ),
  env: { TAP_TIMEOUT: '400', TEST_ENGINE: engine },
  tools: ENGINES[engine].tools,
});

const listEngineMembers = (engine: keyof typeof ENGINES): Member[] => [
  onEngine(engine, 'basics', [
    'containers',
    'instances',
    'images',
    'image-links',
    'engine-options',
  ]),
  onEngine(engine, 'features', [
    'contract',
    'stopped-containers',
    'engine-stops',
    'health-commands',
    'exclusive',
    'exec',
    'service-config',
    'services/volumes',
    'backups/volumes',
    'volume-owners',
    'usage',
  ]),
];

export const listParts: ListParts = (size) => [
  {
    name: 'e2e',
    what: 'Real processes lose no task when managers and workers die, and run services and handlers.',
    tier: 'ci',
    command: runInOwnTmp(MISSION_FILES),
    env: { TAP_TIMEOUT: '400', LONG: size(0, 1) },
    toolsOfSomeTests: ['TEST_PYTHON'],
  },
  {
    name: 'python',
    what: 'The Python package passes its own tests and can be installed, and ruff and mypy find nothing.',
    tier: 'ci',
    command: runTests([PYTHON_PACKAGE_FILE]),
    toolsOfSomeTests: ['TEST_PYTHON', 'NEWEST_PYTHON'],
  },
  {
    name: 'e2e-extended',
    what: 'The tests with real processes pass that `e2e` leaves out.',
    tier: 'gate',
    members: [
      {
        name: 'shorter',
        what: 'The tests with real processes pass that are neither in `e2e` nor among the longest.',
        guards: [...GUARDED, 'deploy', 'examples'],
        command: runInOwnTmp(
          listFiles().filter(
            (file) => ![...MISSION_FILES, PYTHON_PACKAGE_FILE, ...LONGEST_FILES].includes(file),
          ),
        ),
        env: { TAP_TIMEOUT: '400', LONG: size(0, 1) },
        toolsOfSomeTests: [...DOCKER, 'chromium', 'nginx', 'traefik', 'postgres', 'TEST_PYTHON'],
      },
      {
        name: 'longest',
        what: 'The longest tests with real processes pass, which `e2e` leaves out.',
        guards: GUARDED,
        command: runInOwnTmp(LONGEST_FILES),
        env: { TAP_TIMEOUT: '400', LONG: size(0, 1) },
        toolsOfSomeTests: [...DOCKER, 'postgres', 'TEST_PYTHON'],
      },
    ],
  },
  {
    name: 'pages',
    what: 'The commands and the code in the pages work.',
    tier: 'rotation',
    members: [
      {
        name: 'e2e-files',
        what: 'The tests pass that read pages. They are also in `e2e` and `e2e-extended`, which a changed page does not select.',
        guards: [ALL_PAGES],
        command: runTests(listFiles().filter(readsPages), { concurrency: 2 }),
        env: { TAP_TIMEOUT: '400' },
        toolsOfSomeTests: [...DOCKER, 'TEST_PYTHON'],
      },
      {
        name: 'backups-guide',
        what: 'The commands of the guide to backups in a store work as they are written.',
        guards: ['src/backups', 'src/manager/backups', ALL_PAGES],
        command: runTests(['e2e/backups/guide.long']),
        tools: ['garage', 'age-keygen'],
      },
    ],
  },
  {
    name: 'podman',
    what: 'The tests of containers pass on Podman.',
    tier: 'gate',
    members: listEngineMembers('podman'),
  },
  {
    name: 'containerd',
    what: 'The tests of containers pass on a newer Docker with the containerd image store.',
    tier: 'gate',
    members: [
      ...listEngineMembers('containerd'),
      onEngine('containerd', 'pins', ['image-pins', 'preflights']),
    ],
  },
];
