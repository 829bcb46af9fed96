import { statfsSync } from 'node:fs';
import type { ServerId } from '../raft/ids.ts';

const MIB = 1 << 20;
const MIN_BUFFER_MIB = 6;
const MAX_BUFFER_MIB = 10;
const LONE_BUFFER_MIB = 8;
const LARGE_DISK_BYTES = 40 * 1024 * MIB;
/**
 * The multiples of this number, modulo 1, are always evenly spread (three-distance theorem, Sós
 * 1958).
 */
const GOLDEN_RATIO = (Math.sqrt(5) - 1) / 2;

/**
 * Returns the size of LevelDB's write buffer, which is between 6 and 10 MiB on a disk of 7 GiB or
 * more. A larger buffer would save compactions, but LevelDB holds two buffers, and the allocator
 * keeps their memory in each thread that has written.
 *
 * Each manager gets a different size, because all managers write the same records. With equal
 * buffers, they would all write and merge tables in the same seconds, which would slow down every
 * quorum. A manager that is alone gets at most 8 MiB.
 */
export function writeBufferBytes(server: ServerId, diskBytes: number, isAlone = false): number {
  const fraction = (server * GOLDEN_RATIO) % 1;
  // The buffer reaches its full size on a sixth of a large disk, which is about 7 GiB.
  const scale = Math.min(1, 6 * scaleFor(diskBytes));
  const mib = (MIN_BUFFER_MIB + (MAX_BUFFER_MIB - MIN_BUFFER_MIB) * fraction) * scale;
  return Math.round((isAlone ? Math.min(mib, LONE_BUFFER_MIB) : mib) * MIB);
}

/** The size of LevelDB's table files, from 1 to 8 MiB. */
export const tableFileBytes = (diskBytes: number): number =>
  Math.max(MIB, Math.round(8 * MIB * scaleFor(diskBytes)));

/**
 * A compaction writes several buffers or tables before it frees any space. So buffers and tables
 * are smaller on a small disk, which lets LevelDB compact even when the disk is nearly full.
 */
const scaleFor = (diskBytes: number): number =>
  Math.min(1, Math.max(1 / 32, diskBytes / LARGE_DISK_BYTES));

/** The size in bytes of the file system that holds `path`, or Infinity if it is unknown. */
export function getDiskSize(path: string): number {
  try {
    const { blocks, bsize } = statfsSync(path);
    return blocks * bsize || Number.POSITIVE_INFINITY;
  } catch {
    return Number.POSITIVE_INFINITY;
  }
}
