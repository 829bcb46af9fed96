/*
 * A crash can leave one of LevelDB's files with an unreadable end, called a *torn tail*
 * (leveldb-files.ts finds them). If only single bits have flipped, the tail is corrected. Otherwise
 * it is cut off, and a copy is kept for the operator. A tail is *in doubt* if it could also be a
 * write that was acknowledged, and was damaged later. dropped-tail.ts deals with that doubt.
 */

import { existsSync, readFileSync, statSync } from 'node:fs';
import * as fsp from 'node:fs/promises';
import { join } from 'node:path';
import { syncPath } from '../system/sync.ts';
import type { DroppedTail } from './device.ts';
import { createDirectory, type DataDirectory, IN_DOUBT, LAST_WRITE, TAILS } from './directory.ts';
import { writeFileDurably } from './files.ts';
import type { Head } from './head.ts';
import type { TornTail } from './leveldb-files.ts';

const MAX_KEPT_TAILS = 8;

/** What the manager found, when it started, about the last write before a crash. */
export interface LastWrite {
  /** An `incomplete` or `garbled` write was dropped, and may have held acknowledged entries. */
  readonly verdict: 'corrected' | 'incomplete' | 'garbled';
  /** The date of that write, in ISO 8601. */
  readonly writtenAt: string;
  /**
   * The file that records this finding, and when that file was written, in milliseconds since 1970.
   */
  readonly path: string;
  readonly foundAt: number;
}

/**
 * Reads what a start found wrong with the last write. Returns null if there is no such record, or
 * if an operator has deleted it.
 */
export function readLastWrite(directory: string): LastWrite | null {
  const path = join(directory, LAST_WRITE);
  try {
    return { ...JSON.parse(readFileSync(path, 'utf8')), path, foundAt: statSync(path).mtimeMs };
  } catch {
    return null;
  }
}

/**
 * Records the verdict on the last write. Call this before `file` is changed. A milder verdict does
 * not replace an earlier verdict that data was probably lost.
 */
async function recordLastWrite(
  { path }: DataDirectory,
  file: string,
  verdict: LastWrite['verdict'],
): Promise<void> {
  if (verdict !== 'garbled' && readLastWrite(path)?.verdict === 'garbled') return;
  const text = JSON.stringify({ verdict, writtenAt: (await fsp.stat(file)).mtime });
  // The record is only for an alert, so a full disk must not prevent the start.
  await writeFileDurably(join(path, LAST_WRITE), `${text}\n`).catch((error) => {
    if (error.code !== 'ENOSPC') throw error;
  });
}

/**
 * Corrects flipped bits in place, and returns the tails that could not be corrected. The caller
 * must hold the lock.
 */
export async function correctTails(
  directory: DataDirectory,
  tails: readonly TornTail[],
): Promise<TornTail[]> {
  for (const { file, corrections } of tails) {
    if (corrections.length === 0) continue;
    const path = join(directory.databasePath, file);
    await recordLastWrite(directory, path, 'corrected');

    const handle = await fsp.open(path, 'r+');
    try {
      for (const { offset, bytes } of corrections)
        await handle.write(bytes, 0, bytes.length, offset);
    } finally {
      await handle.close();
    }
    await syncPath(path);
  }

  return tails.filter(({ corrections }) => corrections.length === 0);
}

/**
 * Moves the tails out of LevelDB's files. If there are any tails, the caller must hold the lock.
 * Returns what was dropped, either now or by an earlier open that was interrupted, or null if
 * nothing was dropped. `isComplete` returns whether a head certainly has all acknowledged entries.
 */
export async function dropTails(
  directory: DataDirectory,
  tails: readonly TornTail[],
  isComplete: (head: Head) => boolean,
): Promise<DroppedTail | null> {
  const marker = join(directory.path, IN_DOUBT);
  let mayHaveLost = existsSync(marker);
  // Dropping the tail removes the evidence that acknowledged entries may be lost. So a marker file
  // keeps that doubt until the head has the repair mark.
  if (tails.some(({ isInDoubt }) => isInDoubt)) await writeFileDurably(marker, '');

  const folder = join(directory.path, TAILS);
  const parts: string[] = [];
  for (const { file, offset, head, isInDoubt } of tails) {
    const path = join(directory.databasePath, file);
    // `head` says where the log ends without this tail. It is null if the tail cannot hold the last
    // batch.
    if (head !== null && !isComplete(head)) {
      mayHaveLost = true;
      await recordLastWrite(directory, path, isInDoubt ? 'garbled' : 'incomplete');
    }

    const bytes = (await fsp.readFile(path)).subarray(offset);
    const copy = await keepTail(folder, `${file}-from-${offset}`, bytes);
    await fsp.truncate(path, offset);
    await syncPath(path);
    const whereabouts = copy === null ? 'the disk has no space for a copy' : `kept in ${copy}`;
    parts.push(`the last ${bytes.length} bytes of ${file} (${whereabouts})`);
  }

  const isInDoubt = existsSync(marker);
  if (parts.length === 0 && !isInDoubt) return null;
  const dropped = parts.join(' and ') || `the end of a file (kept in ${folder})`;
  const cause = mayHaveLost
    ? 'either a crash has torn the last write, or it was acknowledged and damaged later'
    : 'they held no log entry that was acknowledged';
  return { description: `dropped ${dropped}: ${cause}`, isInDoubt };
}

/**
 * Saves a copy of a tail, and returns the path of the copy. Returns null if the disk is full,
 * because a full disk must not prevent a start.
 */
async function keepTail(folder: string, name: string, bytes: Buffer): Promise<string | null> {
  const path = join(folder, name);
  // A copy is named after LevelDB's file, and LevelDB numbers its files in rising order.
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
