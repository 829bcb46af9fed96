/** Biome and ruff take every new file, and leave out only the older files that they name. */
import { spawnSync } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { temporary } from '../support/e2e/cluster.ts';
import t, { type Test } from '../support/exact-tap.ts';
import { packageRoot } from '../support/package-root.ts';
import { needsPackages, PYTHON } from '../support/python.ts';

const read = (path: string): string => readFileSync(join(packageRoot(), path), 'utf8');

const OLDER_FILES = [
  ...read('biome.json').matchAll(/"!([^"*]+\.\w+)"/g),
  ...read('ruff.toml').matchAll(/"([^"*]+\.py)"/g),
].map(([, path = '']) => path);

/** The top folder, a new folder, and each folder that has an older file. */
const FOLDERS = [...new Set(['.', '.ci', 'new/build', ...OLDER_FILES.map(dirname)])];

/** Runs a linter in a folder that has only its settings and these files, and returns its output. */
function lint(t: Test, settings: string, paths: string[], text: string, command: string[]): string {
  const cwd = temporary(t);
  cpSync(join(packageRoot(), settings), join(cwd, settings));
  for (const path of paths) {
    mkdirSync(join(cwd, dirname(path)), { recursive: true });
    writeFileSync(join(cwd, path), text);
  }

  const [program = '', ...args] = command;
  return spawnSync(program, args, { cwd, encoding: 'utf8' }).stdout;
}

/** The paths that a report in the format of GitHub Actions does not mention. */
const listMissing = (paths: string[], report: string): string[] =>
  paths.filter((path) => !report.includes(`${path},line=`));

t.test('the list of older files only shrinks', async (t) => {
  t.ok(OLDER_FILES.length <= 93, 'repair a new file, instead of excluding the file');
  t.same(
    OLDER_FILES.filter((path) => !existsSync(join(packageRoot(), path))),
    [],
    'a new file of the same name would not be checked',
  );
});

t.test('Biome takes a new file in any folder', async (t) => {
  const extensions = ['js', 'mjs', 'cjs', 'jsx', 'ts', 'mts', 'cts', 'tsx', 'css'];
  const paths = FOLDERS.flatMap((folder, index) =>
    extensions.map((extension) => join(folder, `new-${index}.${extension}`)),
  );
  const biome = join(packageRoot(), 'node_modules/.bin/biome');
  const command = [biome, 'format', '--reporter=github', '--max-diagnostics=none'];

  t.same(listMissing(paths, lint(t, 'biome.json', paths, '   /* indented */', command)), []);
});

t.test('ruff takes a new file in any folder', needsPackages('ruff'), async (t) => {
  const paths = FOLDERS.map((folder, index) => join(folder, `new_${index}.py`));
  const command = [PYTHON, '-m', 'ruff', 'check', '--output-format=github'];

  t.same(listMissing(paths, lint(t, 'ruff.toml', paths, 'import os\n', command)), []);
});
