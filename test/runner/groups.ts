import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { GroupFile } from './group.ts';
import { LEFT_OUT } from './reporter.ts';
import { listTests } from './suites.ts';

/**
 * Writes dist/groups, the files that `make test` and `npx tap` run. The parts `integration` and
 * `slow-cases` of `make check` run dist/integration-groups and dist/slow-groups. Each file there
 * imports the tests of one process. Loading and warming up
 * the code costs more CPU than most tests, so the files of one folder share a process.
 */

const COMPILED = join(import.meta.dirname, '../..');
/**
 * These get a process of their own: tests that change tables, timers or variables which others use,
 * and those whose cluster runs as long as the process.
 */
const ISOLATED = [
  'test/unit/cli/lib/cluster-clock.test.js',
  'test/unit/cluster/fields.test.js',
  'test/integration/manager/access/teams.test.js',
  'test/unit/manager/api/access/proxy-port.slow.test.js',
  'test/unit/shared/clock.test.js',
];
/** The slow cases of these are so long that one process would leave the other cores idle. */
const ISOLATED_IF_SLOW = ['test/simulation/', 'test/chaos/'];
/** Folders that join the process of another, because they run the same code or very little. */
const JOINED: Readonly<Record<string, string>> = {
  model: 'cluster',
  protocol: 'cluster',
  scheduler: 'cluster',
  probation: 'cluster',
  services: 'sdk',
  deployments: 'sdk',
  nodes: 'sdk',
  volumes: 'sdk',
  testing: 'sdk',
  docs: 'cli',
  installer: 'cli',
  terminal: 'cli',
  examples: 'raft',
  system: 'storage',
  chaos: 'support',
  deploy: 'lint',
  package: 'lint',
  runner: 'lint',
};

function getGroup(name: string, isolated: readonly string[]): string {
  if (isolated.some((path) => name.startsWith(path))) return name.replaceAll('/', '-');
  const folder = /^test\/(?:unit\/|integration\/)?([\w-]+)\//.exec(name)?.[1] ?? 'root';
  return `${JOINED[folder] ?? folder}.test.js`;
}

function writeGroups(folder: string, files: GroupFile[], isolated: readonly string[]): void {
  rmSync(join(COMPILED, folder), { recursive: true, force: true });
  mkdirSync(join(COMPILED, folder));
  for (const group of new Set(files.map(({ path }) => getGroup(path, isolated)))) {
    const members = files
      .filter(({ path }) => getGroup(path, isolated) === group)
      .map((file) => ({ ...file, path: `../${file.path}` }));
    writeFileSync(
      join(COMPILED, folder, group),
      `import { runGroup } from '../test/runner/group.js';\nawait runGroup(import.meta.url, ${JSON.stringify(members)});\n`,
    );
  }
}

/** What `make test` leaves out of a file that it runs. Only a file with smaller sizes runs twice. */
function getSlowPart(path: string): GroupFile[] {
  const code = readFileSync(join(COMPILED, path), 'utf8');
  const imported = /^import \{(.*)\} from .*\/slow\.js\b/m.exec(code)?.[1];
  return imported === undefined ? [] : [{ path, slowOnly: !imported.includes('isQuick') }];
}

const quick = listTests('quick');
const integration = listTests('integration');

writeGroups(
  'groups',
  quick.map((path) => ({ path })),
  ISOLATED,
);
writeGroups(
  'integration-groups',
  integration.map((path) => ({ path })),
  ISOLATED,
);
writeGroups(
  'slow-groups',
  [
    ...listTests('slow').map((path) => ({ path })),
    ...[...quick, ...integration].flatMap(getSlowPart),
  ],
  [...ISOLATED, ...ISOLATED_IF_SLOW],
);

const skips = (['integration', 'slow', 'e2e', 'long'] as const).flatMap((suite) => {
  const reason = LEFT_OUT[`${suite}Files`];
  return listTests(suite).map((name) => `t.test('${name}', { skip: '${reason}' }, () => {});\n`);
});
writeFileSync(join(COMPILED, 'groups/left-out.test.js'), `import t from 'tap';\n${skips.join('')}`);
