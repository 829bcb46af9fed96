/*
 * The outputs of the Raft core. The core does no I/O itself. It describes the work in these values,
 * and the code that runs the core, called the *shell*, carries it out.
 */

import type { Entry, HardState, SnapshotMeta } from './entry.ts';
import type { LogIndex, ServerId, Term, WriteSeq } from './ids.ts';
import type { Message } from './message.ts';

/**
 * Asks the shell to write to disk. Write requests must become durable in the order of `seq`. The
 * shell may combine several requests in one synced batch.
 */
export interface WriteRequest {
  readonly seq: WriteSeq;
  readonly hardState: HardState | null;
  /** Truncates the log from this index on, before appending. */
  readonly truncateFrom: LogIndex | null;
  readonly entries: readonly Entry[];
  /**
   * If this is set, the shell makes this staged snapshot the live state, and deletes the log up to
   * and including snapshot.index. If the rest of the log does not match the snapshot,
   * `truncateFrom` is snapshot.index + 1. The shell must apply the parts of a write request in this
   * order: hardState, snapshot, truncateFrom, entries.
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
 * The answer to a request for a read. If the read is granted, the shell may serve it once `index`
 * is applied. If the read is not granted, no leader was known, and the caller must ask again.
 */
export interface ReadGrant {
  readonly context: number;
  readonly granted: boolean;
  readonly index: LogIndex;
}

/**
 * A proposal whose outcome this core will not report. There are two possible reasons:
 *
 * - leadershipLost: The outcome is unknown. A later leader may still commit the entry, which may
 *   then appear in `apply`.
 * - superseded: Another entry has taken the proposal's index, so the proposal will never be
 *   committed.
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
 * The work that the shell must do after a `drain`. The caller owns this object and reuses it, and
 * `drain` clears it before filling it.
 *
 * The shell should hand `writes` to the storage first. It can then send the messages in `send`
 * without waiting for those writes, because the core holds back every message that has to wait.
 */
export interface Effects {
  readonly writes: WriteRequest[];
  readonly send: Message[];
  /**
   * Committed entries, in log order (see `applyBeforeDurable`). The shell applies them, and then
   * sends an `applied` event.
   */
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
