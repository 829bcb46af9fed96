import type { SimRandom } from '../../support/simulated/random.ts';
import type { Process, Scheduler } from '../../support/simulated/scheduler.ts';

/** Network fault rates. Probabilities are per message. */
export interface NetworkFaults {
  /** A message between managers is silently lost. A call hangs until it times out. */
  drop: number;
  /** Between managers only. */
  duplicate: number;
  /** Between managers only. TCP never reorders, but Raft must tolerate it. */
  reorder: number;
  /** The connection breaks during a call, losing the request or the response. */
  reset: number;
  /** Chance of a delay of up to `delayMs` more. */
  delay: number;
  delayMs: number;
  /** A chunk of a streamed snapshot arrives with a flipped bit. */
  damage: number;
}

export const NO_FAULTS: NetworkFaults = {
  drop: 0,
  duplicate: 0,
  reorder: 0,
  reset: 0,
  delay: 0,
  delayMs: 0,
  damage: 0,
};

/** One direction of a TCP connection. A message never overtakes an earlier message. */
export class OrderedStream {
  /** The time at which the newest message arrives. */
  #lastArrivalMs = 0;
  readonly #scheduler: Scheduler;
  readonly #inFlight: (() => void)[] = [];

  constructor(scheduler: Scheduler) {
    this.#scheduler = scheduler;
  }

  /** Calls `arrived` in `receiver` after `latencyMs`, or later if earlier messages are slower. */
  send(receiver: Process, latencyMs: number, label: string, arrived: () => void): void {
    const { nowMs } = this.#scheduler;
    this.#lastArrivalMs = Math.max(this.#lastArrivalMs, nowMs + latencyMs);
    // Messages that queue behind a slow message have the same time of arrival, but rounding can give
    // their events slightly different times. So each event delivers the oldest message.
    this.#inFlight.push(arrived);
    receiver.at(this.#lastArrivalMs - nowMs, label, () => this.#inFlight.shift()?.());
  }
}

/**
 * Connectivity, latency and faults between endpoints. Endpoints are machines, such as m1, w1 and
 * c1.
 */
export class Network {
  readonly scheduler: Scheduler;
  readonly random: SimRandom;
  faults: NetworkFaults = NO_FAULTS;
  /** Whether the peers of a manager that ends find its port closed. */
  reportsDeaths = false;
  /** Whether a worker's attempt to connect is repeated during a cut, as TCP repeats its SYN. */
  repeatsConnects = false;
  /**
   * Up to this time messages between managers may still be held up by faults from before the heal.
   */
  lateUntilMs = 0;
  readonly stats = {
    messages: 0,
    dropped: 0,
    duplicated: 0,
    reordered: 0,
    cut: 0,
    calls: 0,
    lines: 0,
    resets: 0,
    damaged: 0,
  };
  readonly #cut = new Set<string>();
  readonly #slow = new Map<string, number>();
  readonly #lastArrival = new Map<string, number>();

  constructor(scheduler: Scheduler, random: SimRandom) {
    this.scheduler = scheduler;
    this.random = random;
  }

  isCut(from: string, to: string): boolean {
    return this.#cut.size > 0 && this.#cut.has(`${from}>${to}`);
  }

  cut(from: string, to: string): void {
    this.#cut.add(`${from}>${to}`);
  }

  cutBoth(a: string, b: string): void {
    this.cut(a, b);
    this.cut(b, a);
  }

  slow(from: string, to: string, extraMs: number): void {
    this.#slow.set(`${from}>${to}`, extraMs);
  }

  get cuts(): number {
    return this.#cut.size;
  }

  /**
   * Removes all faults, partitions and slow links. Messages in flight keep their delay and still
   * hold up those queued after them.
   */
  heal(): void {
    this.#cut.clear();
    this.#slow.clear();
    this.faults = NO_FAULTS;
    this.lateUntilMs = Math.max(this.scheduler.nowMs, ...this.#lastArrival.values());
  }

  healLink(from: string, to: string): void {
    this.#cut.delete(`${from}>${to}`);
    this.#slow.delete(`${from}>${to}`);
  }

  /** The one-way latency. */
  latencyMs(from: string, to: string): number {
    let ms = from === to ? 0.05 : 0.2 + this.random.exponential(0.4);
    if (this.random.chance(this.faults.delay)) ms += this.random.real(0, this.faults.delayMs);
    return this.#slow.size === 0 ? ms : ms + (this.#slow.get(`${from}>${to}`) ?? 0);
  }

  /**
   * The delay of a message sent now, preserving the order on its link. `lane` separates independent
   * connections. Rounding can still swap two messages, which Raft must tolerate. A protocol that
   * relies on the order needs an OrderedStream.
   */
  orderedDelayMs(from: string, to: string, lane = ''): number {
    const key = `${from}>${to}${lane}`;
    const now = this.scheduler.nowMs;
    const arrival = Math.max(now + this.latencyMs(from, to), this.#lastArrival.get(key) ?? 0);
    this.#lastArrival.set(key, arrival);
    return arrival - now;
  }
}
