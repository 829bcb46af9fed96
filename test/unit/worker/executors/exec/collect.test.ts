/** Which entries of a program's working directory are collected. */
import { execSync } from 'node:child_process';
import { join } from 'node:path';
import { COLLECT } from '../../../../../src/model/options/collect.ts';
import { type FolderEntry, unpackFolder } from '../../../../../src/shared/folder-archive.ts';
import { collectFromProgram } from '../../../../../src/worker/executors/exec/collect.ts';
import {
  createOutcome,
  type ExecutionOutcome,
  type ExecutorHooks,
} from '../../../../../src/worker/executors/executor.ts';
import { AttemptOutput } from '../../../../../src/worker/executors/output.ts';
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
  ...['kept/copied', 'kept/moved', 'kept/read', 'spare'].map(sentFile),
  { path: 'sub/latest', type: 'symlink', target: 'input.csv' },
];

const path = t.testdir();
const sent = await unpackFolder(SENT, path, { keepsTimes: true });
execSync(
  `mkdir -p out/deep/er empty odd; printf SENT > rewritten.csv; cp -p input.csv copy.csv
  touch out/a.csv out/b.png out/.hidden.csv out/deep/er/c.csv 'x[1].txt' sub/new
  ln -s ../out odd/folder; ln -s ../input.csv odd/file; mkfifo odd/pipe
  mkdir -p runs/one far/away; touch runs/one/loss.tsv runs/one/model far/away/loss.tsv far/log
  cd runs; ln -s one latest; ln -s latest/model best; ln -s ../runs/./best also; cd ..
  mkdir -p nest/a/b/c; touch nest/a/b/x nest/a/b/c/x; ln -s a/b nest/short
  mkdir bad; cd bad; ln -s "$PWD/../runs/one" absolute; ln -s nowhere dangling; ln -s loop loop
  ln -s ../odd/folder/../../runs/one detour; ln -s ../far/away partly; ln -s ../../runs outside
  cd ../kept; sleep 0.02; cp -p read copied; mv ../spare moved`,
  { cwd: path },
);

const SUCCESS = createOutcome('succeeded', { exitCode: 0 });

/** Returns the final outcome, and the paths in the archive that was stored. */
async function finish(outcome: ExecutionOutcome, patterns: string[], program: object = {}) {
  let stored: { paths: string[]; hasFailed: boolean } | null = null;
  const hooks: Partial<ExecutorHooks> = {
    output: new AttemptOutput(),
    readSent: async function* () {
      yield* SENT;
    },
    storeFiles: async (entries, hasFailed) => {
      const paths = await Array.fromAsync(entries, (entry) => entry.path);
      stored = { paths: paths.sort(), hasFailed };
      return { count: paths.length, bytes: 0, sha256: '' };
    },
  };
  const plan = { program, settings: { collect: patterns }, work: { path, sent } };
  const { state, result } = await collectFromProgram(outcome, plan as never, hooks as never);
  return { state, result, stored: stored as { paths: string[] } | null };
}

/** Returns the paths that a success has collected, or the error. */
async function collect(patterns: string[], program: object = {}) {
  const { state, result, stored } = await finish(SUCCESS, patterns, program);
  return state === 'succeeded' ? stored?.paths : result.error;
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

t.test('a file that was replaced by one of the same size and time is output', async (t) => {
  t.same(await collect(['kept']), ['kept/copied', 'kept/moved']);
});

t.test('each pattern must match a regular file of the program', async (t) => {
  t.match(await collect(['out', '*.txz']), /^collectFailed: .* no file that matches "\*\.txz" in/);
  t.match(await collect(['empty']), /no file that matches/);
  t.match(await collect(['odd/file']), /odd\/file is a link/);
  t.match(await collect(['odd/folder/a.csv']), /odd\/folder is a link/);
  t.match(await collect(['odd/pipe']), /odd\/pipe is not a regular file/);
  t.match(await collect(['out/a.csv'], { user: { uid: 54_321 } }), /belongs to another user/);
});

t.test('a link is left out if what lies behind it is collected', async (t) => {
  const { state, result, stored } = await finish(SUCCESS, ['runs']);
  t.same([state, stored?.paths], ['succeeded', ['runs/one/loss.tsv', 'runs/one/model']]);
  t.match(result.output, /^quorate: links .* left out: runs\/also, runs\/best, runs\/latest\n$/);

  t.same(await collect(['runs/{one,latest}/*.tsv']), ['runs/one/loss.tsv']);
  t.same(await collect(['runs/best', 'runs/latest', 'runs/one']), stored?.paths);
});

t.test('any other link fails the task', async (t) => {
  for (const name of ['absolute', 'dangling', 'loop', 'detour', 'outside'])
    t.match(await collect(['runs', `bad/${name}`]), new RegExp(`bad/${name} is a link to`));

  t.match(await collect(['odd/file', '*.csv']), /odd\/file is a link/, 'to a file that was sent');
  t.match(await collect(['runs/latest', 'runs/one/model']), /runs\/latest is a link/, 'to a part');
  t.match(await collect(['{bad,far}/{partly,away}', 'far/log']), ['far/away/loss.tsv', 'far/log']);
  t.match(await collect(['bad/partly/*', 'far/away/*.tsv']), /bad\/partly is a link/);
  t.match(
    await collect(['nest/*/*/x']),
    /nest\/short is a link/,
    'nest/short/c/x would be missing',
  );
});

t.test('after a failure, what is there is kept, and the failure stays', async (t) => {
  const failure = createOutcome('failed', { exitCode: 3, error: 'exited with code 3' });
  const own = { exitCode: 3, error: 'exited with code 3' };

  t.match(await finish(failure, ['out/*.csv', 'missing', 'odd', 'input.csv']), {
    state: 'failed',
    result: { ...own, files: { count: 1 }, output: /^$/ },
    stored: { paths: ['out/a.csv'], hasFailed: true },
  });
  t.same(await finish(failure, ['missing']), {
    state: 'failed',
    result: failure.result,
    stored: null,
  });
  t.match(await finish(failure, ['out'], { user: { uid: 54_321 } }), {
    result: { ...own, output: /^quorate: no files were kept: .* another user/ },
    stored: null,
  });
  t.match(await finish(SUCCESS, ['out/*.csv', 'missing']), {
    result: { error: /^collectFailed/ },
    stored: { paths: ['out/a.csv'], hasFailed: true },
  });
});

t.test('a pattern that leaves the directory, or has too many branches, is refused', async (t) => {
  for (const pattern of ['/etc/passwd', 'a/../../b', '{a/b,c}', '{1..9999999}', '{a,b}'.repeat(5)])
    t.not(COLLECT.check?.([pattern], Number), null, pattern);
  t.equal(COLLECT.check?.(['a..b', '**/*.{a,b}'], Number), null);
});
