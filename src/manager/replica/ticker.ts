import type { MonotonicTime } from '../../model/time.ts';
import type { Clock, Timer } from '../../shared/clock.ts';
import { RecentDurations } from './recent-durations.ts';

/**
 * The most ticks in one delivery. A delay of this many ticks is a *stall*, and counts as one tick,
 * so that a manager that was blocked does not start an election as soon as it continues
 * (docs/internals/raft-traps.md, A50).
 */
export const MAX_CATCH_UP_TICKS = 4;

/** One delivery of ticks. */
export interface Ticks {
  readonly count: number;
  readonly nowMs: MonotonicTime;
  /** How much longer than planned the time since the last delivery was. */
  readonly lateMs: number;
  /**
   * After a stall, this is the whole time since the last tick, because the stall may have begun
   * right after that tick. Otherwise it is 0.
   */
  readonly stalledMs: number;
}

export interface TickerHost {
  tick(ticks: Ticks): void;
  /** The number of ticks that may pass before the next delivery. Called after each delivery. */
  idleTicks(): number;
}

/**
 * Ticks by the monotonic clock, and sleeps through the ticks in which nothing is due.
 *
 * A manager must not mistake its own delay for the silence of others. So if something is due in a
 * tick, the tick is delivered only after the event loop has read the messages that arrived earlier.
 * For the same reason, a stall counts as a single tick, however long it lasted.
 */
export class Ticker {
  /** How late the deliveries were. */
  readonly delays: RecentDurations;
  readonly #clock: Clock;
  readonly #tickMs: number;
  readonly #host: TickerHost;
  /** When the last tick was due, and when it was delivered. */
  #lastTickAt: MonotonicTime;
  #deliveredAt: MonotonicTime;
  /** The number of ticks from the last one to the next delivery. */
  #plannedTicks = 1;
  /** Null only while the ticker is stopped. A timer that has fired stays here until the next. */
  #timer: Timer | null = null;

  constructor(clock: Clock, tickMs: number, host: TickerHost) {
    this.#clock = clock;
    this.#tickMs = tickMs;
    this.#host = host;
    this.delays = new RecentDurations(clock);
    this.#lastTickAt = clock.nowMs();
    this.#deliveredAt = this.#lastTickAt;
  }

  /** When the next delivery is due. */
  get dueAt(): MonotonicTime {
    return this.#lastTickAt + this.#plannedTicks * this.#tickMs;
  }

  start(): void {
    this.#lastTickAt = this.#clock.nowMs();
    this.#deliveredAt = this.#lastTickAt;
    this.#arm(1);
  }

  stop(): void {
    this.#timer?.cancel();
    this.#timer = null;
  }

  /** Ends a sleep: the next tick is delivered when it is due. */
  wake(): void {
    if (!this.#isSleeping) return;
    const nextTick = this.#countTicks(this.#clock.nowMs()) + 1;
    if (nextTick < this.#plannedTicks) this.#arm(nextTick);
  }

  /**
   * Delivers the ticks that have passed during a sleep, so that Raft's time is current when it
   * handles the next event. Nothing is due in those ticks, so they need not wait until the sockets
   * have been read.
   */
  catchUp(): void {
    if (!this.#isSleeping) return;
    const ticks = Math.min(this.#countTicks(this.#clock.nowMs()), this.#plannedTicks - 1);
    if (ticks > 0 && !this.#isStalled) this.#deliver(ticks);
  }

  #countTicks(until: MonotonicTime): number {
    return Math.floor((until - this.#lastTickAt) / this.#tickMs);
  }

  /** Whether the ticker is running, and plans to pass over at least one tick. */
  get #isSleeping(): boolean {
    return this.#timer !== null && this.#plannedTicks !== 1;
  }

  get #isStalled(): boolean {
    return this.#countTicks(this.#clock.nowMs()) - this.#plannedTicks >= MAX_CATCH_UP_TICKS;
  }

  #arm(ticks: number): void {
    this.#timer?.cancel();
    this.#plannedTicks = ticks;
    this.delays.start(this.dueAt);

    const timer = this.#clock.after(Math.ceil(this.dueAt - this.#clock.nowMs()), () => {
      // The timers of Node.js can fire up to a millisecond early.
      const passed = Math.max(ticks, this.#countTicks(this.#clock.nowMs()));
      // Node.js runs timers, then reads sockets, then runs this.
      this.#clock.soon(() => {
        // The ticker may have been stopped or armed again in the meantime.
        if (this.#timer === timer) this.#deliver(passed);
      });
    });
    this.#timer = timer;
  }

  #deliver(ticks: number): void {
    const nowMs = this.#clock.nowMs();
    const stalledMs = this.#isStalled ? nowMs - this.#lastTickAt : 0;
    const lateMs = nowMs - this.#deliveredAt - this.#plannedTicks * this.#tickMs;
    const count = stalledMs > 0 ? 1 : Math.min(ticks, MAX_CATCH_UP_TICKS);

    this.delays.end();
    this.#lastTickAt = stalledMs > 0 ? nowMs : this.#lastTickAt + ticks * this.#tickMs;
    this.#deliveredAt = nowMs;
    // End the sleep first, so that `wake` and `catchUp` do nothing while the host handles the tick.
    this.#plannedTicks = 1;

    this.#host.tick({ count, nowMs, lateMs, stalledMs });
    const isStopped = this.#timer === null;
    if (!isStopped) this.#arm(Math.max(1, this.#host.idleTicks()));
  }
}
