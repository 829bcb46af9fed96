/**
 * Decides what the free space of a disk allows: its level, the size of its reserve file, and how
 * much and how fast the cluster may write. disk-watch.ts measures the space.
 */

import type { ClusterView } from '../../protocol/schemas/cluster.ts';

/** Levels of free disk space, the worst last. */
const LEVELS = ['ample', 'low', 'short', 'out', 'full'] as const;
export type DiskLevel = (typeof LEVELS)[number];

/** What a manager knows about its disk. An optional number that is missing counts as 0. */
export type DiskSpace = Readonly<NonNullable<ClusterView['disk']>>;

const MEBI = 1 << 20;
const GIBI = 1 << 30;

const MIN_RESERVE_BYTES = 32 * MEBI;
/** At the safe write rate, new tasks take this long to add up to the spare space of a disk. */
const MIN_SECONDS_TO_FILL = 25;

/**
 * The size of the reserve file, which is released on a full disk so that compaction can run. Each
 * half has room for a copy of the database, up to a share of the disk. It grows by doubling.
 */
export function reserveBytes(dataBytes: number, sizeBytes: number, maxBytes: number): number {
  const byData = 2 ** Math.ceil(Math.log2(Math.max(2 * dataBytes, MIN_RESERVE_BYTES)));
  // The cap is 1% of the disk. A small disk may give up to a sixteenth to reach the minimum.
  const byDisk = Math.max(sizeBytes / 100, Math.min(sizeBytes / 16, MIN_RESERVE_BYTES));
  return Math.min(byData, Math.floor(byDisk), maxBytes);
}

/**
 * Free bytes below which a disk has each level:
 *
 *   low    people are warned
 *   short  if every quorum has such a disk, the cluster takes no new tasks
 *   out    likewise, it starts no tasks; the manager releases half of its reserve file
 *   full   the manager takes no entries, unless the others need it for a quorum
 *
 * On a small disk the thresholds are larger shares of it, because a manager writes some megabytes
 * at a time.
 */
export function getDiskThresholds(sizeBytes: number): {
  readonly [Level in Exclude<DiskLevel, 'ample'>]: number;
} {
  // `low` is 5% of the disk, kept between 256 MiB and 2 GiB, but never above a quarter of the disk.
  const low = Math.min(Math.max(sizeBytes / 20, 256 * MEBI), 2 * GIBI, sizeBytes / 4);
  const out = Math.min(low / 4, GIBI / 4);
  return { low, short: Math.min(low / 2, GIBI / 2), out, full: out / 2 };
}

/** The free space that is needed neither to finish the backlog nor to receive a snapshot. */
const getSpareBytes = ({ freeBytes, backlogBytes = 0, snapshotBytes = 0 }: DiskSpace): number =>
  freeBytes - Math.max(backlogBytes, snapshotBytes);

export function getDiskLevel(space: DiskSpace): DiskLevel {
  const { freeBytes, sizeBytes } = space;
  const { low, short, out, full } = getDiskThresholds(sizeBytes);
  if (freeBytes < full) return 'full';
  if (freeBytes < out) return 'out';

  const spareBytes = getSpareBytes(space);
  if (spareBytes < short) return 'short';
  if (spareBytes < low) return 'low';
  return 'ample';
}

/**
 * The bytes of new tasks that fit before the disk is `short`. Each task counts twice, because a
 * snapshot needs the same space again.
 */
export const getCapacityBytes = (space: DiskSpace | null): number =>
  space === null
    ? Number.POSITIVE_INFINITY
    : (getSpareBytes(space) - getDiskThresholds(space.sizeBytes).short) / 2;

/**
 * Whether more of a snapshot fits on the disk. The snapshot may use the released part of the
 * reserve, because the snapshot replaces the old state.
 */
export function canStageSnapshot(space: DiskSpace | null): boolean {
  if (space === null) return true;
  const { freeBytes, sizeBytes, compactionBytes = 0, releasedBytes = 0 } = space;
  const { full } = getDiskThresholds(sizeBytes);
  // The disk must not become `full`, and the next compaction must still fit with a margin.
  return freeBytes + releasedBytes > Math.max(full, compactionBytes + full / 2);
}

/**
 * The rate, in bytes of tasks per second, at which a disk cannot fill up before the leader notices.
 * It allows for each task being written twice, and for reports of free space being seconds old. The
 * rate is never 0, because cancelling tasks is the way out of a full disk. `space` is null if it is
 * unknown.
 */
export function safeWriteRate(space: DiskSpace | null): number {
  if (space === null) return Number.MAX_SAFE_INTEGER;
  const { freeBytes, sizeBytes, compactionBytes = 0 } = space;
  const { out } = getDiskThresholds(sizeBytes);
  // Leave a wide margin for a pending compaction, because further writes make it larger.
  const spareBytes = freeBytes - 3 * compactionBytes;
  // At this rate, the space that is left at the level `out` lasts for 16 seconds.
  const minRate = out / 16;
  const isCompactionAtRisk = spareBytes < 0;
  if (isCompactionAtRisk) return minRate / 4;
  return Math.max((spareBytes - out) / MIN_SECONDS_TO_FILL, minRate);
}

/** Sorts the best level first. */
export const compareLevels = (a: DiskLevel, b: DiskLevel): number =>
  LEVELS.indexOf(a) - LEVELS.indexOf(b);

/** Whether `level` is as bad as `other`, or worse. */
export const isAtLeast = (level: DiskLevel, other: DiskLevel): boolean =>
  compareLevels(level, other) >= 0;
