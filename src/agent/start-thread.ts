import { readFileSync } from 'node:fs';
import { extname, join } from 'node:path';
import { Worker as Thread, type WorkerOptions } from 'node:worker_threads';
import { holdAddon } from '../../storage/addon.js';
import { ConfigError } from '../manager/shared/config.js';
import { packageRoot } from '../shared/package.js';

/** False if an application's bundler has moved this code out of its package. */
function isInstalled(): boolean {
  try {
    return (
      JSON.parse(readFileSync(join(packageRoot(), 'package.json'), 'utf8')).name ===
      'quorate-cluster'
    );
  } catch {
    return false;
  }
}

/** @throws ConfigError if this module is part of an application's bundle. */
export function startManagerThread(options: WorkerOptions): Thread {
  if (!isInstalled())
    throw new ConfigError(
      "quorate-cluster/agent cannot be bundled, because it loads the manager's files and a native addon. " +
        'Install quorate beside the bundle, and leave it external: --external:quorate-cluster/agent for ' +
        "esbuild, `externals` for webpack, or serverExternalPackages: ['quorate-cluster'] for Next.js",
    );
  // The storage's native addon must not be unloaded when the thread ends.
  holdAddon();
  const file = `manager-thread${extname(import.meta.filename)}`;
  return new Thread(join(import.meta.dirname, file), options);
}
