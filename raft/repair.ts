import type { RepairMark } from './entry.js';
import type { StepResult } from './event.js';
import { type LogIndex, plus, type ServerId, type Term } from './ids.js';
import { sendWhenDurable, writeHardState } from './write-queue.js';
import type { RepairRequest, RepairResponse } from './message.js';
import { ignored, OK } from './outcome.js';
import { CONTEXT_SPACING, MAX_TERM_OR_INDEX, type RaftState } from './state.js';

/**
 * Whether a server has all entries again that it may have acknowledged before its disk lost them
 * (protocol-aware recovery: Alagappan et al., FAST'18; docs/decisions/disks.md). Until
 * then it neither campaigns nor votes, but accepts appends and snapshots as usual. It knows its
 * newest term and vote, and the last index and term that it may have acknowledged.
 *
 * It has all of them when that index is committed here, or when its log ends in a later term. In
 * the second case its log is that of a leader that was elected without this server's vote, and such
 * a leader has every entry that was committed with this server's acknowledgement.
 */
export const isRepaired = (repair: RepairMark, commit: LogIndex, lastTerm: Term): boolean =>
  commit >= repair.index || lastTerm > repair.term;

/**
 * Called after every change of the log or the commit index. The end of the repair is
 * written together with the entries, so no later vote can be durable before them.
 */
export function endRepair(state: RaftState): void {
  if (state.repair === null || !isRepaired(state.repair, state.commit, state.log.lastTerm)) return;
  state.repair = null;
  writeHardState(state.writes);
}

/**
 * Starts a repair because the leader knows of acknowledged entries that are missing. It is unknown
 * how many until the leader gives a bound. An existing mark is widened, because it may have been
 * rolled back with the disk.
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
      context: state.forward,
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
 * an earlier term, and every entry that this server acknowledged in this one. A response to an
 * earlier run proves nothing, because that run may have acknowledged more afterwards.
 */
export function onRepairResponse(
  state: RaftState,
  { context, lastIndex }: RepairResponse,
): StepResult {
  if (context > state.forward || state.forward - context >= CONTEXT_SPACING)
    return ignored('it was requested before a restart');
  if (state.repair === null || state.repair.index <= lastIndex)
    return ignored('it does not shorten a repair');
  state.repair = { index: lastIndex, term: state.repair.term };
  writeHardState(state.writes);
  endRepair(state);
  return OK;
}

/** The last index that may be missing, for people; 0 if there is no repair. */
export const repairUntil = (state: RaftState): LogIndex =>
  state.repair === null
    ? (0 as LogIndex)
    : state.repair.index < MAX_TERM_OR_INDEX
      ? state.repair.index
      : plus(state.commit, 1);
