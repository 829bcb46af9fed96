/** Copies the declarations that the public entry points need into dist/types. */
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join, relative } from 'node:path';

/** Where the compiler writes the declarations of all sources (tsconfig.declarations.json). */
export const DECLARATIONS = '.out/declarations';

/** The entry modules of bundled packages whose types are public. They are not installed with us. */
const BUNDLED: Record<string, string> = {
  typebox: 'node_modules/typebox/build/index.mjs',
  denque: 'node_modules/denque/index.js',
};
/** Matches the name of the module in an import or export, such as `./errors.ts`. */
const SPECIFIER = /(?<=^(?:import|export|\}).* from ['"]|^import ['"]|import\(['"])[^'"]+/gm;

/** Users' compilers need no option for an import that names a `.js` file. */
export const toJavaScript = (path: string): string => path.replace(/\.ts$/, '.js');
const toDeclaration = (module: string): string => module.replace(/\.(m?)js$/, '.d.$1ts');
const toCopy = (path: string): string =>
  join('dist/types', relative(path.startsWith(DECLARATIONS) ? DECLARATIONS : 'node_modules', path));

/** The types of the schemas are nested so deeply that tabs save about 270 KiB of the package. */
const indentWithTabs = (text: string): string =>
  text.replace(/^(?: {4})+/gm, (spaces) => '\t'.repeat(spaces.length / 4));

/** `entries` are source files. Throws if a declaration needs a package that users lack. */
export function copyDeclarations(
  root: string,
  entries: readonly string[],
  installed: readonly string[],
): void {
  // The loop also visits the modules that it adds.
  const modules = new Set(entries.map((entry) => join(DECLARATIONS, toJavaScript(entry))));
  for (const module of modules) {
    const copy = toCopy(toDeclaration(module));
    const text = readFileSync(join(root, toDeclaration(module)), 'utf8').replace(
      SPECIFIER,
      (name) => {
        if (name.startsWith('node:') || installed.includes(name)) return name;
        const imported = name.startsWith('.')
          ? join(dirname(module), toJavaScript(name))
          : BUNDLED[name];
        if (imported === undefined)
          throw new Error(`the public types in ${module} need the package ${name}`);
        modules.add(imported);
        return `./${relative(dirname(copy), toCopy(imported))}`;
      },
    );

    mkdirSync(join(root, dirname(copy)), { recursive: true });
    writeFileSync(join(root, copy), indentWithTabs(text));
  }

  // The `.d.ts` files of bundled packages describe CommonJS, unlike ours. An empty package.json
  // tells TypeScript to read them that way.
  for (const name of readdirSync(join(root, 'dist/types'))) {
    if (name in BUNDLED) writeFileSync(join(root, 'dist/types', name, 'package.json'), '{}\n');
  }
}
