import { NO_SERVER, type ServerId } from '../../../../raft/ids.ts';
import { sleep } from '../../../shared/clock.ts';
import type { PartsContext } from '../context.ts';

const POLL_MS = 2;

/**
 * Transfers leadership to another manager, so that a planned stop interrupts the cluster for a
 * round trip or two instead of an election timeout (thesis, section 3.10).
 */
export class LeadershipTransfer {
  /** The target of the current transfer, or NO_SERVER if there is none. */
  successor: ServerId = NO_SERVER;
  readonly #context: PartsContext;
  readonly #timeoutMs: number;

  constructor(context: PartsContext, timeoutMs: number) {
    this.#context = context;
    this.#timeoutMs = timeoutMs;
  }

  /**
   * Transfers leadership to `to`, or to the best successor if `to` is NO_SERVER. Resolves within
   * `timeoutMs` with whether leadership has moved.
   */
  async run(to: ServerId): Promise<boolean> {
    const { core, step, isAlive, clock, logger, counters } = this.#context;
    const raft = core();
    const { term } = raft;
    const startedAt = clock.nowMs();
    if (step({ type: 'transferLeadership', to }).code !== 'ok') return false;

    this.successor = raft.transferringTo;
    counters.transfers += 1;

    // The transfer is over when the core has given it up, or when the next leader is known.
    const isPending = (): boolean => {
      const stillLeads = raft.isLeader && raft.term === term;
      return stillLeads ? raft.transferringTo !== NO_SERVER : raft.leader === NO_SERVER;
    };
    while (isAlive() && isPending() && clock.nowMs() - startedAt < this.#timeoutMs)
      await sleep(clock, POLL_MS);
    this.successor = NO_SERVER;

    // A replica that has stopped or failed no longer leads, which counts as a move.
    if (!isAlive()) return true;
    const hasMoved = raft.term > term;
    if (hasMoved) counters.transfersDone += 1;

    const fields = {
      leaderServerId: raft.leader,
      term: raft.term,
      ms: Math.round(clock.nowMs() - startedAt),
    };
    if (hasMoved) logger.log('info', 'leadership was handed over', fields);
    else logger.log('warn', 'leadership could not be handed over, and stays here', fields);
    return hasMoved;
  }
}
