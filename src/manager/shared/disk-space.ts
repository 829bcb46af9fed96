/** Levels of free disk space, the worst last. */
const LEVELS = ['ample', 'low', 'short', 'out'] as const;
export type DiskLevel = (typeof LEVELS)[number];

export interface DiskSpace {
  readonly freeBytes: number;
  readonly sizeBytes: number;
  /** Space needed to finish or cancel all unfinished tasks, which rewrites them. Default 0. */
  readonly backlogBytes?: number;
  /** The free space that the database needs for its next compaction. Default 0. */
  readonly compactionBytes?: number;
}

const MEBI = 1 << 20;
const GIBI = 1 << 30;

/** The size of the reserve file, which is deleted on a full disk so that compaction can run. */
export const reserveBytes = (sizeBytes: number, maxBytes: number): number =>
  Math.min(Math.floor(Math.max(sizeBytes / 100, Math.min(sizeBytes / 16, 32 * MEBI))), maxBytes);

/**
 * Free bytes below which a disk has each level:
 *
 *   low    people are warned
 *   short  if most managers are at this level, the cluster takes no new tasks
 *   out    if most managers are at this level, the cluster starts no tasks; the manager deletes its
 *          reserve file
 *
 * On a small disk the thresholds are larger shares of it, because a manager writes some megabytes
 * at a time.
 */
export function getDiskThresholds(sizeBytes: number): {
  readonly [Level in Exclude<DiskLevel, 'ample'>]: number;
} {
  const low = Math.min(Math.max(sizeBytes / 20, 256 * MEBI), 2 * GIBI, sizeBytes / 4);
  return { low, short: Math.min(low / 2, GIBI / 2), out: Math.min(low / 4, GIBI / 4) };
}

export function getDiskLevel({ freeBytes, sizeBytes, backlogBytes = 0 }: DiskSpace): DiskLevel {
  const { low, short, out } = getDiskThresholds(sizeBytes);
  const spareBytes = freeBytes - backlogBytes;
  return freeBytes < out
    ? 'out'
    : spareBytes < short
      ? 'short'
      : spareBytes < low
        ? 'low'
        : 'ample';
}

/**
 * The bytes of tasks per second that cannot fill a disk before the leader notices: a task is
 * written twice, and reports of free space are seconds old. Never 0, because cancelling is the way
 * out of a full disk. `space` is null if it is unknown.
 */
export function safeWriteRate(space: DiskSpace | null): number {
  if (space === null) return Number.MAX_SAFE_INTEGER;
  const { freeBytes, sizeBytes, compactionBytes = 0 } = space;
  const { out } = getDiskThresholds(sizeBytes);
  // Further writes make a compaction that is behind still larger.
  const spareBytes = freeBytes - 3 * compactionBytes;
  return spareBytes < 0 ? out / 64 : Math.max((spareBytes - out) / 25, out / 16);
}

export const isAtLeast = (level: DiskLevel, other: DiskLevel): boolean =>
  LEVELS.indexOf(level) >= LEVELS.indexOf(other);

/** The level that most voters have reached: then the others are too few to commit a write. */
export function majorityLevel(levels: readonly DiskLevel[]): DiskLevel {
  const worstFirst = [...levels].sort((a, b) => LEVELS.indexOf(b) - LEVELS.indexOf(a));
  return worstFirst[Math.floor(levels.length / 2)] ?? 'ample';
}
