/** Replacing a file is atomic and durable: a reader finds the old content or the new content. */

import { execFileSync, spawnSync } from 'node:child_process';
import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { packageRoot } from '../../../src/shared/package.ts';
import { getNextPath, replaceFile, replaceFileSync } from '../../../storage/files.ts';
import t from '../../support/exact-tap.ts';
import { NEEDS_LINUX } from '../../support/linux.ts';

const root = fs.realpathSync(fs.mkdtempSync(join(tmpdir(), 'quorate-files-')));
t.teardown(() => fs.rmSync(root, { recursive: true }));

function createFile() {
  const directory = fs.mkdtempSync(join(root, 'case-'));
  const path = join(directory, 'key');
  fs.writeFileSync(path, 'old');
  const read = () =>
    fs.readdirSync(directory).map((name) => [name, fs.readFileSync(join(directory, name), 'utf8')]);
  return { directory, path, read };
}

t.test('a replaced file has the new content and mode', async (t) => {
  const { path, read } = createFile();
  replaceFileSync(path, 'new', 0o600);
  t.same(read(), [['key', 'new']]);
  t.equal(fs.statSync(path).mode & 0o777, 0o600);

  fs.writeFileSync(getNextPath(path), 'left by a crash');
  replaceFileSync(path, 'newer');
  t.same(read(), [['key', 'newer']]);
});

t.test(
  'a full disk leaves only the old file',
  { skip: !fs.existsSync('/dev/full') && 'needs /dev/full' },
  async (t) => {
    const { directory, path } = createFile();
    fs.symlinkSync('/dev/full', getNextPath(path));
    t.throws(() => replaceFileSync(path, 'new'), { code: 'ENOSPC' });
    t.same(fs.readdirSync(directory), ['key']);
    t.equal(fs.readFileSync(path, 'utf8'), 'old');
  },
);

t.test('a source that fails leaves only the old file', async (t) => {
  const { path, read } = createFile();
  async function* chunks() {
    yield Buffer.from('half');
    throw new Error('cut off');
  }

  await t.rejects(replaceFile(path, chunks(), { temporary: `${path}.part`, mode: 0o600 }), {
    message: 'cut off',
  });
  t.same(read(), [['key', 'old']]);
});

t.test(
  'each replacement syncs the file, renames it, and syncs the directory',
  { skip: NEEDS_LINUX.skip || (spawnSync('strace', ['true']).status !== 0 && 'needs strace') },
  async (t) => {
    const { directory, path } = createFile();
    const trace = join(root, 'trace');
    const module = pathToFileURL(join(packageRoot(), 'storage/files.ts'));
    const script = `import(${JSON.stringify(module)}).then(async (files) => {
      const path = process.argv[1];
      files.replaceFileSync(path, 'a');
      await files.replaceFile(path, [Buffer.from('b')], { temporary: path + '.next' });
      await files.beginReplacement(path, 'c', () => true)();
    })`;

    // Node.js renames the files of its compile cache too.
    const flags = [
      '-fy',
      '-E',
      'NODE_COMPILE_CACHE',
      '-e',
      'trace=fsync,/^rename',
      '-E',
      'UV_USE_IO_URING=0',
      '-o',
      trace,
    ];
    execFileSync('strace', [...flags, process.execPath, '-e', script, path]);

    // With -y, strace prints `fsync(3</path>)`. Capture that path, or match any kind of rename.
    const calls = [...fs.readFileSync(trace, 'utf8').matchAll(/fsync\(\d+<(.+?)>|rename\w*\(/g)];
    const expected = [getNextPath(path), 'rename', directory];
    t.same(
      calls.map(([, synced]) => synced ?? 'rename'),
      [...expected, ...expected, ...expected],
    );
  },
);
