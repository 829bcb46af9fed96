import { mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import { E2E_FILES } from './e2e-files.js';

/**
 * Prints the files that `make test` runs. Loading tap costs more CPU than most unit tests, so the
 * files of one folder of test/unit share a process: for each such folder this writes a file that
 * imports them all.
 */

const COMPILED = join(import.meta.dirname, '..');
/**
 * These get a process of their own: tests that start programs or wait for signals, and those that
 * change tables or timers which others use.
 */
const ISOLATED = [
  'test/unit/worker/',
  'test/unit/cluster/fields.test.js',
  'test/unit/shell/clock.test.js',
];

const tests = readdirSync(join(COMPILED, 'test'), { recursive: true, encoding: 'utf8' })
  .filter((name) => name.endsWith('.test.js'))
  .map((name) => `test/${name}`)
  .filter((name) => !E2E_FILES.includes(name))
  .sort();
const getGroup = (name: string): string | undefined =>
  ISOLATED.some((path) => name.startsWith(path))
    ? undefined
    : /^test\/unit\/(\w+)\//.exec(name)?.[1];
const run = tests.filter((name) => getGroup(name) === undefined);
mkdirSync(join(COMPILED, 'groups'), { recursive: true });
for (const group of new Set(tests.map(getGroup))) {
  if (group === undefined) continue;
  const imports = tests
    .filter((name) => getGroup(name) === group)
    .map((name) => `import '../${name}';\n`);
  // The runner kills a hung process. Without setTimeout(0), the shortest timeout of any file would
  // apply to all of them.
  writeFileSync(
    join(COMPILED, 'groups', `${group}.test.js`),
    `import t from 'tap';\n${imports.join('')}t.setTimeout(0);\n`,
  );
  run.push(`groups/${group}.test.js`);
}
for (const name of run) process.stdout.write(`${relative('.', join(COMPILED, name))}\n`);
