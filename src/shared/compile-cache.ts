/*
 * Turns on Node's compile cache for the bundle in dist/lib, so that a process does not compile the
 * same code at every start (docs/decisions/code.md#the-compile-cache).
 *
 * Without it, a process with one test costs 39 % more CPU time (`testing` in bench/width.ts).
 */
import { mkdirSync, statSync } from 'node:fs';
import Module from 'node:module';
import { join } from 'node:path';

/**
 * Caches the modules that this thread loads from now on. `folder` is the bundle's. The cache is only
 * an aid, so this never throws.
 */
export function useCompileCache(folder: string): void {
  const { env, versions } = process;
  if (versions['bun'] || versions['deno']) return;
  // Node.js follows the user's own choice by itself. Cached code would make coverage imprecise.
  if (env['NODE_COMPILE_CACHE'] || env['NODE_DISABLE_COMPILE_CACHE'] || env['NODE_V8_COVERAGE'])
    return;

  // Whoever can write to the cache can run code in this process. So the cache lies beside the code,
  // and not in the shared temporary directory that Node.js would choose.
  const directory = join(folder, '../.cache');
  try {
    // After `sudo quorate`, the owner of the package must still be able to delete the package.
    const isOwner = process.geteuid === undefined || process.geteuid() === statSync(folder).uid;
    if (!isOwner) return;

    // Node.js would leave the permissions to the umask.
    mkdirSync(directory, { recursive: true, mode: 0o700 });
    Module.enableCompileCache(directory);
  } catch {
    // The package is read-only or has been removed, or the disk is full.
  }
}
