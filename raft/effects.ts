import type { Entry, HardState, SnapshotMeta } from './entry.js';
import type { LogIndex, ServerId, Term, WriteSeq } from './ids.js';
import type { Message } from './message.js';

/**
 * One write. Write requests must become durable in order of `seq`; several may share one synced
 * batch.
 */
export interface WriteRequest {
  readonly seq: WriteSeq;
  readonly hardState: HardState | null;
  /** Truncates the log from this index on, before appending. */
  readonly truncateFrom: LogIndex | null;
  readonly entries: readonly Entry[];
  /**
   * Makes this staged snapshot the live state and deletes the log up to and including
   * snapshot.index. If the rest of the log does not match, `truncateFrom` is snapshot.index + 1.
   * The parts of a write request apply in this sequence: hardState, snapshot, truncateFrom,
   * entries.
   */
  readonly snapshot: SnapshotMeta | null;
}

/** Asks the shell to read entries from <= index < to, and return them in a `fetched` event. */
export interface FetchRequest {
  readonly id: number;
  readonly from: LogIndex;
  readonly to: LogIndex;
  readonly maxBytes: number;
}

/**
 * A granted read may be served once `index` is applied. If it is not granted, there was no known
 * leader, and the caller must ask again.
 */
export interface ReadGrant {
  readonly context: number;
  readonly granted: boolean;
  readonly index: LogIndex;
}

/**
 * A proposal whose outcome this core will not report. leadershipLost: unknown, because a later
 * leader may still commit it, and it may then appear in `apply`.
 * superseded: another entry has its index, so it will never be committed.
 */
export interface RejectedProposal {
  readonly index: LogIndex;
  readonly term: Term;
  readonly reason: 'superseded' | 'leadershipLost';
}

/**
 * Asks the shell to stream the whole state to a peer (see InstallSnapshot) and to finish with a
 * `snapshotSent` event. The shell ignores a request for a peer that it is already serving.
 */
export interface SendSnapshotRequest {
  readonly to: ServerId;
  readonly term: Term;
}

/**
 * What the shell must do after a `drain`. The caller owns and reuses the object; `drain` clears it
 * first. Hand `writes` to the storage first. The messages in `send` need not wait for them: those
 * that must are held back by the core.
 */
export interface Effects {
  readonly writes: WriteRequest[];
  readonly send: Message[];
  /** Committed entries, in order (see `applyBeforeDurable`). Apply them, then report `applied`. */
  readonly apply: Entry[];
  readonly reads: ReadGrant[];
  readonly fetch: FetchRequest[];
  readonly rejected: RejectedProposal[];
  readonly snapshots: SendSnapshotRequest[];
}

export const createEffects = (): Effects => ({
  writes: [],
  send: [],
  apply: [],
  reads: [],
  fetch: [],
  rejected: [],
  snapshots: [],
});
