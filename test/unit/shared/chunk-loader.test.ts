/** A command stores V8's compiled code for the chunks of its bundle, so that it starts faster. */

import { spawnSync } from 'node:child_process';
import { mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { nameChunk } from '../../../src/build/chunk-names.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

const LOADER = new URL('../../../src/shared/chunk-loader.ts', import.meta.url).href;

/** A package whose command prints what its chunk exports. */
function createPackage(t: Test, source: string) {
  const root = t.testdir();
  const [lib, cache] = [join(root, 'lib'), join(root, '.cache')];
  mkdirSync(lib);
  writeFileSync(join(lib, 'chunk.cjs'), source);
  writeFileSync(
    join(lib, 'command.cjs'),
    `import('${LOADER}').then(async ({ cacheChunksOfCommand }) => {
      cacheChunksOfCommand(__filename);
      console.log(await require('./chunk.cjs').answer());
    });`,
  );

  const run = (env = {}): string => {
    const options = { encoding: 'utf8', env } as const;
    const { stdout, stderr } = spawnSync(process.execPath, [join(lib, 'command.cjs')], options);
    return (stdout + stderr).trim();
  };
  const getFile = (): string => join(cache, readdirSync(cache)[0] as string);
  return { root, lib, cache, run, getFile };
}

t.test('the second start uses the stored code, unless it is stale or damaged', async (t) => {
  const { lib, run, getFile } = createPackage(t, "exports.answer = () => 'old';");
  t.equal(run(), 'old');
  const { ino } = statSync(getFile());
  t.equal(run(), 'old');
  t.equal(statSync(getFile()).ino, ino, 'V8 accepted the code, so it was not stored again');

  // V8 itself compares only the length of the source.
  writeFileSync(join(lib, 'chunk.cjs'), "exports.answer = () => 'new';");
  t.equal(run(), 'new');

  const stored = readFileSync(getFile(), 'latin1');
  t.match(stored, /new/);
  writeFileSync(getFile(), stored.replace('new', 'bad'), 'latin1');
  t.equal(run(), 'new');

  writeFileSync(getFile(), '');
  t.equal(run(), 'new');
});

t.test('a command works without a place for the cache, and when it is turned off', async (t) => {
  const { root, cache, run } = createPackage(t, 'exports.answer = () => 42;');
  t.equal(run({ NODE_DISABLE_COMPILE_CACHE: '1' }), '42');
  t.same(readdirSync(root), ['lib']);

  writeFileSync(cache, 'not a folder');
  t.equal(run(), '42');
  rmSync(cache);
});

t.test('a chunk can still import modules at every start', async (t) => {
  const { run } = createPackage(t, "exports.answer = async () => (await import('node:path')).sep;");
  t.same([run(), run()], ['/', '/']);
});

t.test('a chunk is named after its sources and the release', async (t) => {
  const id = join(packageRoot(), 'src/client/tasks/check-input.ts');
  t.equal(nameChunk('check-input', [id], '1.2.3'), 'client-check-input.1.2.3.cjs');
});
