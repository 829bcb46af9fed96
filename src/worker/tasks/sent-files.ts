/**
 * Fetches the archives that were sent with tasks (model/tasks/archive.ts). The thousand elements of
 * an array share one archive, so the worker keeps the recent archives in memory, by their hashes.
 * An attempt gets an archive from there only if its own assignment names that hash.
 */
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { createGunzip } from 'node:zlib';
import { MAX_ARCHIVE_ENTRIES, MAX_UNPACKED_BYTES } from '../../model/tasks/archive.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import { type FolderEntry, readFolder } from '../../shared/folder-archive.ts';
import { callLeader, type LeaderAccess } from '../connection/call-leader.ts';

const MAX_CACHED_BYTES = 64 << 20;
/**
 * PERF: up to this size, an archive is kept as its entries, so that it is decoded only once.
 * Otherwise bench/sweep.ts costs 70 % more CPU time.
 */
const MAX_DECODED_BYTES = MAX_CACHED_BYTES / 2;
/** The memory that an entry takes beside its content. */
const ENTRY_BYTES = 512;

interface CachedArchive {
  readonly content: Buffer | readonly FolderEntry[];
  readonly bytes: number;
}

export class SentFiles {
  readonly #getLeader: () => LeaderAccess;
  /** The most recently used archive is last. */
  readonly #cache = new Map<string, CachedArchive>();
  /** These promises resolve when a fetch has ended, whether or not it has succeeded. */
  readonly #fetches = new Map<string, Promise<unknown>>();

  constructor(getLeader: () => LeaderAccess) {
    this.#getLeader = getLeader;
  }

  /** Yields the entries of an attempt's archive. Waits for a leader, until `signal` aborts. */
  async *read(
    assignment: Assignment,
    sha256: string,
    signal: AbortSignal,
  ): AsyncGenerator<FolderEntry> {
    try {
      const { content } = await this.#get(assignment, sha256, signal);
      for await (const entry of Buffer.isBuffer(content) ? decode(content) : content) {
        signal.throwIfAborted();
        yield entry;
      }
    } catch (error) {
      throw new Error(`the files that were sent cannot be read: ${(error as Error).message}`);
    }
  }

  async #get(assignment: Assignment, sha256: string, signal: AbortSignal): Promise<CachedArchive> {
    // Another attempt's fetch ends with that attempt, and then the next one in line takes over.
    while (this.#fetches.has(sha256)) {
      signal.throwIfAborted();
      await Promise.race([this.#fetches.get(sha256), once(signal, 'abort')]);
    }

    const cached = this.#cache.get(sha256);
    if (cached !== undefined) return this.#keep(sha256, cached);

    const fetched = fetchArchive(this.#getLeader(), assignment, sha256, signal)
      .then(toCached)
      .then((archive) => this.#keep(sha256, archive))
      .finally(() => this.#fetches.delete(sha256));
    this.#fetches.set(sha256, Promise.allSettled([fetched]));
    return fetched;
  }

  #keep(sha256: string, archive: CachedArchive): CachedArchive {
    this.#cache.delete(sha256);
    this.#cache.set(sha256, archive);

    let total = this.#cache.values().reduce((sum, { bytes }) => sum + bytes, 0);
    for (const [oldest, { bytes }] of this.#cache) {
      if (total <= MAX_CACHED_BYTES) break;
      this.#cache.delete(oldest);
      total -= bytes;
    }
    return archive;
  }
}

async function fetchArchive(
  leader: LeaderAccess,
  { taskId, epoch }: Assignment,
  sha256: string,
  signal: AbortSignal,
): Promise<Buffer> {
  const pages: Buffer[] = [];
  const hash = createHash('sha256');
  for (let isLast = false; !isLast;) {
    const query = { task: taskId, epoch, page: pages.length };
    const response = await callLeader(leader, 'readArchive', { query, body: null }, signal);
    const page = Buffer.from(response.data, 'base64');
    pages.push(page);
    hash.update(page);
    isLast = response.isLast;
  }

  if (hash.digest('base64') !== sha256) throw new Error('they have arrived with another SHA-256');
  return Buffer.concat(pages);
}

/** Reads the whole archive once, so that a damaged one fails before anything is written. */
async function toCached(packed: Buffer): Promise<CachedArchive> {
  const entries: FolderEntry[] = [];
  let bytes = 0;
  for await (const entry of decode(packed)) {
    bytes += ENTRY_BYTES + (entry.type === 'file' ? entry.size : 0);
    if (bytes > MAX_DECODED_BYTES) continue;
    const isFile = entry.type === 'file';
    entries.push(isFile ? { ...entry, content: await readWhole(entry.content) } : entry);
  }
  if (bytes <= MAX_DECODED_BYTES) return { content: entries, bytes };
  return { content: packed, bytes: packed.length };
}

const readWhole = async (content: Uint8Array | AsyncIterable<Uint8Array>): Promise<Uint8Array> =>
  content instanceof Uint8Array ? content : Buffer.concat(await Array.fromAsync(content));

async function* decode(packed: Buffer): AsyncGenerator<FolderEntry> {
  let count = 0;
  let bytes = 0;
  for await (const entry of readFolder(createGunzip({ chunkSize: 256 << 10 }).end(packed))) {
    count++;
    bytes += entry.type === 'file' ? entry.size : 0;
    if (count > MAX_ARCHIVE_ENTRIES || bytes > MAX_UNPACKED_BYTES)
      throw new Error(
        `they exceed ${MAX_ARCHIVE_ENTRIES} files or ${MAX_UNPACKED_BYTES} bytes when unpacked`,
      );
    yield entry;
  }
}
