/**
 * Brings dist up to date with the sources, without checking types. `npx tap` and `make test-file`
 * run this first. It is JavaScript, because it must run before anything is compiled.
 *
 * A loader such as tsx would not be enough: tests start threads, helper programs and the bundled
 * `quorate` command from dist, and those would still run the old code.
 */
import { spawnSync } from 'node:child_process';
import { cpSync, mkdirSync, readdirSync, readFileSync, readlinkSync, statSync, symlinkSync, unlinkSync, utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';

process.chdir(join(import.meta.dirname, '../../..'));

const LOCK = 'dist/.compiling';
const BUILT = 'dist/.built';
const TRANSPILED = 'dist/.transpiled';
const SAVED_OUTPUT = 'dist/.tsc-output';
const { include, exclude, compilerOptions } = JSON.parse(readFileSync('tsconfig.json', 'utf8'));
const EXCLUDED = new RegExp(`^(${exclude.join('|').replaceAll('*', '[^/]+')})(/|$)`);

const stat = (path) => statSync(path, { throwIfNoEntry: false });
// Under tap, stdout belongs to the results.
const succeeds = (program, ...args) => spawnSync(program, args, { stdio: [0, 2, 2] }).status === 0;

const listFiles = (folder) =>
  readdirSync(folder, { withFileTypes: true })
    .filter(({ name }) => name !== 'node_modules' && !name.startsWith('.'))
    .flatMap((entry) => {
      const path = join(folder, entry.name);
      return entry.isDirectory() ? listFiles(path) : [path];
    });

/**
 * The cache of tsc assumes that dist still has what tsc wrote. If an edit is transpiled here and
 * then undone, tsc will see no change, and would leave the edited code in dist. So the files of tsc
 * are saved before they are first overwritten, and `make build` puts them back before it runs tsc.
 */
function saveCompilerOutput(source) {
  for (const extension of ['.js', '.js.map']) {
    const output = source.replace(/\.ts$/, extension);
    if (stat(join('dist', output))) cpSync(join('dist', output), join(SAVED_OUTPUT, output), { force: false });
  }
}

/** Returns false if the changes need a whole build. */
function transpile() {
  if (stat(BUILT) === undefined) return false;
  const startedAt = new Date();
  const sinceMs = Math.max(stat(BUILT).mtimeMs, stat(TRANSPILED)?.mtimeMs ?? 0);
  // Unlike the time of modification, ctime also changes when an older file is moved into place.
  const changed = [...include, 'python']
    .filter(stat)
    .flatMap(listFiles)
    .filter((path) => /\.(tsx?|pl|py|css|html)$/.test(path) && stat(path).ctimeMs >= sinceMs);
  if (changed.length === 0) return true;
  if (changed.some((path) => path.startsWith('src/dashboard/'))) return false;

  const entryPoints = changed.filter((path) => /(?<!\.d)\.ts$/.test(path) && !EXCLUDED.test(path));
  for (const source of entryPoints) saveCompilerOutput(source);
  const flags = ['--outdir=dist', '--outbase=.', '--sourcemap', '--log-level=error'];
  const args = [...entryPoints, ...flags, `--target=${compilerOptions.target}`];
  if (entryPoints.length > 0 && !succeeds('node_modules/.bin/esbuild', ...args)) process.exit(1);
  const isBundled = changed.some((path) => /^(src|raft|system|storage|python)\//.test(path));
  if (isBundled && !succeeds(process.execPath, 'dist/src/build/library.js')) return false;
  if (!succeeds(process.execPath, 'dist/test/runner/groups.js')) return false;
  writeFileSync(TRANSPILED, '');
  utimesSync(TRANSPILED, startedAt, startedAt);
  return true;
}

/** tap starts several tests at once. The lock is a link to the id of the process that holds it. */
function tryLock() {
  try {
    symlinkSync(String(process.pid), LOCK);
    return true;
  } catch (error) {
    if (error.code !== 'EEXIST') throw error;
  }
  try {
    process.kill(Number(readlinkSync(LOCK)), 0);
  } catch (error) {
    if (error.code !== 'ENOENT') unlinkSync(LOCK);
  }
  return false;
}

mkdirSync('dist', { recursive: true });
while (!tryLock()) await setTimeout(50);
process.once('exit', () => unlinkSync(LOCK));
if (!transpile() && !succeeds('make', '--silent', '--assume-new=tsconfig.json', 'build'))
  process.exit(1);
