import { readFileSync, writeSync } from 'node:fs';
import type { MonotonicTime } from '../../model/time.ts';
import type { Clock } from '../../shared/clock.ts';

/**
 * /proc/uptime is rounded down to this many milliseconds. The watchdog's deadline allows for that,
 * so that the worker never sees the attempt killed before its lease has ended.
 */
const UPTIME_RESOLUTION_MS = 10;
/** The size of the file from which a watchdog reads its deadline. */
export const DEADLINE_FILE_BYTES = 64;

/** Indexes of the shared numbers, which are 0 until they are set. */
const EXPIRES_AT = 0;
const IS_RELEASED = 1;
/** The descriptor of the deadline file. It is negated during a write. */
const FILE = 2;
const NO_FILE = 0n;
const MEMORY_BYTES = 3 * BigInt64Array.BYTES_PER_ELEMENT;

/**
 * The lease of an exclusive attempt, in shared memory. The connection thread extends it and tells
 * the watchdog, so neither depends on a main thread that a handler may block. The *watchdog* is a
 * separate process that reads a deadline from a file, and kills the attempt at that time.
 */
export class SharedLease {
  readonly memory: BigInt64Array;
  readonly #clock: Clock;

  /** `clock` must show the same time in both threads. */
  constructor(
    clock: Clock,
    memory: BigInt64Array = new BigInt64Array(new SharedArrayBuffer(MEMORY_BYTES)),
  ) {
    this.#clock = clock;
    this.memory = memory;
  }

  /** Meaningful only after the lease was acquired. */
  get remainingMs(): number {
    return Number(Atomics.load(this.memory, EXPIRES_AT)) - this.#clock.nowMs();
  }

  get isReleased(): boolean {
    return Atomics.load(this.memory, IS_RELEASED) !== 0n;
  }

  /** Ends the renewals. */
  release(): void {
    Atomics.store(this.memory, IS_RELEASED, 1n);
  }

  extend(expiresAt: MonotonicTime): void {
    Atomics.store(this.memory, EXPIRES_AT, BigInt(Math.floor(expiresAt)));
    const file = Atomics.load(this.memory, FILE);
    if (file === NO_FILE) return;
    // Negate the descriptor, so that the main thread does not close the file during the write.
    const isStillAttached = Atomics.compareExchange(this.memory, FILE, file, -file) === file;
    if (!isStillAttached) return;

    try {
      // The second copy lets the watchdog recognize a write that is half done.
      writeSync(Number(file), `${this.formatDeadline()}\n`.repeat(2), 0);
    } catch {
      // The watchdog keeps its last deadline, which is safe.
    } finally {
      Atomics.store(this.memory, FILE, file);
    }
  }

  /**
   * The end of the lease in seconds of /proc/uptime. The uptime is read first, so a pause between
   * the two clocks can only shorten the lease.
   */
  formatDeadline(): string {
    const uptimeS = Number.parseFloat(readFileSync('/proc/uptime', 'latin1'));
    return (uptimeS + (this.remainingMs + 2 * UPTIME_RESOLUTION_MS) / 1000).toFixed(3);
  }

  /** From now on, each new deadline is written to this descriptor. */
  attach(file: number): void {
    Atomics.store(this.memory, FILE, BigInt(file));
  }

  /** Returns false during a write. The descriptor must stay open until a call returns true. */
  detach(file: number): boolean {
    const isBeingWritten = Atomics.compareExchange(this.memory, FILE, BigInt(file), NO_FILE) < 0n;
    return !isBeingWritten;
  }
}
