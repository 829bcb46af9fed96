import { existsSync } from 'node:fs';
import * as fsp from 'node:fs/promises';
import { join } from 'node:path';
import type { DroppedTail } from './device.js';
import { createDirectory, type DataDirectory, IN_DOUBT, TAILS } from './directory.js';
import { syncPath } from '../system/sync.js';
import { writeFileDurably } from './files.js';
import type { TornTail } from './leveldb-files.js';

const MAX_KEPT_TAILS = 8;

/**
 * Moves the tails out of LevelDB's files. The caller holds the lock if there are any. Returns what
 * was dropped, now or by an open that was interrupted, or null.
 */
export async function dropTails(
  directory: DataDirectory,
  tails: readonly TornTail[],
): Promise<DroppedTail | null> {
  const marker = join(directory.path, IN_DOUBT);
  // The doubt must outlast its evidence, until the head has the repair mark.
  if (tails.some(({ isInDoubt }) => isInDoubt)) await writeFileDurably(marker, '');
  const folder = join(directory.path, TAILS);
  const parts: string[] = [];
  for (const { file, offset } of tails) {
    const path = join(directory.databasePath, file);
    const bytes = (await fsp.readFile(path)).subarray(offset);
    const copy = await keepTail(folder, `${file}-from-${offset}`, bytes);
    await fsp.truncate(path, offset);
    await syncPath(path);
    parts.push(
      `the last ${bytes.length} bytes of ${file} (${copy === null ? 'the disk has no space for a copy' : `kept in ${copy}`})`,
    );
  }
  const isInDoubt = existsSync(marker);
  if (parts.length === 0 && !isInDoubt) return null;
  const dropped = parts.join(' and ') || `the end of a file (kept in ${folder})`;
  const cause = isInDoubt
    ? 'either a crash has torn the last write, or it was acknowledged and damaged later'
    : 'a crash has torn a write that was not acknowledged';
  return { description: `dropped ${dropped}: ${cause}`, isInDoubt };
}

/** Returns the path of the copy, or null if the disk is full, which must not prevent a start. */
async function keepTail(folder: string, name: string, bytes: Buffer): Promise<string | null> {
  const path = join(folder, name);
  const getNumber = (file: string): number => Number(/\d+/.exec(file));
  try {
    await createDirectory(folder);
    const newestFirst = (await fsp.readdir(folder)).sort((a, b) => getNumber(b) - getNumber(a));
    for (const old of newestFirst.slice(MAX_KEPT_TAILS - 1)) await fsp.rm(join(folder, old));
    await writeFileDurably(path, bytes);
    return path;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOSPC') throw error;
    await fsp.rm(path, { force: true });
    return null;
  }
}
