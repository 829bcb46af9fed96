import type { LogIndex } from '../../../raft/ids.ts';
import type { MonotonicTime } from '../../model/time.ts';
import { QuorateError } from '../../protocol/errors.ts';
import { NO_LEADER_RETRY_MS } from './errors.ts';

interface Reader {
  readonly deadline: MonotonicTime;
  readonly resolve: () => void;
  readonly reject: (error: QuorateError) => void;
}

/** One request for a read index, and the readers that share it. */
interface Round {
  /** Identifies the round in the core's response. */
  readonly context: number;
  readonly startedAt: MonotonicTime;
  readonly readers: readonly Reader[];
  /** Null until the leader has granted the read. */
  index: LogIndex | null;
}

/** Up to this many rounds run at once, so that new readers need not wait for the previous round. */
const MAX_ROUNDS = 4;

/**
 * Linearizable reads (ReadIndex; thesis, section 6.4). All readers that wait when a round begins
 * share it, and are served when its read index is applied here. If the response to a round is lost,
 * its readers join another round.
 */
export class Reads {
  served = 0;
  rounds = 0;
  readonly #timeoutMs: number;
  readonly #roundTimeoutMs: number;
  /** The readers that are in no round yet. */
  #waiting: Reader[] = [];
  readonly #openRounds: Round[] = [];
  #nextContext = 1;

  /**
   * A reader fails after `timeoutMs`. A round without a response is lost after `roundTimeoutMs`.
   */
  constructor(timeoutMs: number, roundTimeoutMs: number) {
    this.#timeoutMs = timeoutMs;
    this.#roundTimeoutMs = roundTimeoutMs;
  }

  get isBusy(): boolean {
    return this.#waiting.length > 0 || this.#openRounds.length > 0;
  }

  add(nowMs: MonotonicTime): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#waiting.push({ deadline: nowMs + this.#timeoutMs, resolve, reject });
    });
  }

  /** Starts a round for all waiting readers. `requestIndex` returns false if no leader is known. */
  begin(nowMs: MonotonicTime, requestIndex: (context: number) => boolean): void {
    if (this.#waiting.length === 0 || this.#openRounds.length >= MAX_ROUNDS) return;

    const round: Round = {
      context: this.#nextContext,
      startedAt: nowMs,
      readers: this.#waiting,
      index: null,
    };
    this.#nextContext += 1;
    this.#waiting = [];
    this.rounds += 1;

    if (requestIndex(round.context)) this.#openRounds.push(round);
    else for (const reader of round.readers) reader.reject(noLeader());
  }

  /** Handles the leader's response to a round, which either grants a read index or refuses. */
  onResponse(context: number, granted: boolean, index: LogIndex): void {
    const i = this.#openRounds.findIndex((round) => round.context === context);
    if (i < 0) return;
    const round = this.#openRounds[i] as Round;
    if (granted) {
      round.index = index;
      return;
    }
    this.#openRounds.splice(i, 1);
    for (const reader of round.readers) reader.reject(noLeader());
  }

  /** Serves every round whose index is applied. */
  applied(index: LogIndex): void {
    for (let i = 0; i < this.#openRounds.length;) {
      const round = this.#openRounds[i] as Round;
      if (round.index === null || round.index > index) {
        i += 1;
        continue;
      }
      this.#openRounds.splice(i, 1);
      this.served += round.readers.length;
      for (const reader of round.readers) reader.resolve();
    }
  }

  /** Rejects expired readers, and requeues the readers of lost rounds. */
  expire(nowMs: MonotonicTime): void {
    this.#requeueOverdueRounds(nowMs);
    this.#rejectExpiredReaders(nowMs);
  }

  #requeueOverdueRounds(nowMs: MonotonicTime): void {
    for (let i = 0; i < this.#openRounds.length;) {
      const round = this.#openRounds[i] as Round;
      const hasExpiredReader = (round.readers[0] as Reader).deadline <= nowMs;
      const isLost = round.index === null && nowMs - round.startedAt >= this.#roundTimeoutMs;
      if (!hasExpiredReader && !isLost) {
        i += 1;
        continue;
      }
      this.#openRounds.splice(i, 1);
      this.#waiting = [...round.readers, ...this.#waiting];
    }
  }

  #rejectExpiredReaders(nowMs: MonotonicTime): void {
    let kept = 0;
    for (const reader of this.#waiting) {
      if (reader.deadline <= nowMs) reader.reject(noLeader());
      else this.#waiting[kept++] = reader;
    }
    this.#waiting.length = kept;
  }

  rejectAll(error: QuorateError): void {
    for (const round of this.#openRounds) for (const reader of round.readers) reader.reject(error);
    for (const reader of this.#waiting) reader.reject(error);
    this.#openRounds.length = 0;
    this.#waiting = [];
  }
}

const noLeader = (): QuorateError =>
  new QuorateError(
    'noLeader',
    'no leader confirmed this read in time: send it again, or read the possibly outdated state of this manager with ?consistency=stale',
    NO_LEADER_RETRY_MS,
  );
