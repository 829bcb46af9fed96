/** Builds dist/lib, which applications import, from the compiled files (docs/decisions/code.md). */
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { isBuiltin } from 'node:module';
import { basename, join } from 'node:path';
import { type BuildOptions, build, type Plugin, transform } from 'esbuild';
import { packageRoot, packageVersion } from '../package.js';
import { THREADS } from '../worker/shared/assets.js';
import { addDocstrings } from './docstrings.js';

const ROOT = packageRoot();
const OUT = join(ROOT, 'dist/lib');
const ENTRIES: Record<string, string> = {
  index: 'src/index.js',
  client: 'src/client/index.js',
  worker: 'src/worker/index.js',
  testing: 'src/testing/index.js',
  opentelemetry: 'src/opentelemetry/index.js',
  raft: 'raft/index.js',
};

const UNUSED = 'unused';
const ABSENT = 'throw new Error("not part of this build");';
/** A module that loads the package in a way that bundlers do not follow. */
const requireAtRunTime = (name: string): string => `
  const from = typeof __filename === 'string' ? __filename : process.argv[1];
  module.exports = require('module')['create'.concat('Require')](from)('${name}');`;
/** Modules that an application's bundler would stumble over, and their replacements. */
const REPLACED: Record<string, string> = {
  bufferutil: ABSENT,
  'utf-8-validate': ABSENT,
  // dockerode has native addons. tar-stream is needed only together with it.
  dockerode: requireAtRunTime('dockerode'),
  'tar-stream': requireAtRunTime('tar-stream'),
  'node_modules/pino/lib/transport.js': `module.exports = () => { ${ABSENT} };`,
  'dist/src/package.js': `export const packageVersion = () => '${packageVersion()}';`,
};

const replace = (modules: Record<string, string>): Plugin => ({
  name: 'replace',
  setup({ onResolve, onLoad }) {
    onResolve({ filter: /^[^.]/ }, ({ path }) =>
      isBuiltin(path) || path in modules
        ? { path, namespace: 'replaced', sideEffects: false }
        : null,
    );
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
} satisfies BuildOptions;
const inputs = new Set<string>();

/** The replacement of src/worker/shared/assets.ts. */
async function inlineAssets(): Promise<string> {
  const assets: Record<string, string> = {};
  for (const path of readdirSync(join(ROOT, 'src/worker'), { recursive: true, encoding: 'utf8' }))
    if (path.endsWith('.pl')) assets[path] = readFileSync(join(ROOT, 'src/worker', path), 'utf8');
  for (const path of THREADS) {
    const { outputFiles, metafile } = await build({
      ...COMMON,
      entryPoints: [`./dist/src/worker/${path}`],
      plugins: [replace(REPLACED)],
    });
    for (const input of Object.keys(metafile.inputs)) inputs.add(input);
    assets[path] = `(async () => {'use strict';\n${outputFiles[0]?.text}})();`;
  }
  return `
    import { Worker } from 'node:worker_threads';
    const assets = ${JSON.stringify(assets)};
    export const startThread = (path, options) => new Worker(assets[path], { ...options, eval: true });
    export const readScript = (path) => assets[path];`;
}

function collectLicenses(): string {
  const folders = [...inputs].flatMap(
    (path) => /.*node_modules\/(?:@[^/]+\/)?[^/]+/.exec(path) ?? [],
  );
  return [...new Set(folders)]
    .flatMap((folder) =>
      readdirSync(join(ROOT, folder))
        .filter((name) => /^licen[sc]e/i.test(name))
        .map((name) => `# ${folder}\n\n${readFileSync(join(ROOT, folder, name), 'utf8')}`),
    )
    .join('\n');
}

// esbuild can share chunks only between ES modules, so they are converted afterwards.
const { outputFiles, metafile } = await build({
  ...COMMON,
  // PERF: `import` scans a CommonJS entry for its exports, which took 40 % of loading `testing`.
  // A second entry for the same code moves that code into a chunk, which is not scanned.
  entryPoints: Object.entries({ ...ENTRIES, [UNUSED]: ENTRIES['testing'] }).map(([out, path]) => ({
    out,
    in: `./dist/${path}`,
  })),
  splitting: true,
  outdir: OUT,
  outExtension: { '.js': '.cjs' },
  external: ['@opentelemetry/api'],
  plugins: [
    replace({
      ...REPLACED,
      'dist/src/worker/shared/assets.js': await inlineAssets(),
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
  const { code, warnings } = await transform(text, {
    format: 'cjs',
    platform: 'node',
    banner: '"use strict";',
    supported: { 'dynamic-import': false },
  });
  if (warnings.length > 0) throw new Error(`${path}: ${JSON.stringify(warnings[0])}`);
  write(basename(path), code);
}
// `import` and `require` get the same classes, and the same declarations.
for (const [name, path] of Object.entries(ENTRIES)) {
  const names = metafile.outputs[`dist/lib/${name}.cjs`]?.exports.join(', ');
  write(`${name}.js`, `export { ${names} } from './${name}.cjs';\n`);
  write(
    `${name}.d.cts`,
    `// @ts-ignore Only the types come from an ES module.\nexport * from '../${path}';\n`,
  );
}
write('LICENSES.txt', collectLicenses());
await addDocstrings(ROOT);
