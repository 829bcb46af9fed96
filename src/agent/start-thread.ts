import { readFileSync } from 'node:fs';
import { extname, join } from 'node:path';
import { Worker as Thread, type WorkerOptions } from 'node:worker_threads';
import { holdAddon } from '../../storage/addon.ts';
import { ConfigError } from '../manager/shared/config.ts';
import { packageName, packageRoot } from '../shared/package.ts';

/**
 * False if an application's bundler has moved this code out of its package. The package is
 * recognized by its command, because it may have been published under another name.
 */
function isInstalled(): boolean {
  try {
    const { bin } = JSON.parse(readFileSync(join(packageRoot(), 'package.json'), 'utf8'));
    return bin?.quorate !== undefined;
  } catch {
    return false;
  }
}

const explainBundling = (name: string): string =>
  `${name}/agent cannot be bundled, because it loads the manager's files and a native addon. ` +
  `Install ${name} beside the bundle, and leave it external: --external:${name}/agent for ` +
  `esbuild, \`externals\` for webpack, or serverExternalPackages: ['${name}'] for Next.js`;

/** @throws ConfigError if this module is part of an application's bundle. */
export function startManagerThread(options: WorkerOptions): Thread {
  if (!isInstalled()) throw new ConfigError(explainBundling(packageName()));
  // The storage's native addon must not be unloaded when the thread ends.
  holdAddon();
  const file = `manager-thread${extname(import.meta.filename)}`;
  const path = join(import.meta.dirname, file);

  const env = { ...process.env, NODE_OPTIONS: removeImports(process.env['NODE_OPTIONS'] ?? '') };
  try {
    return new Thread(path, { ...options, env });
  } catch {
    // Node.js refuses a changed NODE_OPTIONS that has a flag for the process, like --use-openssl-ca.
    return new Thread(path, options);
  }
}

/**
 * A module that the application preloads may open a port, which would fail in a second thread. The
 * other options stay, because Yarn's Plug'n'Play needs its `--require` to find the thread's files.
 */
const removeImports = (nodeOptions: string): string =>
  nodeOptions.replace(/(?<!\S)--import[=\s]+("[^"]*"|\S+)/g, '');
