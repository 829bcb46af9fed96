/**
 * All syncs to disk go through this file, except for those that LevelDB makes itself. All functions
 * throw the errors of the file system.
 *
 * PERF: every short command loads this file, so `node:fs/promises` and `node:child_process` are
 * loaded only when they are used.
 */
import * as fs from 'node:fs';
import { hasCode, isRestricted, isWindows } from './platform.ts';

/** Syncs a file or a directory. On Windows it syncs only files, which must be writable. */
export async function syncPath(path: string): Promise<void> {
  if (isWindows && (await fs.promises.stat(path)).isDirectory()) return;
  const handle = await fs.promises.open(path, isWindows ? 'r+' : 'r');
  await handle.sync().finally(() => handle.close());
}

/**
 * Syncs a directory. Does nothing where directories cannot be synced: on Windows, under
 * `node --permission`, and on some network file systems, which may hold a user's home. A manager's
 * data directory does not work in the last two cases, because `syncPath` fails there.
 */
export function syncDirectorySync(path: string): void {
  if (isWindows || isRestricted) return;
  const descriptor = fs.openSync(path, 'r');
  try {
    fs.fsyncSync(descriptor);
  } catch (error) {
    if (!hasCode(error, 'EINVAL')) throw error;
  } finally {
    fs.closeSync(descriptor);
  }
}

/** Creates or truncates a file, writes it, and syncs it, but not its directory. */
export async function writeAndSync(
  path: string,
  content: string | Uint8Array | AsyncIterable<Uint8Array>,
  mode = 0o666,
): Promise<void> {
  const file = await fs.promises.open(path, 'w', mode);
  try {
    await fs.promises.writeFile(file, content);
    await file.sync();
  } finally {
    await file.close();
  }
}

/**
 * The blocking form of `writeAndSync`, for a small file. The last `Sync` is Node's usual suffix.
 */
export function writeAndSyncSync(path: string, text: string, mode = 0o666): void {
  const { O_WRONLY, O_CREAT, O_TRUNC, O_SYNC } = fs.constants;
  if (isRestricted) {
    // Without fsync, the write itself must wait for the disk.
    const file = fs.openSync(path, O_WRONLY | O_CREAT | O_TRUNC | O_SYNC, mode);
    try {
      fs.writeFileSync(file, text);
    } finally {
      fs.closeSync(file);
    }
  } else fs.writeFileSync(path, text, { flush: true, mode });
}

/**
 * Like `writeAndSyncSync`, but keeps the file's blocks, which works on a full disk. Follows no
 * link.
 */
export function overwriteAndSyncSync(path: string, text: string, mode: number): void {
  const { O_WRONLY, O_CREAT, O_NOFOLLOW } = fs.constants;
  const file = fs.openSync(path, O_WRONLY | O_CREAT | O_NOFOLLOW, mode);
  try {
    fs.ftruncateSync(file, fs.writeSync(file, text));
    fs.fdatasyncSync(file);
  } finally {
    fs.closeSync(file);
  }
}

/** An existing file whose writes complete only when they are synced. */
export class SyncedFile {
  readonly #descriptor: number;

  constructor(path: string) {
    // PERF: O_DSYNC saves the second trip to the thread pool that a separate fdatasync would take.
    // Node.js lacks that flag on Windows.
    const { O_RDWR, O_SYNC, O_DSYNC = O_SYNC } = fs.constants;
    this.#descriptor = fs.openSync(path, isWindows ? O_RDWR : O_RDWR | O_DSYNC);
  }

  /** Resolves with the number of bytes written at `offset`. */
  write(bytes: Uint8Array, offset: number): Promise<number> {
    return new Promise((resolve, reject) => {
      fs.write(this.#descriptor, bytes, 0, bytes.byteLength, offset, (error, written) => {
        const settle = (cause: Error | null) => (cause === null ? resolve(written) : reject(cause));
        if (isWindows && error === null) fs.fdatasync(this.#descriptor, settle);
        else settle(error);
      });
    });
  }

  close(): void {
    fs.closeSync(this.#descriptor);
  }
}

/**
 * Syncs the whole file system that holds `path` (syncfs(2)), if the system's `sync` program
 * supports that. Errors are ignored.
 */
export const syncFileSystem = (path: string): Promise<void> =>
  new Promise((resolve) =>
    process.getBuiltinModule('node:child_process').execFile('sync', ['-f', path], () => resolve()),
  );
