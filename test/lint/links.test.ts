/** Documents and comments may refer only to files, headings and decisions that exist. */
import { readdirSync, readFileSync } from 'node:fs';
import { dirname, join, normalize, relative } from 'node:path';
import t from '../support/exact-tap.ts';
import { packageRoot } from '../support/package-root.ts';

const root = packageRoot();
const SKIPPED = ['node_modules', 'dist', '.git', '.out', '.tap'];

function walk(folder: string): string[] {
  return readdirSync(folder, { withFileTypes: true }).flatMap((entry) => {
    const path = join(folder, entry.name);
    if (SKIPPED.includes(entry.name)) return [];
    return entry.isDirectory() ? [relative(root, path), ...walk(path)] : [relative(root, path)];
  });
}

const files = new Set(walk(root));
/** Every suffix of every path, so that `replica/wiring.ts` and `wiring.ts` both match. */
const endings = new Set(
  [...files].flatMap((path) => path.split('/').map((_, at, parts) => parts.slice(at).join('/'))),
);
const documents = new Map(
  [...files]
    .filter((path) => path.endsWith('.md'))
    .map((path) => [path, readFileSync(join(root, path), 'utf8')]),
);

/**
 * Names that a text may mention though the repository has no such file: examples, and documents
 * of LevelDB.
 */
const NOT_OURS = new Set(['app.ts', 'orders.ts', 'doc/table_format.md', 'doc/log_format.md']);

/** The heading anchors, as GitHub generates them. */
function anchorsOf(document: string): Set<string> {
  const anchors = new Set<string>();
  for (const [, heading] of withoutBlocks(document).matchAll(/^#+ +(.+)$/gm)) {
    // A link in a heading counts only with its text. A repeated heading gets -1, -2 and so on.
    const plain = (heading as string).replace(/\[([^\]]*)\]\([^)]*\)/g, '$1').toLowerCase();
    const anchor = plain.replace(/[^\p{L}\p{N}_ -]/gu, '').replaceAll(' ', '-');
    let free = anchor;
    for (let again = 1; anchors.has(free); again++) free = `${anchor}-${again}`;
    anchors.add(free);
  }
  return anchors;
}

/** Removes the fenced code blocks. */
const withoutBlocks = (document: string): string =>
  document.replace(/^( *)```[\s\S]*?^\1```/gm, '');

function deadLinks(path: string, document: string): string[] {
  const text = withoutBlocks(document).replace(/`[^`\n]*`/g, '');
  return [...text.matchAll(/\]\(([^)\s]+)\)/g)].flatMap(([, link]) => {
    const [to = '', anchor] = (link as string).split('#');
    // A link with a scheme, such as https, leaves the repository.
    if (to.includes(':')) return [];

    const target = to === '' ? path : normalize(join(dirname(path), to)).replace(/\/$/, '');
    if (!files.has(target)) return [`${path} links to ${link}: there is no ${target}`];
    if (anchor === undefined) return [];

    const targetText = target === path ? document : documents.get(target);
    return targetText !== undefined && anchorsOf(targetText).has(anchor)
      ? []
      : [`${path} links to ${link}: ${target} has no such heading`];
  });
}

/** Finds references to missing files in `text`, which is a document or the comments of a source. */
function deadNames(path: string, text: string): string[] {
  // This matches a relative path of a source or a document. The lookarounds leave out parts of
  // URLs, of globs and of longer names.
  const named = [
    ...text.matchAll(/(?<![\w/.:*{-])((?:[\w.-]+\/)*[\w-][\w.-]*\.(?:ts|tsx|md))\b(?![\w*]|\.\w)/g),
  ].map(([, name]) => name as string);
  return [
    ...named
      .filter((name) => !endings.has(name.replace(/^(\.\.?\/)+/, '')) && !NOT_OURS.has(name))
      .map((name) => `${path} names ${name}: there is no such file`),
    ...[...text.matchAll(/\bdecisions?[/ ]\d{4}\b/gi)].map(
      ([name]) => `${path} names "${name}": decisions have no numbers, give the page`,
    ),
    ...[...text.matchAll(/\b[A-Z]{4,} section\b/g)].map(
      ([name]) => `${path} names "${name}" of a document: give its path`,
    ),
  ];
}

const commentsOf = (source: string): string =>
  (source.match(/\/\*[\s\S]*?\*\/|(?<=^|\s)\/\/.*$/gm) ?? []).join('\n');

t.test('links in documents lead to existing files and headings', async (t) => {
  t.ok(documents.size > 40, `${documents.size} documents`);
  t.same(
    [...documents].flatMap(([path, text]) => deadLinks(path, text)),
    [],
  );
});

t.test('files named in documents and comments exist', async (t) => {
  const sources = [...files].filter((path) => /\.tsx?$/.test(path));
  t.ok(sources.length > 400, `${sources.length} sources`);
  t.same(
    [...documents].flatMap(([path, text]) => deadNames(path, text)),
    [],
  );
  t.same(
    sources.flatMap((path) => deadNames(path, commentsOf(readFileSync(join(root, path), 'utf8')))),
    [],
  );
});

t.test('every make target named in a document is in the Makefile', async (t) => {
  const targets = new Set(
    [...readFileSync(join(root, 'Makefile'), 'utf8').matchAll(/^([a-z][\w-]*):/gm)].map(
      ([, target]) => target as string,
    ),
  );
  const named = [...documents].flatMap(([path, text]) =>
    [...text.matchAll(/(?:`|^ *)make ([a-z][\w-]*)/gm)].map(([, target]) => ({
      path,
      target: target as string,
    })),
  );

  t.ok(named.length > 30, `${named.length} are named`);
  t.same(
    named.filter(({ target }) => !targets.has(target)),
    [],
  );
});

t.test('every bench named in a document exists', async (t) => {
  const named = [...documents.values()].flatMap((text) =>
    [...text.matchAll(/make bench NAME=([a-z-]+)/g)].map(([, name]) => `bench/${name}`),
  );

  t.ok(named.length > 10, `${named.length} are named`);
  t.same(
    named.filter((path) => !files.has(`${path}.ts`) && !files.has(`${path}/main.ts`)),
    [],
  );
});

t.test('no page of the package links to a file that the package leaves out', async (t) => {
  const { files: entries } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as {
    files: string[];
  };
  const leftOut = entries.filter((entry) => entry.startsWith('!docs/')).map((it) => it.slice(1));
  const isIn = (entries: string[], path: string): boolean =>
    entries.some((entry) => path === entry || path.startsWith(`${entry}/`));
  // npm always packs the main README. An entry for it would match src/README.md as well.
  const isPacked = (path: string): boolean =>
    isIn([...entries, 'README.md'], path) && !isIn(leftOut, path);
  t.same(leftOut, ['docs/decisions', 'docs/internals']);

  const isDead = (path: string, target: string): boolean =>
    isPacked(path) ? !isPacked(target) : path.startsWith('src/') && isIn(leftOut, target);
  const index = ['llms.txt', readFileSync(join(root, 'llms.txt'), 'utf8')] as const;
  const deadInPackage = [...documents, index].flatMap(([path, text]) =>
    // A link with a colon has a scheme, such as https.
    [...text.matchAll(/\]\(([^)#:\s]+)[)#]/g)]
      .filter(([, link]) => isDead(path, join(dirname(path), link as string)))
      .map(([, link]) => `${path} links to ${link}`),
  );
  t.same(deadInPackage, []);
});

t.test('the scripts that benchmarks start exist', async (t) => {
  const scripts = [...files]
    .filter((path) => /^bench\/.*\.(ts|mjs)$/.test(path))
    .flatMap((path) => readFileSync(join(root, path), 'utf8').match(/[\w-]+\.ts(?=['`])/g) ?? []);

  t.same(
    scripts.filter((name) => !endings.has(name)),
    [],
  );
});
