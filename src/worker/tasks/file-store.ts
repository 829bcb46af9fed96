/**
 * The files that tasks have collected on this node, as one tar archive for each attempt.
 *
 * An archive is written under a temporary name, synced, and renamed. Unlike a log, it is therefore
 * whole or missing. It stays for seven days, unless newer archives need its room. Room is made only
 * once the new archive is complete, so an archive that turns out to be too large displaces nothing.
 * The archives of failures go first, and never displace that of a success.
 */
import { createHash } from 'node:crypto';
import { existsSync, readdirSync, rmSync, statSync } from 'node:fs';
import { mkdir, open, rename, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { fromFileName, toFileName } from '../../../system/entries.ts';
import { hasCode } from '../../../system/platform.ts';
import { syncPath, writeAndSync } from '../../../system/sync.ts';
import type { CollectedFiles } from '../../model/task.ts';
import { formatBytes } from '../../model/text/bytes.ts';
import type { MonotonicTime, WallTime } from '../../model/time.ts';
import { PAGE_BYTES } from '../../protocol/log-frames.ts';
import type { LogRequest, LogResponse, StoredLogRef } from '../../protocol/schemas/logs.ts';
import type { Clock, Timer } from '../../shared/clock.ts';
import { type FolderEntries, packFolder } from '../../shared/folder-archive.ts';
import type { Logger } from '../../shared/logger.ts';
import { SUCCESS_RETENTION_MS } from './log-store.ts';
import { roundToBlocks } from './stored-log.ts';

const SWEEP_MS = 600_000;
const MIN_WRITE_BYTES = 64 << 10;
const PARTIAL = '.partial';
/** With this ending, a worker of 0.15.0 deletes the archive of a failure, which it does not know. */
const FAILED = `.failed${PARTIAL}`;
/** EPOCH-TASK_ID.tar, and for a failure also `FAILED`. */
const NAME = /^(\d+)-(.+)\.tar(\.failed\.partial)?$/;

interface Attempt {
  readonly taskId: string;
  readonly epoch: number;
  readonly hasFailed: boolean;
}

interface Archive extends Attempt {
  readonly bytes: number;
  readonly storedAt: MonotonicTime;
}

interface FileStoreOptions {
  /** It is created when the first archive arrives. */
  readonly directory: string;
  readonly maxBytes: number;
  readonly clock: Clock;
  readonly logger: Logger;
}

export class FileStore {
  readonly #options: FileStoreOptions;
  /** By epoch, oldest first. */
  readonly #archives = new Map<number, Archive>();
  /** The disk space of `#archives`. */
  #storedBytes = 0;
  /** The epochs of the failures in `#archives`, oldest first, and their disk space. */
  readonly #failures = { epochs: new Set<number>(), bytes: 0 };
  #timer: Timer;

  /** Also finds the archives of earlier processes. Throws if the directory cannot be read. */
  constructor(options: FileStoreOptions) {
    this.#options = options;
    if (existsSync(options.directory)) this.#loadExisting();
    this.#timer = options.clock.after(0, () => this.#sweep());
  }

  #loadExisting(): void {
    const { directory, clock } = this.#options;
    const found: Archive[] = [];
    for (const file of readdirSync(directory)) {
      const [, epoch, name, failed] = NAME.exec(file) ?? [];
      if (name === undefined && file.endsWith(PARTIAL)) rmSync(join(directory, file));
      if (name === undefined) continue;

      const { size, mtimeMs } = statSync(join(directory, file));
      const storedAt = clock.nowMs() - Math.max(0, clock.wallMs() - (mtimeMs as WallTime));
      const attempt = { taskId: fromFileName(name), epoch: Number(epoch), hasFailed: !!failed };
      found.push({ ...attempt, bytes: size, storedAt });
    }
    for (const archive of found.sort((a, b) => a.storedAt - b.storedAt)) this.#add(archive);
  }

  /** Stores the files of an attempt durably. Rejects, and keeps nothing, if that is not possible. */
  async store(attempt: Attempt, entries: FolderEntries): Promise<CollectedFiles> {
    const { directory, maxBytes, clock } = this.#options;
    const path = this.#pathOf(attempt);
    const successBytes = this.#storedBytes - this.#failures.bytes;
    const roomBytes = attempt.hasFailed ? Math.max(0, maxBytes - successBytes) : maxBytes;
    const hash = createHash('sha256');
    let count = 0;
    let bytes = 0;

    async function* countFiles() {
      for await (const entry of entries) {
        count++;
        yield entry;
      }
    }
    async function* measure(archive: AsyncIterable<Buffer>) {
      for await (const chunk of joinSmallChunks(archive)) {
        bytes += chunk.length;
        if (bytes > roomBytes) throw tooLarge(roomBytes);
        hash.update(chunk);
        yield chunk;
      }
    }

    try {
      await mkdir(directory, { recursive: true, mode: 0o700 });
      await writeAndSync(path + PARTIAL, measure(await packFolder(countFiles())), 0o600);
      // An adopted container is collected again if its worker was killed before the report.
      this.#remove(attempt.epoch);
      await rename(path + PARTIAL, path);
      await syncPath(directory);
    } catch (error) {
      await rm(path + PARTIAL, { force: true });
      const isFull = hasCode(error, 'ENOSPC', 'EDQUOT');
      throw isFull ? new Error("the disk of the worker's data directory is full") : error;
    }

    this.#add({ ...attempt, bytes, storedAt: clock.nowMs() });
    return { count, bytes, sha256: hash.digest('hex') };
  }

  #add(archive: Archive): void {
    const bytes = roundToBlocks(archive.bytes);
    this.#remove(archive.epoch);
    this.#archives.set(archive.epoch, archive);
    this.#storedBytes += bytes;
    if (archive.hasFailed) {
      this.#failures.epochs.add(archive.epoch);
      this.#failures.bytes += bytes;
    }

    // A new failure goes too, if a success has taken its room while it was being written.
    const isFull = (): boolean => this.#storedBytes > this.#options.maxBytes;
    for (const oldest of this.#failures.epochs) {
      if (!isFull()) return;
      this.#remove(oldest);
    }
    for (const oldest of this.#archives.keys()) {
      if (!isFull() || this.#archives.size === 1) return;
      this.#remove(oldest);
    }
  }

  /** Returns null if the archive is gone, and an empty page if it cannot be read now. Never rejects. */
  async read({ taskId, epoch, from, maxBytes = PAGE_BYTES }: LogRequest): Promise<LogResponse> {
    const archive = this.#archives.get(epoch);
    if (archive?.taskId !== taskId) return null;

    try {
      const page = Buffer.allocUnsafe(Math.max(0, Math.min(maxBytes, archive.bytes - from)));
      const file = await open(this.#pathOf(archive));
      const { bytesRead } = await file.read(page, 0, page.length, from).finally(() => file.close());
      return bytesRead === 0 ? null : toResponse(from, page.subarray(0, bytesRead));
    } catch (error) {
      return hasCode(error, 'ENOENT') ? null : toResponse(from, Buffer.alloc(0));
    }
  }

  /** The number of archives. */
  get size(): number {
    return this.#archives.size;
  }

  /** Nobody can read the files of a task that is gone, so no archive counts as retained. */
  list(): StoredLogRef[] {
    return Array.from(this.#archives.values(), ({ taskId, epoch }) => ({
      taskId,
      epoch,
      isRetained: false,
    }));
  }

  removeFinished(epoch: number): boolean {
    this.#remove(epoch);
    return true;
  }

  close(): void {
    this.#timer.cancel();
  }

  #sweep(): void {
    const { clock } = this.#options;
    for (const { epoch, storedAt } of this.#archives.values()) {
      if (storedAt + SUCCESS_RETENTION_MS > clock.nowMs()) break;
      this.#remove(epoch);
    }
    this.#timer = clock.after(SWEEP_MS, () => this.#sweep());
  }

  #remove(epoch: number): void {
    const archive = this.#archives.get(epoch);
    if (archive === undefined) return;
    this.#archives.delete(epoch);
    const bytes = roundToBlocks(archive.bytes);
    this.#storedBytes -= bytes;
    if (this.#failures.epochs.delete(epoch)) this.#failures.bytes -= bytes;

    try {
      rmSync(this.#pathOf(archive), { force: true });
    } catch (error) {
      const fields = { taskId: archive.taskId, epoch, error: (error as Error).message };
      this.#options.logger.log('warn', 'the files of a task cannot be deleted', fields);
    }
  }

  #pathOf({ taskId, epoch, hasFailed }: Attempt): string {
    const name = `${epoch}-${toFileName(taskId)}.tar`;
    return join(this.#options.directory, hasFailed ? name + FAILED : name);
  }
}

/** PERF: each small file gives three tiny chunks, and each would cost a write (bench/files.ts). */
async function* joinSmallChunks(chunks: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  const pending: Buffer[] = [];
  let bytes = 0;
  for await (const chunk of chunks) {
    pending.push(chunk);
    bytes += chunk.length;
    if (bytes < MIN_WRITE_BYTES) continue;

    yield pending.length === 1 ? chunk : Buffer.concat(pending);
    pending.length = 0;
    bytes = 0;
  }
  yield Buffer.concat(pending);
}

const tooLarge = (roomBytes: number): Error =>
  new Error(
    `the files do not fit into the ${formatBytes(roomBytes)} that this node has for them: collect less, or raise the worker's --max-log-size`,
  );

/** A page of an archive travels like a page of a log (protocol/log-frames.ts). */
const toResponse = (from: number, bytes: Buffer): LogResponse => ({
  from,
  to: from + bytes.length,
  finished: false,
  output: '',
  outputSegments: [],
  ...(bytes.length > PAGE_BYTES
    ? { outputBase64: null, outputBytes: bytes }
    : { outputBase64: bytes.toString('base64') }),
});
