import type { StepResult } from './event.js';
import { getAckedRound, startRound } from './heartbeat.js';
import { type LogIndex, NO_INDEX, NO_SERVER, type ServerId } from './ids.js';
import { reachedByQuorum } from './membership.js';
import type { ReadIndexRequest, ReadIndexResponse } from './message.js';
import { BUSY, ignored, OK } from './outcome.js';
import type { ForwardedRead, Leader, LeaderRead, RaftState } from './state.js';

/**
 * Linearizable reads (paper section 8, thesis 6.4). When a read is requested, the leader remembers
 * its commit index, and then sends a round of heartbeats to confirm that it is still the leader.
 * The read may be served once the remembered index is applied. The core numbers the rounds itself
 * (trap A45). Every read ends within an election timeout, whether or not it is granted.
 */

/** The maximum number of pending reads. Any further read gets `busy`, or is not granted. */
const MAX_PENDING_READS = 65536;

export function onRead(state: RaftState, context: number): StepResult {
  const { role } = state;
  const deadline = state.tick + state.options.electionTicks;
  if (role.name === 'leader') {
    if (role.reads.length >= MAX_PENDING_READS) return BUSY;
    role.reads.push({ context, from: state.id, deadline, round: 0, index: NO_INDEX });
  } else if (role.name === 'follower' && role.leader !== NO_SERVER) {
    if (role.reads.length >= MAX_PENDING_READS) return BUSY;
    role.reads.push({ context, forward: 0, deadline });
  } else {
    state.grants.push({ context, granted: false, index: NO_INDEX });
  }
  return OK;
}

export function onReadIndexRequest(state: RaftState, message: ReadIndexRequest): StepResult {
  const { role } = state;
  if (role.name !== 'leader' || role.reads.length >= MAX_PENDING_READS) {
    respondToRead(state, message.from, message.context, false, NO_INDEX);
    return ignored(role.name === 'leader' ? 'too many reads are pending' : 'it does not lead');
  }

  role.reads.push({
    context: message.context,
    from: message.from,
    deadline: state.tick + state.options.electionTicks,
    round: 0,
    index: NO_INDEX,
  });
  return OK;
}

export function onReadIndexResponse(state: RaftState, message: ReadIndexResponse): StepResult {
  const { role } = state;
  if (role.name !== 'follower' || role.leader !== message.from)
    return ignored('it was not asked for a read index');

  let resolved = 0;
  // One request may stand for several reads, and requests may be answered in any order.
  for (let i = 0; i < role.reads.length; i += 1) {
    const read = role.reads[i] as ForwardedRead;
    if (read.forward === message.context) {
      state.grants.push({
        context: read.context,
        granted: message.granted,
        index: message.granted ? message.index : NO_INDEX,
      });
      resolved += 1;
    } else {
      role.reads[i - resolved] = read;
    }
  }
  role.reads.length -= resolved;

  return resolved === 0 ? ignored('no read waits for this') : OK;
}

/**
 * Starts the new reads, once per drain. On a leader they all share one round of heartbeats, and on
 * a follower they all share one request to the leader.
 */
export function startReads(state: RaftState): void {
  const { role } = state;
  if (role.name === 'leader') startLeaderReads(state, role);
  else if (role.name === 'follower') {
    const { reads } = role;
    if (reads.length === 0 || (reads[reads.length - 1] as ForwardedRead).forward !== 0) return;

    state.forward += 1;
    for (let i = reads.length - 1; i >= 0 && (reads[i] as ForwardedRead).forward === 0; i -= 1)
      (reads[i] as ForwardedRead).forward = state.forward;
    state.outbox.push({
      type: 'readIndexRequest',
      from: state.id,
      to: role.leader,
      term: state.term,
      context: state.forward,
    });
  }
}

function startLeaderReads(state: RaftState, leader: Leader): void {
  const { reads } = leader;
  if (reads.length === 0 || (reads[reads.length - 1] as LeaderRead).round !== 0) return;
  // A leader does not know what is committed until it has committed an entry of its own term, so
  // the reads must wait until then (trap A44).
  if (state.commit < leader.first) return;

  startRound(state, leader);
  for (let i = reads.length - 1; i >= 0 && (reads[i] as LeaderRead).round === 0; i -= 1) {
    const read = reads[i] as LeaderRead;
    read.round = leader.round;
    read.index = state.commit;
  }
  settleLeaderReads(state, leader);
}

/** Grants reads whose round a quorum has acknowledged. */
export function settleLeaderReads(state: RaftState, leader: Leader): void {
  const { reads } = leader;
  if (reads.length === 0) return;

  const reached = reachedByQuorum(state.configuration, state, getAckedRound);
  let done = 0;
  while (
    done < reads.length &&
    (reads[done] as LeaderRead).round !== 0 &&
    (reads[done] as LeaderRead).round <= reached
  ) {
    finish(state, reads[done] as LeaderRead, true);
    done += 1;
  }
  if (done > 0) reads.splice(0, done);
}

/** Ends reads that have waited for an election timeout. */
export function expireReads(state: RaftState): void {
  const { role } = state;
  if (role.name === 'leader') {
    let done = 0;
    while (done < role.reads.length && (role.reads[done] as LeaderRead).deadline <= state.tick) {
      finish(state, role.reads[done] as LeaderRead, false);
      done += 1;
    }
    if (done > 0) role.reads.splice(0, done);
  } else if (role.name === 'follower') {
    let done = 0;
    while (done < role.reads.length && (role.reads[done] as ForwardedRead).deadline <= state.tick) {
      state.grants.push({
        context: (role.reads[done] as ForwardedRead).context,
        granted: false,
        index: NO_INDEX,
      });
      done += 1;
    }
    if (done > 0) role.reads.splice(0, done);
  }
}

/** Ends all reads when the role ends. */
export function endReads(state: RaftState): void {
  const { role } = state;
  if (role.name === 'leader') for (const read of role.reads.splice(0)) finish(state, read, false);
  else if (role.name === 'follower')
    for (const read of role.reads.splice(0))
      state.grants.push({ context: read.context, granted: false, index: NO_INDEX });
}

function finish(state: RaftState, read: LeaderRead, granted: boolean): void {
  const index = granted ? read.index : NO_INDEX;
  if (read.from === state.id) state.grants.push({ context: read.context, granted, index });
  else respondToRead(state, read.from, read.context, granted, index);
}

export function respondToRead(
  state: RaftState,
  to: ServerId,
  context: number,
  granted: boolean,
  index: LogIndex,
): void {
  state.outbox.push({
    type: 'readIndexResponse',
    from: state.id,
    to,
    term: state.term,
    context,
    granted,
    index,
  });
}
