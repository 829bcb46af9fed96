/**
 * Builds what is published from the sources: dist/lib, which applications import and the
 * command in dist/bin shares, and dist/types (docs/decisions/code.md#bundles).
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
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';
import type { OutputChunk } from 'rolldown';
import { THREAD_CHUNKS_FILE } from '../agent/preload-bundle.ts';
import { packageName, packageRoot, packageVersion } from '../shared/package.ts';
import { readPythonFiles } from '../worker/shared/assets.ts';
import {
  AGE_THREAD,
  bundle,
  bundledFiles,
  bundleThread,
  S3_THREAD,
  toChunkFile,
  writeBundles,
} from './bundle.ts';
import { toJavaScript } from './chunk-names.ts';
import { buildDashboard } from './dashboard.ts';
import { writeDeclarations } from './declarations.ts';
import { formatNotices, listShippedPackages, SBOM_FILE, toSbom } from './packages.ts';
import { createWheel, readPythonProject } from './wheel.ts';

process.chdir(packageRoot());
const read = (path: string): string => readFileSync(path, 'utf8');
const write = (name: string, text: string): void => writeFileSync(`dist/lib/${name}`, text);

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
/** The handlers and the server of `quorate dev`, which other processes load by their paths. */
const SAMPLE_MODULES = [
  'src/cli/lib/sample-handlers.ts',
  'src/cli/lib/demo/broken-worker.ts',
  'src/cli/lib/demo/healthy-worker.ts',
  'src/cli/lib/demo/server.ts',
];

function emptyOutputFolder(): void {
  // A process that still runs may be writing to the cache in dist.
  rmSync('dist', { recursive: true, force: true, maxRetries: 3 });
  mkdirSync('dist/python', { recursive: true });
}

async function writeBackupThreads(): Promise<void> {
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
  const wheel = createWheel(project, packageVersion(), Object.fromEntries(python), read('LICENSE'));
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

emptyOutputFolder();
bundledFiles.push(...(await buildDashboard()));
const libraryChunks = await writeBundles('dist', ENTRIES);
await writeBackupThreads();
writeThreadChunkList();
writeEntryWrappers(libraryChunks);
await writeSampleModules();
writePythonPackage();
writeLicensesAndSbom();
await writeDeclarations(Object.values(ENTRIES), 'dist/types');
allowPacking();
