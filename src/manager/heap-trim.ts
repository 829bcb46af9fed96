/**
 * Keeps the heap of a manager that has no peers close to the size of its live objects
 * (docs/decisions/cluster.md#memory).
 */
import { getHeapSpaceStatistics, getHeapStatistics } from 'node:v8';
import vm from 'node:vm';
import { atNextPeriod, type Clock, systemClock } from '../shared/clock.ts';

const CHECK_MS = 250;
/** V8 would let garbage grow to three times the live objects, and buffers by 64 MiB. */
const MAX_GARBAGE_BYTES = 32 << 20;
const PERIOD_MS = 5000;
/** A manager is at rest if it has applied no more commands than this in a period. */
const MAX_COMMANDS_AT_REST = 50;
const MIN_GROWTH_BYTES = 16 << 20;
/** A collection's cost grows with the live objects, so a larger state is not trimmed under load. */
const MAX_LIVE_BYTES = 48 << 20;
/** The same limit at rest, where a heap is shrunk only once after a load. */
const MAX_LIVE_BYTES_AT_REST = 160 << 20;

export interface Heap {
  /** The memory that the heap and its buffers take. */
  sizeBytes(): number;
  /** The size of the old objects and all buffers, dead or alive. */
  oldBytes(): number;
  /** Collects garbage in small steps, beside other work. */
  collect(): Promise<unknown>;
  /** Blocks the thread to collect all garbage, and returns the free pages to the system. */
  shrink(): Promise<void>;
}

export interface HeapUser {
  commandsApplied(): number;
  /** The approximate size of the state in the heap. */
  liveBytes(): number;
  /** A manager with peers is never blocked, because that could cause an election. */
  hasPeers(): boolean;
}

/** The heap of this thread. The inspector is used within the thread, and opens no port. */
export const ownHeap: Heap = {
  sizeBytes() {
    const { total_physical_size, external_memory } = getHeapStatistics();
    return total_physical_size + external_memory;
  },
  oldBytes: () =>
    getHeapSpaceStatistics()
      .filter(({ space_name }) => !space_name.startsWith('new_'))
      .reduce((sum, space) => sum + space.space_used_size, getHeapStatistics().external_memory),
  async collect() {
    // No other API starts an incremental collection. Users cannot act on its experimental warning.
    const { emitWarning } = process;
    process.emitWarning = () => {};
    try {
      return vm.measureMemory({ execution: 'eager' });
    } finally {
      process.emitWarning = emitWarning;
    }
  },
  async shrink() {
    const { Session } = await import('node:inspector');
    const session = new Session();
    session.connect();
    // V8 holds a lock during the callback, which `disconnect` needs too.
    await new Promise<void>((resolve) =>
      session.post('HeapProfiler.collectGarbage', () => systemClock.soon(resolve)),
    );
    session.disconnect();
  },
};

/** Collects early under load, and shrinks the heap at rest. Returns a function that ends this. */
export function trimHeap(user: HeapUser, clock: Clock, heap = ownHeap): () => void {
  let period = { startedAt: clock.nowMs(), applied: user.commandsApplied() };
  /** The lowest `oldBytes` since the last collection, and `sizeBytes` since the last shrinking. */
  let leastOldBytes = Number.POSITIVE_INFINITY;
  // This begins at 0, so that the first rest also frees what the start has left behind.
  let leastSizeBytes = 0;
  let isTrimming = false;

  /** If the period is over, starts the next period, and says how the manager spent the old one. */
  const advancePeriod = (): 'unfinished' | 'rested' | 'busy' => {
    if (clock.nowMs() - period.startedAt < PERIOD_MS) return 'unfinished';
    const before = period.applied;
    period = { startedAt: clock.nowMs(), applied: user.commandsApplied() };
    return period.applied - before <= MAX_COMMANDS_AT_REST ? 'rested' : 'busy';
  };

  const trim = async (): Promise<void> => {
    isTrimming = true;
    const oldBytes = heap.oldBytes();
    const sizeBytes = heap.sizeBytes();
    leastOldBytes = Math.min(leastOldBytes, oldBytes);
    leastSizeBytes = Math.min(leastSizeBytes, sizeBytes);

    const liveBytes = user.liveBytes();
    const hasRested = advancePeriod() === 'rested';
    const hasGrown = sizeBytes > leastSizeBytes + Math.max(MIN_GROWTH_BYTES, liveBytes / 3);
    const hasMuchGarbage = oldBytes > leastOldBytes + MAX_GARBAGE_BYTES;

    if (hasRested && hasGrown) {
      await heap.shrink();
      leastSizeBytes = heap.sizeBytes();
    } else if (hasMuchGarbage && liveBytes <= MAX_LIVE_BYTES) {
      await heap.collect();
      leastOldBytes = heap.oldBytes();
    }
    isTrimming = false;
  };

  const check = (): void => {
    timer = atNextPeriod(clock, CHECK_MS, check);
    if (isTrimming || user.hasPeers() || user.liveBytes() > MAX_LIVE_BYTES_AT_REST) return;
    // Node.js may lack either API, or forbid it. The heap is then left to V8.
    trim().catch(() => timer.cancel());
  };

  let timer = atNextPeriod(clock, CHECK_MS, check);
  return () => timer.cancel();
}
