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

/** Returns `unknown` if an application has bundled this package. */
export function packageVersion(): string {
  const folder = findPackageRoot();
  if (folder === null) return 'unknown';

  const text = readFileSync(join(folder, 'package.json'), 'utf8');
  return (JSON.parse(text) as { version: string }).version;
}

function findPackageRoot(): string | null {
  for (let folder = import.meta.dirname; ; folder = dirname(folder)) {
    if (existsSync(join(folder, 'package.json'))) return folder;
    if (dirname(folder) === folder) return null;
  }
}
