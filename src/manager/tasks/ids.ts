import { v7 } from 'uuid';
import { type TaskId, taskId } from '../../model/ids.ts';
import type { Clock } from '../../shared/clock.ts';
import { type Random, uuidBytes } from '../../shared/random.ts';

/**
 * Creates ids for tasks without one: UUID v7 (RFC 9562), in increasing order. The random part is
 * chosen once and differs between processes. A 32-bit counter distinguishes the ids of one process.
 * PERF: 16 random bytes for each id took 7 % of a leader's CPU time.
 */
export class TaskIds {
  readonly #clock: Clock;
  readonly #random: Uint8Array;
  #sequence: number;

  constructor(clock: Clock, random: Random) {
    this.#clock = clock;
    this.#random = uuidBytes(random);
    // Starts low, so that the counter does not overflow within a millisecond.
    this.#sequence = random.uint32() >>> 4;
  }

  next(): TaskId {
    this.#sequence = (this.#sequence + 1) | 0;
    return taskId(v7({ msecs: this.#clock.wallMs(), seq: this.#sequence, random: this.#random }));
  }
}
