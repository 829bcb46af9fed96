import { execFileSync } from 'node:child_process';
import {
  chmodSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  statSync,
  symlinkSync,
  utimesSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import {
  packFolder,
  readEntry,
  readFolder,
  unpackFolder,
} from '../../../src/shared/folder-archive.ts';
import { type NewEntry, packArchive } from '../../../src/shared/tar.ts';
import { FileSelection } from '../../../src/worker/executors/file-selection.ts';
import { isUntouched } from '../../../src/worker/executors/work-directory.ts';
import t from '../../support/exact-tap.ts';

const LONG_NAME = `lib/${'ü'.repeat(120)}`;
const PATHS = ['empty', LONG_NAME, 'lib/up', 'run.sh'];
const LARGE = 'x'.repeat(600_000);

function createSource(root: string): string {
  const source = join(root, 'source');
  mkdirSync(join(source, 'empty'), { recursive: true });
  mkdirSync(join(source, 'lib'));
  writeFileSync(join(source, LONG_NAME), LARGE);
  writeFileSync(join(source, 'run.sh'), 'echo', { mode: 0o700 });
  symlinkSync('../run.sh', join(source, 'lib/up'));
  return source;
}

async function pack(source: string, paths = PATHS): Promise<Buffer> {
  async function* readAll() {
    for (const path of paths) yield* readEntry(join(source, path), path);
  }
  return buffer(await packFolder(readAll()));
}

t.test('a folder arrives with its links and executable bits', async (t) => {
  const root = t.testdir({ ours: {}, gnu: {} });
  const source = createSource(root);
  const archives = { ours: await pack(source), gnu: execFileSync('tar', ['-cC', source, '.']) };

  for (const [name, archive] of Object.entries(archives)) {
    const target = join(root, name);
    const entries = readFolder(Readable.from([archive]));
    const sent = await unpackFolder(entries, target, { keepsTimes: true });

    t.same(readdirSync(target).sort(), ['empty', 'lib', 'run.sh']);
    t.ok(readFileSync(join(target, LONG_NAME), 'utf8') === LARGE);
    t.equal(readlinkSync(join(target, 'lib/up')), '../run.sh');
    t.equal(statSync(join(target, LONG_NAME)).mode & 0o100, 0);

    const script = join(target, 'run.sh');
    t.equal(statSync(script).mode & 0o100, 0o100);
    const selection = new FileSelection(['.'], { readSent: () => [], cwd: '', stamps: sent });
    const isOutput = (path: string) =>
      selection.selectFile(path, async (stamp) => isUntouched(stamp, statSync(script)));
    t.notOk(await isOutput('run.sh'));
    t.ok(await isOutput('copy.sh'), 'a copy with the same time is new');
    writeFileSync(script, 'echo');
    t.ok(await isOutput('run.sh'), 'and so is a file that was written again');
  }
});

t.test('a rewrite is noticed within the same second, unless times are whole seconds', async (t) => {
  const at = (ms: number, size = 1) => ({ size, mtime: new Date(1_700_000_000_000 + ms) });
  const verdicts = [600, 601, 0, 1000, 2000].map((ms) => isUntouched(at(600), at(ms)));
  t.same(verdicts, [true, false, true, true, false]);
  t.notOk(isUntouched(at(600), at(600, 2)));
});

t.test('a time that makes no sense becomes 2000', async (t) => {
  const times = ['soon', '-1', '1e99'];
  const archive = await packArchive(times.map((mtime) => ({ name: mtime, pax: { mtime } })));
  const target = t.testdir();
  await unpackFolder(readFolder(archive), target, { keepsTimes: true });
  for (const name of times) t.same(statSync(join(target, name)).mtime, new Date('2000-01-01'));
});

t.test('equal files give equal bytes', async (t) => {
  const source = createSource(t.testdir());
  const before = await pack(source);
  utimesSync(join(source, 'run.sh'), 5, 5);
  chmodSync(join(source, 'run.sh'), 0o777);
  t.ok(before.equals(await pack(source)));
});

t.test('a link out of the folder is not packed', async (t) => {
  const source = createSource(t.testdir());
  symlinkSync('../other', join(source, 'out'));
  await t.rejects(pack(source, ['run.sh', 'out']), { message: /out is a link to \.\.\/other/ });
});

t.test('no entry leaves the folder', async (t) => {
  const link = (name: string, linkname: string): NewEntry => ({ name, type: 'symlink', linkname });
  const cases: [NewEntry[], RegExp][] = [
    [[{ name: '../x' }], /leads out/],
    [[{ name: 'a/../../x' }], /leads out/],
    [[{ name: '/x' }], /leads out/],
    [[link('a', '/x')], /may leave/],
    [[link('a/b', '../..')], /may leave/],
    [[link('./././b', '..')], /may leave/],
    [[link('a/top', '..'), link('a/b/c', '../top/..')], /may leave/],
    [[link('a', '.'), link('a/b', '..')], /twice/],
    [[link('a', 'b'), { name: 'a' }], /twice/],
    [[{ name: 'a', type: 'link', linkname: '../x' }], /hard link/],
    [[{ name: 'a', type: 'fifo' }], /fifo/],
  ];

  const root = t.testdir();
  for (const [index, [entries, message]] of cases.entries()) {
    const target = join(root, `${index}`);
    mkdirSync(target);
    await t.rejects(unpackFolder(readFolder(await packArchive(entries)), target), { message });
  }
  t.equal(readdirSync(root).length, cases.length);
});
