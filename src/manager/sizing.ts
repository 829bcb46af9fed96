import { getDiskSize } from '../../storage/write-buffer.ts';
import { readFileLimits } from '../../system/file-limits.ts';
import { DEFAULT_EVENT_RETENTION } from '../cluster/state/events/recorder.ts';
import { stateBytes } from '../cluster/state/usage.ts';
import { getOldSpaceBytes } from '../shared/heap-size.ts';
import type { Logger } from '../shared/logger.ts';
import type { OnLoadProgress } from './replica/load-state.ts';
import type { ManagerConfig } from './shared/config.ts';
import { adviseHeap, computeHeapCapacity, formatMiB } from './shared/heap-capacity.ts';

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
 * Returns a function that watches the state while it is being loaded, and warns once when the state
 * outgrows the heap. A warning after the load could come too late, because loading can crash a
 * manager whose heap is too small.
 */
export function warnOfSmallHeap(
  { name, heapCapacityBytes = Number.POSITIVE_INFINITY }: ManagerConfig,
  logger: Logger,
): OnLoadProgress {
  let hasWarned = false;
  return (state) => {
    if (hasWarned || stateBytes(state) <= heapCapacityBytes) return;
    hasWarned = true;

    const advice = adviseHeap(state.settings.maxStateBytes);
    const text = `The heap of manager ${name} holds a state of ${formatMiB(heapCapacityBytes)}, but the stored state is larger, so the manager may run out of memory. ${advice}`;
    logger.log('warn', text, { code: 'heapTooSmall' });
  };
}
