/**
 * Decides which of a worker's two threads owns a prefetched attempt: the main thread, which starts
 * it, or the connection thread, which hands it back while a handler blocks the main thread.
 *
 * Prefetched attempts start in the order of their epochs, so one epoch in shared memory is enough.
 * Every attempt up to that epoch has an owner. A thread that raises the number from 10 to 13 owns
 * the attempts with the epochs 11 to 13.
 */
export class PrefetchClaims {
  readonly memory: BigInt64Array;

  constructor(memory: BigInt64Array = new BigInt64Array(new SharedArrayBuffer(8))) {
    this.memory = memory;
  }

  /** Claims all attempts up to `epoch`. The caller owns those above the epoch that is returned. */
  claimThrough(epoch: number): number {
    const wanted = BigInt(epoch);
    for (;;) {
      const before = Atomics.load(this.memory, 0);
      if (before >= wanted || Atomics.compareExchange(this.memory, 0, before, wanted) === before)
        return Number(before);
    }
  }
}
