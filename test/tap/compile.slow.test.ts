import { spawnSync } from 'node:child_process';
import {
  appendFileSync,
  cpSync,
  existsSync,
  renameSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import t from '../exact-tap.js';
import { packageRoot } from '../support/package-root.js';

t.test('`tap FILE.ts` runs the sources as they are now', async (t) => {
  const cwd = t.testdir({
    'package.json': '{ "type": "module" }',
    'tsconfig.json': JSON.stringify({
      include: ['src', 'test'],
      exclude: ['src/dashboard'],
      compilerOptions: { target: 'es2023' },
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
      test: { 'a.test.js': '', 'groups.js': '' },
    },
  });
  for (const path of ['.taprc', 'test/tap'])
    cpSync(join(packageRoot(), path), join(cwd, path), { recursive: true });
  symlinkSync(join(packageRoot(), 'node_modules'), join(cwd, 'node_modules'));
  writeFileSync(join(cwd, 'dist/.built'), '');

  renameSync(join(cwd, 'older.ts'), join(cwd, 'src/word.ts'));
  appendFileSync(join(cwd, 'test/a.test.ts'), `throw new Error('the word is ' + word);`);
  const { status, stdout, stderr } = spawnSync('node_modules/.bin/tap', ['test/a.test.ts'], {
    cwd,
    env: { PATH: process.env['PATH'] },
    encoding: 'utf8',
  });
  t.equal(status, 1);
  t.match(stdout + stderr, /the word is new/);
  t.match(stdout + stderr, /bundled/);
  t.notOk(existsSync(join(cwd, 'dist/.tsbuildinfo')), 'the next build writes every file again');
});
