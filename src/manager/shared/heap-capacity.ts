import { getBytesByPercentage } from '../../shared/heap-size.ts';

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
 * Says how a manager can hold a state of `wantedBytes`, or as much of that state as its machine
 * allows. The heap gets at most half of the memory, because the kernel would kill a manager whose
 * heap leaves no room for buffers and LevelDB.
 */
export function adviseHeap(
  capacityBytes: number,
  wantedBytes: number,
  memoryBytes: number,
): string {
  const heapBytes = Math.min(wantedBytes * HEAP_PER_STATE_BYTE + BASE_BYTES, memoryBytes / 2);
  const heapMiB = Math.floor(heapBytes / MEBI);
  const conflict = getBytesByPercentage() > 0 ? ', without --max-old-space-size-percentage' : '';
  return computeHeapCapacity(heapMiB * MEBI) > capacityBytes
    ? `Start the manager with NODE_OPTIONS=--max-old-space-size=${heapMiB}${conflict}.`
    : 'Give the manager more memory, and a heap of half of that memory.';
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
