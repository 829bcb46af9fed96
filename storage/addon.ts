/**
 * Keeps the native addon of `level` loaded for the life of the process. Node.js unloads an addon
 * when the last worker thread that loaded it ends, but LevelDB's background thread never ends, and
 * needs its code.
 */
import { createRequire } from 'node:module';
import { constants } from 'node:os';
import { isMainThread } from 'node:worker_threads';

/** From each system's dlfcn.h, because Node.js does not export it. See dlopen(3). */
const RTLD_NODELETE: Partial<Record<NodeJS.Platform, number>> = {
  linux: 0x1000,
  freebsd: 0x1000,
  darwin: 0x80,
};
const ADDON_FILE = /classic[-_]level.*\.node$/;

/** Call it in a thread that has loaded `level`. It also holds if that thread's parent ends. */
export function pinAddon(): void {
  const noDelete = RTLD_NODELETE[process.platform];
  if (isMainThread || noDelete === undefined) return;
  // Bun and Deno never unload an addon.
  if ('bun' in process.versions || 'deno' in process.versions) return;
  for (const file of Object.keys(createRequire(import.meta.filename).cache))
    if (ADDON_FILE.test(file))
      process.dlopen({ exports: {} }, file, constants.dlopen.RTLD_LAZY | noDelete);
}

/**
 * Call it before starting such a thread. On a system without `RTLD_NODELETE`, such as Windows, the
 * addon then stays for as long as the calling thread.
 */
export function holdAddon(platform = process.platform): void {
  if (platform in RTLD_NODELETE) return;
  try {
    createRequire(import.meta.filename)('level');
  } catch {
    // The thread gets the same error, and reports it.
  }
}
