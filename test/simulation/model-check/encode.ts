import {
  type Configuration,
  ENTRY_KINDS,
  type Entry,
  type SnapshotMeta,
} from '../../../raft/entry.ts';
import { unreachable } from '../../../raft/invariant.ts';
import { MESSAGE_TYPES, type Message } from '../../../raft/message.ts';
import type { FollowerProgress, ProgressState } from '../../../raft/progress.ts';
import type { Leader, RaftState, RoleState } from '../../../raft/state.ts';
import { getIdentity } from './identity.ts';
import type { Numbers } from './numbers.ts';

/**
 * Encodes the state as numbers. Equal states give equal numbers. Ticks are encoded relative to now,
 * so uptime alone does not distinguish two cores. Options are omitted because they never change.
 * Different states give different numbers, except that the log is represented by its hash
 * (identity.ts).
 * PERF: parts that are usually empty take one presence bit, and follow only if it is set. The other
 * parts are written in one go. Three servers take about 120 numbers, regardless of their logs.
 */
export function encodeState(state: RaftState, out: Numbers): void {
  const { tick, log, writes, role } = state;
  const identity = getIdentity(log);
  const present = presentIn(state);

  const values = out.room(22);
  let at = out.length;
  values[at++] = present;
  values[at++] = state.id;
  values[at++] = state.term;
  values[at++] = state.vote;
  values[at++] = state.commit;
  values[at++] = state.applied;
  values[at++] = state.delivered;
  values[at++] = tick - state.timerAt;
  values[at++] = state.timerTicks;
  values[at++] = state.random;
  values[at++] = state.nextFetchId;
  // PERF: as two small integers, which are hashed faster than one large number.
  values[at++] = Math.floor(state.lastRequestId / 0x1_0000_0000);
  values[at++] = state.lastRequestId | 0;
  values[at++] = log.last;
  values[at++] = log.lastTerm;
  values[at++] = identity.a;
  values[at++] = identity.b;
  values[at++] = writes.nextSeq;
  values[at++] = writes.persistedSeq;
  values[at++] = writes.hardSeq;
  values[at++] = writes.commitWritten;
  values[at++] = writes.durableIndex;
  out.length = at;

  out.put(state.configurations.length);
  for (const logged of state.configurations) {
    out.put(logged.index);
    configuration(logged.configuration, out);
  }
  encodeRole(role, tick, out);
  if (present !== 0) rest(state, present, out);
}

/**
 * Bits of the first number. They indicate which parts follow the role, in this order. The first
 * three are plain flags.
 */
const HALTED = 1 << 0;
const DIRTY = 1 << 1;
const HARD_DIRTY = 1 << 2;
const COMPACTED = 1 << 3;
const INSTALLING = 1 << 4;
const REPAIR = 1 << 5;
const TRUNCATE_FROM = 1 << 6;
const NEW_ENTRIES = 1 << 7;
const NEW_SNAPSHOT = 1 << 8;
const ISSUED = 1 << 9;
const HELD = 1 << 10;
const FETCHING = 1 << 11;
const APPLY_READY = 1 << 12;
const PROPOSED = 1 << 13;
const OUTBOX = 1 << 14;
const GRANTS = 1 << 15;
const FETCHES = 1 << 16;
const REJECTED = 1 << 17;
const SNAPSHOTS = 1 << 18;
const REMOVED = 1 << 19;

function presentIn(state: RaftState): number {
  const { writes, log } = state;
  return (
    (state.halted ? HALTED : 0) |
    (writes.dirty ? DIRTY : 0) |
    (writes.hardDirty ? HARD_DIRTY : 0) |
    (log.first === 1 && log.baseTerm === 0 && log.beforeTerm === 0 ? 0 : COMPACTED) |
    (state.installing === null ? 0 : INSTALLING) |
    (state.repair === null ? 0 : REPAIR) |
    (writes.truncateFrom === null ? 0 : TRUNCATE_FROM) |
    (writes.entries.length === 0 ? 0 : NEW_ENTRIES) |
    (writes.snapshot === null ? 0 : NEW_SNAPSHOT) |
    (writes.issued.length === 0 ? 0 : ISSUED) |
    (writes.held.length === 0 ? 0 : HELD) |
    (state.applyFetch === 0 && state.gapFetch === 0 ? 0 : FETCHING) |
    (state.applyReady.length === 0 ? 0 : APPLY_READY) |
    (state.proposed.length === 0 ? 0 : PROPOSED) |
    (state.outbox.length === 0 ? 0 : OUTBOX) |
    (state.grants.length === 0 ? 0 : GRANTS) |
    (state.fetches.length === 0 ? 0 : FETCHES) |
    (state.rejected.length === 0 ? 0 : REJECTED) |
    (state.snapshots.length === 0 ? 0 : SNAPSHOTS) |
    (state.removedAt === 0 ? 0 : REMOVED)
  );
}

function rest(state: RaftState, present: number, out: Numbers): void {
  const { tick, log, writes, installing, repair } = state;
  if ((present & COMPACTED) !== 0) {
    out.put(log.baseIndex);
    out.put(log.baseTerm);
    out.put(log.first);
    out.put(log.beforeTerm ?? -1);
  }
  if (installing !== null) {
    out.put(installing.seq);
    out.put(installing.index);
  }
  if (repair !== null) {
    out.put(repair.index);
    out.put(repair.term);
  }
  if (state.removedAt !== 0) out.put(state.removedAt);
  if (writes.truncateFrom !== null) out.put(writes.truncateFrom);
  if ((present & NEW_ENTRIES) !== 0) entries(writes.entries, out);
  if (writes.snapshot !== null) snapshot(writes.snapshot, out);
  if ((present & ISSUED) !== 0) {
    out.put(writes.issued.length);
    for (const order of writes.issued) {
      out.put(order.seq);
      out.put(order.last);
      out.put(tick - order.tick);
    }
  }
  if ((present & HELD) !== 0) {
    out.put(writes.held.length);
    for (const held of writes.held) {
      out.put(held.seq);
      encodeMessageTo(held.message, out);
    }
  }
  if ((present & FETCHING) !== 0) {
    out.put(state.applyFetch);
    out.put(state.gapFetch);
  }
  if ((present & APPLY_READY) !== 0) entries(state.applyReady, out);
  if ((present & PROPOSED) !== 0) {
    out.put(state.proposed.length);
    for (const range of state.proposed) {
      out.put(range.term);
      out.put(range.first);
      out.put(range.last);
    }
  }
  if (present >= OUTBOX) undrained(state, present, out);
}

/** Encodes the effects that wait for the next drain. */
function undrained(state: RaftState, present: number, out: Numbers): void {
  if ((present & OUTBOX) !== 0) {
    out.put(state.outbox.length);
    for (const message of state.outbox) encodeMessageTo(message, out);
  }
  if ((present & GRANTS) !== 0) {
    out.put(state.grants.length);
    for (const grant of state.grants) {
      out.put(grant.context);
      out.put(grant.granted ? 1 : 0);
      out.put(grant.index);
    }
  }
  if ((present & FETCHES) !== 0) {
    out.put(state.fetches.length);
    for (const order of state.fetches) {
      out.put(order.id);
      out.put(order.from);
      out.put(order.to);
      out.put(order.maxBytes);
    }
  }
  if ((present & REJECTED) !== 0) {
    out.put(state.rejected.length);
    for (const rejection of state.rejected) {
      out.put(rejection.index);
      out.put(rejection.term);
      out.put(rejection.reason === 'superseded' ? 0 : 1);
    }
  }
  if ((present & SNAPSHOTS) !== 0) {
    out.put(state.snapshots.length);
    for (const request of state.snapshots) {
      out.put(request.to);
      out.put(request.term);
    }
  }
}

const PROGRESS: readonly ProgressState[] = ['probe', 'replicate', 'snapshot'];
// PERF: the most common kind, precomputed to avoid a search.
const COMMAND = ENTRY_KINDS.indexOf('command');
const REPLICATE = PROGRESS.indexOf('replicate');

/**
 * Encodes a message by the same rules, with its entries byte by byte. For checkers that hold
 * messages in flight.
 */
export function encodeMessageTo(message: Message, out: Numbers): void {
  out.put(MESSAGE_TYPES.indexOf(message.type));
  out.put(message.from);
  out.put(message.to);
  out.put(message.term);

  switch (message.type) {
    case 'preVoteRequest':
    case 'voteRequest':
      out.put(message.lastIndex);
      out.put(message.lastTerm);
      out.put(message.type === 'voteRequest' && message.transfer ? 1 : 0);
      return;
    case 'preVoteResponse':
    case 'voteResponse':
      out.put(message.granted ? 1 : 0);
      return;
    case 'appendRequest':
      out.put(message.prevIndex);
      out.put(message.prevTerm);
      out.put(message.commit);
      entries(message.entries, out);
      return;
    case 'appendResponse':
      out.put(message.accepted ? 1 : 0);
      out.put(message.matchIndex);
      out.put(message.rejectedIndex);
      out.put(message.hintIndex);
      out.put(message.hintTerm);
      return;
    case 'heartbeat':
      out.put(message.commit);
      out.put(message.commitTerm);
      out.put(message.round);
      return;
    case 'heartbeatResponse':
      out.put(message.round);
      return;
    case 'installSnapshot':
      snapshot(message.snapshot, out);
      return;
    case 'timeoutNow':
    case 'membershipRequest':
      return;
    case 'readIndexRequest':
    case 'repairRequest':
      out.put(message.context);
      return;
    case 'readIndexResponse':
      out.put(message.context);
      out.put(message.granted ? 1 : 0);
      out.put(message.index);
      return;
    case 'repairResponse':
      out.put(message.context);
      out.put(message.lastIndex);
      return;
    case 'tailLost':
      out.put(message.lastIndex);
      return;
    case 'removed':
      out.put(message.index);
      out.put(message.indexTerm);
      return;
    default:
      unreachable(message);
  }
}

function encodeRole(role: RoleState, tick: number, out: Numbers): void {
  // The role's number comes first: follower 0, pre-candidate 1, candidate 2, leader 3,
  // pre-candidate with an undecided election 4.
  switch (role.name) {
    case 'follower':
      out.put(0);
      out.put(role.leader);
      out.put(role.reads.length);
      for (const read of role.reads) {
        out.put(read.context);
        out.put(read.requestId);
        out.put(read.deadline - tick);
      }
      return;
    case 'preCandidate':
    case 'candidate':
      if (role.name === 'candidate') out.put(2);
      else out.put(role.electionVotes === null ? 1 : 4);
      // Sets: the order in which the answers came does not matter.
      servers(
        [...role.yes].sort((a, b) => a - b),
        out,
      );
      servers(
        [...role.no].sort((a, b) => a - b),
        out,
      );
      if (role.name === 'preCandidate' && role.electionVotes !== null)
        servers(
          [...role.electionVotes].sort((a, b) => a - b),
          out,
        );
      return;
    case 'leader':
      leader(role, tick, out);
      return;
    default:
      unreachable(role);
  }
}

function leader(role: Leader, tick: number, out: Numbers): void {
  const values = out.room(9);
  let at = out.length;
  values[at++] = 3;
  values[at++] = role.noopIndex;
  values[at++] = role.uncommittedBytes;
  values[at++] = role.round;
  values[at++] = tick - role.heartbeatAt;
  values[at++] = role.changing ? 1 : 0;
  values[at++] = role.peers.length;
  values[at++] = role.reads.length;
  values[at++] = role.transferTo;
  out.length = at;

  if (role.transferTo !== 0) {
    out.put(role.transferDeadline - tick);
    out.put(role.transferRound);
  }
  for (const peer of role.peers) progress(peer, tick, out);
  for (const read of role.reads) {
    out.put(read.context);
    out.put(read.from);
    out.put(read.deadline - tick);
    out.put(read.round);
    out.put(read.index);
  }
}

/** Flags packed into the same number as a peer's state. */
const PROBE_SENT = 4;
const PEER_FETCHING = 8;
const CATCHES_UP = 16;
const KNOWN = 32;
const IN_FLIGHT = 64;

function progress(peer: FollowerProgress, tick: number, out: Numbers): void {
  const { window, state, fetchId, catchUpIndex: goal } = peer;
  const known = peer.knownIndex !== 0 || peer.knownTerm !== 0;

  const values = out.room(18);
  let at = out.length;
  values[at++] = peer.server;
  values[at++] =
    (state === 'replicate' ? REPLICATE : PROGRESS.indexOf(state)) |
    (peer.probeSent ? PROBE_SENT : 0) |
    (fetchId === 0 ? 0 : PEER_FETCHING) |
    (goal === 0 ? 0 : CATCHES_UP) |
    (known ? KNOWN : 0) |
    (window.count === 0 ? 0 : IN_FLIGHT);
  values[at++] = peer.match;
  values[at++] = peer.next;
  values[at++] = peer.commitSent;
  values[at++] = tick - peer.lastContactAt;
  values[at++] = peer.roundAcked;
  values[at++] = peer.matchAtHeartbeat;
  values[at++] = peer.roundTicks;

  if (state === 'snapshot') values[at++] = tick - peer.snapshotAt;
  if (fetchId !== 0) {
    values[at++] = fetchId;
    values[at++] = peer.fetchNext;
  }
  if (goal !== 0) {
    values[at++] = goal;
    values[at++] = tick - peer.catchUpStartedAt;
  }
  if (known) {
    values[at++] = peer.knownIndex;
    values[at++] = peer.knownTerm;
  }
  out.length = at;

  if (window.count === 0) return;
  out.put(window.count);
  out.put(window.bytes);
  for (let at = 0; at < window.count; at += 1) {
    const slot = (window.head + at) % window.last.length;
    out.put(window.last[slot] as number);
    out.put(window.cost[slot] as number);
  }
}

function entries(list: readonly Entry[], out: Numbers): void {
  out.put(list.length);
  for (const item of list) entry(item, out);
}

function entry({ index, term, kind, data }: Entry, out: Numbers): void {
  const size = data.length;
  const values = out.room(5 + (size >> 2));
  let at = out.length;
  values[at++] = index;
  values[at++] = term;
  values[at++] = kind === 'command' ? COMMAND : ENTRY_KINDS.indexOf(kind);
  values[at++] = size;

  let byte = 0;
  for (const whole = size & ~3; byte < whole; byte += 4) {
    values[at++] =
      (((data[byte] as number) << 24) |
        ((data[byte + 1] as number) << 16) |
        ((data[byte + 2] as number) << 8) |
        (data[byte + 3] as number)) >>>
      0;
  }
  if (byte < size)
    values[at++] =
      (((data[byte] as number) << 24) |
        ((data[byte + 1] ?? 0) << 16) |
        ((data[byte + 2] ?? 0) << 8)) >>>
      0;
  out.length = at;
}

function snapshot(meta: SnapshotMeta, out: Numbers): void {
  out.put(meta.index);
  out.put(meta.term);
  configuration(meta.configuration, out);
}

/** Flags for the optional parts of a configuration, packed with the number of voters. */
const OUTGOING = 1;
const LEARNERS = 2;
const NEXT = 4;
const BOOK = 8;

function configuration(
  { voters, outgoing, learners, next, book }: Configuration,
  out: Numbers,
): void {
  const has =
    (outgoing === null ? 0 : OUTGOING) |
    (learners.length === 0 ? 0 : LEARNERS) |
    (next === null ? 0 : NEXT) |
    (book === '' ? 0 : BOOK);

  const values = out.room(voters.length + 1);
  let at = out.length;
  values[at++] = voters.length * 32 + has;
  for (let index = 0; index < voters.length; index += 1) values[at++] = voters[index] as number;
  out.length = at;

  if (outgoing !== null) servers(outgoing, out);
  if (learners.length > 0) servers(learners, out);
  if (next !== null) {
    servers(next.voters, out);
    servers(next.learners, out);
  }

  if (book === '') return;
  out.put(book.length);
  for (let at = 0; at < book.length; at += 1) out.put(book.charCodeAt(at));
}

function servers(list: readonly number[], out: Numbers): void {
  const values = out.room(list.length + 1);
  let at = out.length;
  values[at++] = list.length;
  for (let index = 0; index < list.length; index += 1) values[at++] = list[index] as number;
  out.length = at;
}
