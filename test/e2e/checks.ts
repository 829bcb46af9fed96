import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { ALL_PAGES, type ListParts, type Part, runTests, type Tier } from '../checks/part.js';
import { DOCKER } from '../checks/tools.js';
import { listTests } from '../suites.js';
import { packageRoot } from '../support/package-root.js';

const listFiles = (): string[] =>
  listTests('e2e').map((path) => path.slice('test/'.length, -'.js'.length));

/** Whether a test names a page, or imports one of the helpers that read pages. */
function readsPages(file: string): boolean {
  const source = readFileSync(join(packageRoot(), `test/${file}.ts`), 'utf8');
  return /\.md'|(pages|runbook)\.js'/.test(source);
}

const onPodman = (name: string, tier: Tier, names: readonly string[]): Part => ({
  name,
  what: `These tests of containers pass on Podman: ${names.join(', ')}.`,
  tier,
  guards: ['src/worker/executors/docker', 'test/engine'],
  command: runTests(
    names.map((test) => listFiles().find((file) => file.endsWith(`/${test}.test`)) ?? test),
    { concurrency: 3 },
  ),
  env: { TAP_TIMEOUT: '400', TEST_ENGINE: 'podman' },
  tools: ['root', 'podman'],
});

export const listParts: ListParts = (size) => [
  {
    name: 'e2e',
    what: 'The tests that start many real processes pass, which `make test` leaves out.',
    tier: 'ci',
    command: ['bash', 'test/e2e/in-own-tmp.sh', ...runTests(listFiles(), { concurrency: 2 })],
    env: { TAP_TIMEOUT: '400', LONG: size(0, 1) },
    toolsOfSomeTests: [...DOCKER, 'chromium', 'nginx', 'traefik', 'postgres', 'TEST_PYTHON'],
  },
  {
    name: 'pages',
    what: 'The commands and the code in the pages work. These tests are also a part of `e2e`.',
    tier: 'rotation',
    guards: [ALL_PAGES],
    command: runTests(listFiles().filter(readsPages), { concurrency: 2 }),
    env: { TAP_TIMEOUT: '400' },
    toolsOfSomeTests: [...DOCKER, 'TEST_PYTHON'],
  },
  onPodman('podman', 'rotation', ['containers', 'instances', 'images', 'engine-options']),
  onPodman('podman-more', 'gate', [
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
