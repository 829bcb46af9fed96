/** Returns the heap that a load has left behind to the system (docs/decisions/state.md#memory). */
import { getHeapStatistics } from 'node:v8';
import { type Clock, systemClock } from '../shared/clock.js';

const PERIOD_MS = 5000;
/** A manager is at rest if it has applied no more commands than this in a period. */
const MAX_COMMANDS_AT_REST = 50;
const MIN_GROWTH_BYTES = 16 << 20;
/** A collection blocks for a time that grows with the live objects, so a large state gets none. */
const MAX_LIVE_BYTES = 48 << 20;

export interface Heap {
  /** The memory that the heap and its buffers take. */
  sizeBytes(): number;
  /** Collects all garbage, and shrinks the heap. */
  collect(): Promise<void>;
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
  async collect() {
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

/** Collects when the manager is at rest and its heap has grown. Returns a function that ends this. */
export function trimHeapAtRest(user: HeapUser, clock: Clock, heap = ownHeap): () => void {
  let applied = user.commandsApplied();
  let trimmedBytes = 0;
  const check = (): void => {
    timer = clock.after(PERIOD_MS, check);
    const before = applied;
    applied = user.commandsApplied();
    if (applied - before > MAX_COMMANDS_AT_REST) return;
    if (user.hasPeers() || user.liveBytes() > MAX_LIVE_BYTES) return;
    const bytes = heap.sizeBytes();
    trimmedBytes = Math.min(trimmedBytes, bytes);
    if (bytes < trimmedBytes + MIN_GROWTH_BYTES) return;
    heap.collect().then(
      () => {
        trimmedBytes = heap.sizeBytes();
      },
      // Node.js may lack the inspector, or forbid it. The heap is then left to V8.
      () => timer.cancel(),
    );
  };
  let timer = clock.after(PERIOD_MS, check);
  return () => timer.cancel();
}
