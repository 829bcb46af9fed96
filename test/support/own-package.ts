/** Puts this build in the place of the package that the pages install, whatever its name is. */
import { mkdirSync, symlinkSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { packageName, packageVersion } from '../../src/shared/package.ts';
import { flattenPackageName } from '../../src/shared/package-name.ts';
import { packageRoot } from './package-root.ts';

/** The name of the file that `npm pack` writes. */
export const PACKED_FILE = `${flattenPackageName(packageName())}-${packageVersion()}.tgz`;

/** Makes the package in `source` importable from `folder`. */
export function linkPackage(folder: string, source = packageRoot()): void {
  const link = join(folder, 'node_modules', packageName());
  mkdirSync(dirname(link), { recursive: true });
  symlinkSync(source, link);
}

/**
 * After the first publication, the pages and examples get Quorate from npm, which does not have
 * the build that is being tested. This lets their commands and files use the packed file in
 * `folder` instead. A text that already names that file stays as it is.
 */
export function usePackedFile(text: string, folder: string): string {
  const [name, version, path] = [packageName(), packageVersion(), `${folder}/${PACKED_FILE}`];
  return text
    .replace(new RegExp(`(?<=npm install (?:--global )?)${name}(@${version})?(?=\\s|$)`), path)
    .replace(`package: ${version}\n`, `package: ${path}\n`)
    .replace(`"${name}": "${version}"`, `"${name}": "file:${PACKED_FILE}"`);
}
