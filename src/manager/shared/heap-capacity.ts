const MEBI = 1 << 20;
/** The part of V8's heap limit that --max-old-space-size does not include. */
const YOUNG_BYTES = 48 * MEBI;
/** For code, connections and requests. */
const BASE_BYTES = 96 * MEBI;
/** Installing a snapshot holds two states, and the garbage collector needs headroom. */
const HEAP_PER_STATE_BYTE = 2.5;
const MIN_CAPACITY_BYTES = 4 * MEBI;

/** The size of the state that a manager can hold. `heapLimitBytes` is V8's heap_size_limit. */
export const computeHeapCapacity = (heapLimitBytes: number): number =>
  Math.max(
    MIN_CAPACITY_BYTES,
    Math.floor((heapLimitBytes - YOUNG_BYTES - BASE_BYTES) / HEAP_PER_STATE_BYTE),
  );

export const formatMiB = (bytes: number): string => `${Number((bytes / MEBI).toFixed(1))} MiB`;

/** The warning about a manager whose heap holds less than the setting. */
export const formatHeapWarning = (
  name: string,
  capacityBytes: number,
  maxStateBytes: number,
): string =>
  `The heap of manager ${name} is too small for --max-state-size ${formatMiB(maxStateBytes)}, so the cluster rejects submits at ${formatMiB(capacityBytes)}. ` +
  `Start it with NODE_OPTIONS=--max-old-space-size=${Math.ceil((maxStateBytes * HEAP_PER_STATE_BYTE + BASE_BYTES) / MEBI)}, or lower the limit with quorate settings.`;
