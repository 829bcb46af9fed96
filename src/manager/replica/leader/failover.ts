import type { RaftEvent, StepResult } from '../../../../raft/event.ts';
import { NO_SERVER, type ServerId } from '../../../../raft/ids.ts';
import type { Raft } from '../../../../raft/raft.ts';
import type { Clock, Timer } from '../../../shared/clock.ts';

/**
 * The delay of the first campaign. It gives the other followers time to notice that the leader is
 * gone, or they would reject the pre-vote.
 */
const FIRST_TURN_MS = 3;
/** The time between the turns of two managers in the first round. It doubles with each round. */
const STAGGER_MS = 20;
const ROUNDS = 3;

/**
 * Starts an election without waiting for the timeout when the leader's port refuses connections.
 * The managers take turns, because the first may have an older log. These are only pre-votes, which
 * fail while a majority still follows the leader (docs/decisions/cluster.md#failover).
 */
export class Failover {
  readonly #clock: Clock;
  readonly #step: (event: RaftEvent) => StepResult;
  #timer: Timer | null = null;

  constructor(clock: Clock, step: (event: RaftEvent) => StepResult) {
    this.#clock = clock;
    this.#step = step;
  }

  /** Called when the port of any peer refuses a connection. Only the leader's port matters. */
  onRefused(raft: Raft, server: ServerId): void {
    if (this.#step({ type: 'down', server }).code !== 'ok') return;

    const { term, configuration } = raft.status();
    const candidates = configuration.voters.filter((id) => id !== server);
    const rank = candidates.indexOf(raft.id);
    if (rank < 0) return;

    // With two candidates, the turns come after 3 and 23 ms, 43 and 83 ms, and 123 and 203 ms.
    const takeTurn = (round: number, waitMs: number): void => {
      this.#timer = this.#clock.after(waitMs, () => {
        const isObsolete = raft.term !== term || raft.leader !== NO_SERVER;
        if (isObsolete) return;
        this.#step({ type: 'campaign' });
        // Wait for the rest of this round, and for the turns that precede this manager's turn in
        // the next round.
        const nextMs = (candidates.length + rank) * STAGGER_MS * 2 ** round;
        if (round + 1 < ROUNDS) takeTurn(round + 1, nextMs);
      });
    };

    this.stop();
    takeTurn(0, FIRST_TURN_MS + rank * STAGGER_MS);
  }

  stop(): void {
    this.#timer?.cancel();
  }
}
