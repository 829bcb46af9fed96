/** Loads internal modules from a built clone, which may be this build or the previous release. */
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import type * as Harness from './services/service-cluster.ts';

/** `name` is the module's path below src/, without an extension. */
export const importBuilt = <Module extends object>(root: string, name: string): Promise<Module> =>
  import(pathToFileURL(resolve(root, 'dist/src', `${name}.js`)).href);

/** Loads the clone's own `ServiceCluster`, which knows the internals of that clone's manager. */
export const importServiceCluster = (root: string): Promise<typeof Harness> =>
  import(pathToFileURL(resolve(root, 'dist/test/support/services/service-cluster.js')).href);
