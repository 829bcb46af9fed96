/*
 * The repair of a log. Suppose that servers A and B have committed entry 9, which C lacks, and then
 * B's disk loses the entry. If B now voted for C, the committed entry would be overwritten. To
 * prevent that, B keeps a *repair mark*: the last index and term that it may have acknowledged.
 *
 * A repair has three stages:
 *
 * 1. Marked. The server sets the mark when it finds damage at a start (storage/repair.ts). It also
 *    sets the mark when a heartbeat names an acknowledged entry that the log lacks. In that case
 *    the mark's index is unbounded, and the message `tailLost` makes the leader forget this
 *    server's acknowledgements.
 * 2. Bounded. At each heartbeat, the server asks for the leader's last index, and lowers the mark
 *    to that index.
 * 3. Repaired. The server's commit index has reached the mark, or its log ends in a later term than
 *    the mark's.
 *
 * A later term is enough because such a log matches the log of a later leader. That leader got no
 * vote from this server while the server lacked entries, so the leader has every committed entry.
 *
 * - A marked server does not campaign, and grants neither votes nor pre-votes. It acknowledges
 *   appends, snapshots and heartbeats as usual, so it still counts for commits and reads.
 * - A repair ends once the server has caught up with a leader. No new write or new term is needed.
 * - If two of three servers are marked, they will be repaired if the third server is still the
 *   leader. Otherwise no leader can be elected.
 *
 * Why a repair is safe: Let S be a damaged server whose log ended at index L in term t. That pair
 * is its mark.
 *
 * - *Any entry committed with S's acknowledgement was committed in a term V <= t.* A leader counts
 *   replicas only for entries of its own term (paper, 5.4.2), so S held an entry of term V.
 *   Committed entries are never truncated, and terms never decrease along a log.
 * - *Every leader of a term U > t holds all those entries.* Its voters and the committing quorum
 *   share a server. If that is not S, the usual argument applies. If it is S, then S voted either
 *   before the damage, with its whole log, or after the mark was cleared, when it held the entries
 *   again.
 * - *If S has an entry of term U > t*, its log matches that leader's up to there. So it holds every
 *   entry that was committed with its acknowledgement.
 * - *If S's commit index is at least L*, the same is true, because S acknowledged nothing above L.
 * - *The leader's last index is a valid L* if it was read after S restarted, which a nonce in the
 *   request ensures. That log holds everything committed in earlier terms, and everything S
 *   acknowledged in this one.
 * - A leader may still count an old acknowledgement from S. The rest of that quorum holds the
 *   entry, and S helps elect no server that lacks it.
 * - A slot may describe a batch that was still pending. Its term and vote are at least as new as
 *   the acknowledged ones. If it truncated the log, the leader lacked those entries, so they were
 *   not committed.
 *
 * Source: Alagappan et al., "Protocol-Aware Recovery for Consensus-Based Storage" (FAST'18).
 * Reasons: docs/decisions/cluster.md#disk-damage.
 */

import type { RepairMark } from './entry.ts';
import type { StepResult } from './event.ts';
import { type LogIndex, NO_INDEX, plus, type ServerId, type Term } from './ids.ts';
import type { RepairRequest, RepairResponse } from './message.ts';
import { ignored, OK } from './outcome.ts';
import { CONTEXT_SPACING, MAX_TERM_OR_INDEX, type RaftState } from './state.ts';
import { sendWhenDurable, writeHardState } from './write-queue.ts';

/** Whether the server again has every committed entry that it may have acknowledged. */
export const isRepaired = (repair: RepairMark, commit: LogIndex, lastTerm: Term): boolean =>
  commit >= repair.index || lastTerm > repair.term;

/**
 * Ends the repair if it is complete. Called after every change of the log or the commit index. The
 * end of the repair is written together with the entries, so no later vote can become durable
 * before those entries.
 */
export function endRepairIfComplete(state: RaftState): void {
  if (state.repair === null || !isRepaired(state.repair, state.commit, state.log.lastTerm)) return;
  state.repair = null;
  writeHardState(state.writes);
}

/**
 * Starts a repair because the leader knows of acknowledged entries that this server lacks. The
 * server does not know how many entries are missing until the leader gives it a bound. If there is
 * a mark already, it is widened, because the mark may have been rolled back together with the disk.
 */
export function beginRepair(state: RaftState): void {
  if (state.repair?.index === MAX_TERM_OR_INDEX && state.repair.term === state.term) return;
  state.repair = { index: MAX_TERM_OR_INDEX as LogIndex, term: state.term };
  writeHardState(state.writes);
}

/** Makes the leader discard earlier acknowledgements. Sent once the repair mark is durable. */
export function sendTailLost(state: RaftState, leader: ServerId, lastIndex: LogIndex): void {
  sendWhenDurable(state, {
    type: 'tailLost',
    from: state.id,
    to: leader,
    term: state.term,
    lastIndex,
  });
}

/**
 * Asks the leader where its log ends, to lower the repair mark. Called on each heartbeat, because
 * in an idle cluster the commit index would never reach a mark beyond the last entry.
 */
export function requestRepairBound(state: RaftState, leader: ServerId): void {
  if (state.repair !== null)
    state.outbox.push({
      type: 'repairRequest',
      from: state.id,
      to: leader,
      term: state.term,
      context: state.lastRequestId,
    });
}

export function onRepairRequest(state: RaftState, { from, context }: RepairRequest): StepResult {
  if (state.role.name !== 'leader')
    return ignored('only a leader knows what may have been acknowledged');
  // The bound is the end of the log, not the commit index: the leader may still count an old
  // acknowledgement of an uncommitted entry.
  state.outbox.push({
    type: 'repairResponse',
    from: state.id,
    to: from,
    term: state.term,
    context,
    lastIndex: state.log.last,
  });
  return OK;
}

/**
 * Lowers the mark to the end of the leader's log. That log holds every entry that was committed in
 * an earlier term, and every entry that this server acknowledged in the current term. A response to
 * a request from an earlier run of this server proves nothing, because that run may have
 * acknowledged more entries afterwards.
 */
export function onRepairResponse(
  state: RaftState,
  { context, lastIndex }: RepairResponse,
): StepResult {
  // `context` was copied from `state.lastRequestId`, which begins at a random multiple of
  // CONTEXT_SPACING in each run.
  const isFromThisRun =
    context <= state.lastRequestId && state.lastRequestId - context < CONTEXT_SPACING;
  if (!isFromThisRun) return ignored('it was requested before a restart');
  if (state.repair === null || state.repair.index <= lastIndex)
    return ignored('it does not shorten a repair');

  state.repair = { index: lastIndex, term: state.repair.term };
  writeHardState(state.writes);
  endRepairIfComplete(state);
  return OK;
}

/** Returns the last index that may be missing, for display, or 0 if there is no repair. */
export function repairUntil({ repair, commit }: RaftState): LogIndex {
  if (repair === null) return NO_INDEX;
  const isBounded = repair.index < MAX_TERM_OR_INDEX;
  return isBounded ? repair.index : plus(commit, 1);
}
