import type { Storage } from '../../storage/storage.js';
import { getDiskSize } from '../../storage/write-buffer.js';
import { decodeMeta, META_KEY } from '../cluster/codec/records.js';
import { DEFAULT_EVENT_RETENTION } from '../cluster/state/event-recorder.js';
import { DEFAULT_SETTINGS } from '../model/settings.js';
import type { Logger } from '../shared/logger.js';
import type { ManagerConfig } from './shared/config.js';
import { computeHeapCapacity, formatHeapWarning } from './shared/heap-capacity.js';
import { getOldSpaceBytes } from './shared/heap-size.js';
import { asTooOld } from './shared/too-old.js';

/** Lowers the limits that this manager's heap or disk is too small for. */
export function fitToMachine(config: ManagerConfig): ManagerConfig {
  const { limits, eventRetention = DEFAULT_EVENT_RETENTION } = config;
  const heapCapacityBytes = computeHeapCapacity(getOldSpaceBytes());
  const diskBytes = getDiskSize(config.directory);
  return {
    ...config,
    heapCapacityBytes,
    eventRetention: {
      ...eventRetention,
      maxBytes: Math.min(eventRetention.maxBytes, diskBytes / 10),
    },
    limits: {
      ...limits,
      maxPendingBytes: Math.min(limits.maxPendingBytes, heapCapacityBytes / 2),
      logRetentionBytes: Math.min(limits.logRetentionBytes, diskBytes / 50),
    },
  };
}

/**
 * Call this before loading the state, because loading can crash a manager whose heap is too small.
 */
export function warnOfSmallHeap(
  { name, heapCapacityBytes }: ManagerConfig,
  storage: Storage,
  logger: Logger,
): void {
  const meta = storage.getState(META_KEY);
  try {
    const storedSettings = meta === undefined ? undefined : decodeMeta(meta).settings;
    const { maxStateBytes } = storedSettings ?? DEFAULT_SETTINGS;
    if (heapCapacityBytes !== undefined && heapCapacityBytes < maxStateBytes)
      logger.log('warn', formatHeapWarning(name, heapCapacityBytes, maxStateBytes), {
        code: 'heapTooSmall',
      });
  } catch (error) {
    throw asTooOld(error);
  }
}
