/*
 * An entry is *committed* once it is durable on a quorum. It is then *delivered* to the *shell*,
 * the code that runs this core and does its I/O. Finally, the shell reports the entry as *applied*.
 * This file advances those three indexes, so that always applied <= delivered <= commit.
 *
 * A *trap* is a known mistake in implementing Raft, numbered in docs/internals/raft-traps.md. The
 * rules R1 to R6 are in README.md.
 */

import type { Effects } from './effects.ts';
import type { Entry } from './entry.ts';
import type { StepResult } from './event.ts';
import { type LogIndex, minIndex, NO_INDEX, plus, type ServerId } from './ids.ts';
import { invariant } from './invariant.ts';
import { entryCost } from './log.ts';
import { reachedByQuorum } from './membership.ts';
import { advanceChange } from './membership-change.ts';
import { ignored, OK } from './outcome.ts';
import { NO_FETCH } from './progress.ts';
import { endRepairIfComplete } from './repair.ts';
import { fetch, findPeer, type Leader, type ProposedRange, type RaftState } from './state.ts';

/**
 * Commits the entries that are durable on a quorum, provided that the last of them is from the
 * leader's own term (paper figure 2, last rule for leaders; section 5.4.2; trap A24).
 */
export function advanceLeaderCommit(state: RaftState, leader: Leader): void {
  const reached = reachedByQuorum(state.configuration, state, getMatchIndex) as LogIndex;
  // The leader's term begins with its noop. Entries of earlier terms are committed only together
  // with an entry of this term.
  if (reached <= state.commit || reached < leader.noopIndex) return;

  for (let index = plus(state.commit, 1); index <= reached; index = plus(index, 1))
    leader.uncommittedBytes -= entryCost(state.log.entryAt(index));

  setCommit(state, reached);
  advanceChange(state, leader);
}

/**
 * Advances the commit index of a follower (paper figure 2, AppendEntries, rule 5). The log must
 * agree with the leader's up to `known`.
 */
export function followCommit(state: RaftState, commit: LogIndex, known: LogIndex): void {
  const index = minIndex(commit, known);
  if (index > state.commit) setCommit(state, index);
}

function setCommit(state: RaftState, index: LogIndex): void {
  invariant(
    index > state.commit && index <= state.log.last,
    'commit only grows, and within the log: commit, asked, last',
    state.commit,
    index,
    state.log.last,
  );
  state.commit = index;
  endRepairIfComplete(state);
}

/**
 * Returns whether a leader may apply entries that its own disk is still writing. Such entries stay
 * in memory until they are durable, so applying them is allowed only while the in-memory tail of
 * the log is within its size limit.
 */
const mayApplyBeforeDurable = ({ options, role, log }: RaftState): boolean =>
  options.applyBeforeDurable &&
  role.name === 'leader' &&
  log.bytes <= options.maxTailBytes + options.maxUncommittedBytes;

/**
 * Gives the shell the next committed entries to apply: up to maxApplyBytes, but at least one entry.
 * By default the entries must already be durable on this server, so that the stored state is never
 * ahead of the log (trap A13).
 */
export function deliverCommitted(state: RaftState, effects: Effects): void {
  if (state.installing !== null) return;
  const { commit, writes } = state;
  const to = mayApplyBeforeDurable(state) ? commit : minIndex(commit, writes.durableIndex);
  if (state.delivered >= to) return;

  const from = plus(state.delivered, 1);
  const entries = takeLoadedEntries(state, from, to);
  if (entries === null) {
    fetchForApply(state, from, to);
    return;
  }

  for (const entry of entries) effects.apply.push(entry);
  const last = entries[entries.length - 1] as Entry;
  invariant(
    (entries[0] as Entry).index === from && last.index <= to,
    'entries are handed out in order and once: first, last, bound',
    from,
    last.index,
    to,
  );
  state.delivered = last.index;

  // Forget the proposals whose outcome the shell now knows.
  while (state.proposed.length > 0 && (state.proposed[0] as ProposedRange).last <= state.delivered)
    state.proposed.shift();
}

/** Returns the entries from a completed fetch or from memory, or null if they are only on disk. */
function takeLoadedEntries(
  state: RaftState,
  from: LogIndex,
  to: LogIndex,
): readonly Entry[] | null {
  const { applyReady, log, options } = state;
  if (applyReady.length > 0) {
    state.applyReady = [];
    return applyReady;
  }
  return from >= log.first ? log.slice(from, to, options.maxApplyBytes) : null;
}

/** Asks storage for the entries, which a later call of `deliverCommitted` will deliver. */
function fetchForApply(state: RaftState, from: LogIndex, to: LogIndex): void {
  if (state.applyFetch !== NO_FETCH) return;
  const end = minIndex(state.log.first, plus(to, 1));
  state.applyFetch = fetch(state, from, end, state.options.maxApplyBytes);
}

/**
 * Receives entries that were fetched from storage in order to be applied. Storage must still have
 * these entries, because they are committed but not yet applied.
 */
export function onApplyFetched(state: RaftState, entries: readonly Entry[]): StepResult {
  state.applyFetch = NO_FETCH;
  const head = entries[0];
  invariant(
    head !== undefined && head.index === state.delivered + 1,
    'entries that are not applied yet are in the storage: wanted',
    state.delivered + 1,
  );
  state.applyReady = entries;
  return OK;
}

export function onApplied(state: RaftState, index: LogIndex): StepResult {
  invariant(
    index <= state.delivered,
    'only what was handed out can be applied: applied, handed out',
    index,
    state.delivered,
  );
  if (index <= state.applied) return ignored('already known to be applied');
  state.applied = index;
  return OK;
}

/**
 * Returns the last index that is durable on a voter. The leader's own log, too, counts only as far
 * as it is durable (R2, trap A4).
 */
export function getMatchIndex(state: RaftState, server: ServerId): LogIndex {
  if (server === state.id) return state.writes.durableIndex;
  return state.role.name === 'leader'
    ? (findPeer(state.role, server)?.match ?? NO_INDEX)
    : NO_INDEX;
}
