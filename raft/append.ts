/*
 * How a leader appends to its own log. Nothing here does I/O: the writes and messages are handed
 * out later, when the core's caller collects its effects with `drain`.
 */

import { encodeConfiguration } from './codec.ts';
import type { Configuration, Entry, EntryKind } from './entry.ts';
import { plus } from './ids.ts';
import { entryCost } from './log.ts';
import { recordConfiguration } from './membership-history.ts';
import { addPeers } from './peers.ts';
import { settleLeaderReads } from './reads.ts';
import type { Leader, RaftState } from './state.ts';
import { writeEntry } from './write-queue.ts';

/**
 * Appends an entry to the leader's log (paper section 5.3). The next drain will write the entry to
 * disk and replicate it.
 */
export function appendAsLeader(
  state: RaftState,
  leader: Leader,
  kind: EntryKind,
  data: Uint8Array,
): void {
  const entry: Entry = { index: plus(state.log.last, 1), term: state.term, kind, data };
  state.log.append(entry);
  writeEntry(state.writes, entry);
  leader.uncommittedBytes += entryCost(entry);
}

/**
 * Whether the leader must refuse proposals for now. This is checked before appending, so that a
 * single large proposal can exceed the limits instead of being rejected for ever.
 */
export const hasTooMuchUncommitted = (
  { log, commit, options }: RaftState,
  leader: Leader,
): boolean =>
  log.last - commit >= options.maxUncommittedCount ||
  leader.uncommittedBytes >= options.maxUncommittedBytes;

/** Appends a configuration, which takes effect immediately (paper section 6). */
export function appendConfiguration(
  state: RaftState,
  leader: Leader,
  configuration: Configuration,
): void {
  appendAsLeader(state, leader, 'configuration', encodeConfiguration(configuration));
  recordConfiguration(state, state.log.last, configuration);
  leader.changing = true;
  addPeers(state, leader, state.log.last);
  // The quorum has changed, so the heartbeats that were already acknowledged may now confirm reads.
  settleLeaderReads(state, leader);
}

/**
 * Remembers the proposed entries from index `first` on, so that the core can report their outcome.
 */
export function trackProposed(state: RaftState, first: Entry['index']): void {
  const { last } = state.log;
  const range = state.proposed[state.proposed.length - 1];
  const extendsRange = range !== undefined && range.term === state.term && range.last + 1 === first;
  if (extendsRange) range.last = last;
  else state.proposed.push({ term: state.term, first, last });
}
