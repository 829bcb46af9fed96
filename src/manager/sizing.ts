import type { Storage } from '../../storage/storage.js';
import { getDiskSize } from '../../storage/write-buffer.js';
import { readFileLimits } from '../../system/file-limits.js';
import { decodeMeta, META_KEY } from '../cluster/codec/records.js';
import { DEFAULT_EVENT_RETENTION } from '../cluster/state/event-recorder.js';
import { DEFAULT_SETTINGS } from '../model/settings.js';
import type { Logger } from '../shared/logger.js';
import type { ManagerConfig } from './shared/config.js';
import { computeHeapCapacity, formatHeapWarning } from './shared/heap-capacity.js';
import { getOldSpaceBytes } from './shared/heap-size.js';
import { asTooOld } from './shared/too-old.js';

/** The open files that are kept for the database, the peer port and Node.js itself. */
const RESERVED_FILES = 256;

/** Lowers the limits that this manager's heap, disk or limit of open files is too small for. */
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
      maxConnections: Math.min(limits.maxConnections, countAffordableConnections(config)),
      maxPendingBytes: Math.min(limits.maxPendingBytes, heapCapacityBytes / 2),
      logRetentionBytes: Math.min(limits.logRetentionBytes, diskBytes / 50),
    },
  };
}

/**
 * How many connections each port of the API can accept. A write to the database that cannot open a
 * file would end the process. Each connection counts twice, because a follower opens a second
 * connection to forward a call.
 */
function countAffordableConnections({ listenProxy }: ManagerConfig): number {
  const maxFiles = readFileLimits('self')?.soft ?? Number.POSITIVE_INFINITY;
  const spareFiles = Math.max(maxFiles - RESERVED_FILES, maxFiles / 4);
  const ports = listenProxy === undefined ? 1 : 2;
  return Math.floor(spareFiles / ports / 2);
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
