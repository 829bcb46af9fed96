/** Loads internal modules from a clone, which may be this one or a built clone of another release. */
import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import type * as Harness from './services/service-cluster.ts';

/**
 * `path` names a source file, as in `src/cluster/state/state.ts`. A clone of 0.14.0 or earlier cannot
 * run its sources, and has a compiled copy of each file instead.
 */
export function importFromBuild<Module extends object>(
  root: string,
  path: string,
): Promise<Module> {
  const isCompiled = existsSync(resolve(root, 'dist/src/index.js'));
  const file = isCompiled ? `dist/${path.replace(/\.ts$/, '.js')}` : path;
  return import(pathToFileURL(resolve(root, file)).href);
}

/** Loads the clone's own `ServiceCluster`, which knows the internals of that clone's manager. */
export const importServiceCluster = (root: string): Promise<typeof Harness> =>
  importFromBuild(root, 'test/support/services/service-cluster.ts');
