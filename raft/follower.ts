/*
 * How a follower handles the appends, heartbeats and snapshots of its leader (paper sections 5.3
 * and 7). The log in memory changes at once, but an acknowledgement is held back until the change
 * is on disk (write-queue.ts).
 *
 * A *trap* is a known mistake in implementing Raft, numbered in docs/internals/raft-traps.md.
 */

import { decodeConfiguration } from './codec.ts';
import { followCommit } from './commit.ts';
import type { Entry } from './entry.ts';
import type { StepResult } from './event.ts';
import {
  type LogIndex,
  maxIndex,
  minIndex,
  NO_INDEX,
  NO_SERVER,
  NO_TERM,
  plus,
  type ServerId,
  type Term,
} from './ids.ts';
import { areConsecutive } from './log.ts';
import { sameConfiguration, validateConfiguration } from './membership.ts';
import {
  configurationAt,
  rebaseConfigurations,
  recordConfiguration,
  truncateConfigurations,
  validateConfigurationEntry,
} from './membership-history.ts';
import { type AppendRequest, type Heartbeat, type InstallSnapshot, NO_ROUND } from './message.ts';
import { ignored, OK } from './outcome.ts';
import { NO_FETCH } from './progress.ts';
import { beginRepair, endRepairIfComplete, requestRepairBound, sendTailLost } from './repair.ts';
import { becomeFollower, restartTimer } from './roles.ts';
import { MAX_TERM_OR_INDEX, type RaftState } from './state.ts';
import {
  acknowledge,
  sendWhenDurable,
  writeEntry,
  writeSnapshot,
  writeTruncation,
} from './write-queue.ts';

/** Handles AppendEntries (paper figure 2). The caller has already adopted the message's term. */
export function onAppendRequest(state: RaftState, message: AppendRequest): StepResult {
  const { log } = state;
  const { prevIndex, prevTerm, entries } = message;
  if (prevIndex > MAX_TERM_OR_INDEX || !areConsecutive(entries, prevIndex, prevTerm, message.term))
    return ignored('its entries are not consecutive');
  const entriesError = validateEntries(entries);
  if (entriesError !== null) return ignored(entriesError);

  const error = acceptLeader(state, message.from);
  if (error !== null) return ignored(error);
  if (state.gapFetch !== NO_FETCH) return ignored('its log is being read from storage');

  const last = plus(prevIndex, entries.length);
  if (prevIndex < state.commit) {
    // Committed entries are in every leader's log (paper figure 3, leader completeness), so only
    // the entries after the commit index need to be appended.
    if (contradicts(state, prevIndex, prevTerm, entries))
      return ignored('it contradicts what is committed');
    if (last <= state.commit) acknowledge(state, message.from, state.commit);
    else appendFromLeader(state, message.from, entries.slice(state.commit - prevIndex), last);
  } else if (log.termAt(prevIndex) !== prevTerm) {
    return rejectAppend(state, message);
  } else {
    appendFromLeader(state, message.from, entries, last);
  }

  followCommit(state, message.commit, last);
  return OK;
}

/** Appends entries up to index `last`, after an entry on which both logs agree. */
function appendFromLeader(
  state: RaftState,
  leader: ServerId,
  entries: readonly Entry[],
  last: LogIndex,
): void {
  const { log } = state;
  for (const entry of entries) {
    if (entry.index <= log.last) {
      if (log.termAt(entry.index) === entry.term) continue;
      // The log is truncated only at a conflict (paper figure 2, AppendEntries, rule 3). An old
      // message that has fewer entries than the log must not truncate it (trap A25).
      log.truncate(entry.index);
      truncateConfigurations(state, entry.index);
      writeTruncation(state.writes, entry.index);
    }

    log.append(entry);
    writeEntry(state.writes, entry);
    if (entry.kind === 'configuration')
      recordConfiguration(state, entry.index, decodeConfiguration(entry.data));
  }

  endRepairIfComplete(state);
  acknowledge(state, leader, last);
}

/** Returns the reason why the entries cannot be accepted, or null if they are valid. */
function validateEntries(entries: readonly Entry[]): string | null {
  for (const entry of entries) {
    if (entry.kind !== 'configuration') continue;
    const error = validateConfigurationEntry(entry);
    if (error !== null) return `the configuration in entry ${entry.index} is invalid: ${error}`;
  }
  return null;
}

/** Whether an append disagrees with an entry that this server knows to be committed. */
function contradicts(
  state: RaftState,
  prevIndex: LogIndex,
  prevTerm: Term,
  entries: readonly Entry[],
): boolean {
  const known = state.log.termAt(prevIndex);
  if (known !== null && known !== prevTerm) return true;

  for (const entry of entries) {
    if (entry.index > state.commit) break;
    const term = state.log.termAt(entry.index);
    if (term !== null && term !== entry.term) return true;
  }
  return false;
}

/** Responds with a hint that lets the leader skip whole terms (end of paper section 5.3). */
function rejectAppend(state: RaftState, message: AppendRequest): StepResult {
  const hintIndex = maxIndex(
    state.log.lastPossibleMatch(message.prevIndex, message.prevTerm),
    state.commit,
  );
  sendWhenDurable(state, {
    type: 'appendResponse',
    from: state.id,
    to: message.from,
    term: state.term,
    accepted: false,
    matchIndex: NO_INDEX,
    rejectedIndex: message.prevIndex,
    hintIndex,
    hintTerm: state.log.termAt(hintIndex) ?? NO_TERM,
  });
  return ignored('the log does not have the entry before these');
}

export function onHeartbeat(state: RaftState, message: Heartbeat): StepResult {
  const error = acceptLeader(state, message.from);
  if (error !== null) return ignored(error);

  // A heartbeat's commit index covers only entries that this server has acknowledged. If that entry
  // is missing, the log has lost its tail (trap A6), and the server must neither count as healthy
  // nor vote.
  if (!hasCommittedEntry(state, message)) {
    beginRepair(state);
    sendTailLost(state, message.from, minIndex(state.log.last, plus(message.commit, -1)));
    return ignored(
      `this server has acknowledged entry ${message.commit}, but does not have it: its tail is lost`,
    );
  }

  followCommit(state, message.commit, state.log.last);
  sendWhenDurable(state, {
    type: 'heartbeatResponse',
    from: state.id,
    to: message.from,
    term: state.term,
    round: message.round,
  });
  requestRepairBound(state, message.from);
  return OK;
}

/**
 * Keeps the follower and the leader from timing out while a long message from the leader is still
 * arriving.
 */
export function onReceiving(state: RaftState, server: ServerId): StepResult {
  const { role, id, term } = state;
  if (role.name !== 'follower' || role.leader !== server) return ignored('it is not the leader');
  restartTimer(state);
  sendWhenDurable(state, {
    type: 'heartbeatResponse',
    from: id,
    to: server,
    term,
    round: NO_ROUND,
  });
  return OK;
}

/**
 * Forgets a leader that seems to be down, so that this server will grant pre-votes. A mistaken
 * report does no harm by itself.
 */
export function onDown(state: RaftState, server: ServerId): StepResult {
  const { role } = state;
  if (role.name !== 'follower' || role.leader !== server) return ignored('it is not the leader');
  becomeFollower(state, state.term, NO_SERVER);
  return OK;
}

/**
 * Returns whether the log contains the entry that the heartbeat names as committed. A stale copy of
 * a disk may lack that entry, or may hold another entry there that the leader has since replaced.
 */
function hasCommittedEntry(
  { log, commit: ownCommit }: RaftState,
  { commit, commitTerm }: Heartbeat,
): boolean {
  if (commit > log.last) return false;
  if (commit <= ownCommit) return true;

  // The terms can be compared only if both servers still have the entry in memory.
  if (commitTerm === NO_TERM) return true;
  const ownTerm = log.termAt(commit);
  return ownTerm === null || ownTerm === commitTerm;
}

/**
 * Handles InstallSnapshot (paper figure 13). The shell has already staged the whole state durably,
 * and the write that is requested here makes that state live.
 */
export function onInstallSnapshot(state: RaftState, message: InstallSnapshot): StepResult {
  const { log } = state;
  const { snapshot } = message;
  const isInRange =
    snapshot.term >= 1 && snapshot.term <= message.term && snapshot.index <= MAX_TERM_OR_INDEX;
  if (!isInRange || validateConfiguration(snapshot.configuration) !== null)
    return ignored('the snapshot is invalid');

  const error = acceptLeader(state, message.from);
  if (error !== null) return ignored(error);
  if (snapshot.index <= state.commit) {
    acknowledge(state, message.from, state.commit);
    return ignored('everything in it is committed here');
  }
  if (state.installing !== null) return ignored('another snapshot is being installed');

  // If the log has the last entry of the snapshot, the rest of the log stays valid.
  const keepsRest = state.gapFetch === NO_FETCH && log.termAt(snapshot.index) === snapshot.term;
  const known = keepsRest ? configurationAt(state, snapshot.index) : null;
  if (known !== null && !sameConfiguration(known, snapshot.configuration))
    return ignored('its configuration is not the one at its index in this log');

  writeSnapshot(state.writes, snapshot, keepsRest, state.commit);
  if (keepsRest) log.compact(snapshot);
  else log.reset(snapshot);
  rebaseConfigurations(state, snapshot, keepsRest);
  state.commit = snapshot.index;
  state.installing = { seq: state.writes.nextSeq, index: snapshot.index };
  endRepairIfComplete(state);

  // The pending reads from storage are for the old log, so their results will be ignored.
  state.gapFetch = NO_FETCH;
  state.applyFetch = NO_FETCH;
  state.applyReady = [];

  rejectCovered(state);
  acknowledge(state, message.from, snapshot.index);
  return OK;
}

/**
 * Rejects the undelivered proposals from this server's time as leader. The snapshot covers them, so
 * they will not appear in `apply`.
 */
function rejectCovered(state: RaftState): void {
  for (const range of state.proposed) {
    for (let index = range.first; index <= range.last; index = plus(index, 1)) {
      if (index > state.delivered)
        state.rejected.push({ index, term: range.term, reason: 'leadershipLost' });
    }
  }
  state.proposed = [];
}

/**
 * Accepts the sender as the leader of the current term. Returns null on success, or else the reason
 * why the sender is not accepted.
 */
function acceptLeader(state: RaftState, from: ServerId): string | null {
  const { role } = state;
  if (role.name === 'leader')
    return `server ${from} claims to lead term ${state.term}, which this server leads`;
  const knownLeader = role.name === 'follower' ? role.leader : NO_SERVER;
  if (knownLeader !== NO_SERVER && knownLeader !== from)
    return `server ${from} claims to lead term ${state.term}, which server ${knownLeader} leads`;

  if (knownLeader === from) restartTimer(state);
  else becomeFollower(state, state.term, from);
  return null;
}
