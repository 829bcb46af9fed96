/** The command, the test cluster and an agent of the built package use Node's compile cache. */
import { spawnSync } from 'node:child_process';
import {
  cpSync,
  existsSync,
  readdirSync,
  readFileSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { build } from 'esbuild';
import { temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

t.setTimeout(600_000);

const COMMAND = ['dist/bin/quorate.js', 'status', '--help'];
const USAGE = /^Usage: quorate status/;

const ONE_TEST = `
  import { createTestCluster } from './dist/lib/testing.js';
  await using cluster = await createTestCluster({ handlers: { double: (n) => 2 * n } });
  console.log(await cluster.client.run('double', 4));`;

/** Makes an attempt to patch the loader throw, also in a thread. */
const FREEZE_REQUIRE = `
  const { prototype } = require('node:module');
  Object.defineProperty(prototype, 'require', { writable: false });`;

/** Copies the package. `run` starts Node.js in that copy, and returns all of its output. */
function install(t: Test) {
  const root = temporary(t);
  for (const name of ['dist/lib', 'dist/bin', 'package.json'])
    cpSync(join(packageRoot(), name), join(root, name), { recursive: true });
  symlinkSync(join(packageRoot(), 'node_modules'), join(root, 'node_modules'), 'junction');
  writeFileSync(join(root, 'one-test.js'), ONE_TEST);

  const run = (args: readonly string[], env = {}, preload = FREEZE_REQUIRE): string => {
    writeFileSync(join(root, 'preload.cjs'), preload);
    const all = ['--require', join(root, 'preload.cjs'), ...args];
    const options = { cwd: root, env, encoding: 'utf8' } as const;
    const { stdout, stderr } = spawnSync(process.execPath, all, options);
    return stdout + stderr;
  };
  return { root, cache: join(root, 'dist/.cache'), run };
}

const listFiles = (folder: string): string[] =>
  readdirSync(folder, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => join(parentPath, name));

/** Node.js replaces a file of the cache if V8 has rejected its code. */
const listInodes = (folder: string): number[] =>
  listFiles(folder).map((path) => statSync(path).ino);

t.test('the second start of a command uses the stored code, unless it is damaged', async (t) => {
  const { cache, run } = install(t);
  t.match(run(COMMAND), USAGE);
  const inodes = listInodes(cache);
  t.ok(inodes.length > 5);
  t.match(run(COMMAND), USAGE);
  t.same(listInodes(cache), inodes);

  for (const path of listFiles(cache)) writeFileSync(path, readFileSync(path).fill(7, 100));
  t.match(run(COMMAND), USAGE);
});

t.test('no other user can write to the cache, whatever the umask', async (t) => {
  const { cache, run } = install(t);
  t.match(run(COMMAND, {}, 'process.umask(0);'), USAGE);
  t.equal(statSync(cache).mode & 0o777, 0o700);
});

t.test('somebody who does not own the package leaves no files in it', async (t) => {
  const { cache, run } = install(t);
  t.match(run(COMMAND, {}, 'process.geteuid = () => process.getuid() + 1;'), USAGE);
  t.equal(existsSync(cache), false);
});

t.test('a command works without a place for the cache', async (t) => {
  const { cache, run } = install(t);
  writeFileSync(cache, 'not a folder');
  t.match(run(COMMAND), USAGE);
});

t.test("the user's own settings come first", async (t) => {
  const { root, cache, run } = install(t);
  const own = join(root, 'own');
  for (const env of [
    { NODE_DISABLE_COMPILE_CACHE: '1' },
    { NODE_V8_COVERAGE: join(root, 'coverage') },
    { NODE_COMPILE_CACHE: own },
  ]) {
    t.match(run(COMMAND, env), USAGE);
    t.equal(existsSync(cache), false, Object.keys(env).join());
  }
  t.ok(listFiles(own).length > 5);
});

t.test('a test cluster stores its code, and uses it in the next test', async (t) => {
  const { cache, run } = install(t);
  t.equal(run(['one-test.js']), '8\n');
  const inodes = listInodes(cache);
  t.ok(inodes.length > 50);
  t.equal(run(['one-test.js']), '8\n');
  t.same(listInodes(cache), inodes);
});

t.test("a test cluster in an application's bundle makes no cache", async (t) => {
  const { root, cache, run } = install(t);
  await build({
    stdin: { contents: "require('./dist/lib/testing.cjs');", resolveDir: root },
    outfile: join(root, 'dist/app/test.cjs'),
    bundle: true,
    platform: 'node',
    packages: 'external',
    logLevel: 'error',
  });
  t.equal(run(['dist/app/test.cjs']), '');
  t.equal(existsSync(cache), false);
});

t.test(
  "an agent stores its thread's code, and leaves the application's thread alone",
  async (t) => {
    const { root, cache, run } = install(t);
    const app = `
    import { getCompileCacheDir } from 'node:module';
    import { startAgent } from './dist/lib/agent.js';
    const logger = { info() {}, warn() {}, error: console.error };
    await using agent = await startAgent({ dataDir: 'data', handlers: { one: () => 1 }, logger });
    console.log(await agent.client.run('one'), getCompileCacheDir());`;
    writeFileSync(join(root, 'app.js'), app);

    t.equal(run(['app.js']), '1 undefined\n');
    t.ok(listFiles(cache).length > 50);
    t.equal(run(['app.js']), '1 undefined\n');
  },
);
