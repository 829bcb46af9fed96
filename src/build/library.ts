/**
 * Builds what is published from the compiled files: dist/lib, which applications import and the
 * command in dist/bin shares, and dist/types (docs/decisions/code.md).
 */
import { copyFileSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { isBuiltin } from 'node:module';
import { basename, join } from 'node:path';
import { type BuildOptions, build, type Plugin, transform } from 'esbuild';
import { packageRoot, packageVersion } from '../shared/package.js';
import { PAGE_ASSETS } from '../protocol/pages.js';
import { THREADS } from '../worker/shared/assets.js';
import { copyDeclarations } from './declarations.js';
import { addDocstrings } from './docstrings.js';

const ROOT = packageRoot();
const OUT = join(ROOT, 'dist/lib');
const ENTRIES: Record<string, string> = {
  index: 'src/index.js',
  client: 'src/client/index.js',
  worker: 'src/worker/index.js',
  agent: 'src/agent/index.js',
  testing: 'src/testing/index.js',
  opentelemetry: 'src/opentelemetry/index.js',
  raft: 'raft/index.js',
};

const COMMAND = 'quorate';
const UNUSED = 'unused';
const ABSENT = 'throw new Error("not part of this build");';
const ABSENT_FUNCTION = `module.exports = () => { ${ABSENT} };`;
const TABLE = 'dist/src/cli/lib/table.js';
/** Modules that an application's bundler would stumble over, and their replacements. */
const REPLACED: Record<string, string> = {
  bufferutil: ABSENT,
  'utf-8-validate': ABSENT,
  // The engine is reached through its socket, and builds no images. SSH needs a C++ compiler.
  'node_modules/docker-modem/lib/ssh.js': ABSENT_FUNCTION,
  'node_modules/dockerode/lib/session.js': ABSENT_FUNCTION,
  'node_modules/dockerode/lib/buildkit.js': ABSENT,
  'node_modules/pino/lib/transport.js': ABSENT_FUNCTION,
  'dist/src/shared/package.js': `
    import { dirname } from 'node:path';
    export const packageRoot = () => dirname(dirname(__dirname));
    export const packageVersion = () => '${packageVersion()}';`,
  // The bundler follows only the global `require`.
  [TABLE]: readFileSync(join(ROOT, TABLE), 'utf8').replace(/^const require = .*$/m, ''),
};

const replace = (modules: Record<string, string>): Plugin => ({
  name: 'replace',
  setup({ onResolve, onLoad }) {
    onResolve({ filter: /^[^.]/ }, ({ path, kind }) => {
      if (isBuiltin(path) && kind === 'dynamic-import')
        throw new Error(`import('${path}') would lose its named exports: import it statically`);
      return isBuiltin(path) || path in modules
        ? { path, namespace: 'replaced', sideEffects: false }
        : null;
    });
    // A `require` of a built-in module would fail in an application that is bundled as ESM.
    onLoad({ filter: /./, namespace: 'replaced' }, ({ path }) => ({
      contents: modules[path] ?? `module.exports = process.getBuiltinModule('${path}');`,
    }));
    for (const [path, contents] of Object.entries(modules))
      onLoad({ filter: new RegExp(`/${path}$`) }, () => ({ contents }));
  },
});

const COMMON = {
  absWorkingDir: ROOT,
  bundle: true,
  format: 'esm',
  platform: 'node',
  target: 'node20',
  write: false,
  metafile: true,
  logLevel: 'warning',
  // Fastify looks there for the names of plugins. Any other use of `require` makes webpack warn.
  define: { 'require.cache': 'undefined' },
} satisfies BuildOptions;
const inputs = new Set<string>();

/** The whole code of a thread, as a script. `path` is relative to src. */
async function bundleThread(path: string, replaced: Record<string, string> = {}): Promise<string> {
  const { outputFiles, metafile } = await build({
    ...COMMON,
    entryPoints: [`./dist/src/${path}`],
    plugins: [replace({ ...REPLACED, ...replaced })],
  });
  for (const input of Object.keys(metafile.inputs)) inputs.add(input);
  return `(async () => {'use strict';\n${outputFiles[0]?.text}})();`;
}

/** The replacement of src/worker/shared/assets.ts. */
async function inlineAssets(): Promise<string> {
  const assets: Record<string, string> = {};
  for (const path of readdirSync(join(ROOT, 'src/worker'), { recursive: true, encoding: 'utf8' }))
    if (path.endsWith('.pl')) {
      assets[path] = readFileSync(join(ROOT, 'src/worker', path), 'utf8');
      // For the tests, which load the compiled files.
      copyFileSync(join(ROOT, 'src/worker', path), join(ROOT, 'dist/src/worker', path));
    }
  for (const path of THREADS) assets[path] = await bundleThread(`worker/${path}`);
  return `
    import { Worker } from 'node:worker_threads';
    const assets = ${JSON.stringify(assets)};
    export const startThread = (path, options) => new Worker(assets[path], { ...options, eval: true });
    export const readScript = (path) => assets[path];`;
}

/** The replacement of src/agent/start-thread.ts. */
async function inlineManagerThread(): Promise<string> {
  const folder = join(ROOT, 'dist/src/dashboard');
  const files = ['index.html', ...Object.keys(PAGE_ASSETS)].map((name) => [
    name,
    readFileSync(join(folder, name), 'utf8'),
  ]);
  const source = await bundleThread('agent/manager-thread.js', {
    '@opentelemetry/api': '',
    level: `module.exports = process.getBuiltinModule('module').createRequire(LEVEL)(LEVEL);`,
    'dist/src/manager/api/http/dashboard-files.js': `
      const files = new Map(${JSON.stringify(files)});
      export const readAsset = (name) => Buffer.from(files.get(name));`,
  });
  // A bundler may have moved this code out of the package, and may have falsified `__filename`.
  return `
    import { resolve } from 'node:path';
    import { Worker } from 'node:worker_threads';
    function findLevel() {
      const createLoader = process.getBuiltinModule('module')['create'.concat('Require')];
      for (const from of [typeof __filename === 'string' && __filename, process.argv[1], 'index.js'])
        try {
          if (from) return createLoader(resolve(from)).resolve('level');
        } catch {}
      const message = 'an agent needs the package level at run time: install it beside the bundle';
      throw Object.assign(new Error(message), { code: 'invalidConfig' });
    }
    export const startManagerThread = (options) => {
      const header = 'const LEVEL = ' + JSON.stringify(findLevel()) + ';';
      return new Worker(header + ${JSON.stringify(source)}, { ...options, eval: true });
    };`;
}

function collectLicenses(): string {
  const folders = [...inputs].flatMap(
    (path) => /.*node_modules\/(?:@[^/]+\/)?[^/]+/.exec(path) ?? [],
  );
  return [...new Set(folders)]
    .map((folder) => {
      const read = (name: string): string => readFileSync(join(ROOT, folder, name), 'utf8');
      const { version, license } = JSON.parse(read('package.json')) as Record<string, string>;
      const files = readdirSync(join(ROOT, folder)).filter((name) => /^licen[sc]e/i.test(name));
      return `# ${folder} ${version} (${license})\n\n${files.map(read).join('\n')}`;
    })
    .join('\n');
}

/** The command's entry stays an ES module, because it awaits at the top level. */
function writeCommand(source: string): void {
  const folder = join(ROOT, 'dist/bin');
  rmSync(folder, { recursive: true, force: true });
  mkdirSync(folder);
  const header = `import { createRequire } from 'node:module';\nconst require = createRequire(import.meta.url);`;
  const text = source
    .replace(/^#!.*/, `$&\n${header}`)
    .replace(/^import "\.\/.*\n/gm, '')
    .replaceAll('"./', '"../lib/');
  writeFileSync(join(folder, `${COMMAND}.js`), text, { mode: 0o755 });
}

/**
 * Makes a module read what it imports from a chunk once, when it loads.
 * PERF: in CommonJS, esbuild would call two getters for each use, which took a tenth of a manager's time.
 */
const importOnce = (source: string): string =>
  source.replace(
    /^import (\{[^}]*\}) from ("\.\/chunk-[^"]+");$/gm,
    (_, names: string, path: string) =>
      `const ${names.replaceAll(' as ', ': ')} = require(${path});`,
  );

/** Turns the exports of a chunk into constants, so that esbuild rejects one that `importOnce` would miss a change of. */
function makeExportsConstant(source: string): string {
  const names = new Set(/^export \{([^}]*)\};/m.exec(source)?.[1]?.match(/[\w$]+/g));
  return source.replace(/^var ([\w$]+)(?= =|;)/gm, (text, name: string) =>
    names.has(name) ? `const ${name}` : text,
  );
}

// esbuild can share chunks only between ES modules, so they are converted afterwards.
const { outputFiles, metafile } = await build({
  ...COMMON,
  // PERF: `import` scans a CommonJS entry for its exports, which took 40 % of loading `testing`.
  // A second entry for the same code moves that code into a chunk, which is not scanned.
  entryPoints: Object.entries({
    ...ENTRIES,
    [COMMAND]: 'src/cli/main.js',
    [UNUSED]: ENTRIES['testing'],
  }).map(([out, path]) => ({ out, in: `./dist/${path}` })),
  splitting: true,
  outdir: OUT,
  outExtension: { '.js': '.cjs' },
  external: ['@opentelemetry/api', 'level'],
  plugins: [
    replace({
      ...REPLACED,
      'dist/src/worker/shared/assets.js': await inlineAssets(),
      'dist/src/agent/start-thread.js': await inlineManagerThread(),
    }),
    {
      // prom-client needs the API only for exemplars, which are not used.
      name: 'no-exemplars',
      setup({ onResolve, onLoad }) {
        onResolve({ filter: /^@opentelemetry\/api$/ }, ({ path, importer }) =>
          importer.includes('prom-client') ? { path, namespace: 'empty' } : null,
        );
        onLoad({ filter: /./, namespace: 'empty' }, () => ({ contents: '' }));
      },
    },
  ],
});
for (const input of Object.keys(metafile.inputs)) inputs.add(input);

rmSync(OUT, { recursive: true, force: true });
mkdirSync(OUT);
const write = (name: string, text: string): void => writeFileSync(join(OUT, name), text);
for (const { path, text } of outputFiles) {
  if (basename(path, '.cjs') === UNUSED) continue;
  const source = text.replace(
    /import\(("\.\/[^"]+")\)/g,
    'Promise.resolve().then(() => require($1))',
  );
  if (basename(path, '.cjs') === COMMAND) {
    writeCommand(source);
    continue;
  }
  const isChunk = basename(path).startsWith('chunk-');
  const { code, warnings } = await transform(
    importOnce(isChunk ? makeExportsConstant(source) : source),
    {
      format: 'cjs',
      platform: 'node',
      banner: '"use strict";',
    },
  );
  if (warnings.length > 0) throw new Error(`${path}: ${JSON.stringify(warnings[0])}`);
  if (/\bimport_chunk_\w+\./.test(code))
    throw new Error(`${path} reads a chunk through getters: adapt importOnce to esbuild's output`);
  write(basename(path), code);
}
// `import` and `require` get the same classes, and the same declarations.
for (const [name, path] of Object.entries(ENTRIES)) {
  const names = metafile.outputs[`dist/lib/${name}.cjs`]?.exports.join(', ');
  write(`${name}.js`, `export { ${names} } from './${name}.cjs';\n`);
  write(
    `${name}.d.cts`,
    `// @ts-ignore Only the types come from an ES module.\nexport * from '../types/${path}';\n`,
  );
}
write('LICENSES.txt', collectLicenses());
await addDocstrings(ROOT);
copyDeclarations(ROOT, Object.values(ENTRIES));
