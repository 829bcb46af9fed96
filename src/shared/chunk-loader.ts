/**
 * Loads the chunks of the bundle in dist/lib through V8's code cache, so that a process does not
 * compile the same code at every start (docs/decisions/code.md#the-code-cache).
 *
 * The first process compiles each chunk as usual. When its start is over, it stores V8's bytecode
 * in dist/.cache, which by then includes every function that the start has called. Later processes
 * read that bytecode. The cache is only ever an aid: if a file is missing, stale or damaged, or if
 * the package is read-only, the chunk is compiled from its source.
 */
import { mkdirSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import Module, { createRequire } from 'node:module';
import { join, sep } from 'node:path';
import { Script } from 'node:vm';
import { crc32 } from 'node:zlib';

/** Node.js has no public way to load CommonJS from a text. Its module hooks need release 22.15. */
type Compiling = Module & { _compile(source: string, filename: string): void };

/** A cache file begins with the checksums of the source and of the bytecode. V8 checks neither. */
const HEADER_BYTES = 8;
/** The `require` calls between chunks, as the bundler writes them. */
const CHUNK_ID = /^\.\/[\w.-]+\.cjs$/;
/** Code that comes from the cache cannot use `import()`. */
const DYNAMIC_IMPORT = 'import(';

/** PERF: chunks require each other hundreds of times, and `join` would normalize each path. */
const toPath = (folder: string, id: string): string => folder + sep + id.slice('./'.length);

export class CodeCache {
  readonly #folder: string;
  readonly #suffix: string;
  /** The scripts that were compiled from their source, by the path of their cache file. */
  readonly #missed = new Map<
    string,
    { readonly script: Script; readonly sourceChecksum: number }
  >();

  /**
   * `folder` must lie inside the package, so that only those who could change the code can change
   * its cache. `program` separates programs that call different functions of the same chunks.
   */
  constructor(folder: string, program: string) {
    this.#folder = folder;
    this.#suffix = `${program}.${process.version}`;
  }

  /** Compiles a chunk to the function that CommonJS calls. */
  compile(id: string, filename: string, source: Buffer): (...args: unknown[]) => void {
    const path = `${toPath(this.#folder, id)}.${this.#suffix}`;
    const sourceChecksum = crc32(source);
    const cachedData = readBytecode(path, sourceChecksum);
    const script = new Script(Module.wrap(source.toString()), { filename, cachedData });
    // `cachedDataRejected` is undefined if there was no cached data.
    const isHit = script.cachedDataRejected === false;
    if (!isHit) this.#missed.set(path, { script, sourceChecksum });
    return script.runInThisContext();
  }

  /** Stores the bytecode of the chunks that were not in the cache. Never throws. */
  save(): void {
    if (this.#missed.size === 0) return;
    const missed = [...this.#missed];
    this.#missed.clear();

    try {
      // After `sudo quorate`, the owner of the package must still be able to delete the package.
      const { uid } = statSync(join(this.#folder, '..'));
      const isOwner = process.geteuid === undefined || process.geteuid() === uid;
      if (!isOwner) return;

      if (statSync(this.#folder, { throwIfNoEntry: false }) === undefined)
        mkdirSync(this.#folder, { mode: 0o755 });
      for (const [path, { script, sourceChecksum }] of missed)
        writeBytecode(path, sourceChecksum, script.createCachedData());
    } catch {
      // The package is read-only or has been removed, or the disk is full.
    }
  }
}

function readBytecode(path: string, sourceChecksum: number): Buffer | undefined {
  try {
    const file = readFileSync(path);
    const bytecode = file.subarray(HEADER_BYTES);
    const isValid =
      file.readUInt32BE(0) === sourceChecksum && file.readUInt32BE(4) === crc32(bytecode);
    return isValid ? bytecode : undefined;
  } catch {
    return undefined;
  }
}

function writeBytecode(path: string, sourceChecksum: number, bytecode: Buffer): void {
  const header = Buffer.alloc(HEADER_BYTES);
  header.writeUInt32BE(sourceChecksum, 0);
  header.writeUInt32BE(crc32(bytecode), 4);

  const partial = `${path}.${process.pid}`;
  try {
    writeFileSync(partial, Buffer.concat([header, bytecode]), { mode: 0o644 });
    renameSync(partial, path);
  } finally {
    rmSync(partial, { force: true });
  }
}

/**
 * Returns the cache for the chunks in `folder`, or null where cached code would be in the way: when
 * the user has turned off Node's own cache, when coverage is measured, and in other runtimes.
 */
export function openCodeCache(folder: string, program: string): CodeCache | null {
  const { env, versions } = process;
  if (env['NODE_DISABLE_COMPILE_CACHE'] || env['NODE_V8_COVERAGE']) return null;
  if (versions['bun'] || versions['deno'] || versions['pnp']) return null;

  const cache = new CodeCache(join(folder, '../.cache'), program);
  process.once('exit', () => cache.save());
  return cache;
}

export interface ChunkLoaderOptions {
  /** Returns the source of the chunk with an id such as `./client.cjs`. */
  readonly readSource: (id: string) => Buffer;
  readonly cache: CodeCache | null;
  /** Called when a chunk has been loaded, so that its source is no longer needed. */
  readonly onLoaded?: (id: string) => void;
  /** Returns what to pass to Node's `require` when a chunk requires a package. */
  readonly findPackage?: (name: string) => string;
}

/** From now on, this thread loads the chunks beside `entry` as the options say. */
export function installChunkLoader(entry: string, options: ChunkLoaderOptions): void {
  const { readSource, cache, onLoaded, findPackage = (name) => name } = options;
  const folder = join(entry, '..');
  const requireChunk = createRequire(entry);
  const modules = requireChunk.cache;
  const requireFile = Module.prototype.require;

  function evaluate(chunk: Module, id: string, source: Buffer): void {
    const { exports, filename } = chunk;
    if (cache === null || source.includes(DYNAMIC_IMPORT)) {
      (chunk as Compiling)._compile(source.toString(), filename);
      return;
    }
    const wrapper = cache.compile(id, filename, source);
    wrapper.call(exports, exports, requireChunk, chunk, filename, folder);
  }

  Module.prototype.require = function (this: Module, id: string) {
    if (this.path !== folder) return requireFile.call(this, id);
    if (!CHUNK_ID.test(id)) return requireFile.call(this, findPackage(id));

    const filename = toPath(folder, id);
    const loaded = modules[filename];
    if (loaded !== undefined) return loaded.exports;

    const source = readSource(id);
    const chunk = Object.assign(new Module(filename, this), { filename, paths: this.paths });
    modules[filename] = chunk;

    try {
      evaluate(chunk, id, source);
    } catch (error) {
      // Forget the chunk so that it can be loaded again: a package may be missing only briefly.
      delete modules[filename];
      throw error;
    }

    chunk.loaded = true;
    onLoaded?.(id);
    return chunk.exports;
  } as typeof requireChunk;
}

/** Makes a short command load its chunks through the cache. `entry` is the bundled command. */
export function cacheChunksOfCommand(entry: string): void {
  const folder = join(entry, '..');
  const cache = openCodeCache(folder, 'command');
  if (cache !== null)
    installChunkLoader(entry, { cache, readSource: (id) => readFileSync(toPath(folder, id)) });
}
