import { MessageChannel } from 'node:worker_threads';
import type { Clock, Timer } from '../shared/clock.ts';

interface VirtualTimer {
  readonly at: number;
  readonly call: () => void;
  /** `advance` does not stop the clock at a lazy timer, so such a timer can fire late. */
  readonly lazy: boolean;
}

/**
 * A clock that stands still until it is moved. It uses only a message port and AbortSignal.timeout
 * to wait, because test runners replace all other timers.
 */
export class VirtualClock implements Clock {
  readonly #startDate: number;
  readonly #timers = new Set<VirtualTimer>();
  readonly #channel = new MessageChannel();
  #elapsedMs = 0;
  /** The calls of `soon` that have yet to run. */
  readonly #queue: (() => void)[] = [];
  readonly #idleWaiters: (() => void)[] = [];
  /** Whether a call of `#iterate` is already planned. */
  #posted = false;
  /** How many waits are keeping the process alive. */
  #holds = 0;
  #closed = false;

  constructor(startDate: number) {
    this.#startDate = startDate;
    this.#channel.port1.on('message', () => this.#iterate()).unref();
  }

  nowMs(): number {
    return this.#elapsedMs;
  }

  wallMs(): number {
    return this.#startDate + this.#elapsedMs;
  }

  after(ms: number, call: () => void, lazy = false): Timer {
    const timer = { at: this.#elapsedMs + Math.ceil(ms), call, lazy };
    this.#timers.add(timer);
    if (ms <= 0) this.soon(() => this.move(0));
    return { cancel: () => this.#timers.delete(timer) };
  }

  soon(call: () => void): void {
    this.#queue.push(call);
    this.#post();
  }

  /** This clock, but timers of at least `minMs` are lazy. For polls and keep-alives. */
  withLazyTimers(minMs: number): Clock {
    return {
      nowMs: () => this.nowMs(),
      wallMs: () => this.wallMs(),
      after: (ms, call) => this.after(ms, call, ms >= minMs),
      soon: (call) => this.soon(call),
      exact: this,
    };
  }

  /** Milliseconds until the next timer that is not lazy, or Infinity. */
  get untilDueMs(): number {
    let next = Number.POSITIVE_INFINITY;
    for (const { at, lazy } of this.#timers) {
      if (!lazy) next = Math.min(next, at);
    }
    return next - this.#elapsedMs;
  }

  /** Moves the time, and fires the timers that are due then. */
  move(ms: number): void {
    this.#elapsedMs += ms;
    for (const timer of [...this.#timers]) {
      // With the negation, a timer for NaN never fires.
      if (!(timer.at <= this.#elapsedMs)) continue;
      // The call of an earlier timer may have cancelled this timer.
      const wasPending = this.#timers.delete(timer);
      if (wasPending) timer.call();
    }
  }

  /** Resolves when no promise callback and no call of `soon` is left. */
  idle(): Promise<void> {
    return new Promise((resolve) => {
      this.#idleWaiters.push(resolve);
      this.#post();
    });
  }

  /** Waits for `promise`, but at most `ms` of real time. */
  async waitReally(promise: Promise<unknown>, ms: number): Promise<void> {
    const timeout = AbortSignal.timeout(Math.ceil(ms));
    this.#hold(1);
    await Promise.race([
      promise,
      new Promise((resolve) => timeout.addEventListener('abort', resolve)),
    ]);
    this.#hold(-1);
  }

  close(): void {
    this.#closed = true;
    this.#channel.port1.close();
  }

  /** Plans a call of `#iterate`. A message arrives only after all promise callbacks have run. */
  #post(): void {
    if (this.#posted) return;
    this.#posted = true;
    this.#hold(1);
    if (this.#closed) void Promise.resolve().then(() => this.#iterate());
    else this.#channel.port2.postMessage(null);
  }

  /** Runs the calls of `soon`. Only if there are none does it resolve the promises of `idle`. */
  #iterate(): void {
    this.#posted = false;
    this.#hold(-1);

    const isIdle = this.#queue.length === 0;
    const due = isIdle ? this.#idleWaiters : this.#queue;
    for (const call of due.splice(0)) call();
    if (this.#idleWaiters.length > 0) this.#post();
  }

  /** Keeps the process running only while there is something to wait for. */
  #hold(change: 1 | -1): void {
    this.#holds += change;
    if (this.#holds > 0) this.#channel.port1.ref();
    else this.#channel.port1.unref();
  }
}
