/*
 * Linearizable reads (paper section 8, thesis 6.4). When a read is requested, the leader remembers
 * its commit index, and then sends a round of heartbeats to confirm that it is still the leader.
 * The read may be served once the remembered index is applied. The core numbers the rounds itself
 * (trap A45). Every read ends within an election timeout, whether or not it is granted.
 *
 * A follower forwards its reads to the leader in numbered requests. `context` is the id that the
 * asker gave to a read. New reads start at the next *drain*, when the core's caller collects the
 * effects.
 *
 * A *trap* is a known mistake in implementing Raft, numbered in docs/internals/raft-traps.md.
 */

import type { StepResult } from './event.ts';
import { getAckedRound, startRound } from './heartbeat.ts';
import { type LogIndex, NO_INDEX, NO_SERVER, type ServerId } from './ids.ts';
import { reachedByQuorum } from './membership.ts';
import type { ReadIndexRequest, ReadIndexResponse } from './message.ts';
import { BUSY, ignored, OK } from './outcome.ts';
import type { Follower, ForwardedRead, Leader, LeaderRead, RaftState } from './state.ts';

/** The maximum number of pending reads. Any further read gets `busy`, or is not granted. */
const MAX_PENDING_READS = 65536;
/**
 * The `round` or `requestId` of a read until the next drain starts it. Such reads are listed last.
 */
const NOT_STARTED = 0;

export function onRead(state: RaftState, context: number): StepResult {
  const { role } = state;
  const deadline = state.tick + state.options.electionTicks;
  if (role.name === 'leader') {
    if (role.reads.length >= MAX_PENDING_READS) return BUSY;
    role.reads.push({ context, from: state.id, deadline, round: NOT_STARTED, index: NO_INDEX });
  } else if (role.name === 'follower' && role.leader !== NO_SERVER) {
    if (role.reads.length >= MAX_PENDING_READS) return BUSY;
    role.reads.push({ context, requestId: NOT_STARTED, deadline });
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
    round: NOT_STARTED,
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
    if (read.requestId === message.context) {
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
  else if (role.name === 'follower') forwardReads(state, role);
}

function forwardReads(state: RaftState, { reads, leader }: Follower): void {
  if (reads.length === 0 || (reads[reads.length - 1] as ForwardedRead).requestId !== NOT_STARTED)
    return;

  state.lastRequestId += 1;
  for (let i = reads.length - 1; i >= 0; i -= 1) {
    const read = reads[i] as ForwardedRead;
    if (read.requestId !== NOT_STARTED) break;
    read.requestId = state.lastRequestId;
  }

  state.outbox.push({
    type: 'readIndexRequest',
    from: state.id,
    to: leader,
    term: state.term,
    context: state.lastRequestId,
  });
}

function startLeaderReads(state: RaftState, leader: Leader): void {
  const { reads } = leader;
  if (reads.length === 0 || (reads[reads.length - 1] as LeaderRead).round !== NOT_STARTED) return;
  // A leader does not know what is committed until it has committed an entry of its own term, so
  // the reads must wait until then (trap A44).
  if (state.commit < leader.noopIndex) return;

  startRound(state, leader);
  for (let i = reads.length - 1; i >= 0; i -= 1) {
    const read = reads[i] as LeaderRead;
    if (read.round !== NOT_STARTED) break;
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
  for (const read of reads) {
    const isConfirmed = read.round !== NOT_STARTED && read.round <= reached;
    if (!isConfirmed) break;
    finish(state, read, true);
    done += 1;
  }
  if (done > 0) reads.splice(0, done);
}

/** Ends reads that have waited for an election timeout. */
export function expireReads(state: RaftState): void {
  const { role } = state;
  if (role.name !== 'leader' && role.name !== 'follower') return;

  let expired = 0;
  for (const read of role.reads) {
    if (read.deadline > state.tick) break;
    refuse(state, read);
    expired += 1;
  }
  if (expired > 0) role.reads.splice(0, expired);
}

/** Ends all reads when the role ends. */
export function endReads(state: RaftState): void {
  const { role } = state;
  if (role.name !== 'leader' && role.name !== 'follower') return;
  for (const read of role.reads.splice(0)) refuse(state, read);
}

function refuse(state: RaftState, read: LeaderRead | ForwardedRead): void {
  const isLeaderRead = 'from' in read;
  if (isLeaderRead) finish(state, read, false);
  else state.grants.push({ context: read.context, granted: false, index: NO_INDEX });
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
