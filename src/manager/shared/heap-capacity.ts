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

/** The warning about a manager whose heap holds less than the setting. */
export const formatHeapWarning = (
  name: string,
  capacityBytes: number,
  maxStateBytes: number,
): string =>
  `The heap of manager ${name} is too small for --max-state-size ${formatMiB(maxStateBytes)}, so the cluster rejects submits at ${formatMiB(capacityBytes)}. ` +
  `Start the manager with NODE_OPTIONS=--max-old-space-size=${Math.ceil((maxStateBytes * HEAP_PER_STATE_BYTE + BASE_BYTES) / MEBI)}, or lower the limit with quorate settings.`;
