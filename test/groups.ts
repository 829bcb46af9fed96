import { mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { E2E_FILES } from './e2e-files.js';
import { formatGroup } from './group-source.js';

/**
 * Writes dist/groups, the files that `make test` and `npx tap` run. Each imports the tests of one
 * process. Loading and warming up the code costs more CPU than most tests, so the files of one
 * folder share a process.
 */

const COMPILED = join(import.meta.dirname, '..');
const GROUPS = join(COMPILED, 'groups');
/**
 * These get a process of their own: tests that start programs, wait for signals or replace their
 * process, those that change tables or timers which others use, and those whose cluster runs as
 * long as the process.
 */
const ISOLATED = [
  'test/e2e/full-disk.test.js',
  'test/unit/worker/',
  'test/unit/cluster/fields.test.js',
  'test/unit/manager/teams.test.js',
  'test/unit/shell/clock.test.js',
];

const tests = readdirSync(join(COMPILED, 'test'), { recursive: true, encoding: 'utf8' })
  .filter((name) => name.endsWith('.test.js'))
  .map((name) => `test/${name}`)
  .filter((name) => !E2E_FILES.includes(name))
  .sort();
const getFolder = (name: string): string | undefined =>
  ISOLATED.some((path) => name.startsWith(path))
    ? undefined
    : /^test\/(?:unit\/)?(\w+)\//.exec(name)?.[1];

rmSync(GROUPS, { recursive: true, force: true });
mkdirSync(GROUPS);
for (const name of tests.filter((each) => getFolder(each) === undefined))
  writeFileSync(join(GROUPS, name.replaceAll('/', '-')), `import '../${name}';\n`);
for (const folder of new Set(tests.map(getFolder))) {
  if (folder === undefined) continue;
  const paths = tests.filter((name) => getFolder(name) === folder).map((name) => `../${name}`);
  writeFileSync(join(GROUPS, `${folder}.test.js`), formatGroup(paths));
}
