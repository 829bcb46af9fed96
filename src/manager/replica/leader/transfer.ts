import type { RaftEvent, StepResult } from '../../../../raft/event.js';
import { NO_SERVER, type ServerId } from '../../../../raft/ids.js';
import type { Raft } from '../../../../raft/raft.js';
import { type Clock, sleep } from '../../../shared/clock.js';
import type { Logger } from '../../../shared/logger.js';
import type { ReplicaCounters } from '../replica-stats.js';

const POLL_MS = 2;

export interface TransferHost {
  readonly raft: Raft;
  readonly step: (event: RaftEvent) => StepResult;
  readonly alive: () => boolean;
}

/**
 * Transfers leadership to another manager, so that a planned stop interrupts the cluster for a
 * round trip or two instead of an election timeout (thesis, section 3.10).
 */
export class LeadershipTransfer {
  /** The target of the current transfer, or NO_SERVER if there is none. */
  successor: ServerId = NO_SERVER;
  readonly #clock: Clock;
  readonly #logger: Logger;
  readonly #counters: ReplicaCounters;
  readonly #timeoutMs: number;

  constructor(clock: Clock, logger: Logger, counters: ReplicaCounters, timeoutMs: number) {
    this.#clock = clock;
    this.#logger = logger;
    this.#counters = counters;
    this.#timeoutMs = timeoutMs;
  }

  /**
   * Transfers leadership to `to`, or to the best successor if `to` is NO_SERVER. Resolves within
   * `timeoutMs` with whether leadership has moved.
   */
  async run({ raft, step, alive }: TransferHost, to: ServerId = NO_SERVER): Promise<boolean> {
    const clock = this.#clock;
    const { term } = raft;
    const startedAt = clock.nowMs();
    if (step({ type: 'transferLeadership', to }).code !== 'ok') return false;

    this.successor = raft.transferringTo;
    this.#counters.transfers += 1;

    // The transfer is over when the core has given it up, or when the next leader is known.
    const isPending = (): boolean => {
      const stillLeads = raft.isLeader && raft.term === term;
      return stillLeads ? raft.transferringTo !== NO_SERVER : raft.leader === NO_SERVER;
    };
    while (alive() && isPending() && clock.nowMs() - startedAt < this.#timeoutMs)
      await sleep(clock, POLL_MS);
    this.successor = NO_SERVER;

    // A replica that has stopped or failed no longer leads, which counts as a move.
    if (!alive()) return true;
    const hasMoved = raft.term > term;
    if (hasMoved) this.#counters.transfersDone += 1;

    const fields = {
      leaderServerId: raft.leader,
      term: raft.term,
      ms: Math.round(clock.nowMs() - startedAt),
    };
    if (hasMoved) this.#logger.log('info', 'leadership was handed over', fields);
    else this.#logger.log('warn', 'leadership could not be handed over, and stays here', fields);
    return hasMoved;
  }
}
