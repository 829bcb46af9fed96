import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { dirname, join } from 'node:path';
import { type CodeCache, installChunkLoader } from '../shared/chunk-loader.ts';
import { LATE_PACKAGES } from './installed.ts';

/** The build lists here the chunks that the manager's thread can reach. */
export const THREAD_CHUNKS_FILE = 'manager-thread.json';

/**
 * Reads all files of the bundle that `entry` can reach, and makes this thread load them from
 * memory. A deployment first replaces the package on disk. It then starts a process that joins this
 * agent, or stops the agent that holds the lock. So this thread needs to load the HTTP server or
 * the manager just when the original files are gone.
 */
export function keepChunks(
  entry: string,
  findPackage: (name: string) => string,
  cache: CodeCache | null,
): void {
  const folder = dirname(entry);
  const read = (name: string): Buffer => readFileSync(join(folder, name));
  const { cache: loaded } = createRequire(entry);
  const ids: string[] = JSON.parse(read(THREAD_CHUNKS_FILE).toString());
  /** The chunks that are not loaded yet. */
  const sources = new Map(
    ids.filter((id) => loaded[join(folder, id)] === undefined).map((id) => [id, read(id)]),
  );

  installChunkLoader(entry, {
    cache,
    readSource: (id) => sources.get(id) ?? read(id),
    onLoaded: (id) => sources.delete(id),
    findPackage: (name) => (LATE_PACKAGES.includes(name) ? findPackage(name) : name),
  });
}
