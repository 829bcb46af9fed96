/**
 * The package of a build, which is what users run and what the benchmarks measure. `root` is the
 * folder of a built clone. The programs in bench/ drive the package of every side, so another build
 * needs nothing but its package.
 */
import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import type * as Agent from '../../src/agent/index.ts';
import type * as Client from '../../src/client/index.ts';
import type * as Quorate from '../../src/index.ts';
import type * as Testing from '../../src/testing/index.ts';

interface Entries {
  index: typeof Quorate;
  client: typeof Client;
  agent: typeof Agent;
  testing: typeof Testing;
}

function findFile(root: string, path: string): string {
  const file = resolve(root, path);
  if (!existsSync(file)) throw new Error(`${file} is missing: run \`make build\` in ${root}`);
  return file;
}

/** Returns the path of the `quorate` command. */
export const findCommand = (root: string): string => findFile(root, 'dist/bin/quorate.js');

export const importPackage = <Entry extends keyof Entries>(
  root: string,
  entry: Entry,
): Promise<Entries[Entry]> => import(pathToFileURL(findFile(root, `dist/lib/${entry}.js`)).href);

/** In a program that `startLoad` has started, imports the library of the build that it measures. */
export const importMeasured = (): Promise<typeof Quorate> =>
  importPackage(process.argv[2] ?? '.', 'index');
