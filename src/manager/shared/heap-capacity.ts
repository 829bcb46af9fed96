const MEBI = 1 << 20;
/** The heap that a manager needs besides its state: for code, connections and requests. */
const BASE_BYTES = 96 * MEBI;
/** Installing a snapshot holds two states, and the garbage collector needs headroom. */
const HEAP_PER_STATE_BYTE = 2.5;
const MIN_CAPACITY_BYTES = 4 * MEBI;

/** The size of the state that a manager can hold. */
export const computeHeapCapacity = (oldSpaceBytes: number): number =>
  Math.max(MIN_CAPACITY_BYTES, Math.floor((oldSpaceBytes - BASE_BYTES) / HEAP_PER_STATE_BYTE));

export const formatMiB = (bytes: number): string => `${Number((bytes / MEBI).toFixed(1))} MiB`;

/**
 * Says how a manager can hold a state of `wantedBytes`. The heap may take only half of the memory,
 * because the kernel would kill a manager whose heap leaves no room for buffers and LevelDB.
 */
export function adviseHeap(wantedBytes: number): string {
  const heapMiB = Math.floor((wantedBytes * HEAP_PER_STATE_BYTE + BASE_BYTES) / MEBI);
  return `For a state of ${formatMiB(wantedBytes)}, it needs NODE_OPTIONS=--max-old-space-size=${heapMiB}, and twice that much memory.`;
}

/**
 * The alert about a manager whose heap holds less than the setting. The alert names no size for the
 * heap, because the leader does not know how much memory that manager's machine has.
 */
export const formatHeapWarning = (
  name: string,
  capacityBytes: number,
  maxStateBytes: number,
): string =>
  `The heap of manager ${name} is too small for --max-state-size ${formatMiB(maxStateBytes)}, so the cluster rejects submits at ${formatMiB(capacityBytes)}. ` +
  "Raise --max-old-space-size in the manager's NODE_OPTIONS to at most half of its machine's memory, or give the machine more memory.";
