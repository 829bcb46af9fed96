/*
 * The messages between Raft servers. A *core* is one server's Raft logic, and its *shell* is the
 * code that does the I/O. A *pre-vote* asks whether a server would vote, and changes no term.
 *
 * A *trap* is a known mistake in implementing Raft, numbered in docs/internals/raft-traps.md.
 */

import type { Entry, SnapshotMeta } from './entry.ts';
import type { LogIndex, ServerId, Term } from './ids.ts';

/**
 * Fields of every message. `term` is the sender's term; in a pre-vote request it is the term in
 * which the sender would campaign.
 */
interface Envelope {
  readonly from: ServerId;
  readonly to: ServerId;
  readonly term: Term;
}

export interface PreVoteRequest extends Envelope {
  readonly type: 'preVoteRequest';
  readonly lastIndex: LogIndex;
  readonly lastTerm: Term;
}
export interface PreVoteResponse extends Envelope {
  readonly type: 'preVoteResponse';
  readonly granted: boolean;
}
export interface VoteRequest extends Envelope {
  readonly type: 'voteRequest';
  readonly lastIndex: LogIndex;
  readonly lastTerm: Term;
  /** The leader has asked for this election, so servers vote even though a leader is alive. */
  readonly transfer: boolean;
}
export interface VoteResponse extends Envelope {
  readonly type: 'voteResponse';
  readonly granted: boolean;
}

export interface AppendRequest extends Envelope {
  readonly type: 'appendRequest';
  readonly prevIndex: LogIndex;
  readonly prevTerm: Term;
  /** The receiver commits no further than prevIndex + entries.length (trap A23). */
  readonly commit: LogIndex;
  readonly entries: readonly Entry[];
}
/**
 * The response to an append. If the append was accepted, the sender's log is durable up to
 * `matchIndex`. If it was rejected, the sender lacks the entry at `rejectedIndex`, and the hint
 * says where the two logs may agree.
 */
export interface AppendResponse extends Envelope {
  readonly type: 'appendResponse';
  readonly accepted: boolean;
  readonly matchIndex: LogIndex;
  readonly rejectedIndex: LogIndex;
  readonly hintIndex: LogIndex;
  readonly hintTerm: Term;
}
/**
 * A heartbeat from the leader. The leader numbers its rounds of heartbeats in `round` (trap A45).
 */
export interface Heartbeat extends Envelope {
  readonly type: 'heartbeat';
  /**
   * The commit index, but no higher than the last entry that the receiver has acknowledged in this
   * term.
   */
  readonly commit: LogIndex;
  /** The term of the entry at `commit`, or 0 if the leader no longer has it in memory. */
  readonly commitTerm: Term;
  readonly round: number;
}
export interface HeartbeatResponse extends Envelope {
  readonly type: 'heartbeatResponse';
  readonly round: number;
}

/**
 * Tells a follower's core that a snapshot is staged durably. This message never crosses the
 * network: the leader's core names the peer in `effects.snapshots`, the leader's shell streams the
 * state, and the follower's shell passes this message to its own core, with `from` and `term` of
 * the leader. The core then requests the write that makes the snapshot live, and responds with an
 * AppendResponse when that is durable.
 */
export interface InstallSnapshot extends Envelope {
  readonly type: 'installSnapshot';
  readonly snapshot: SnapshotMeta;
}

/** The leader tells its chosen successor to start an election immediately (transfer.ts). */
export interface TimeoutNow extends Envelope {
  readonly type: 'timeoutNow';
}
/** A follower asks the leader for a read index. `context` is a counter of the follower. */
export interface ReadIndexRequest extends Envelope {
  readonly type: 'readIndexRequest';
  readonly context: number;
}
/**
 * The response to a ReadIndexRequest. The read is not granted if the sender is not the leader, or
 * could not confirm its leadership in time.
 */
export interface ReadIndexResponse extends Envelope {
  readonly type: 'readIndexResponse';
  readonly context: number;
  readonly granted: boolean;
  readonly index: LogIndex;
}

/**
 * Tells the leader that the sender has lost entries that it had acknowledged in this term. The
 * sender holds none of those entries after `lastIndex`, and the leader must forget the sender's
 * earlier acknowledgements.
 */
export interface TailLost extends Envelope {
  readonly type: 'tailLost';
  readonly lastIndex: LogIndex;
}

/**
 * Asks whether the sender still belongs to the cluster. A server sends this request if it has not
 * heard from a leader for an election timeout and may not campaign, because it is a learner or is
 * under repair. The request is answered only if the sender was removed. Servers that may campaign
 * do not need it, because their pre-vote request has the same effect.
 */
export interface MembershipRequest extends Envelope {
  readonly type: 'membershipRequest';
}
/**
 * Tells a server that it was removed: the configuration in effect at the committed
 * entry `index`, which has the term `indexTerm`, does not include it (removal.ts).
 */
export interface RemovalNotice extends Envelope {
  readonly type: 'removed';
  readonly index: LogIndex;
  readonly indexTerm: Term;
}

/** Asks where the leader's log ends. `context` ties the response to the sender's current run. */
export interface RepairRequest extends Envelope {
  readonly type: 'repairRequest';
  readonly context: number;
}
export interface RepairResponse extends Envelope {
  readonly type: 'repairResponse';
  readonly context: number;
  readonly lastIndex: LogIndex;
}

/** A type's position in this list is its number on the wire, so add new types only at the end. */
export const MESSAGE_TYPES = [
  'preVoteRequest',
  'preVoteResponse',
  'voteRequest',
  'voteResponse',
  'appendRequest',
  'appendResponse',
  'heartbeat',
  'heartbeatResponse',
  'installSnapshot',
  'timeoutNow',
  'readIndexRequest',
  'readIndexResponse',
  'tailLost',
  'membershipRequest',
  'removed',
  'repairRequest',
  'repairResponse',
] as const satisfies readonly Message['type'][];

export type Message =
  | PreVoteRequest
  | PreVoteResponse
  | VoteRequest
  | VoteResponse
  | AppendRequest
  | AppendResponse
  | Heartbeat
  | HeartbeatResponse
  | InstallSnapshot
  | TimeoutNow
  | ReadIndexRequest
  | ReadIndexResponse
  | TailLost
  | MembershipRequest
  | RemovalNotice
  | RepairRequest
  | RepairResponse;

/**
 * A follower puts this round in a HeartbeatResponse while it is in the middle of receiving a long
 * message from the leader. Such a response answers no heartbeat, and therefore confirms no read.
 */
export const NO_ROUND = Number.MAX_SAFE_INTEGER;
