/**
 * Runs tap in a tiny project whose dist is out of date. compile.js must first transpile the changed
 * sources, and run the bundler, for which library.js stands in.
 */
import { spawnSync } from 'node:child_process';
import {
  appendFileSync,
  cpSync,
  existsSync,
  readFileSync,
  renameSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

t.test('`tap FILE.ts` runs the sources as they are now', async (t) => {
  const cwd = t.testdir({
    'package.json': '{ "type": "module" }',
    'tsconfig.json': JSON.stringify({
      include: ['src', 'test'],
      exclude: ['src/dashboard'],
      compilerOptions: { target: 'es2025' },
    }),
    'older.ts': `export const word: string = 'new';`,
    src: {},
    test: { 'a.test.ts': `import { word } from '../src/word.js';` },
    dist: {
      '.tsbuildinfo': '',
      src: {
        'word.js': `export const word = 'old';`,
        build: { 'library.js': `console.log('bundled');` },
      },
      test: { 'a.test.js': '', runner: { 'groups.js': '' } },
    },
  });
  for (const path of ['.taprc', 'test/runner/tap'])
    cpSync(join(packageRoot(), path), join(cwd, path), { recursive: true });
  symlinkSync(join(packageRoot(), 'node_modules'), join(cwd, 'node_modules'));
  // This file marks the time of the last build.
  writeFileSync(join(cwd, 'dist/.built'), '');

  // Two changes follow it. A moved file keeps its old time of modification, but must be noticed
  // too.
  renameSync(join(cwd, 'older.ts'), join(cwd, 'src/word.ts'));
  appendFileSync(join(cwd, 'test/a.test.ts'), `throw new Error('the word is ' + word);`);
  const { status, stdout, stderr } = spawnSync('node_modules/.bin/tap', ['test/a.test.ts'], {
    cwd,
    env: { PATH: process.env['PATH'] },
    encoding: 'utf8',
  });
  // The sample test throws on purpose, to show which word it has imported.
  t.equal(status, 1);
  t.match(stdout + stderr, /the word is new/);
  t.match(stdout + stderr, /bundled/);
  t.ok(existsSync(join(cwd, 'dist/.tsbuildinfo')), "the compiler's cache is kept");

  writeFileSync(join(cwd, 'src/word.ts'), `export const word: string = 'newest';`);
  spawnSync(process.execPath, ['test/runner/tap/compile.js'], { cwd });
  t.match(readFileSync(join(cwd, 'dist/src/word.js'), 'utf8'), /newest/);
  t.equal(
    readFileSync(join(cwd, 'dist/.tsc-output/src/word.js'), 'utf8'),
    `export const word = 'old';`,
    'even after a second edit, the next build can put back what the cache describes',
  );
});
