/**
 * Checks the declarations of the parts of `make check`. A part is one or more programs (its
 * members), and its tier says when it runs. Its `guards` are the paths that it tests: a change there
 * "concerns" the part, which must then run again.
 */
import { execFileSync } from 'node:child_process';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { listTests } from '../suites.ts';
import { ALL_PAGES, getFullName, listMembers, type Member, type Part } from './part.ts';
import { readFoundSeeds } from './seeds.ts';
import { concerns, loadParts, takeShard } from './select.ts';

const read = (path: string): string => readFileSync(join(packageRoot(), path), 'utf8');
const toNames = (list: readonly (Part | Member)[]) => list.map(({ name }) => name).sort();
const toMembers = (parts: readonly Part[]): Member[] =>
  parts.flatMap((part) =>
    listMembers(part).map((member) => ({ ...member, name: getFullName(part, member) })),
  );

const PARTS = await loadParts('usual');
const MEMBERS = toMembers(PARTS);
const CI = PARTS.filter(({ tier }) => tier === 'ci');
const OTHERS = PARTS.filter(({ tier }) => tier !== 'ci');
const find = (name: string) => PARTS.find((each) => each.name === name);
const listConcerned = (path: string, parts = OTHERS) =>
  toNames(parts.filter((part) => concerns(part, path)));

t.test('names are unique, and found seeds belong to members that take seeds', async (t) => {
  t.equal(new Set(toNames(PARTS)).size, PARTS.length);
  t.equal(new Set(toNames(MEMBERS)).size, MEMBERS.length);

  // A seed that has once failed is kept under the full name of its member, to be run again.
  const found = readFoundSeeds(join(packageRoot(), 'test/runner/checks/found-seeds.json'));
  for (const name of Object.keys(found)) {
    const member = MEMBERS.find((each) => each.name === name);
    t.ok(member?.fuzzing ?? member?.seeds, `${name} takes its found seeds`);
  }
});

t.test('each command in the repository names parts and members that exist', async (t) => {
  const pattern = "ONLY=([a-z0-9-]+|'[a-z0-9 -]+')( MEMBER=[a-z0-9-]+)?";
  const search = [
    '-c',
    `safe.directory=${packageRoot()}`,
    'grep',
    '--no-index',
    '--exclude-standard',
    '-ohIE',
    pattern,
  ];
  const paths = ['--', '*.md', '*.ts', ':!CHANGELOG.md', ':!test/runner/checks/*.ts'];
  const found = execFileSync('git', [...search, ...paths], {
    cwd: packageRoot(),
    encoding: 'utf8',
  });
  const inCommands = found.replaceAll(' MEMBER=', '/').match(/[a-z][a-z0-9/-]*/g) ?? [];

  const inJobs = [
    ...read('.ci/run').matchAll(/(?:^ |\{)(?: MEMBER=(\S+))? check ([a-z0-9 -]+)/gm),
  ].flatMap(([, member, names = '']) =>
    member ? `${names.trim()}/${member}` : names.trim().split(' '),
  );

  const known = [...toNames(PARTS), ...toNames(MEMBERS)];
  t.same(
    [...inCommands, ...inJobs].filter((name) => !known.includes(name)),
    [],
  );
});

t.test('each long test file belongs to a part', async (t) => {
  const words = [...new Set(MEMBERS.flatMap(({ command }) => command))];
  t.same(
    words.filter((word) => word.endsWith('.long.ts')).sort(),
    listTests('long'),
    'declare each *.long.ts in a checks.ts',
  );
});

t.test('the shards of the nightly run contain each part exactly once', async (t) => {
  const shards = [1, 2, 3, 4, 5, 6].flatMap((n) => takeShard(PARTS, `${n}/6`) ?? []);
  t.same(toNames(shards), toNames(PARTS));
  for (const wrong of ['0/6', '7/6', '3', '']) t.equal(takeShard(PARTS, wrong), null);
});

t.test('a plain .ci/run runs exactly the tier ci, and only with fixed seeds', async (t) => {
  // A plain run has the jobs from job_quick up to job_slow. They name parts with `check NAME...`.
  const jobs = /job_quick\(\).*(?=job_slow\(\))/s.exec(read('.ci/run'))?.[0] ?? '';
  const named = [...jobs.matchAll(/ check ([a-z0-9 -]+)/g)].flatMap(([, names = '']) =>
    names.trim().split(' '),
  );
  t.same(named.sort(), toNames(CI));
  t.same(toNames(toMembers(CI).filter(({ fuzzing }) => fuzzing)), []);
});

t.test('GitHub runs every job of .ci/run', async (t) => {
  const jobs = Array.from(read('.ci/run').matchAll(/^job_(\w+)\(\)/gm), ([, name]) => name);
  const onGitHub = /job: \[(.*)\]/.exec(read('.github/workflows/ci.yml'))?.[1]?.split(', ');
  t.same(onGitHub?.sort(), jobs.sort());
});

t.test('each part outside CI guards something, and names only things that exist', async (t) => {
  t.same(toNames(toMembers(OTHERS).filter(({ guards = [] }) => guards.length === 0)), []);
  t.same(toNames(PARTS.filter(({ runsBeside }) => runsBeside && !find(runsBeside))), []);

  const paths = MEMBERS.flatMap(({ guards = [], command }) => [
    ...guards.filter((guard) => guard !== ALL_PAGES),
    ...command.filter((word) => /^[\w/.-]+\.[jt]s$/.test(word)),
  ]);
  t.same(
    paths.filter((path) => !existsSync(join(packageRoot(), path))),
    [],
  );
});

t.test('a change of code concerns CI, and the parts for its subject', async (t) => {
  const path = 'src/worker/executors/docker/client.ts';
  t.same(listConcerned(path, CI), toNames(CI));
  t.ok(listConcerned(path).includes('podman'));
  t.notOk(listConcerned(path).includes('simulation-new-seeds'));

  t.same(listConcerned('test/e2e/applications/etcd.long.ts'), ['real-applications']);
  t.same(listConcerned('raft-like/vote.ts'), []);
});

t.test('a change of replication repeats the simulations and the upgrade', async (t) => {
  const expected = toNames(PARTS).filter((name) => /^simulation|^linearizability/.test(name));
  for (const folder of ['raft', 'storage', 'src/cluster/commands', 'src/manager/replica']) {
    const concerned = listConcerned(`${folder}/file.ts`, PARTS);
    t.same(
      expected.filter((name) => !concerned.includes(name)),
      [],
      folder,
    );
  }
});

t.test('a changed page concerns only the checks of pages', async (t) => {
  const ofAllPages = toNames(
    PARTS.filter((part) => listMembers(part).some(({ guards }) => guards?.includes(ALL_PAGES))),
  );
  for (const name of ['verify', 'quick-tests', 'pages']) t.ok(ofAllPages.includes(name), name);

  t.same(listConcerned('CHANGELOG.md', PARTS), ofAllPages);
  t.same(listConcerned('raft/README.md', PARTS), ofAllPages);
  t.same(listConcerned('docs/tutorial.md', PARTS), [...ofAllPages, 'package'].sort());
});

// An excuse is a marked place where a checker accepts what looks like a broken promise.
t.test('every excuse of a checker is in the list, and the list has no other', async (t) => {
  const listed = read('test/runner/checks/excuses.md').matchAll(/^\| `([a-z-]+)` \|/gm);
  const marked = readdirSync(join(packageRoot(), 'test'), { recursive: true, encoding: 'utf8' })
    .filter((path) => path.endsWith('.ts') && !path.includes('node_modules'))
    .flatMap((path) => [...read(`test/${path}`).matchAll(/\bEXCUSE\(([a-z-]+)\)/g)]);

  t.same(
    [...new Set(marked.map(([, name]) => name))].sort(),
    Array.from(listed, ([, name]) => name).sort(),
  );
});
