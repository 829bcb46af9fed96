/**
 * Keeps the native addon of `level` loaded for the life of the process. Node.js unloads an addon
 * when the last worker thread that loaded it ends. But LevelDB's background thread never ends, and
 * still needs the addon's code.
 */
import { createRequire } from 'node:module';
import { constants } from 'node:os';
import { isMainThread } from 'node:worker_threads';

/**
 * These values come from each system's dlfcn.h, because Node.js does not export the flag. See
 * dlopen(3).
 */
const RTLD_NODELETE: Partial<Record<NodeJS.Platform, number>> = {
  linux: 0x1000,
  freebsd: 0x1000,
  darwin: 0x80,
};
const ADDON_FILE = /classic[-_]level.*\.node$/;

/**
 * Prevents the addon from being unloaded. Call this in a thread that has loaded `level`. The addon
 * then stays loaded even if that thread's parent ends.
 */
export function pinAddon(): void {
  const noDelete = RTLD_NODELETE[process.platform];
  if (isMainThread || noDelete === undefined) return;
  // Bun and Deno never unload an addon.
  if ('bun' in process.versions || 'deno' in process.versions) return;

  for (const file of Object.keys(createRequire(import.meta.filename).cache)) {
    if (ADDON_FILE.test(file))
      process.dlopen({ exports: {} }, file, constants.dlopen.RTLD_LAZY | noDelete);
  }
}

/**
 * Call this before starting a thread that loads `level`. On a system without `RTLD_NODELETE`, such
 * as Windows, the addon then stays loaded for as long as the calling thread lives.
 */
export function holdAddon(platform = process.platform): void {
  if (platform in RTLD_NODELETE) return;
  try {
    createRequire(import.meta.filename)('level');
  } catch {
    // The new thread will get the same error, and will report it.
  }
}
