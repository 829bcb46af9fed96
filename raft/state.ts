/*
 * All the data of one Raft server. The other files of the core are functions that change this
 * state. They do no I/O, but collect requests for the *shell*, the code that runs the core, which
 * takes them in the next *drain* (raft.ts).
 *
 * A *trap* is a known mistake in implementing Raft, numbered in docs/internals/raft-traps.md. The
 * rules R1 to R6 are in README.md.
 */

import type { FetchRequest, ReadGrant, RejectedProposal, SendSnapshotRequest } from './effects.ts';
import type {
  Configuration,
  Entry,
  IndexedConfiguration,
  RepairMark,
  SnapshotMeta,
} from './entry.ts';
import { type LogIndex, NO_SERVER, type ServerId, type Term, type WriteSeq } from './ids.ts';
import type { RaftLog } from './log.ts';
import type { Message } from './message.ts';
import type { FollowerProgress } from './progress.ts';
import type { RaftOptions } from './raft-types.ts';

/** The largest term or index that is accepted. Below 2^53, so that additions stay exact. */
export const MAX_TERM_OR_INDEX = 2 ** 52;

/** TimeoutNow has not been sent yet. This is lower than every round, because rounds begin at 0. */
export const NO_TRANSFER_ROUND = -1;

/** A read on a follower. */
export interface ForwardedRead {
  readonly context: number;
  /** The request that carries the read to the leader, or 0 until that request is sent. */
  requestId: number;
  readonly deadline: number;
}
/**
 * A read that is waiting on the leader. `from` is the server that asked, either the leader itself
 * or a follower. `round` is the round of heartbeats that will confirm the read, or 0 if that round
 * has not started.
 */
export interface LeaderRead {
  readonly context: number;
  readonly from: ServerId;
  readonly deadline: number;
  round: number;
  /** The commit index when that round started. The read must wait until this is applied. */
  index: LogIndex;
}

export interface Follower {
  readonly name: 'follower';
  /** The leader of this term, or NO_SERVER. */
  readonly leader: ServerId;
  readonly reads: ForwardedRead[];
}
/**
 * A server that is asking whether it could win an election, before it increments its term (thesis
 * 9.6).
 */
export interface PreCandidate {
  readonly name: 'preCandidate';
  readonly yes: ServerId[];
  readonly no: ServerId[];
  /**
   * The votes from this server's election in the current term, or null if it held none. That
   * election has timed out, but can still be won if slow disks have only delayed the other votes.
   */
  readonly electionVotes: ServerId[] | null;
}
/**
 * A server in an election. `yes` holds the votes of other servers. The server's own vote counts
 * only once it is durable (R3).
 */
export interface Candidate {
  readonly name: 'candidate';
  readonly yes: ServerId[];
  readonly no: ServerId[];
}
export interface Leader {
  readonly name: 'leader';
  /** Sorted by id. */
  readonly peers: FollowerProgress[];
  /**
   * The first entry of this leader's term. Earlier entries are never committed by counting their
   * replicas (paper 5.4.2).
   */
  readonly noopIndex: LogIndex;
  /** The sum of entryCost over uncommitted entries. */
  uncommittedBytes: number;
  /** The number of the newest round of heartbeats: 1, 2, 3, ... */
  round: number;
  /** The tick of the last periodic round. */
  heartbeatAt: number;
  /** Whether a membership change is in progress (membership-change.ts). */
  changing: boolean;
  readonly reads: LeaderRead[];
  /** The target of a leadership transfer until the tick `transferDeadline`, or NO_SERVER. */
  transferTo: ServerId;
  transferDeadline: number;
  /** The newest round when TimeoutNow was last sent, or NO_TRANSFER_ROUND. */
  transferRound: number;
}
export type RoleState = Follower | PreCandidate | Candidate | Leader;

/** Proposed entries, first .. last, whose outcome was not reported yet. */
export interface ProposedRange {
  readonly term: Term;
  readonly first: LogIndex;
  last: LogIndex;
}

/** Pending writes, and messages that wait for them (write-queue.ts). */
export interface WriteQueue {
  /** The number of the next write. */
  nextSeq: WriteSeq;
  /** All write requests up to this one are durable. */
  persistedSeq: WriteSeq;
  /** The write that holds the newest (term, vote). */
  hardSeq: WriteSeq;
  /**
   * Whether there is anything for the next write to store. The following fields, up to `snapshot`,
   * say what it will store.
   */
  dirty: boolean;
  /** Whether the hard state has changed: the term, the vote or the repair mark. */
  hardDirty: boolean;
  truncateFrom: LogIndex | null;
  entries: Entry[];
  snapshot: SnapshotMeta | null;
  /** The commit index in the newest hard state that was written. */
  commitWritten: LogIndex;
  /** The last index up to which the current log is durable. */
  durableIndex: LogIndex;
  /**
   * The writes in flight, oldest first. Each write will make the current log durable up to its
   * `last`.
   */
  readonly issued: { readonly seq: WriteSeq; last: LogIndex; readonly tick: number }[];
  /** Messages that wait for a write request to be durable, in order of seq. */
  readonly held: { readonly seq: WriteSeq; message: Message }[];
}

/** The state of one server (paper figure 2). Only roles.ts assigns `term`, `vote` and `role`. */
export interface RaftState {
  readonly id: ServerId;
  readonly options: RaftOptions;
  /** The configuration in effect: the last of `configurations`. */
  configuration: Configuration;
  /** The configuration at the base of the log, followed by those in the log. */
  readonly configurations: IndexedConfiguration[];
  readonly term: Term;
  readonly vote: ServerId;
  readonly role: RoleState;
  readonly log: RaftLog;
  readonly writes: WriteQueue;
  commit: LogIndex;
  /** The last entry that the shell has applied, and the last one that it was given to apply. */
  applied: LogIndex;
  delivered: LogIndex;
  /** A snapshot that is being made live. Nothing is applied until its write is durable. */
  installing: { readonly seq: WriteSeq; readonly index: LogIndex } | null;
  /** Set while acknowledged entries may be missing (repair.ts). */
  repair: RepairMark | null;
  /** Not 0 if this server was removed from the cluster (removal.ts). */
  removedAt: LogIndex;
  /** Ticks since the start. */
  tick: number;
  /** The tick at which the election timer was started, and its length. */
  timerAt: number;
  timerTicks: number;
  /** The state of the random number generator, 32 bits. */
  random: number;
  proposed: ProposedRange[];
  nextFetchId: number;
  /**
   * The id of the pending fetch of entries to apply (0 if there is none), and the entries that the
   * fetch has returned.
   */
  applyFetch: number;
  applyReady: readonly Entry[];
  /**
   * The id of the fetch that loads the uncommitted entries after a start, or 0. The server ignores
   * appends until that fetch has ended.
   */
  gapFetch: number;
  /**
   * The number of the last request that was forwarded to the leader. The count starts at a random
   * value, so that responses to requests from before a crash do not match new requests (trap A45).
   */
  lastRequestId: number;
  /** Set for good when a write has failed. */
  halted: boolean;
  /** This field and the fields below it collect the output of the next drain. */
  readonly outbox: Message[];
  readonly grants: ReadGrant[];
  readonly fetches: FetchRequest[];
  readonly rejected: RejectedProposal[];
  readonly snapshots: SendSnapshotRequest[];
}

/** The leader of this term, or NO_SERVER if unknown. */
export function getLeader({ id, role }: RaftState): ServerId {
  if (role.name === 'leader') return id;
  return role.name === 'follower' ? role.leader : NO_SERVER;
}

/** The votes of others in an election that this server can still win, or null. */
export function getVotes(role: RoleState): ServerId[] | null {
  if (role.name === 'candidate') return role.yes;
  return role.name === 'preCandidate' ? role.electionVotes : null;
}

/** Requests the durable entries from <= index < to from storage. Returns the request id. */
export function fetch(state: RaftState, from: LogIndex, to: LogIndex, maxBytes: number): number {
  const id = state.nextFetchId;
  state.nextFetchId += 1;
  state.fetches.push({ id, from, to, maxBytes });
  return id;
}

/** Returns 32 random bits (mulberry32). */
export function randomBits(state: RaftState): number {
  state.random = (state.random + 0x6d2b79f5) | 0;
  let bits = Math.imul(state.random ^ (state.random >>> 15), state.random | 1);
  bits ^= bits + Math.imul(bits ^ (bits >>> 7), bits | 61);
  return (bits ^ (bits >>> 14)) >>> 0;
}

/**
 * Returns a random timeout of electionTicks .. 2 x electionTicks - 1 ticks (paper section 5.2:
 * randomized timeouts).
 */
export const randomElectionTimeout = (state: RaftState): number =>
  state.options.electionTicks + (randomBits(state) % state.options.electionTicks);

export function findPeer(leader: Leader, server: ServerId): FollowerProgress | null {
  for (const peer of leader.peers) {
    if (peer.server === server) return peer;
  }
  return null;
}

/** In each run, `RaftState.lastRequestId` starts at a random multiple of this. */
export const CONTEXT_SPACING = 2 ** 20;
