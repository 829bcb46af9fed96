import { totalmem } from 'node:os';
import { getHeapStatistics } from 'node:v8';
import {
  getEnvironmentData,
  type ResourceLimits,
  resourceLimits,
  setEnvironmentData,
} from 'node:worker_threads';

const MEBI = 1 << 20;
/** The largest young generation that V8 chooses by itself. */
const MAX_YOUNG_BYTES = 96 * MEBI;

/** The key under which the main thread passes its Node.js flags to a manager's thread. */
const PROCESS_FLAGS = 'quorate.execArgv';

/**
 * Returns the heap limits for a manager's thread. Also lets that thread see the flags of the
 * process, which override those limits. The old generation holds the backlog, and keeps its default
 * size. PERF: a smaller young generation would take more memory, because short-lived buffers would
 * then reach the old generation.
 */
export function prepareThreadHeap(): ResourceLimits {
  setEnvironmentData(PROCESS_FLAGS, process.execArgv.join(' '));
  return { maxYoungGenerationSizeMb: 24 };
}

/**
 * The size limit of the old generation, which holds long-lived objects. V8 reports only the sum of
 * both generations, and the size of the young generation depends on the release and the machine. So
 * the result is exact with a flag for the old space or in a thread, and is otherwise an estimate.
 */
export function getOldSpaceBytes(): number {
  const limitBytes = getHeapStatistics().heap_size_limit;
  const oldBytes = getBytesByPercentage() || getSizeFlag('max-old-space-size');
  if (oldBytes > 0 && oldBytes < limitBytes) return oldBytes;
  return limitBytes - getYoungBytes(limitBytes);
}

/**
 * The room for further long-lived objects. V8's `total_available_size` also counts the young
 * generation, which can be larger than a small old generation.
 */
export const getFreeHeapBytes = (): number =>
  getOldSpaceBytes() - getHeapStatistics().used_heap_size;

/** What --max-old-space-size-percentage stands for, or 0. It wins wherever the flags stand. */
function getBytesByPercentage(): number {
  const percentage = getNumberFlag('max-old-space-size-percentage');
  if (percentage === 0) return 0;

  const memoryBytes = Math.min(totalmem(), process.constrainedMemory() || totalmem());
  return Math.floor((Math.floor(memoryBytes / MEBI) * percentage) / 100) * MEBI;
}

function getYoungBytes(heapLimitBytes: number): number {
  // The young generation has two semi-spaces, and as much room again as one for large objects.
  // V8 rounds a semi-space up to a power of two.
  const semiSpaceBytes = getSizeFlag('max-semi-space-size');
  if (semiSpaceBytes > 0) return 3 * 2 ** Math.ceil(Math.log2(semiSpaceBytes));

  const byThreadLimit = (resourceLimits.maxYoungGenerationSizeMb ?? 0) * MEBI;
  if (byThreadLimit !== 0) return byThreadLimit;

  return Math.min(MAX_YOUNG_BYTES, heapLimitBytes / 8);
}

/** The flags that the user gave to Node.js, with hyphens in place of underscores. */
export const getProcessFlags = (): string =>
  [process.env['NODE_OPTIONS'], getEnvironmentData(PROCESS_FLAGS), ...process.execArgv]
    .join(' ')
    .replaceAll('_', '-');

/** The value of a V8 flag that is given in MiB, in bytes. */
const getSizeFlag = (name: string): number => getNumberFlag(name) * MEBI;

/** The last value of a flag, or 0 if it is not given. */
function getNumberFlag(name: string): number {
  // Matches `--max-old-space-size=4096`, for example. The value may be quoted, or the next word.
  const pattern = new RegExp(`-${name}(?:=| +)"?(\\d*\\.?\\d+)`, 'g');
  return Number([...getProcessFlags().matchAll(pattern)].at(-1)?.[1] ?? 0);
}
