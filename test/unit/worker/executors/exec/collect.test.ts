/** Which entries of a program's working directory are collected. */
import { execSync } from 'node:child_process';
import { join } from 'node:path';
import { COLLECT } from '../../../../../src/model/options/collect.ts';
import { type FolderEntry, unpackFolder } from '../../../../../src/shared/folder-archive.ts';
import { collectFromProgram } from '../../../../../src/worker/executors/exec/collect.ts';
import { createOutcome, type ExecutorHooks } from '../../../../../src/worker/executors/executor.ts';
import t from '../../../../support/exact-tap.ts';

const sentFile = (path: string): FolderEntry => ({
  path,
  type: 'file',
  size: 4,
  isExecutable: false,
  content: Buffer.from('sent'),
});
const SENT: readonly FolderEntry[] = [
  ...['input.csv', 'rewritten.csv', 'sub/input.csv'].map(sentFile),
  { path: 'sub/latest', type: 'symlink', target: 'input.csv' },
];

const path = t.testdir();
const sent = await unpackFolder(SENT, path, { keepsTimes: true });
execSync(
  `mkdir -p out/deep/er empty odd; printf SENT > rewritten.csv; cp -p input.csv copy.csv
  touch out/a.csv out/b.png out/.hidden.csv out/deep/er/c.csv 'x[1].txt' sub/new
  ln -s ../out odd/folder; ln -s ../input.csv odd/file; mkfifo odd/pipe`,
  { cwd: path },
);

/** Returns the collected paths, or the error. */
async function collect(patterns: string[], program: object = {}): Promise<string[] | string> {
  const paths: string[] = [];
  const hooks: Partial<ExecutorHooks> = {
    readSent: async function* () {
      yield* SENT;
    },
    storeFiles: async (entries) => {
      for await (const entry of entries) paths.push(entry.path);
      return { count: paths.length, bytes: 0, sha256: '' };
    },
  };
  const plan = { program, settings: { collect: patterns }, work: { path, sent } };
  const success = createOutcome('succeeded', { exitCode: 0 });
  const { state, result } = await collectFromProgram(success, plan as never, hooks as never);
  return state === 'succeeded' ? paths.sort() : (result.error as string);
}

t.test('patterns work as in a shell, and a folder brings all that it has', async (t) => {
  t.same(await collect(['./out/*.csv']), ['out/a.csv']);
  t.same(await collect(['out/[ab].{csv,png}', 'out/a.*']), ['out/a.csv', 'out/b.png']);
  t.same(await collect(['**/c.csv']), ['out/deep/er/c.csv'], 'links are not on the way of **');
  t.same(await collect(['x[1].txt']), ['x[1].txt']);
  t.same(await collect(['out/']), [
    'out/.hidden.csv',
    'out/a.csv',
    'out/b.png',
    'out/deep/er/c.csv',
  ]);
});

t.test('what was sent is output only if the program has rewritten it', async (t) => {
  t.same(await collect(['*.csv']), ['copy.csv', 'rewritten.csv']);
  t.same(await collect(['.'], { cwd: join(path, 'sub') }), ['new']);
  t.match(await collect(['input.csv']), /no file that matches "input.csv"/);
});

t.test('each pattern must match a regular file of the program', async (t) => {
  t.match(await collect(['out', '*.txz']), /^collectFailed: .* no file that matches "\*\.txz" in/);
  t.match(await collect(['empty']), /no file that matches/);
  t.match(await collect(['odd/file']), /odd\/file is a link/);
  t.match(await collect(['odd/folder/a.csv']), /odd\/folder is a link/);
  t.match(await collect(['odd/pipe']), /odd\/pipe is not a regular file/);
  t.match(await collect(['out/a.csv'], { user: { uid: 54_321 } }), /belongs to another user/);
});

t.test('a pattern that leaves the directory, or has too many branches, is refused', async (t) => {
  for (const pattern of ['/etc/passwd', 'a/../../b', '{a/b,c}', '{1..9999999}', '{a,b}'.repeat(5)])
    t.not(COLLECT.check?.([pattern], Number), null, pattern);
  t.equal(COLLECT.check?.(['a..b', '**/*.{a,b}'], Number), null);
});
