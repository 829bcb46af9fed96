/**
 * Installs only the packages that the demo's code imports, in the versions of package-lock.json.
 * The tools for tests would take as long to install as the whole demo takes to run.
 *
 * npm cannot install a part of a project's packages, so it runs in a copy of the project whose
 * package.json lists fewer. The result lacks npm's own list, node_modules/.package-lock.json, by which
 * `make` knows that its other targets must install the rest. This file must import no package.
 */
import { execFileSync } from 'node:child_process';
import { hash } from 'node:crypto';
import fs from 'node:fs';
import { dirname, join } from 'node:path';
import { packageRoot } from '../../src/shared/package.ts';
import { THREADS } from '../../src/worker/shared/assets.ts';

/** The programs that the demo runs or bundles. */
const PROGRAMS = [
  'bench/demo/demo.ts',
  'src/cli/main.ts',
  'src/cli/lib/text/wide-text.ts',
  'src/agent/manager-thread.ts',
  ...THREADS.map((path) => `src/worker/${path}`),
];
/** Captures the module of an `import`, an `import()` or an `export`, unless only types come from it. */
const IMPORT = /(?:^(?:import|export) (?!type )[^;'=]*?from |^import |\bimport\()'([^']+)'/gm;
/** Captures `typebox` in `typebox/compile`, and the whole of `@scure/base`. */
const PACKAGE_NAME = /^(?:@[^/]+\/)?[^/]+/;

const COPY = '.out/demo-packages';
/** Says what has been installed for the demo. */
const STAMP_FILE = 'node_modules/.demo';

const read = (path: string): string => fs.readFileSync(path, 'utf8');

function findImportedPackages(): Set<string> {
  const packages = new Set<string>();
  // The loop also visits the files that it adds.
  const files = new Set(PROGRAMS);
  for (const file of files) {
    for (const [, name = ''] of read(file).matchAll(IMPORT)) {
      if (!name.startsWith('.')) packages.add(PACKAGE_NAME.exec(name)?.[0] ?? name);
      else if (name.endsWith('.ts')) files.add(join(dirname(file), name));
    }
  }
  return packages;
}

/** Returns the text of a package.json with only the packages that the demo imports. */
function createManifest(): string {
  const { name, dependencies, devDependencies, allowScripts } = JSON.parse(read('package.json'));
  const imported = findImportedPackages();
  const needed = Object.entries(devDependencies).filter(([name]) => imported.has(name));
  return JSON.stringify({
    name,
    allowScripts,
    dependencies: { ...dependencies, ...Object.fromEntries(needed) },
  });
}

function install(manifest: string): void {
  fs.rmSync(COPY, { recursive: true, force: true });
  fs.mkdirSync(COPY, { recursive: true });
  fs.writeFileSync(join(COPY, 'package.json'), manifest);
  for (const file of ['package-lock.json', '.npmrc']) fs.copyFileSync(file, join(COPY, file));

  const npm = (...args: string[]) =>
    execFileSync('npm', [...args, '--global=false', '--prefix=.', '--loglevel=error'], {
      cwd: COPY,
      stdio: 'inherit',
    });
  npm('ci', '--ignore-scripts', '--include=optional');
  // This compiles LevelDB on a platform for which its package has no binary.
  npm('rebuild', 'classic-level');

  fs.rmSync(join(COPY, 'node_modules/.package-lock.json'));
  fs.rmSync('node_modules', { recursive: true, force: true });
  fs.renameSync(join(COPY, 'node_modules'), 'node_modules');
  fs.rmSync(COPY, { recursive: true });
}

process.chdir(packageRoot());
const manifest = createManifest();
const stamp = hash('sha256', manifest + read('package-lock.json'));
if (!fs.existsSync(STAMP_FILE) || read(STAMP_FILE) !== stamp) {
  process.stderr.write('installing the packages that the demo needs\n');
  install(manifest);
  fs.writeFileSync(STAMP_FILE, stamp);
}
