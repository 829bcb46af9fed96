/** Loads an internal module from a built clone, which may be this build or that of 0.12.0. */
import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import type * as Harness from './services/service-cluster.js';

/** Where 0.12.0 has the modules that have moved since. Only those that we load are listed. */
const PATHS_IN_0_12: Readonly<Record<string, string>> = {
  'client/transport/local': 'client/local-transport',
  'cluster/commands/tasks/spec': 'cluster/commands/spec',
  'cluster/queries/nodes/failing-nodes': 'cluster/queries/trouble',
  'model/task': 'model/model',
};

/** `name` is the module's current path below src/, without an extension. */
export function importBuilt<Module extends object>(root: string, name: string): Promise<Module> {
  const locate = (path: string): string => resolve(root, 'dist/src', `${path}.js`);
  const path = existsSync(locate(name)) ? name : (PATHS_IN_0_12[name] ?? name);
  return import(pathToFileURL(locate(path)).href);
}

/** Loads the clone's own `ServiceCluster`, which knows the internals of that clone's manager. */
export function importServiceCluster(root: string): Promise<typeof Harness> {
  const path = resolve(root, 'dist/test/support/services/service-cluster.js');
  const pathIn012 = resolve(root, 'dist/test/unit/services/helpers.js');
  return import(pathToFileURL(existsSync(path) ? path : pathIn012).href);
}
