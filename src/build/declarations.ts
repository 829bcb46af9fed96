/** Writes the declarations that the public entry points need, as users get them in dist/types. */

import { execFileSync } from 'node:child_process';
import {
  mkdirSync,
  mkdtempDisposableSync,
  readdirSync,
  readFileSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join, relative } from 'node:path';
import { packageRoot } from '../shared/package.ts';
import { toJavaScript } from './chunk-names.ts';
import { addDocstrings } from './docstrings.ts';
import { INSTALLED } from './packages.ts';

/** The entry modules of bundled packages whose types are public. They are not installed with us. */
const BUNDLED: Record<string, string> = {
  typebox: 'typebox/build/index.mjs',
  denque: 'denque/index.js',
};
/** Matches the name of the module in an import or export, such as `./errors.ts`. */
const SPECIFIER = /(?<=^(?:import|export|\}).* from ['"]|^import ['"]|import\(['"])[^'"]+/gm;

const toDeclaration = (module: string): string => module.replace(/\.(m?)js$/, '.d.$1ts');

/** The types of the schemas are nested so deeply that tabs save about 270 KiB of the package. */
const indentWithTabs = (text: string): string =>
  text.replace(/^(?: {4})+/gm, (spaces) => '\t'.repeat(spaces.length / 4));

/** Returns the folder of a module's declarations, which our compiler wrote or a package ships. */
const findFolder = (module: string, compiled: string): string =>
  (module.split('/')[0] ?? '') in BUNDLED ? join(packageRoot(), 'node_modules') : compiled;

function compileDeclarations(folder: string): void {
  const compiler = join(packageRoot(), 'node_modules/typescript/bin/tsc');
  const project = join(import.meta.dirname, 'tsconfig.declarations.json');
  execFileSync(
    process.execPath,
    [compiler, '--checkers', '1', '--project', project, '--outDir', folder],
    // Rarer garbage collection saves much of the compiler's CPU time.
    { stdio: ['ignore', 2, 2], env: { ...process.env, GOGC: '400' } },
  );
}

function copyDeclarations(entries: readonly string[], compiled: string, target: string): void {
  // The loop also visits the modules that it adds.
  const modules = new Set(entries.map(toJavaScript));
  for (const module of modules) {
    const path = toDeclaration(module);
    const original = readFileSync(join(findFolder(module, compiled), path), 'utf8');
    const text = original.replace(SPECIFIER, (name) => {
      if (name.startsWith('node:') || INSTALLED.includes(name)) return name;
      const imported = name.startsWith('.')
        ? join(dirname(module), toJavaScript(name))
        : BUNDLED[name];
      if (imported === undefined)
        throw new Error(`the public types in ${module} need the package ${name}`);
      modules.add(imported);
      return `./${relative(dirname(module), imported)}`;
    });

    mkdirSync(join(target, dirname(path)), { recursive: true });
    writeFileSync(join(target, path), indentWithTabs(text));
  }

  // The `.d.ts` files of bundled packages describe CommonJS, unlike ours. An empty package.json
  // tells TypeScript to read them that way.
  for (const name of readdirSync(target)) {
    if (name in BUNDLED) writeFileSync(join(target, name, 'package.json'), '{}\n');
  }
}

/** `entries` are source files. Throws if a declaration needs a package that users lack. */
export async function writeDeclarations(entries: readonly string[], target: string): Promise<void> {
  using compiled = mkdtempDisposableSync(join(tmpdir(), 'quorate-declarations-'));
  compileDeclarations(compiled.path);
  await addDocstrings(compiled.path);
  copyDeclarations(entries, compiled.path, target);
}
