import { existsSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

/** The folder of this package's package.json, also when the code runs from the bundled program. */
export function packageRoot(): string {
  const folder = findPackageRoot();
  if (folder === null)
    throw new Error(
      `no package.json above ${import.meta.dirname}: the installation is incomplete. Install Quorate again`,
    );
  return folder;
}

/** The script of the `quorate` command. */
export const commandPath = (): string => join(packageRoot(), 'src/cli/main.ts');

/**
 * Returns the file of a module that another process loads by its path, such as
 * `src/cli/lib/sample-handlers.ts`. The package has those modules as JavaScript, below dist/.
 */
export const locateModule = (path: `${string}.ts`): string => join(packageRoot(), path);

const WORKER_SOURCES = new URL('../worker/', import.meta.url).href;

/** Whether a file in a stack trace is the worker's own code, in a clone that runs its sources. */
export const isWorkerSource = (url: string): boolean => url.startsWith(WORKER_SOURCES);

/** The name under which npm knows this package. The command is `quorate` under any name. */
export const packageName = (): string => readField('name');

export const packageVersion = (): string => readField('version');

/** Returns `unknown` if an application has bundled this package. */
function readField(field: 'name' | 'version'): string {
  const folder = findPackageRoot();
  if (folder === null) return 'unknown';

  return JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8'))[field];
}

function findPackageRoot(): string | null {
  for (let folder = import.meta.dirname; ; folder = dirname(folder)) {
    if (existsSync(join(folder, 'package.json'))) return folder;
    if (dirname(folder) === folder) return null;
  }
}
