import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Clock, Timer } from '../../src/shared/clock.ts';

/**
 * The clock for tests: time moves only when the test moves it. `soon` uses the real event loop.
 * Whole clusters use simulated/scheduler.ts instead.
 */
export class ManualClock implements Clock {
  /** The difference between `wallMs` and `nowMs`. Change it to make the wall clock jump. */
  wallOffsetMs = 1_700_000_000_000;
  /** How often `until` checks its condition. Raise it in a test that waits through idle minutes. */
  pollMs = 5;
  #atMs = 1000;
  readonly #timers = new Set<{ readonly dueMs: number; readonly call: () => void }>();

  nowMs(): number {
    return this.#atMs;
  }

  wallMs(): number {
    return this.wallOffsetMs + this.#atMs;
  }

  after(ms: number, call: () => void): Timer {
    const timer = { dueMs: this.#atMs + Math.max(0, ms), call };
    this.#timers.add(timer);
    return {
      cancel: () => {
        this.#timers.delete(timer);
      },
    };
  }

  soon(call: () => void): void {
    setImmediate(call);
  }

  get pending(): number {
    return this.#timers.size;
  }

  /** When the earliest timer is due, or Infinity if there is none. */
  get nextDueMs(): number {
    let dueMs = Number.POSITIVE_INFINITY;
    for (const timer of this.#timers) dueMs = Math.min(dueMs, timer.dueMs);
    return dueMs;
  }

  /** Sets the time, even backwards, without firing any timer. */
  set(nowMs: number): void {
    this.#atMs = nowMs;
  }

  /**
   * Fires the earliest timer, due or not, without moving the time. Timers that are due together
   * fire in the order in which they were set.
   */
  fireNext(): void {
    const { nextDueMs } = this;
    const next = [...this.#timers].find(({ dueMs }) => dueMs === nextDueMs);
    if (next === undefined) throw new Error('no timer is pending');
    this.#timers.delete(next);
    next.call();
  }

  /**
   * Moves the time forward by `ms` at once, and fires the timers that are then due. No promise
   * callback runs in between.
   */
  jump(ms: number): void {
    this.#atMs += ms;
    while (this.nextDueMs <= this.#atMs) this.fireNext();
  }

  /**
   * Moves to the earliest timer and fires it. Promise callbacks run before and after. Returns false
   * if no timer is pending.
   */
  async step(): Promise<boolean> {
    await nextTurn();
    if (this.pending === 0) return false;
    this.#atMs = Math.max(this.#atMs, this.nextDueMs);
    this.fireNext();
    await nextTurn();
    return true;
  }

  /**
   * Moves the time forward by `ms`, timer by timer. The work that one timer causes settles before
   * the next fires.
   */
  async advance(ms: number): Promise<void> {
    const endMs = this.#atMs + ms;
    await settle();
    while (this.nextDueMs <= endMs) {
      this.#atMs = Math.max(this.#atMs, this.nextDueMs);
      this.fireNext();
      await settle();
    }
    this.#atMs = endMs;
  }

  /**
   * Advances until `condition` holds, and returns the time that took. Throws with `seen()` after
   * `withinMs`.
   */
  async until(
    condition: () => boolean,
    what: string,
    withinMs = 60_000,
    seen: () => unknown = () => '',
  ): Promise<number> {
    const startMs = this.#atMs;
    await settle();
    while (!condition()) {
      if (this.#atMs - startMs > withinMs)
        throw new Error(`${what}: not within ${withinMs} ms; seen: ${JSON.stringify(seen())}`);
      await this.advance(this.pollMs);
    }
    return this.#atMs - startMs;
  }
}

/** Waits a few event loop turns, so that pending callbacks have run. */
export async function settle(): Promise<void> {
  for (let round = 0; round < 6; round++) await nextTurn();
}
