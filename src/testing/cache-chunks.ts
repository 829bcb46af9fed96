/*
 * Most of the time of a process with one test goes into compiling the manager and the worker. The
 * build therefore makes the entry point `testing` load its chunks through the code cache.
 */
import { readFileSync } from 'node:fs';
import Module from 'node:module';
import { join } from 'node:path';
import { installChunkLoader, openCodeCache } from '../shared/chunk-loader.ts';

/**
 * `entry` is the entry point's `module`. Returns a function that gives the loading of modules back
 * to Node.js, because the process belongs to the user's tests.
 */
export function cacheChunksOf(entry: unknown): () => void {
  // Jest and bundlers load modules themselves.
  if (!(entry instanceof Module)) return () => {};
  const cache = openCodeCache(entry.path, 'testing');
  if (cache === null) return () => {};

  const { require: requireFile } = Module.prototype;
  const readSource = (id: string): Buffer => readFileSync(join(entry.path, id));
  installChunkLoader(entry.filename, { cache, readSource });
  return () => {
    Module.prototype.require = requireFile;
  };
}
