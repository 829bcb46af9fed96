/**
 * Checks the declarations of the parts of `make check`. A part is one program, and its tier says
 * when it runs. Its `guards` are the paths that it tests: a change there "concerns" the part, which
 * must then run again.
 */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from '../exact-tap.js';
import { listTests } from '../suites.js';
import { packageRoot } from '../support/package-root.js';
import { ALL_PAGES, type Part } from './part.js';
import { readFoundSeeds } from './seeds.js';
import { concerns, loadParts, takeShard } from './select.js';

const read = (path: string): string => readFileSync(join(packageRoot(), path), 'utf8');
const toNames = (parts: readonly Part[]) => parts.map(({ name }) => name).sort();

const PARTS = await loadParts('usual');
const CI = PARTS.filter(({ tier }) => tier === 'ci');
const OTHERS = PARTS.filter(({ tier }) => tier !== 'ci');
const find = (name: string) => PARTS.find((each) => each.name === name);
const listConcerned = (path: string, parts = OTHERS) =>
  toNames(parts.filter((part) => concerns(part, path)));

t.test('part names are unique, and found seeds belong to parts that take seeds', async (t) => {
  t.equal(new Set(toNames(PARTS)).size, PARTS.length);

  // A seed that has once failed is kept under the name of its part, to be run again.
  const found = readFoundSeeds(join(packageRoot(), 'test/checks/found-seeds.json'));
  for (const name of Object.keys(found))
    t.ok(find(name)?.fuzzing ?? find(name)?.seeds, `${name} takes its found seeds`);
});

t.test('each long test file belongs to a part', async (t) => {
  const words = [...new Set(PARTS.flatMap(({ command }) => command))];
  t.same(
    words.filter((word) => word.endsWith('.long.js')).sort(),
    listTests('long').map((name) => `dist/${name}`),
    'declare each *.long.ts in the checks.ts of its folder',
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
  t.same(toNames(CI.filter(({ fuzzing }) => fuzzing)), []);
});

t.test('GitHub runs every job of .ci/run', async (t) => {
  const jobs = Array.from(read('.ci/run').matchAll(/^job_(\w+)\(\)/gm), ([, name]) => name);
  const onGitHub = /job: \[(.*)\]/.exec(read('.github/workflows/ci.yml'))?.[1]?.split(', ');
  t.same(onGitHub?.sort(), jobs.sort());
});

t.test('each part outside CI guards something, and names only things that exist', async (t) => {
  t.same(toNames(OTHERS.filter(({ guards = [] }) => guards.length === 0)), []);
  t.same(toNames(PARTS.filter(({ runsBeside }) => runsBeside && !find(runsBeside))), []);

  const paths = PARTS.flatMap(({ guards = [], command }) => [
    ...guards.filter((guard) => guard !== ALL_PAGES),
    ...command.filter((word) => /^dist\/.*\.js$/.test(word)),
  ]);
  t.same(
    paths.filter((path) => !existsSync(join(packageRoot(), path))),
    [],
  );
});

t.test('a change of code concerns CI, and the parts for its subject', async (t) => {
  const path = 'src/worker/executors/docker/client.ts';
  t.same(listConcerned(path, CI), toNames(CI));
  t.ok(listConcerned(path).includes('podman-more'));
  t.notOk(listConcerned(path).includes('fuzz-short'));

  t.same(listConcerned('test/e2e/applications/etcd.long.ts'), ['etcd']);
  t.same(listConcerned('raft-like/vote.ts'), []);
});

t.test('a change of replication repeats the simulations and the upgrade', async (t) => {
  const expected = toNames(PARTS).filter((name) => /^sim-|^fuzz-(?!calls)|^upgrade/.test(name));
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
  const ofAllPages = toNames(PARTS.filter(({ guards }) => guards?.includes(ALL_PAGES)));
  for (const name of ['verify', 'quick', 'pages']) t.ok(ofAllPages.includes(name), name);

  t.same(listConcerned('CHANGELOG.md', PARTS), ofAllPages);
  t.same(listConcerned('raft/README.md', PARTS), ofAllPages);
  t.same(listConcerned('docs/tutorial.md', PARTS), [...ofAllPages, 'tutorial'].sort());
});

// An excuse is a marked place where a checker accepts what looks like a broken promise.
t.test('every excuse of a checker is in the list, and the list has no other', async (t) => {
  const listed = read('test/checks/excuses.md').matchAll(/^\| `([a-z-]+)` \|/gm);
  const marked = readdirSync(join(packageRoot(), 'test'), { recursive: true, encoding: 'utf8' })
    .filter((path) => path.endsWith('.ts') && !path.includes('node_modules'))
    .flatMap((path) => [...read(`test/${path}`).matchAll(/\bEXCUSE\(([a-z-]+)\)/g)]);

  t.same(
    [...new Set(marked.map(([, name]) => name))].sort(),
    Array.from(listed, ([, name]) => name).sort(),
  );
});
