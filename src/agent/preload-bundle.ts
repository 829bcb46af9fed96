import { readFileSync } from 'node:fs';
import Module from 'node:module';
import { pathToFileURL } from 'node:url';
import { LATE_PACKAGES } from './installed.ts';

/** The build lists here the chunks that the manager's thread can reach. */
export const THREAD_CHUNKS_FILE = 'manager-thread.json';

/**
 * Reads all files of the bundle that `entry` can reach, and makes this thread load them from
 * memory. A deployment first replaces the package on disk. It then starts a process that joins this
 * agent, or stops the agent that holds the lock. So this thread needs to load the HTTP server or
 * the manager just when the original files are gone.
 */
export function keepChunks(entry: string, findPackage: (name: string) => string): void {
  // Other runtimes may lack the hooks.
  if (Module.registerHooks === undefined) return;

  const folderUrl = new URL('.', pathToFileURL(entry)).href;
  const toUrl = (id: string): string => folderUrl + id.slice('./'.length);
  const read = (url: string): string => readFileSync(new URL(url), 'utf8');
  const ids = new Set<string>(JSON.parse(read(folderUrl + THREAD_CHUNKS_FILE)));
  // A source stays after it has been loaded, because Node.js will load a chunk again if the chunk
  // has thrown for lack of a package. That costs no memory, because V8 keeps the same string.
  const sources = new Map(Array.from(ids, (id) => [toUrl(id), read(toUrl(id))]));

  Module.registerHooks({
    resolve(id, context, resolveNext) {
      if (!context.parentURL?.startsWith(folderUrl)) return resolveNext(id, context);
      if (ids.has(id)) return { url: toUrl(id), format: 'commonjs', shortCircuit: true };
      return resolveNext(LATE_PACKAGES.includes(id) ? findPackage(id) : id, context);
    },
    load(url, context, loadNext) {
      const source = sources.get(url);
      if (source === undefined) return loadNext(url, context);
      return { source, format: 'commonjs', shortCircuit: true };
    },
  });
}
