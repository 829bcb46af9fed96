import type {
  Configuration,
  IndexedConfiguration,
  Entry,
  HardState,
  SnapshotMeta,
} from './entry.js';
import type { LogIndex, ServerId, Term } from './ids.js';

/** Limits and timing of a core. Times are in ticks. */
export interface RaftOptions {
  /**
   * The election timeout. A follower campaigns after electionTicks .. 2 x electionTicks - 1 ticks,
   * chosen at random each time.
   */
  readonly electionTicks: number;
  readonly heartbeatTicks: number;
  /**
   * Whether a new commit index that no append can carry waits for the next tick. Otherwise it is
   * sent at once, in a heartbeat of its own. It affects only how soon followers apply entries.
   */
  readonly commitWithTick: boolean;
  /**
   * Whether a leader applies committed entries that its own disk is still writing, so that one slow
   * disk delays nothing. The shell must then never store its state before the write requests that
   * it has received by then (trap A13).
   */
  readonly applyBeforeDurable: boolean;
  /**
   * A leader steps down if a write has been pending this long while the others have committed
   * without it, or four times as long while they have not (trap A22). The only voter never does.
   */
  readonly maxWriteTicks: number;
  /** Limits of the appends in flight to one peer. */
  readonly maxInflightCount: number;
  readonly maxInflightBytes: number;
  /** The most bytes of entries in one AppendRequest, but at least one entry. */
  readonly maxAppendBytes: number;
  /** With this many uncommitted entries, or bytes, a leader rejects proposals with `busy`. */
  readonly maxUncommittedCount: number;
  readonly maxUncommittedBytes: number;
  /** How many bytes of committed entries stay in memory. Older ones are read by `fetch`. */
  readonly maxTailBytes: number;
  /** A lower limit for entries that are applied, and that no peer of a leader still needs. */
  readonly spareTailBytes: number;
  /** The most bytes of entries in `apply` of one drain, but at least one entry. */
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
 * snapshot has index 0, term 0 and the bootstrap configuration. That is the same on all servers
 * that bootstrap the cluster, and UNKNOWN_CLUSTER on a server that is added later.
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
   * The configuration entries after the snapshot, in order of index. Those in the tail may be left
   * out. Required if the tail is not the whole log.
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
   * 0, or the last index that may have been acknowledged and lost. The server does not vote until
   * that index is committed here again (repair.ts).
   */
  readonly repairUntil: LogIndex;
  /** Leader only, else empty. */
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
