import { readFileSync } from 'node:fs';
import Module, { createRequire } from 'node:module';
import { basename, dirname, join } from 'node:path';
import { LATE_PACKAGES } from './installed.js';

const CHUNK = /(?<=require\(")\.\/[\w-]+\.cjs/g;

/** Node.js has no public way to load CommonJS from a text. Its module hooks need release 22.15. */
type Compiling = Module & { _compile(source: string, filename: string): void };

/**
 * Reads all files of the bundle that `entry` can reach, and makes this thread load them from memory.
 * A deployment replaces the package first, and then starts the process that joins this one or ends
 * its holder. That is just when this thread needs the HTTP server or the manager.
 */
export function keepChunks(entry: string, findPackage: (name: string) => string): void {
  const folder = dirname(entry);
  const { cache } = createRequire(entry);
  /** The chunks that are not loaded yet. */
  const sources = new Map<string, string>();
  // The loop also visits the chunks that it adds.
  const ids = new Set([`./${basename(entry)}`]);
  for (const id of ids) {
    const source = readFileSync(join(folder, id), 'utf8');
    if (cache[join(folder, id)] === undefined) sources.set(id, source);
    // A match is copied, or it would keep the whole text in memory.
    for (const [found] of source.matchAll(CHUNK)) ids.add(Buffer.from(found).toString());
  }
  const requireFile = Module.prototype.require;
  Module.prototype.require = function (this: Module, id: string) {
    if (this.path === folder && LATE_PACKAGES.includes(id))
      return requireFile.call(this, findPackage(id));
    if (this.path !== folder || !ids.has(id)) return requireFile.call(this, id);
    const filename = join(folder, id);
    const loaded = cache[filename];
    if (loaded !== undefined) return loaded.exports;
    const chunk = Object.assign(new Module(filename, this), { filename, paths: this.paths });
    cache[filename] = chunk;
    try {
      (chunk as Compiling)._compile(sources.get(id) as string, filename);
    } catch (error) {
      // An installed package may be missing only for the moment.
      delete cache[filename];
      throw error;
    }
    chunk.loaded = true;
    sources.delete(id);
    return chunk.exports;
  } as typeof requireFile;
}
