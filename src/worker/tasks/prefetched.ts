/*
 * The leader may assign a few more quick tasks than a worker has slots, so that no slot idles
 * between two tasks. Those extra attempts are *prefetched* (scheduler/prefetch.ts). Such an attempt
 * is in one of three phases, and is handed back from the first two if it has not started within
 * MAX_PREFETCH_WAIT_MS:
 *
 *   queued      it waits for a slot, behind the prefetched attempts that arrived before it
 *   admitted    it has a slot, and may still wait for a thread or process
 *   started     from here on it is an attempt like any other, and its timeout runs
 *
 * When one attempt has waited too long, all unstarted attempts are handed back, because a later
 * attempt would otherwise overtake it.
 *
 * The worker's connections run in a thread of their own. If a handler blocks the main thread, the
 * connection thread hands the attempts back. So a thread must *claim* an attempt before it starts
 * the attempt or hands it back, and only the first claim succeeds.
 *
 * An attempt that was not prefetched never waits here. The leader assigns such an attempt only if
 * the node has a slot for it in addition to all its prefetched attempts.
 */
import { MAX_PREFETCH_WAIT_MS, type RunTime } from '../../model/tasks/prefetch.ts';
import type { MonotonicTime } from '../../model/time.ts';
import type { Clock, Timer } from '../../shared/clock.ts';
import type { ConnectionPort, ReportedItem } from '../connection/port.ts';
import type { Attempt } from './attempt.ts';
import type { Outbox, OutcomeItem } from './reports.ts';

/** After an attempt has waited too long, the worker asks for no prefetched tasks for this long. */
const COOLDOWN_MS = 1000;
/** The share of a handler's slowest recent run that is still remembered after each success. */
const DECAY = 0.8;
/** Caps the recorded run time, so that a handler counts as quick again after 14 quick successes. */
const MAX_RUN_MS = 1000;
/** A larger result is left out of `#unsentSuccesses`. */
const MAX_KEPT_BYTES = 16 << 10;

export interface PrefetchedOptions {
  readonly clock: Clock;
  readonly outbox: Outbox;
  readonly getConnection: () => Pick<ConnectionPort, 'claimPrefetched'>;
  /** The worker's slots minus the slots of all its attempts, including one per queued attempt. */
  readonly countFreeSlots: () => number;
  readonly admit: (attempt: Attempt) => void;
  /** Ends an attempt that has not started. It must call `delete`. */
  readonly handBack: (attempt: Attempt) => void;
}

export class PrefetchedAttempts {
  readonly #options: PrefetchedOptions;
  /** The queued and admitted attempts with the times at which they expire, oldest first. */
  readonly #unstarted = new Map<Attempt, MonotonicTime>();
  readonly #queued = new Set<Attempt>();
  #timer: Timer | null = null;
  #isAdmissionDue = false;
  /**
   * The successes since the last report, each with its last progress. `claim` passes them to the
   * thread that holds the connections, which reports them if the next handler blocks this thread.
   */
  #unsentSuccesses: ReportedItem[] = [];
  /**
   * The epoch of the last attempt that has put its queue or group on hold, or has waited too long.
   * New prefetched attempts are refused until the cluster has acknowledged that attempt's outcome.
   */
  #holdingEpoch = 0;
  #cooldownUntil: MonotonicTime = Number.NEGATIVE_INFINITY;
  /** By handler: the slowest of its recent successes, in milliseconds. */
  readonly #runMs = new Map<string, number>();
  /** The handlers that have succeeded since the last report. */
  readonly #handlersToReport = new Set<string>();

  constructor(options: PrefetchedOptions) {
    this.#options = options;
  }

  /** How many attempts wait for a slot. */
  get queued(): number {
    return this.#queued.size;
  }

  add(attempt: Attempt): void {
    const { clock, outbox, handBack } = this.#options;
    // The leader chose this task before it knew of the hold, or of the tasks that were handed back.
    if (outbox.hasOutcome(this.#holdingEpoch)) {
      handBack(attempt);
      return;
    }

    this.#unstarted.set(attempt, clock.nowMs() + MAX_PREFETCH_WAIT_MS);
    this.#queued.add(attempt);
    this.#timer ??= clock.after(MAX_PREFETCH_WAIT_MS, () => this.#expire());
    this.#admitSoon();
  }

  /** Called for every attempt that ends. */
  delete(attempt: Attempt): void {
    if (this.#unstarted.size === 0) return;
    this.#unstarted.delete(attempt);
    this.#queued.delete(attempt);
    if (this.#unstarted.size === 0) this.#stopTimer();
    else this.#admitSoon();
  }

  /**
   * Admits attempts in the next iteration of the event loop. Without that pause, handlers that
   * never wait would run one after the other, and the worker would neither report nor hear of a
   * cancel.
   */
  #admitSoon(): void {
    if (this.#isAdmissionDue || this.#queued.size === 0) return;
    this.#isAdmissionDue = true;
    this.#options.clock.soon(() => {
      this.#isAdmissionDue = false;
      for (const attempt of this.#queued) {
        // A queued attempt counts as using a slot, although it has none yet.
        const idleSlots = this.#options.countFreeSlots() + this.#queued.size;
        if (idleSlots < 1) return;
        this.#queued.delete(attempt);
        this.#options.admit(attempt);
      }
    });
  }

  /**
   * Called just before an admitted attempt starts. Returns false, and hands the attempt back, if it
   * has expired or the connection thread has already returned it to the leader.
   */
  claim(attempt: Attempt): boolean {
    // Check the deadline here too, because the timer is late if a handler has blocked the loop.
    const isInTime = this.#options.clock.nowMs() <= (this.#unstarted.get(attempt) as MonotonicTime);
    if (!isInTime || !this.#claimFromConnection(attempt)) {
      this.#onWaitedTooLong(attempt);
      return false;
    }

    this.#unstarted.delete(attempt);
    if (this.#unstarted.size === 0) this.#stopTimer();
    return true;
  }

  #claimFromConnection({ assignment }: Attempt): boolean {
    const connection = this.#options.getConnection();
    if (connection.claimPrefetched === undefined) return true;
    return connection.claimPrefetched(assignment.epoch, this.#unsentSuccesses.splice(0));
  }

  /** Does nothing if the attempt has started. */
  handBack(attempt: Attempt): void {
    if (this.#unstarted.has(attempt)) this.#options.handBack(attempt);
  }

  handBackAll(): void {
    for (const attempt of this.#unstarted.keys()) this.#claimAndHandBack(attempt);
  }

  /** Called after the outcome of an attempt that has run was put into the outbox. */
  onOutcome({ assignment, history, startedAt }: Attempt, item: OutcomeItem, bytes: number): void {
    // The handler has asked its whole queue or group to wait, which may include prefetched tasks.
    if (item.postpone?.queue || item.postpone?.group) {
      this.#holdingEpoch = item.epoch;
      this.handBackAll();
    }
    if (item.state !== 'succeeded' || assignment.run.type !== 'handler') return;

    this.#recordRunTime(assignment.run.name, startedAt);

    // If the attempt has a history or volumes, only the main thread may report its success. A
    // report from the connection thread could overtake the reports of what the attempt has written.
    const mayHaveWritten = history !== null || assignment.volumes !== undefined;
    if (mayHaveWritten || bytes > MAX_KEPT_BYTES) return;
    const lastProgress = this.#options.outbox.findProgress(item.epoch);
    if (lastProgress !== null) this.#unsentSuccesses.push(lastProgress);
    this.#unsentSuccesses.push(item);
  }

  #recordRunTime(handler: string, startedAt: number): void {
    const ranMs = Math.min(MAX_RUN_MS, this.#options.clock.nowMs() - startedAt);
    this.#runMs.set(handler, Math.max(ranMs, DECAY * (this.#runMs.get(handler) ?? 0)));
    this.#handlersToReport.add(handler);
  }

  /**
   * Returns the run times for the report that is being sent, or null if there are none. The leader
   * prefetches only for quick handlers, so during a cooldown every handler is reported as slow.
   */
  takeRunTimes(): RunTime[] | null {
    // The outbox is sending these successes itself now.
    this.#unsentSuccesses = [];
    if (this.#handlersToReport.size === 0) return null;

    const isCoolingDown = this.#options.clock.nowMs() < this.#cooldownUntil;
    const runTimes = Array.from(this.#handlersToReport, (handler) => ({
      handler,
      ms: isCoolingDown ? MAX_RUN_MS : Math.ceil(this.#runMs.get(handler) as number),
    }));
    this.#handlersToReport.clear();
    return runTimes;
  }

  /** The claim keeps the connection thread from handing the attempt back a second time. */
  #claimAndHandBack(attempt: Attempt): void {
    this.#options.getConnection().claimPrefetched?.(attempt.assignment.epoch, []);
    this.#options.handBack(attempt);
  }

  #expire(): void {
    const { clock } = this.#options;
    const nowMs = clock.nowMs();
    this.#timer = null;
    const [oldest] = this.#unstarted;
    if (oldest === undefined) return;
    const [attempt, expiresAt] = oldest;
    if (expiresAt <= nowMs) this.#onWaitedTooLong(attempt);
    else this.#timer = clock.after(Math.ceil(expiresAt - nowMs), () => this.#expire());
  }

  /** Hands back an attempt that has waited too long, and all attempts that could overtake it. */
  #onWaitedTooLong({ assignment }: Attempt): void {
    this.#cooldownUntil = this.#options.clock.nowMs() + COOLDOWN_MS;
    this.#holdingEpoch = assignment.epoch;
    this.handBackAll();
  }

  #stopTimer(): void {
    this.#timer?.cancel();
    this.#timer = null;
  }
}
