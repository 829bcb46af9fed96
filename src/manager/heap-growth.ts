/**
 * Limits how far V8 grows the heap of a manager (docs/decisions/cluster.md#memory). This file never
 * starts a garbage collection itself.
 *
 * Suppose that a manager has 30 MiB of live objects. On a large machine, V8 lets the old generation
 * reach four times that size before it collects, and it doubles both semi-spaces of the
 * young generation until each has 64 MiB. The maximum sizes are fixed before our code runs. But V8
 * reads two flags whenever it grows a generation, so we choose those flags again after each
 * collection:
 *
 * - A new process keeps V8's defaults, because changing a flag invalidates the code cache of
 *   Node.js.
 * - With a small state, the semi-spaces stop growing at about 8 MiB, and the old generation grows
 *   by half.
 * - As the state gets larger, the semi-spaces grow along with it.
 * - With a large state, V8's defaults apply again, because the cost of a collection grows with
 *   the number of live objects.
 */
import { constants, PerformanceObserver } from 'node:perf_hooks';
import v8 from 'node:v8';
import { getOldSpaceBytes, getProcessFlags } from '../shared/heap-size.ts';

const MEBI = 1 << 20;
/** The old objects of a manager without tasks stay below this size. */
const BASE_BYTES = 32 * MEBI;
/** A semi-space is doubled while it is within this size, or within half of the state. */
const MAX_DOUBLED_BYTES = 5 * MEBI;
const GROWING_PERCENT = 50;
/**
 * While a follower catches up on large inputs, much garbage reaches its old generation. With V8's
 * default, a follower with 140 MiB of live objects took 600 MiB (bench/payload-backlog.ts).
 */
const LARGE_STATE_BYTES = 256 * MEBI;
/**
 * V8 itself grows a heap with a lower limit by less than `GROWING_PERCENT` (heap-controller.cc).
 */
const SMALL_LIMIT_BYTES = 768 * MEBI;
/**
 * The newest release of Node.js that is known to have both flags. V8 prints an error for an unknown
 * flag, and has no API to ask for one.
 */
export const NEWEST_RELEASE = 26;

export interface HeapSizes {
  readonly semiSpaceBytes: number;
  /** The old objects that the last full collection left. */
  readonly liveBytes: number;
  /** The largest size of the old objects so far, dead or alive. */
  readonly peakOldBytes: number;
  readonly oldLimitBytes: number;
}

interface Flag {
  readonly name: string;
  /** V8's default value. */
  readonly initial: number;
  /** The value while `needsLimit` is true. */
  readonly limited: number;
  /** If the user has set a flag that matches this pattern, we leave this V8 flag alone. */
  readonly overriddenBy: RegExp;
  needsLimit(heap: HeapSizes): boolean;
}

const FLAGS: readonly Flag[] = [
  {
    name: '--semi-space-growth-factor',
    initial: 2,
    limited: 1,
    overriddenBy: /-(?:semi-space|new-space|minor-m[cs]|freeze-flags)/,
    needsLimit: (heap) =>
      heap.semiSpaceBytes > Math.max(MAX_DOUBLED_BYTES, (heap.liveBytes - BASE_BYTES) / 2),
  },
  {
    name: '--heap-growing-percent',
    initial: 0,
    limited: GROWING_PERCENT,
    overriddenBy: /-(?:heap-growing|optimize-for-size|lite-mode|predictable|freeze-flags)/,
    needsLimit: (heap) =>
      heap.peakOldBytes > BASE_BYTES &&
      heap.liveBytes <= LARGE_STATE_BYTES &&
      heap.oldLimitBytes > SMALL_LIMIT_BYTES,
  },
];

/** Returns a function that takes the heap after a collection, and returns the flags to change. */
export function createFlagChooser(
  userFlags: string,
  release: number,
): (heap: HeapSizes) => string[] {
  const flags = FLAGS.filter(
    ({ overriddenBy }) => release <= NEWEST_RELEASE && !overriddenBy.test(userFlags),
  );
  const values = new Map(flags.map((flag) => [flag, flag.initial]));

  return (heap) => {
    const changed: string[] = [];
    for (const flag of flags) {
      const value = flag.needsLimit(heap) ? flag.limited : flag.initial;
      if (values.get(flag) === value) continue;
      values.set(flag, value);
      changed.push(`${flag.name}=${value}`);
    }
    return changed;
  };
}

/**
 * Call this in the manager's thread, and never in an application's process, because V8's flags
 * apply to all threads for the life of the process.
 */
export function limitHeapGrowth(): void {
  const choose = createFlagChooser(getProcessFlags(), Number.parseInt(process.versions.node, 10));
  const heap = {
    semiSpaceBytes: 0,
    liveBytes: 0,
    peakOldBytes: 0,
    oldLimitBytes: getOldSpaceBytes(),
  };

  new PerformanceObserver((collections) => {
    let oldBytes = 0;
    for (const space of v8.getHeapSpaceStatistics()) {
      if (space.space_name === 'new_space')
        heap.semiSpaceBytes = space.space_used_size + space.space_available_size;
      else if (!space.space_name.startsWith('new_')) oldBytes += space.space_used_size;
    }
    heap.peakOldBytes = Math.max(heap.peakOldBytes, oldBytes);
    if (collections.getEntries().some(isFullCollection)) heap.liveBytes = oldBytes;

    for (const flag of choose(heap)) v8.setFlagsFromString(flag);
  }).observe({ entryTypes: ['gc'] });
}

const isFullCollection = (entry: object): boolean =>
  (entry as { detail: { kind: number } }).detail.kind === constants.NODE_PERFORMANCE_GC_MAJOR;
