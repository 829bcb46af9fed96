/*
 * What goes into the Raft core, and what each step returns. The core does no I/O. The code that
 * runs the core, called the *shell*, reports everything that happens as one of these events.
 *
 * A *trap* is a known mistake in implementing Raft, numbered in docs/internals/raft-traps.md. The
 * rules R1 to R6 are in README.md.
 */

import type { Entry, SnapshotMeta, TargetMembership } from './entry.ts';
import type { LogIndex, ServerId, Term, WriteSeq } from './ids.ts';
import type { Message } from './message.ts';

/**
 * The inputs of the core. The core counts time in ticks, and the shell chooses how long a tick is.
 * The shell must never send a burst of ticks (trap A50).
 */
export type RaftEvent =
  /**
   * One tick has passed. `stalled` means that more time has passed than the shell has sent ticks
   * for (trap A50). `graceTicks` extends the time that a follower waits for its leader, and the
   * time that a leader waits for a quorum.
   */
  | { readonly type: 'tick'; readonly stalled?: boolean; readonly graceTicks?: number }
  | { readonly type: 'message'; readonly message: Message }
  /** Appends one entry for each command. Only a leader accepts it. */
  | { readonly type: 'propose'; readonly commands: readonly Uint8Array[] }
  /**
   * Changes the membership (paper section 6). Only a leader accepts it, one change at a time. A new
   * voter is a learner until it has caught up. Leaders then complete the change on their own;
   * `configuration` in status() shows its progress.
   */
  | { readonly type: 'changeMembership'; readonly target: TargetMembership }
  /**
   * Requests a linearizable read (paper section 8, thesis 6.4), also on followers. `context`
   * identifies it and must be unique within this run.
   */
  | { readonly type: 'read'; readonly context: number }
  | { readonly type: 'campaign' }
  /**
   * Hands leadership to another server (thesis 3.10). If `to` is NO_SERVER, the core picks the
   * voter with the longest log. The transfer ends after one election timeout at the latest.
   */
  | { readonly type: 'transferLeadership'; readonly to: ServerId }
  /** All writes up to `seq` are durable. It does no harm to send this event twice. */
  | { readonly type: 'persisted'; readonly seq: WriteSeq }
  /** A write or a sync has failed. The core will halt permanently (R4). */
  | { readonly type: 'writeFailed' }
  | { readonly type: 'applied'; readonly index: LogIndex }
  /** The response to a FetchRequest. `entries` is empty if they have been compacted. */
  | { readonly type: 'fetched'; readonly id: number; readonly entries: readonly Entry[] }
  /** The shell has durably deleted the applied entries up to and including `meta.index`. */
  | { readonly type: 'compacted'; readonly meta: SnapshotMeta }
  | { readonly type: 'snapshotSent'; readonly to: ServerId; readonly ok: boolean }
  /**
   * A peer's process seems to have ended. If that peer is the leader, this server forgets its
   * leader, and will therefore grant pre-votes without waiting for the election timeout. It is safe
   * to report this by mistake.
   */
  | { readonly type: 'down'; readonly server: ServerId }
  /**
   * More bytes of a long message from a peer have arrived. If that peer is the leader, the bytes
   * count as a heartbeat, because the real heartbeats are stuck behind the long message. Reporting
   * this by mistake only delays an election.
   */
  | { readonly type: 'receiving'; readonly server: ServerId }
  /** The transport lost its connection to a peer, so messages may be lost. */
  | { readonly type: 'unreachable'; readonly server: ServerId };

/** README.md, "Membership", explains each reason. */
export type MembershipErrorReason =
  | 'changeInProgress'
  | 'noCommitInTerm'
  | 'transferInProgress'
  | 'noVoterLeft'
  | 'invalidTarget'
  | 'unchanged';

/**
 * The reasons why a transfer of leadership is rejected:
 *
 * - transferInProgress: Leadership is already being transferred to another server.
 * - cannotLead: The named server cannot lead.
 * - noSuccessor: No other voter is keeping up with the leader.
 */
export type TransferErrorReason = 'transferInProgress' | 'cannotLead' | 'noSuccessor';

/** The result of `step`. Messages from peers never cause an exception. */
export type StepResult =
  | { readonly code: 'ok' }
  /**
   * The proposal was appended in `term`. If it had n commands, they got the n indexes that begin at
   * `first`. A membership change got the index `first`. The effects `apply` or `rejected` will
   * later tell whether the entries were committed.
   */
  | { readonly code: 'proposed'; readonly first: LogIndex; readonly term: Term }
  | { readonly code: 'ignored'; readonly reason: string }
  | { readonly code: 'notLeader'; readonly leader: ServerId }
  /** Too many entries, or bytes, are uncommitted. Try again later. */
  | { readonly code: 'busy' }
  /** Leadership is moving to `to`. Retry there, or here if the transfer fails. */
  | { readonly code: 'transferring'; readonly to: ServerId }
  /** The change or transfer is not possible. `reason` is stable; `text` is human-readable. */
  | {
      readonly code: 'rejected';
      readonly reason: MembershipErrorReason | TransferErrorReason;
      readonly text: string;
    }
  | { readonly code: 'halted' };
