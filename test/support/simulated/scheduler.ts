import { Heap } from '../../../src/cluster/state/util/heap.ts';
import type { Clock, Timer } from '../../../src/shared/clock.ts';
import { SimFailure } from './failure.ts';
import { hashText } from './random.ts';

const MAX_REQUESTS = 1_000_000;

interface Scheduled {
  timeMs: number;
  order: number;
  readonly owner: Process | null;
  readonly label: string;
  call: (() => void) | null;
}

/**
 * Virtual time: one queue ordered by (time, insertion). One event runs per turn of the real event
 * loop. Node drains all microtasks and nextTicks before setImmediate fires, so all work triggered
 * by an event completes before time advances. Simulated code must not wait for anything outside
 * this queue.
 */
export class Scheduler {
  nowMs = 0;
  events = 0;
  /**
   * Called after each event and all its microtasks. The checkers live here; a throw ends the run.
   */
  afterEvent: ((owner: Process | null) => void) | null = null;
  readonly #events = new Heap<Scheduled>(
    (a, b) => a.timeMs < b.timeMs || (a.timeMs === b.timeMs && a.order < b.order),
  );
  #order = 0;
  #hashA = 0x811c9dc5;
  #hashB = 0x1234567;
  #asked = 0;
  #broken: unknown = null;
  readonly processes: Process[] = [];

  at(delayMs: number, owner: Process | null, label: string, call: () => void): Timer {
    this.asked();
    if (!(delayMs >= 0))
      throw new RangeError(`a delay must be 0 or more, got ${delayMs} for ${label}`);

    const event: Scheduled = {
      // A delay that is lost in rounding would let its owner wait again and again at the same time.
      timeMs: this.nowMs + (delayMs > 0 ? Math.max(delayMs, 1e-6) : 0),
      order: this.#order++,
      owner,
      label,
      call,
    };
    this.#events.push(event);
    return {
      cancel() {
        event.call = null;
      },
    };
  }

  /**
   * Detects code that reads the clock or sets timers endlessly within one event. Such a loop would
   * starve a real process too.
   */
  asked(): void {
    if (++this.#asked < MAX_REQUESTS) return;
    this.breakWith(
      new SimFailure(
        'starvation',
        'one event read the clock or set timers a million times: a loop is starving the event loop',
      ),
    );
    throw this.#broken;
  }

  /**
   * For code that waits inside the simulation (nemesis, workload): belongs to no process, so it is
   * never paused or lost.
   */
  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => {
      this.at(ms, null, 'sleep', resolve);
    });
  }

  /** Runs until `done` or until nothing is left. */
  run(done: () => boolean): Promise<void> {
    return new Promise((resolve, reject) => {
      let last: Process | null = null;
      let ran = false;
      const turn = (): void => {
        try {
          if (this.#broken !== null) throw this.#broken;
          if (ran) this.afterEvent?.(last);
          if (done()) {
            resolve();
            return;
          }

          const event = this.#next();
          if (event === null) {
            resolve();
            return;
          }

          ran = true;
          this.#asked = 0;
          last = event.owner;
          (event.call as () => void)();
        } catch (error) {
          reject(error);
          return;
        }
        setImmediate(turn);
      };
      setImmediate(turn);
    });
  }

  /** Fails the run with an error that no caller could catch, such as an unhandled rejection. */
  breakWith(error: unknown): void {
    this.#broken ??= error ?? new Error('the run was aborted without an error value');
  }

  /** Adds `text` to the trace, which must be identical in every run of the same seed. */
  note(text: string): void {
    this.#hashA = hashText(text, this.#hashA);
    this.#hashB = Math.imul(this.#hashB ^ this.#hashA, 0x85ebca6b) >>> 0;
  }

  noteBytes(bytes: Uint8Array): void {
    let hash = this.#hashA;
    for (let at = 0; at < bytes.length; at++)
      hash = Math.imul(hash ^ (bytes[at] as number), 0x01000193);
    this.#hashA = hash >>> 0;
    this.#hashB = Math.imul(this.#hashB ^ this.#hashA, 0x85ebca6b) >>> 0;
  }

  get traceHash(): string {
    return `${this.#hashA.toString(16).padStart(8, '0')}${this.#hashB.toString(16).padStart(8, '0')}`;
  }

  newProcess(name: string, options: ProcessOptions = {}): Process {
    const process = new Process(this, name, options);
    this.processes.push(process);
    return process;
  }

  #next(): Scheduled | null {
    for (;;) {
      const event = this.#events.remove();
      if (event === undefined) return null;
      if (event.call === null) continue;

      const owner = event.owner;
      if (owner !== null) {
        if (!owner.alive) continue;
        if (owner.paused) {
          owner.held.push(event);
          continue;
        }
      }

      if (event.timeMs > this.nowMs) this.nowMs = event.timeMs;
      this.events++;
      this.note(event.label);
      this.#hashA = Math.imul(this.#hashA ^ (event.timeMs * 1000), 0x01000193) >>> 0;
      if (owner !== null) this.note(owner.name);
      return event;
    }
  }

  /** Events that a pause held back run now, in their old order. */
  release(events: Scheduled[]): void {
    for (const event of events) {
      if (event.call === null) continue;
      event.timeMs = this.nowMs;
      event.order = this.#order++;
      this.#events.push(event);
    }
  }
}

export interface ProcessOptions {
  /** The rate of its monotonic clock relative to true time. 1 is exact. */
  readonly clockRate?: number;
  /** The initial value of its monotonic clock, which differs for every process. */
  readonly clockStartMs?: number;
  readonly wallStartMs?: number;
}

/**
 * A simulated operating system process, which owns timers, deliveries and disk completions. Once it
 * is dead, its events never run. While it is paused, its events queue up in order and its clocks
 * keep running.
 */
export class Process {
  readonly name: string;
  readonly clock: Clock;
  alive = true;
  paused = false;
  readonly held: Scheduled[] = [];
  readonly #scheduler: Scheduler;
  readonly #bornMs: number;
  readonly #rate: number;
  readonly #clockStartMs: number;
  readonly #wallStartMs: number;
  #wallJumpMs = 0;
  #throttle: Timer | null = null;
  readonly #onEnd = new Set<() => void>();

  constructor(scheduler: Scheduler, name: string, options: ProcessOptions) {
    this.name = name;
    this.#scheduler = scheduler;
    this.#bornMs = scheduler.nowMs;
    this.#rate = options.clockRate ?? 1;
    this.#clockStartMs = options.clockStartMs ?? 0;
    this.#wallStartMs = options.wallStartMs ?? 1_700_000_000_000;

    this.clock = {
      nowMs: () => {
        scheduler.asked();
        return this.#clockStartMs + (scheduler.nowMs - this.#bornMs) * this.#rate;
      },
      wallMs: () => Math.floor(this.#wallStartMs + this.#wallJumpMs + scheduler.nowMs),
      after: (ms, call) => scheduler.at(Math.max(ms, 0) / this.#rate, this, 'timer', call),
      soon: (call) => {
        scheduler.at(0, this, 'soon', call);
      },
    };
  }

  /** Runs `call` in this process after `delayMs` of true time, unless it died meanwhile. */
  at(delayMs: number, label: string, call: () => void): Timer {
    return this.#scheduler.at(delayMs, this, label, call);
  }

  jumpWall(byMs: number): void {
    this.#wallJumpMs += byMs;
  }

  /** Lets it run and pause in turn, as a CPU quota does. A `pauseMs` of 0 ends that. */
  throttle(runMs: number, pauseMs: number): void {
    if (this.#throttle !== null) this.resume();
    this.#throttle?.cancel();
    this.#throttle = null;
    if (pauseMs === 0) return;

    this.#throttle = this.at(runMs, 'throttle', () => {
      this.pause();
      this.#throttle = this.#scheduler.at(pauseMs, null, 'unthrottle', () =>
        this.throttle(runMs, pauseMs),
      );
    });
  }

  pause(): void {
    this.paused = true;
  }

  resume(): void {
    if (!this.paused) return;
    this.paused = false;
    this.#scheduler.release(this.held.splice(0));
  }

  /**
   * Registers a callback for the death of the process, for example to break its sockets. Returns a
   * function that unregisters it.
   */
  onEnd(call: () => void): () => void {
    if (!this.alive) call();
    else this.#onEnd.add(call);
    return () => {
      this.#onEnd.delete(call);
    };
  }

  end(): void {
    if (!this.alive) return;
    this.alive = false;
    this.paused = false;
    this.held.length = 0;

    const calls = [...this.#onEnd];
    this.#onEnd.clear();
    const at = this.#scheduler.processes.indexOf(this);
    if (at >= 0) this.#scheduler.processes.splice(at, 1);
    for (const call of calls) call();
  }
}
