/**
 * Builds what is published from the sources: dist/lib, which applications import and the
 * command in dist/bin shares, and dist/types (docs/decisions/code.md#bundles).
 *
 * The bundles get built-in modules from `process.getBuiltinModule`, which works in applications'
 * bundles of both formats. A worker's threads and Perl programs are strings, which such a bundle
 * takes along. The manager is files, so `quorate-cluster/agent` cannot be bundled.
 *
 * The folder pack-guard keeps a clone that has not been built from being packed. With
 * `--ignore-scripts`, a package manager would otherwise install a package without code from a git
 * URL, and report success. None of our code runs in that case, but the package manager reads the
 * `.npmignore` of each folder, and two of those cannot be read:
 *
 * - The first is a link to a file that only the build writes. The error shows the link's path, and
 *   the name of the link's folder tells the user what to do.
 * - The second, in `without-links`, is a folder. It is needed because npm leaves out all links when
 *   it downloads a repository from a host such as GitHub.
 *
 * `allowPacking` hides the whole folder. The guard stops npm, Yarn 1 and pnpm 10. pnpm 12 skips a
 * `.npmignore` that it cannot read.
 */
import { copyFileSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { isBuiltin } from 'node:module';
import { basename, dirname, relative } from 'node:path';
import { type BuildOptions, build, type OutputChunk, type Plugin } from 'rolldown';
import { THREAD_CHUNKS_FILE } from '../agent/preload-bundle.ts';
import { packageName, packageRoot } from '../shared/package.ts';
import { readPythonFiles, THREADS } from '../worker/shared/assets.ts';
import { nameChunk } from './chunk-names.ts';
import { buildDashboard } from './dashboard.ts';
import { toJavaScript, writeDeclarations } from './declarations.ts';
import { formatNotices, INSTALLED, listShippedPackages, SBOM_FILE, toSbom } from './packages.ts';
import { plainExports } from './plain-exports.ts';
import { createWheel, readPythonProject } from './wheel.ts';

process.chdir(packageRoot());
const read = (path: string): string => readFileSync(path, 'utf8');
const write = (name: string, text: string): void => writeFileSync(`dist/lib/${name}`, text);
const { version, engines } = JSON.parse(read('package.json'));

/** The modules that applications can import, such as `quorate-cluster/client`. */
const ENTRIES: Record<string, string> = {
  index: 'src/index.ts',
  client: 'src/client/index.ts',
  worker: 'src/worker/index.ts',
  agent: 'src/agent/index.ts',
  testing: 'src/testing/index.ts',
  opentelemetry: 'src/opentelemetry/index.ts',
  raft: 'raft/index.ts',
};
/** The entry points that only Quorate itself loads, by their file names. */
const PROGRAMS = {
  command: 'src/cli/main.ts',
  'manager-thread': 'src/agent/manager-thread.ts',
  'compile-cache': 'src/shared/compile-cache.ts',
  // A separate file, because V8 needs longer for this module's patterns than for a whole command.
  'wide-text': 'src/cli/lib/text/wide-text.ts',
};
/** The handlers and the server of `quorate dev`, which other processes load by their paths. */
const SAMPLE_MODULES = [
  'src/cli/lib/sample-handlers.ts',
  'src/cli/lib/demo/broken-worker.ts',
  'src/cli/lib/demo/healthy-worker.ts',
  'src/cli/lib/demo/server.ts',
];
/** The Perl programs that a worker runs. */
const SCRIPTS = readdirSync('src/worker', { recursive: true, encoding: 'utf8' }).filter((path) =>
  path.endsWith('.pl'),
);
const AGE_THREAD = 'backups/age-thread.ts';
const S3_THREAD = 'backups/s3-thread.ts';
/** Each thread of a worker is a JSON string, which an application's bundler takes along. */
const toAssetFile = (path: string): string => `${toJavaScript(basename(path))}.json`;
/**
 * A manager may first need a thread for backups long after an upgrade has replaced its package. So
 * the code of each such thread is a chunk, which has the release in its name, and which
 * `keepChunks` keeps in memory.
 */
const toChunkFile = (path: string): string => `${basename(path, '.ts')}.${version}.cjs`;

/** The members of two object literals, for the code that replaces assets.ts. */
const THREAD_LOADERS = THREADS.map((path) => `'${path}': () => require('./${toAssetFile(path)}')`);
const SCRIPT_TEXTS = SCRIPTS.map(
  (path) => `'${path}': ${JSON.stringify(read(`src/worker/${path}`))}`,
);

const TABLE_MODULE = 'src/cli/lib/text/table.ts';
const COMMANDER_MODULE = 'node_modules/commander/lib/command.js';
const ABSENT = 'throw new Error("not part of this build");';
const ABSENT_FUNCTION = `module.exports = () => { ${ABSENT} };`;
/** Modules that an application's bundler would stumble over, and their replacements. */
const REPLACED: Record<string, string> = {
  // The engine is reached through its socket, and builds no images. SSH needs a C++ compiler.
  'node_modules/docker-modem/lib/ssh.js': ABSENT_FUNCTION,
  'node_modules/dockerode/lib/session.js': ABSENT_FUNCTION,
  'node_modules/dockerode/lib/buildkit.js': ABSENT,
  // dockerode packs only the context of a build with this, which has an older tar-stream of its own.
  'node_modules/tar-fs/index.js': ABSENT_FUNCTION,
  'node_modules/pino/lib/transport.js': ABSENT_FUNCTION,
  // The store for backups always gets its credentials from us, and never from SSO or an instance's
  // role.
  'node_modules/@aws-sdk/credential-provider-node/dist-cjs/index.js': `exports.defaultProvider = () => () => { ${ABSENT} };`,
  // Commander starts processes only for subcommands in other files, which we do not have. Loading
  // the module for that would slow down every command.
  [COMMANDER_MODULE]: read(COMMANDER_MODULE).replace(/^import childProcess .*$/m, ''),
  // This module makes its own `require` to load wide-text lazily. The bundle already has `require`.
  [TABLE_MODULE]: read(TABLE_MODULE)
    .replace(/^const require = .*$/m, '')
    .replace('./wide-text.ts', './wide-text.cjs'),
  'src/shared/package.ts': `
    import { dirname, join } from 'node:path';
    export const packageRoot = () => dirname(dirname(__dirname));
    export const commandPath = () => join(packageRoot(), 'dist/bin/quorate.js');
    export const locateModule = (path) => join(packageRoot(), 'dist', path.replace(/ts$/, 'js'));
    export const isWorkerSource = () => false;
    export const packageName = () => '${packageName()}';
    export const packageVersion = () => '${version}';`,
  'src/backups/start-age-thread.ts': `
    import { Worker } from 'node:worker_threads';
    export const startAgeThread = (options) =>
      new Worker(require('./${toChunkFile(AGE_THREAD)}'), { ...options, eval: true });`,
  'src/backups/start-s3-thread.ts': `
    import { Worker } from 'node:worker_threads';
    export const startS3Thread = (options) =>
      new Worker(require('./${toChunkFile(S3_THREAD)}'), { ...options, eval: true });`,
  'src/worker/shared/assets.ts': `
    import { Worker } from 'node:worker_threads';
    const assets = {${THREAD_LOADERS.join(',')}};
    // With \`eval\`, Node.js skips the modules of --import. Handlers may need those, as for TypeScript.
    export const startThread = (path, options) => {
      if (!options.loadsImports) return new Worker(assets[path](), { ...options, eval: true });
      const url = new URL('data:text/javascript,' + encodeURIComponent(assets[path]()));
      // Such a thread has no process.argv[1], which modules read to see whether they are the script.
      return new Worker(url, { ...options, argv: [options.name] });
    };
    // They are part of the code, because an upgrade replaces the files under a running worker.
    const scripts = {${SCRIPT_TEXTS.join(',')}};
    export const readScript = (path) => scripts[path];
    export const readPythonFiles = () => (${JSON.stringify(readPythonFiles())});`,
};

/**
 * @scure/base passes an arrow function to a helper that only calls the function and freezes the
 * result. If a bundle uses that helper just once, the minifier of webpack 5.114.2 inlines the
 * helper and loses the function's body, and the application fails with a SyntaxError. So we inline
 * the helper ourselves.
 */
const inlineFreeze = (code: string): string =>
  code.replace(/ freeze\(\(\) => (\w+\("\w+"\))\);/g, ' Object.freeze($1);');

const forBundlers: Plugin = {
  name: 'for-bundlers',
  load: {
    filter: { id: new RegExp(`(${Object.keys(REPLACED).join('|')})$`) },
    handler: (id) => Object.entries(REPLACED).find(([path]) => id.endsWith(path))?.[1],
  },
  // A `require` of a built-in module would fail in an application that is bundled as ESM.
  renderChunk: (code) =>
    inlineFreeze(code).replace(/\brequire\("([\w:/]+)"\)/g, (call, name: string) =>
      isBuiltin(name) ? `globalThis.process.getBuiltinModule("${name}")` : call,
    ),
};

/** A standalone build of Next.js copies only the files that it finds by reading the code. */
const FILES_OF_AGENT = `
function neverCalled() {
  new (require('node:worker_threads').Worker)(__dirname + '/manager-thread.cjs');
  require('node:fs').readFileSync(__dirname + '/${THREAD_CHUNKS_FILE}');
  require('node:fs').readdirSync(__dirname + '/../src/dashboard');
}`;

/**
 * Most of the time of a process with one test goes into compiling the manager and the worker. This
 * cannot be an import, because the bundler would load all chunks before it runs. Jest and
 * applications' bundlers load modules themselves, and pass a `module` of their own.
 */
const START_CACHING = `
if (module instanceof globalThis.process.getBuiltinModule("node:module"))
  require('./compile-cache.cjs').useCompileCache(__dirname);`;

/** The inputs of all bundles, which tell whose licences the package must carry. */
const bundledFiles: string[] = [];

async function bundle(options: BuildOptions): Promise<OutputChunk[]> {
  const { output } = await build({
    platform: 'node',
    tsconfig: false,
    // The patterns match the files that this build writes separately: the threads and wide-text.
    external: [...INSTALLED, /\.js\.json$/, /wide-text\.cjs$/, /(age|s3)-thread\.\d.*\.cjs$/],
    makeAbsoluteExternalsRelative: false,
    plugins: [forBundlers, plainExports],
    checks: { pluginTimings: false },
    transform: {
      target: 'node26',
      // The optional addons of ws.
      define: { 'process.env.WS_NO_BUFFER_UTIL': '1', 'process.env.WS_NO_UTF_8_VALIDATE': '1' },
    },
    onLog: (level, log, report) => report(level === 'warn' ? 'error' : level, log),
    ...options,
    output: {
      format: 'cjs',
      strict: true,
      // V8 keeps the source in memory, with two bytes for each character if it is not Latin-1.
      comments: false,
      charset: 'ascii',
      ...options.output,
    },
  });

  const chunks = output.filter((file) => file.type === 'chunk');
  bundledFiles.push(...chunks.flatMap(({ moduleIds }) => moduleIds.map((id) => relative('.', id))));
  return chunks;
}

/** Returns the whole code of a thread as a JSON string. */
async function bundleThread(path: string): Promise<string> {
  const [chunk] = await bundle({
    input: `src/${path}`,
    write: false,
    output: { codeSplitting: false },
  });
  // The braces keep the code's variables out of the global scope. The URL names it in stack traces.
  return JSON.stringify(`{${chunk?.code}\n}//# sourceURL=quorate/${toJavaScript(basename(path))}`);
}

function emptyOutputFolders(): void {
  // A process that still runs may be writing to the cache in dist.
  rmSync('dist', { recursive: true, force: true, maxRetries: 3 });
  for (const folder of ['dist/lib', 'dist/bin', 'dist/python'])
    mkdirSync(folder, { recursive: true });
}

/** Bundles all entry points and programs together, so that they share their chunks. */
async function bundleLibrary(): Promise<OutputChunk[]> {
  const chunks = await bundle({
    input: { ...ENTRIES, ...PROGRAMS },
    output: {
      dir: 'dist/lib',
      entryFileNames: '[name].cjs',
      chunkFileNames: ({ name, moduleIds }) => nameChunk(name, moduleIds, version),
      intro: ({ fileName }) => (fileName === 'testing.cjs' ? START_CACHING : ''),
      postFooter: ({ fileName }) => (fileName === 'agent.cjs' ? FILES_OF_AGENT : ''),
      paths: { 'prom-client': './prom-client.cjs' },
    },
  });
  copyFileSync('src/build/prom-client.cjs', 'dist/lib/prom-client.cjs');
  return chunks;
}

/**
 * The command is CommonJS, because the loader of ES modules would make a short command 10 % slower.
 * It checks the release of Node.js first, because npm only warns about `engines`.
 */
function writeCommand(): void {
  const oldest = Number(engines.node.replace('>=', ''));
  const code = `#!/usr/bin/env node
const { node, bun, deno } = process.versions;
if (Number.parseInt(node, 10) < ${oldest} && !bun && !deno) {
  console.error('error: Quorate needs Node.js ${oldest} or newer, but this is Node.js ' + node + '. Install a newer Node.js.');
  process.exit(1);
}
require('../lib/command.cjs');
`;

  writeFileSync('dist/bin/package.json', '{ "type": "commonjs" }\n');
  writeFileSync('dist/bin/quorate.js', code, { mode: 0o755 });
}

async function writeThreads(): Promise<void> {
  for (const path of THREADS) write(toAssetFile(path), await bundleThread(`worker/${path}`));
  for (const path of [AGE_THREAD, S3_THREAD])
    write(toChunkFile(path), `module.exports = ${await bundleThread(path)};\n`);
}

/** Lists the chunks that the manager's thread can reach, for `keepChunks`. */
function writeThreadChunkList(): void {
  // The loop also visits the chunks that it adds.
  const threadChunks = new Set(['./manager-thread.cjs']);
  for (const id of threadChunks) {
    for (const [found] of read(`dist/lib/${id}`).matchAll(/(?<=require\(")\.\/[\w.-]+\.cjs/g))
      threadChunks.add(found);
  }
  write(THREAD_CHUNKS_FILE, JSON.stringify([...threadChunks]));
}

/** With these wrappers, `import` and `require` get the same classes and the same declarations. */
function writeEntryWrappers(chunks: readonly OutputChunk[]): void {
  for (const [name, path] of Object.entries(ENTRIES)) {
    const names = chunks.find(({ fileName }) => fileName === `${name}.cjs`)?.exports.join(', ');
    write(`${name}.js`, `export { ${names} } from './${name}.cjs';\n`);
    write(
      `${name}.d.cts`,
      `// @ts-ignore Only the types come from an ES module.\nexport * from '../types/${toJavaScript(path)}';\n`,
    );
  }
}

/** Node.js does not run TypeScript below node_modules, so `locateModule` needs these as JavaScript. */
async function writeSampleModules(): Promise<void> {
  await bundle({
    input: SAMPLE_MODULES,
    output: { dir: 'dist', format: 'esm', preserveModules: true, preserveModulesRoot: '.' },
  });
}

/**
 * The wheel is for pip and uv, and the folder for PYTHONPATH. A worker has its own copy in its
 * code.
 */
function writePythonPackage(): void {
  const python = Object.entries(readPythonFiles()).filter(([path]) => path.startsWith('quorate/'));
  for (const [path, text] of python) {
    mkdirSync(dirname(`dist/python/${path}`), { recursive: true });
    writeFileSync(`dist/python/${path}`, text);
  }

  const project = readPythonProject(read('python/pyproject.toml'), packageName());
  const wheel = createWheel(project, version, Object.fromEntries(python), read('LICENSE'));
  writeFileSync(`dist/python/${wheel.name}`, wheel.bytes);
}

function writeLicensesAndSbom(): void {
  const shipped = listShippedPackages(bundledFiles);
  write('LICENSES.txt', formatNotices(shipped));
  writeFileSync(SBOM_FILE, `${JSON.stringify(toSbom(shipped), null, 2)}\n`);
}

/** Until this file exists, no package manager can pack the clone. */
function allowPacking(): void {
  writeFileSync('src/build/pack-guard/.npmignore', '*\n');
}

emptyOutputFolders();
bundledFiles.push(...(await buildDashboard()));
const libraryChunks = await bundleLibrary();
writeCommand();
await writeThreads();
writeThreadChunkList();
writeEntryWrappers(libraryChunks);
await writeSampleModules();
writePythonPackage();
writeLicensesAndSbom();
await writeDeclarations(Object.values(ENTRIES), 'dist/types');
allowPacking();
