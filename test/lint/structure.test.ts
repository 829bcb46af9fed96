/**
 * Rules for the structure of the code, checked on its text: which module may import which, no import
 * cycles, no I/O in pure folders, and a single importer for each replaceable package.
 */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { dirname, join, relative, resolve } from 'node:path';
import t from '../support/exact-tap.ts';
import { packageRoot } from '../support/package-root.ts';

const root = packageRoot();

/**
 * A module may import itself and the listed modules or files. docs/design.md has a diagram, and
 * docs/decisions/code.md explains the sideways arrows.
 */
const ARROWS: Record<string, readonly string[]> = {
  raft: [],
  system: [],
  storage: ['raft', 'system'],
  examples: ['raft'],
  'src/model': [],
  'src/cluster': ['src/model'],
  'src/protocol': ['src/cluster', 'src/model'],
  'src/scheduler': ['src/cluster', 'src/model', 'src/protocol'],
  'src/metrics': [],
  'src/backups': ['src/protocol', 'src/model', 'src/shared'],
  'src/client': ['src/backups', 'src/protocol', 'src/cluster', 'src/model', 'system', 'src/shared'],
  'src/worker': [
    'src/backups',
    'storage/files.ts',
    'src/client',
    'src/metrics',
    'src/protocol',
    'src/cluster',
    'src/model',
    'system',
    'src/shared',
  ],
  'src/manager': [
    'src/backups',
    'src/client',
    'src/metrics',
    'src/scheduler',
    'src/protocol',
    'src/cluster',
    'src/model',
    'storage',
    'raft',
    'system',
    'src/shared',
  ],
  'src/agent': [
    'src/scheduler/nodes/volume-rotation.ts',
    'src/cluster',
    'src/model',
    'src/manager',
    'src/worker',
    'src/client',
    'src/protocol',
    'storage',
    'system',
    'src/shared',
  ],
  'src/terminal': [
    'src/manager',
    'src/client',
    'src/protocol',
    'src/model',
    'storage',
    'src/shared',
  ],
  'src/installer': [
    'src/backups',
    'src/terminal',
    'src/manager',
    'src/client',
    'src/protocol',
    'src/model',
    'storage',
    'raft',
    'system',
    'src/shared',
  ],
  'src/cli': [
    'src/backups',
    'src/installer',
    'src/terminal',
    'src/agent',
    'src/metrics',
    'src/manager',
    'src/worker',
    'src/client',
    'src/scheduler',
    'src/protocol',
    'src/cluster',
    'src/model',
    'storage',
    'raft',
    'system',
    'src/shared',
  ],
  // Browser code imports only types and pure code.
  'src/dashboard': ['src/protocol', 'src/cluster', 'src/model'],
  // the shared ports: clock.ts, random.ts, logger.ts. The clock needs the time types.
  'src/shared': ['src/model'],
  'src/testing': [
    'src/manager',
    'src/worker',
    'src/client',
    'src/scheduler',
    'src/protocol',
    'src/model',
    'storage',
    'raft',
    'src/shared',
  ],
  'src/opentelemetry': ['src/client', 'src/worker'],
  'src/build': ['src/agent', 'src/worker', 'src/protocol', 'src/model', 'src/shared'],
  // What users import as `quorate`.
  'src/index.ts': ['src/client', 'src/worker', 'src/protocol'],
};
/**
 * The layers inside a folder, lowest first. A layer may import itself and lower ones. Files
 * directly in the folder form the top layer.
 */
const LAYERS: Record<string, readonly string[]> = {
  'src/cluster': ['codec', 'state', 'queries', 'commands', 'salvage'],
  'src/cli': ['lib', 'commands'],
  'src/worker': [
    'shared',
    'connection',
    'resources',
    'steps',
    'executors',
    'volumes',
    'services',
    'backups',
    'tasks',
  ],
  'src/manager': [
    'shared',
    'overload',
    'keys',
    'membership',
    'peers',
    'schedules',
    'leadership',
    'replica',
    'backups',
    'summaries',
    'alerts',
    'notify',
    'tasks',
    'services',
    'api',
    'bootstrap',
    'metrics',
  ],
};
/** What describes an outcome or an error, without running anything. */
const OUTCOME_FILES = ['describe-thrown.ts', 'errors.ts', 'executor.ts', 'secret-mask.ts'];
/**
 * The only files of the worker that durable steps may import, besides their own. The innermost
 * folder counts. Steps reach the running attempt only through `StepsHost`, and the rules for values
 * know nothing of a replay. The paths are relative to src/worker/executors.
 */
const STEP_IMPORTS: Record<string, readonly string[]> = {
  'src/worker/steps/values/': OUTCOME_FILES,
  'src/worker/steps/': [
    ...OUTCOME_FILES,
    'result-budget.ts',
    'results.ts',
    'value-rule.ts',
    'handler/abort.ts',
    'handler/current-attempt.ts',
    'handler/wrappers.ts',
  ],
};
const PURE = ['raft', 'src/cluster', 'src/model', 'src/scheduler', 'src/protocol'];
const IMPURE: readonly [RegExp, string][] = [
  [/\bawait\b|\basync\b/, 'await or async: pure code only computes, and the loop waits'],
  [
    /\bset(?:Timeout|Interval|Immediate)\b|\bqueueMicrotask\b/,
    'a timer: pass the time in as a value',
  ],
  [/\bDate\b|\bperformance\b/, 'a clock: pass the time in as a value'],
  [/\bMath\.random\b|\bcrypto\b/, 'randomness: pass it in as a value'],
  [/\bprocess\b\.|\bglobalThis\b/, 'process: pure code must not depend on it'],
  // Checksums and decompression are functions of their input (docs/decisions/cluster.md#state).
  [/from ['"]node:(?!zlib['"])/, 'a node: import: pure code must not reach the system'],
];
/** Packages with one importer, so that replacing one is a change to one file. */
const ONE_IMPORTER: Record<string, string> = {
  level: 'storage/',
  'classic-level': 'storage/',
  fastify: 'src/manager/',
  'prom-client': 'src/metrics/page.ts',
  pino: 'src/shared/logger.ts',
  dockerode: 'src/worker/executors/docker/engine/connection.ts',
  croner: 'src/manager/schedules/cron.ts',
  'temporal-polyfill': 'src/manager/schedules/cron.ts',
  '@aws-sdk/client-s3': 'src/backups/s3.ts',
  '@aws-sdk/s3-request-presigner': 'src/backups/s3.ts',
  'age-encryption': 'src/backups/age-thread.ts',
  yaml: 'src/terminal/yaml.ts',
  '@exodus/bytes/encoding-lite.js': 'src/shared/text-file.ts',
};

interface Source {
  readonly path: string;
  readonly text: string;
  /** The text without comments, and with every string emptied except for `node:` imports. */
  readonly code: string;
  readonly imports: readonly { readonly from: string; readonly typeOnly: boolean }[];
}

function walk(folder: string): string[] {
  if (!existsSync(folder)) return [];
  return readdirSync(folder, { withFileTypes: true }).flatMap((entry) => {
    const path = join(folder, entry.name);
    if (entry.isDirectory()) return entry.name === 'node_modules' ? [] : walk(path);
    return /\.tsx?$/.test(entry.name) ? [path] : [];
  });
}

/** Strips comments, so that prose matches no rule. Slashes after a colon or a quote stay. */
function withoutComments(text: string): string {
  return text.replace(/\/\*[\s\S]*?\*\//g, '').replace(/(^|[^:'"`])\/\/.*$/gm, '$1');
}

function readSource(file: string): Source {
  const text = readFileSync(file, 'utf8');
  const bare = withoutComments(text);
  // The groups are the keyword `type`, the path of a static import or export, and that of
  // `import()`.
  const imports = [
    ...bare.matchAll(
      /(?:^|\n)\s*(?:import|export)\s+(type\s+)?(?:[^'";]*?\sfrom\s+)?['"]([^'"]+)['"]|\bimport\(\s*['"]([^'"]+)['"]\s*\)/g,
    ),
  ].map((match) => ({
    from: (match[2] ?? match[3]) as string,
    typeOnly: match[1] !== undefined,
  }));
  const code = bare.replace(
    /'(?:[^'\\\n]|\\.)*'|"(?:[^"\\\n]|\\.)*"|`(?:[^`\\]|\\.)*`/g,
    (literal) => (/^['"]node:/.test(literal) ? literal : "''"),
  );
  return { path: relative(root, file), text, code, imports };
}

function moduleOf(path: string): string {
  if (path === 'src/index.ts') return path;
  const parts = path.split('/');
  if (parts[0] !== 'src') return parts[0] as string;
  return parts.length > 2 ? `src/${parts[1]}` : 'src';
}

const sources = ['raft', 'system', 'storage', 'src', 'examples']
  .flatMap((folder) => walk(join(root, folder)))
  .map(readSource)
  // The example applications use the package from outside.
  .filter(({ path }) => !/^examples\/.+\//.test(path));

/** Resolves a relative import to its file. Returns null for a package. */
function resolveImport(source: Source, from: string): string | null {
  if (!from.startsWith('.')) return null;
  const file = relative(root, resolve(root, dirname(source.path), from));
  return existsSync(join(root, `${file}x`)) ? `${file}x` : file;
}

t.test('the source files are found', async (t) => {
  t.ok(sources.length > 40, `${sources.length} files read`);
  t.ok(sources.some((source) => source.imports.length > 3));
});

t.test(
  'imports point down only (docs/design.md): code that decides must not depend on code that acts',
  async (t) => {
    const broken: string[] = [];
    for (const source of sources) {
      const ownModule = moduleOf(source.path);
      const allowed = ARROWS[ownModule];
      if (allowed === undefined) {
        broken.push(
          `${source.path}: the module ${ownModule} is missing from ARROWS in test/lint/structure.test.ts; add it there`,
        );
        continue;
      }
      for (const { from } of source.imports) {
        const file = resolveImport(source, from);
        if (file === null) continue;
        const to = moduleOf(file);
        if (to !== ownModule && !allowed.includes(to) && !allowed.includes(file))
          broken.push(
            `${source.path} imports ${file}: ${ownModule} may import ${allowed.join(', ') || 'nothing'}, not ${to}`,
          );
      }
    }
    t.same(broken, []);
  },
);

t.test(
  'only system/sync.ts syncs files, because each operating system does that differently',
  async (t) => {
    const syncing = sources.filter(({ code }) =>
      /\bf(data)?sync(Sync)?\(|\.(data)?sync\(\)|\bO_D?SYNC\b|\bflush: true/.test(code),
    );
    t.same(
      syncing.map(({ path }) => path),
      ['system/sync.ts'],
    );
  },
);

t.test('inside a folder, a layer imports only lower layers', async (t) => {
  const broken: string[] = [];
  for (const [folder, layers] of Object.entries(LAYERS)) {
    const layerOf = (path: string): number => {
      const rest = path.slice(folder.length + 1).split('/');
      return rest.length === 1 ? layers.length : layers.indexOf(rest[0] as string);
    };
    for (const source of sources.filter((each) => each.path.startsWith(`${folder}/`))) {
      if (layerOf(source.path) < 0)
        broken.push(
          `${source.path}: its folder is missing from LAYERS in test/lint/structure.test.ts; add it there`,
        );
      // STEP_IMPORTS has a stricter rule, with exceptions.
      if (source.path.startsWith('src/worker/steps/')) continue;
      for (const { from } of source.imports) {
        const file = resolveImport(source, from);
        if (file?.startsWith(`${folder}/`) && layerOf(file) > layerOf(source.path))
          broken.push(
            `${source.path} imports ${file}, from a higher layer: the order is ${layers.join(', ')}, then the files of ${folder} itself`,
          );
      }
    }
  }
  t.same(broken, []);
});

t.test('durable steps import only the listed files of the worker', async (t) => {
  const broken: string[] = [];
  for (const source of sources) {
    const rule = Object.entries(STEP_IMPORTS).find(([folder]) => source.path.startsWith(folder));
    if (rule === undefined) continue;

    const [folder, allowed] = rule;
    for (const { from } of source.imports) {
      const file = resolveImport(source, from);
      if (!file?.startsWith('src/worker/') || file.startsWith(folder)) continue;
      if (!allowed.includes(relative('src/worker/executors', file)))
        broken.push(`${source.path} imports ${file}, which STEP_IMPORTS does not list`);
    }
  }
  t.same(broken, []);
});

t.test(
  'no import cycles, type imports counted: a reader must be able to start somewhere',
  async (t) => {
    const broken: string[] = [];
    const benchmarks = walk(join(root, 'bench')).map(readSource);
    const graph = new Map(
      [...sources, ...benchmarks].map((source) => [
        source.path,
        source.imports
          .map((each) => resolveImport(source, each.from))
          .filter((file) => file !== null),
      ]),
    );
    const done = new Set<string>();
    const visit = (file: string, trail: string[]): void => {
      if (done.has(file)) return;
      const at = trail.indexOf(file);
      if (at >= 0) {
        broken.push(`cycle: ${[...trail.slice(at), file].join(' -> ')}`);
        return;
      }
      for (const next of graph.get(file) ?? []) visit(next, [...trail, file]);
      done.add(file);
    };
    for (const file of graph.keys()) visit(file, []);
    t.same(broken, []);
  },
);

t.test('pure folders are pure: one seed must replay a whole cluster', async (t) => {
  const broken: string[] = [];
  for (const source of sources.filter((each) => PURE.includes(moduleOf(each.path)))) {
    for (const [pattern, reason] of IMPURE) {
      const found = pattern.exec(source.code);
      if (found !== null) broken.push(`${source.path} has "${found[0]}": ${reason}`);
    }
  }
  t.same(broken, []);
});

t.test('time and randomness are each accessed through one file in src/', async (t) => {
  const broken: string[] = [];
  const rules: readonly [pattern: RegExp, entryPoint: string, excepted: readonly string[]][] = [
    [
      /\bDate\.now\b|\bperformance\.now\b|(?<!response\.)\bset(?:Timeout|Interval|Immediate)\(/,
      'src/shared/clock.ts',
      [
        'src/cli/',
        'src/installer/',
        'src/terminal/',
        'src/dashboard/',
        'src/worker/executors/exec/exec.ts',
      ],
    ],
    [/\bMath\.random\b|\brandomBytes\b|\brandomUUID\b/, 'src/shared/random.ts', []],
  ];
  for (const source of sources.filter((each) => each.path.startsWith('src/'))) {
    for (const [pattern, entryPoint, excepted] of rules) {
      if (source.path === entryPoint || excepted.some((path) => source.path.startsWith(path)))
        continue;
      const found = pattern.exec(source.code);
      if (found !== null) broken.push(`${source.path} has "${found[0]}": only ${entryPoint} may`);
    }
  }
  t.same(broken, []);
});

t.test('a package behind a port has one importer', async (t) => {
  const broken: string[] = [];
  for (const source of sources)
    for (const { from, typeOnly } of source.imports) {
      const only = ONE_IMPORTER[from];
      if (only !== undefined && !source.path.startsWith(only) && !typeOnly)
        broken.push(
          `${source.path} imports ${from}: only ${only} may, so that it can be replaced there`,
        );
    }
  t.same(broken, []);
});

t.test('every file is imported somewhere: unused files must be deleted', async (t) => {
  const broken: string[] = [];
  const entryPoints = [
    'raft/index.ts',
    'src/index.ts',
    'src/client/index.ts',
    'src/worker/index.ts',
    'src/agent/index.ts',
    'src/agent/manager-thread.ts',
    'src/cli/main.ts',
    'src/cli/lib/demo/healthy-worker.ts',
    'src/cli/lib/demo/broken-worker.ts',
    'src/cli/lib/demo/server.ts',
    'src/opentelemetry/index.ts',
    'src/build/library.ts',
    'src/build/audit.ts',
    'src/dashboard/main.tsx',
    'src/worker/executors/handler/handler-thread.ts',
    'src/worker/connection/connection-thread.ts',
    'src/backups/age-thread.ts',
    'src/backups/s3-thread.ts',
    'examples/counter.ts',
  ];
  const read = new Set(
    ['test', 'bench']
      .flatMap((folder) => walk(join(root, folder)))
      .map(readSource)
      .concat(sources)
      .flatMap((source) => source.imports.map((each) => resolveImport(source, each.from))),
  );
  for (const source of sources)
    if (!read.has(source.path) && !entryPoints.includes(source.path))
      broken.push(`${source.path} is imported by nothing`);
  t.same(broken, []);
});

t.test('tests compare exactly: a loose assertion passes on a wrong result', async (t) => {
  const loose: readonly [RegExp, string][] = [
    [
      /\bt\.(?:has|notHas|matchOnly|matchStrict|notMatchOnly|notMatchStrict)\w*\(/,
      'use t.match, t.notMatch or t.same',
    ],
    // tap takes a string in this place for the title, and then accepts any error.
    [
      // The pattern finds a call whose second argument is missing or is a string.
      /\bt\.(?:throws|rejects)\((?:[^(),]|\((?:[^()]|\([^()]*\))*\))*(?:,\s*'')?,?\s*\)/,
      'give a pattern for the error',
    ],
  ];
  const broken: string[] = [];
  for (const { path, code, imports } of walk(join(root, 'test')).map(readSource)) {
    if (path !== 'test/support/exact-tap.ts' && imports.some(({ from }) => from === 'tap'))
      broken.push(`${path} imports tap: import test/support/exact-tap.ts in its place`);
    for (const [pattern, advice] of loose) {
      const found = pattern.exec(code);
      if (found !== null) broken.push(`${path} has "${found[0]}": ${advice}`);
    }
  }
  t.same(broken, []);
});

t.test('tests import nothing from bench/: what both need is in test/support', async (t) => {
  const importing = walk(join(root, 'test'))
    .map(readSource)
    .filter((source) =>
      source.imports.some(({ from }) => resolveImport(source, from)?.startsWith('bench/')),
    );
  t.same(
    importing.map(({ path }) => path),
    [],
  );
});

t.test('only unit tests import from test/unit: what others need is in test/support', async (t) => {
  const importing = ['test', 'bench']
    .flatMap((folder) => walk(join(root, folder)))
    .map(readSource)
    .filter(({ path }) => !path.startsWith('test/unit/'))
    .filter((source) =>
      source.imports.some(({ from }) => resolveImport(source, from)?.startsWith('test/unit/')),
    );
  t.same(
    importing.map(({ path }) => path),
    [],
  );
});

t.test('the required top-level files and folders exist', async (t) => {
  for (const name of [
    'package.json',
    'tsconfig.json',
    'src',
    'raft',
    'storage',
    'bench',
    'test',
    'Makefile',
    'README.md',
    'CHANGELOG.md',
    'LICENSE',
    '.ci/run',
  ])
    t.ok(existsSync(join(root, name)), `${name} is there`);
  for (const folder of ['src', 'raft', 'system', 'storage', 'bench', 'test'])
    t.ok(existsSync(join(root, folder, 'README.md')), `${folder}/README.md is there`);
});

t.test('files that the README links to are included in the package', async (t) => {
  const { files } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as {
    files: string[];
  };
  const links = [...readFileSync(join(root, 'README.md'), 'utf8').matchAll(/\]\(([^)#]+)\)/g)]
    .map((match) => match[1] as string)
    .filter((link) => !link.includes(':'));
  t.ok(links.length > 5);
  t.same(
    links.filter((link) => !files.some((file) => link === file || link.startsWith(`${file}/`))),
    [],
  );
});

t.test('no code is generated, and one file sets flags of V8', async (t) => {
  const offenders = sources
    .filter(
      ({ path, text }) => path.startsWith('src/') && /new Function\(|setFlagsFromString/.test(text),
    )
    .map(({ path }) => path);
  t.same(offenders, ['src/manager/heap-growth.ts']);
});

/**
 * A replica stores finished tasks together in packs. These names reveal how it has packed them, or
 * whether it has written them.
 */
const PACKING =
  /\b(?:packs?|\w*Pack(?:s|Cache|Summary)?|\w*Heads?|heads|headBytes|unflushed\w*|dirtyCount|addedBytes|writeSeq|writtenSeq|takenRevision|finishedKey|packKey)\b|\bfinished\.(?:index|open|dirty)\b|\brecorder\.(?:all|users)\b|\blookup\(/;

t.test('commands and their queries do not see packs, which differ between replicas', async (t) => {
  const reached = new Set(sources.filter(({ path }) => path.startsWith('src/cluster/commands/')));
  const broken: string[] = [];
  // The set grows during the loop, by the queries that its files import.
  for (const source of reached) {
    const name = PACKING.exec(source.code)?.[0];
    if (name !== undefined) broken.push(`${source.path} uses ${name}`);
    for (const { from } of source.imports) {
      const file = resolveImport(source, from) ?? '';
      if (/\/(finished-pack|finished-index|pack-header|events\/log)\.ts$/.test(file))
        broken.push(`${source.path} imports ${file}`);
      if (file.startsWith('src/cluster/queries/'))
        reached.add(sources.find(({ path }) => path === file) as Source);
    }
  }
  t.ok([...reached].some(({ path }) => path.includes('/queries/')));
  t.same(broken, [], 'use Slot (src/cluster/state/tasks/finished.ts)');
});
