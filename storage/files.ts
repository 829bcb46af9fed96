/**
 * Atomic and durable writes of files. To replace a file, we write a temporary file beside it, sync
 * the temporary file, rename it, and sync the directory. After a crash or a power cut, the file
 * then has either its old content or its new content. Each path must have only one writer at a
 * time.
 *
 * All functions throw the errors of the file system. This module imports nothing else from
 * storage/, because workers and short commands load it.
 */
import * as fs from 'node:fs';
import { dirname } from 'node:path';
import { renameOverSync } from '../system/entries.ts';
import { syncDirectorySync, syncPath, writeAndSync, writeAndSyncSync } from '../system/sync.ts';

/**
 * Returns the path of the temporary file that will replace `path`. A crash may leave that file
 * behind.
 */
export const getNextPath = (path: string): string => `${path}.next`;

/** Creates or replaces a small file. If the write fails, the old file is unchanged. */
export function replaceFileSync(path: string, content: string, mode = 0o666): void {
  const temporary = getNextPath(path);
  try {
    writeAndSyncSync(temporary, content, mode);
    renameOverSync(temporary, path);
  } catch (error) {
    discard(temporary);
    throw error;
  }
  syncDirectorySync(dirname(path));
}

/** Creates or replaces a file of any size. If `chunks` throws, the old file is unchanged. */
export async function replaceFile(
  path: string,
  chunks: AsyncIterable<Uint8Array>,
  { temporary, mode }: { readonly temporary: string; readonly mode: number },
): Promise<void> {
  try {
    await writeAndSync(temporary, chunks, mode);
    await fs.promises.rename(temporary, path);
  } catch (error) {
    discard(temporary);
    throw error;
  }
  await syncPath(dirname(path));
}

/**
 * Begins to replace a file by writing only the temporary file. This is for a caller that cannot
 * wait for a sync. Readers of the file must try `getNextPath(path)` first, and must be able to
 * recognize torn content. The returned function completes the replacement, unless `isNewest`
 * reports that a later write has taken over the temporary file.
 */
export function beginReplacement(
  path: string,
  content: string,
  isNewest: () => boolean,
): () => Promise<void> {
  const temporary = getNextPath(path);
  fs.writeFileSync(temporary, content);
  return async () => {
    if (isNewest()) await syncPath(temporary);
    if (!isNewest()) return;
    renameOverSync(temporary, path);
    await syncPath(dirname(path));
  };
}

/**
 * Writes a file in place, which is durable but not atomic. Use this where torn content is harmless,
 * as in a marker file.
 */
export async function writeFileDurably(path: string, content: string | Uint8Array): Promise<void> {
  await writeAndSync(path, content);
  await syncPath(dirname(path));
}

function discard(temporary: string): void {
  try {
    fs.unlinkSync(temporary);
  } catch {
    // The caller reports the error of the write, and the next write overwrites this file.
  }
}
