/*
 * The options, initial state and status of a *core*, which is one server's Raft logic. The *shell*
 * is the code that runs the core and does its I/O.
 *
 * A *trap* is a known mistake in implementing Raft, numbered in docs/internals/raft-traps.md.
 */

import type {
  Configuration,
  Entry,
  HardState,
  IndexedConfiguration,
  SnapshotMeta,
} from './entry.ts';
import type { LogIndex, ServerId, Term } from './ids.ts';

/** Limits and timing of a core. Times are in ticks. */
export interface RaftOptions {
  /**
   * The election timeout. A follower campaigns after electionTicks .. 2 x electionTicks - 1 ticks,
   * chosen at random each time.
   */
  readonly electionTicks: number;
  readonly heartbeatTicks: number;
  /**
   * Decides what the leader does with a new commit index when there is no append to carry it. If
   * this is true, the commit index waits for the next tick. If it is false, the leader sends an
   * extra heartbeat immediately. The option affects only how soon followers apply entries.
   */
  readonly commitWithTick: boolean;
  /**
   * If this is true, a leader applies committed entries that its own disk is still writing, so that
   * one slow disk delays nothing. The shell must then never store its state before it has stored
   * all write requests that it has received up to that point (trap A13).
   */
  readonly applyBeforeDurable: boolean;
  /**
   * A leader steps down if one of its writes has been pending for this long while the other servers
   * have committed without it. If they have not, the leader waits four times as long (trap A22). A
   * leader that is the only voter never steps down for this reason.
   */
  readonly maxWriteTicks: number;
  /** Limits of the appends in flight to one peer. */
  readonly maxInflightCount: number;
  readonly maxInflightBytes: number;
  /** The maximum bytes of entries in one AppendRequest. A larger entry is sent on its own. */
  readonly maxAppendBytes: number;
  /** With this many uncommitted entries, or bytes, a leader rejects proposals with `busy`. */
  readonly maxUncommittedCount: number;
  readonly maxUncommittedBytes: number;
  /** How many bytes of committed entries stay in memory. Older ones are read by `fetch`. */
  readonly maxTailBytes: number;
  /**
   * A second, lower limit on the bytes in memory. It applies to entries that have been applied, and
   * that none of the leader's peers still needs.
   */
  readonly spareTailBytes: number;
  /** The maximum bytes of entries in `apply` per drain. A larger entry is delivered on its own. */
  readonly maxApplyBytes: number;
}

export const DEFAULT_OPTIONS: RaftOptions = {
  electionTicks: 10,
  heartbeatTicks: 2,
  commitWithTick: false,
  applyBeforeDurable: false,
  maxWriteTicks: 100,
  maxInflightCount: 64,
  maxInflightBytes: 8 << 20,
  maxAppendBytes: 1 << 20,
  maxUncommittedCount: 8192,
  maxUncommittedBytes: 64 << 20,
  maxTailBytes: 32 << 20,
  spareTailBytes: 256 << 10,
  maxApplyBytes: 4 << 20,
};

/**
 * The recovered state from which a core starts. On first boot there are no entries, and the
 * snapshot has index 0, term 0 and the bootstrap configuration. All servers that bootstrap the
 * cluster must have the same bootstrap configuration. A server that is added later has
 * UNKNOWN_CLUSTER instead.
 */
export interface RaftInit {
  readonly id: ServerId;
  readonly hardState: HardState;
  readonly snapshot: SnapshotMeta;
  /** Storage has the entries snapshot.index + 1 .. lastIndex; `tail` has the newest of them. */
  readonly lastIndex: LogIndex;
  readonly lastTerm: Term;
  readonly tail: readonly Entry[];
  /**
   * The configuration entries after the snapshot, in order of index. Entries that are in `tail` may
   * be left out. This field is required if `tail` is not the whole log.
   */
  readonly configurations?: readonly IndexedConfiguration[];
  /** The last entry that the state machine includes: snapshot.index <= applied <= lastIndex. */
  readonly applied: LogIndex;
  /** Seeds the random numbers of the core; a safe integer. */
  readonly seed: number;
}

export type RoleName = 'follower' | 'preCandidate' | 'candidate' | 'leader';

/** The state of a core for people, metrics and tests. */
export interface RaftStatus {
  readonly id: ServerId;
  readonly role: RoleName;
  readonly term: Term;
  readonly vote: ServerId;
  readonly leader: ServerId;
  readonly commit: LogIndex;
  readonly applied: LogIndex;
  readonly firstIndex: LogIndex;
  readonly lastIndex: LogIndex;
  readonly durableIndex: LogIndex;
  /** The configuration in effect, committed or not, and the index of its entry or snapshot. */
  readonly configuration: Configuration;
  readonly configurationIndex: LogIndex;
  /**
   * 0 if this server belongs to the cluster or waits to be added. Otherwise it was removed by the
   * configuration at this committed index. README.md, "Removed", says what the shell should do.
   */
  readonly removedAt: LogIndex;
  readonly halted: boolean;
  /**
   * During a repair, this is the last index that the server may have acknowledged and then lost.
   * The server will not vote until that index is committed here again (repair.ts). Otherwise it is
   * 0.
   */
  readonly repairUntil: LogIndex;
  /** The progress of each peer. The list is empty unless this server is the leader. */
  readonly progress: readonly {
    readonly server: ServerId;
    readonly state: 'probe' | 'replicate' | 'snapshot';
    readonly match: LogIndex;
    readonly next: LogIndex;
    readonly inflightCount: number;
    readonly inflightBytes: number;
    readonly recentlyActive: boolean;
  }[];
}
