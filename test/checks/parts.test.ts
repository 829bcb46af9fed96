/** The declarations of the parts, and what each part depends on. */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import t from '../exact-tap.js';
import { listTests } from '../suites.js';
import { packageRoot } from '../support/package-root.js';
import { hashPart, isInput } from './inputs.js';
import type { Part } from './part.js';
import { readFoundSeeds } from './seeds.js';
import { loadParts, takeShard, takeTier } from './select.js';

const read = (path: string): string => readFileSync(join(packageRoot(), path), 'utf8');
const toNames = (parts: readonly Part[]) => parts.map(({ name }) => name).sort();
const [CI, NIGHTLY, RELEASE] = [
  await loadParts('ci'),
  await loadParts('nightly'),
  await loadParts('release'),
];
const find = (name: string, parts = NIGHTLY) => parts.find((each) => each.name === name) as Part;

t.test('part names are unique', async (t) => {
  t.equal(new Set(toNames(NIGHTLY)).size, NIGHTLY.length);
  const found = readFoundSeeds(join(packageRoot(), 'test/checks/found-seeds.json'));
  for (const name of Object.keys(found)) t.ok(find(name)?.seeds, `${name} takes its found seeds`);
});

t.test('the nightly run has each long test file exactly once', async (t) => {
  const words = takeTier(NIGHTLY, 'nightly').flatMap(({ command }) => command);
  t.same(
    words.filter((word) => word.endsWith('.long.js')).sort(),
    listTests('long').map((name) => `dist/${name}`),
    'declare each *.long.ts in the checks.ts of its folder',
  );
});

t.test('the shards of the nightly run contain each part exactly once', async (t) => {
  const shards = [1, 2, 3, 4, 5, 6].flatMap((n) => takeShard(NIGHTLY, `${n}/6`) ?? []);
  t.same(toNames(shards), toNames(NIGHTLY));
  for (const wrong of ['0/6', '7/6', '3', '']) t.equal(takeShard(NIGHTLY, wrong), null);
});

t.test('a plain .ci/run runs exactly the tier ci, and only with fixed seeds', async (t) => {
  const jobs = /job_quick\(\).*(?=job_slow\(\))/s.exec(read('.ci/run'))?.[0] ?? '';
  const named = [...jobs.matchAll(/ check ([a-z0-9 -]+)/g)].flatMap(([, names = '']) =>
    names.trim().split(' '),
  );
  t.same(named.sort(), toNames(takeTier(CI, 'ci')));
  t.same(toNames(CI.filter(({ seeds }) => seeds?.random)), []);
  t.ok(find('sim-short').seeds?.random, 'the nightly tier adds random seeds');
});

t.test('a change invalidates only the parts that can depend on it', async (t) => {
  const names = ['quick', 'sim-short', 'https', 'etcd'];
  const listAffected = (path: string) =>
    names.filter((name) => {
      const hash = (text: string) => hashPart(find(name), new Map([[path, text]]), {});
      return hash('before') !== hash('after');
    });
  t.same(listAffected('raft/vote.ts'), names);
  t.same(listAffected('package-lock.json'), names);
  t.same(listAffected('test/support/local-cluster.ts'), names);
  t.same(listAffected('src/dashboard/main.tsx'), ['quick', 'https', 'etcd']);
  t.same(listAffected('docs/guides/queues.md'), ['quick', 'https']);
  t.same(listAffected('raft/README.md'), ['quick', 'https']);
  t.same(listAffected('test/e2e/applications/etcd.long.ts'), ['quick', 'etcd']);
  t.same(listAffected('test/checks/records/0.8.0.json'), []);
});

t.test('a specialized helper invalidates only the parts that use its folder', async (t) => {
  const names = ['quick', 'etcd', 'week', 'night', 'stacks', 'soak', 'fleet'];
  const listAffected = (path: string) => names.filter((name) => isInput(find(name), path));
  t.same(listAffected('test/week/main.ts'), ['quick', 'week', 'night']);
  t.same(listAffected('test/stacks/main.ts'), ['quick', 'stacks']);
  t.same(listAffected('bench/support/quorate.ts'), ['quick', 'soak', 'fleet']);
  t.same(listAffected('test/sim/checkers/ledger.ts'), ['quick', 'week']);
  t.same(listAffected('bench/soak.ts'), ['quick', 'soak']);
});

t.test('a smaller or narrowed run does not count for the whole part', async (t) => {
  const hash = (part: Part, env = {}) => hashPart(part, new Map(), env);
  t.not(hash(find('history')), hash(find('history', RELEASE)));
  t.not(hash(find('sim-short', CI)), hash(find('sim-short')));
  t.not(hash(find('dashboard')), hash(find('dashboard'), { VIEWS: 'queues' }));
  t.not(hash(find('etcd')), hash(find('etcd'), { TAP_GREP: '/update/' }));
  t.equal(hash(find('etcd', CI), { HOME: '/home/ada' }), hash(find('etcd', RELEASE)));
});

const sources = new Map<string, { imports: string[]; readsPages: boolean }>();
function readSource(path: string) {
  const text = existsSync(join(packageRoot(), path)) ? read(path) : '';
  const source = {
    imports: Array.from(text.matchAll(/(?<=from '|import\(')\.[\w./-]+(?=\.js')/g), ([relative]) =>
      join(dirname(path), `${relative}.ts`),
    ),
    // A comment may name a page, but only a string can make a test read that page.
    readsPages: /^(test|bench)\//.test(path) && /^(?! *(\/?\*|\/\/)).*\w\.md'/m.test(text),
  };
  sources.set(path, source);
  return source;
}

t.test(
  'a part depends on every file that it imports, and on the pages that it reads',
  async (t) => {
    const broken: string[] = [];
    for (const part of NIGHTLY) {
      const entries = part.command.filter((word) => /^dist\/.*\.js$/.test(word));
      // The loop also visits the files that it adds.
      const reached = new Set(entries.map((word) => word.replace(/^dist\/(.*)\.js$/, '$1.ts')));
      for (const path of entries.filter((word) => !existsSync(join(packageRoot(), word))))
        broken.push(`${part.name} runs ${path}, which does not exist`);
      for (const path of reached) {
        const { imports, readsPages } = sources.get(path) ?? readSource(path);
        for (const imported of imports) reached.add(imported);
        if (!isInput(part, path)) broken.push(`${part.name} ignores ${path}, but imports it`);
        if (readsPages && !part.reads?.includes('pages'))
          broken.push(`${part.name} needs reads: ['pages'], because ${path} names a page`);
      }
    }
    t.same(broken, []);
  },
);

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
