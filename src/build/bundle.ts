/**
 * Bundles the code of the package (library.ts), and the command that `make demo` runs.
 *
 * The bundles get built-in modules from `process.getBuiltinModule`, which works in applications'
 * bundles of both formats. A worker's threads and Perl programs are strings, which such a bundle
 * takes along. The manager is files, so `quorate-cluster/agent` cannot be bundled.
 */
import { copyFileSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { isBuiltin } from 'node:module';
import { basename, relative } from 'node:path';
import { type BuildOptions, build, type OutputChunk, type Plugin } from 'rolldown';
import { THREAD_CHUNKS_FILE } from '../agent/preload-bundle.ts';
import { packageName, packageRoot } from '../shared/package.ts';
import { readPythonFiles, THREADS } from '../worker/shared/assets.ts';
import { nameChunk, toJavaScript } from './chunk-names.ts';
import { INSTALLED } from './packages.ts';
import { plainExports } from './plain-exports.ts';

process.chdir(packageRoot());
const read = (path: string): string => readFileSync(path, 'utf8');
const { version, engines } = JSON.parse(read('package.json'));

/** The paths of modules, by the names of their bundles. */
type Entries = Readonly<Record<string, string>>;

/** The entry points that only Quorate itself loads, by their file names. */
const PROGRAMS = {
  command: 'src/cli/main.ts',
  'manager-thread': 'src/agent/manager-thread.ts',
  'compile-cache': 'src/shared/compile-cache.ts',
  // A separate file, because V8 needs longer for this module's patterns than for a whole command.
  'wide-text': 'src/cli/lib/text/wide-text.ts',
};
/** The Perl programs that a worker runs. */
const SCRIPTS = readdirSync('src/worker', { recursive: true, encoding: 'utf8' }).filter((path) =>
  path.endsWith('.pl'),
);
export const AGE_THREAD = 'backups/age-thread.ts';
export const S3_THREAD = 'backups/s3-thread.ts';
/** Each thread of a worker is a JSON string, which an application's bundler takes along. */
const toAssetFile = (path: string): string => `${toJavaScript(basename(path))}.json`;
/**
 * A manager may first need a thread for backups long after an upgrade has replaced its package. So
 * the code of each such thread is a chunk, which has the release in its name, and which
 * `keepChunks` keeps in memory.
 */
export const toChunkFile = (path: string): string => nameChunk(basename(path, '.ts'), version);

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
export const bundledFiles: string[] = [];

export async function bundle(options: BuildOptions): Promise<OutputChunk[]> {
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
export async function bundleThread(path: string): Promise<string> {
  const [chunk] = await bundle({
    input: `src/${path}`,
    write: false,
    output: { codeSplitting: false },
  });
  // The braces keep the code's variables out of the global scope. The URL names it in stack traces.
  return JSON.stringify(`{${chunk?.code}\n}//# sourceURL=quorate/${toJavaScript(basename(path))}`);
}

/** Bundles all entry points and programs together, so that they share their chunks. */
async function bundleLibrary(folder: string, entries: Entries): Promise<OutputChunk[]> {
  const chunks = await bundle({
    input: { ...entries, ...PROGRAMS },
    output: {
      dir: `${folder}/lib`,
      entryFileNames: '[name].cjs',
      chunkFileNames: ({ name }) => nameChunk(name, version),
      intro: ({ fileName }) => (fileName === 'testing.cjs' ? START_CACHING : ''),
      postFooter: ({ fileName }) => (fileName === 'agent.cjs' ? FILES_OF_AGENT : ''),
      paths: { 'prom-client': './prom-client.cjs' },
    },
  });
  copyFileSync('src/build/prom-client.cjs', `${folder}/lib/prom-client.cjs`);
  return chunks;
}

/**
 * The command is CommonJS, because the loader of ES modules would make a short command 10 % slower.
 * It checks the release of Node.js first, because npm only warns about `engines`.
 */
function writeCommand(folder: string): void {
  const oldest = Number(engines.node.replace('>=', ''));
  const code = `#!/usr/bin/env node
const { node, bun, deno } = process.versions;
if (Number.parseInt(node, 10) < ${oldest} && !bun && !deno) {
  console.error('error: Quorate needs Node.js ${oldest} or newer, but this is Node.js ' + node + '. Install a newer Node.js.');
  process.exit(1);
}
require('../lib/command.cjs');
`;

  mkdirSync(`${folder}/bin`);
  writeFileSync(`${folder}/bin/package.json`, '{ "type": "commonjs" }\n');
  writeFileSync(`${folder}/bin/quorate.js`, code, { mode: 0o755 });
}

/** Writes the command and the worker's threads to `folder`, together with these further entries. */
export async function writeBundles(folder: string, entries: Entries): Promise<OutputChunk[]> {
  const chunks = await bundleLibrary(folder, entries);
  writeCommand(folder);
  for (const path of THREADS)
    writeFileSync(`${folder}/lib/${toAssetFile(path)}`, await bundleThread(`worker/${path}`));
  return chunks;
}
