/**
 * If a follower needs entries that the leader has already compacted, the leader sends a snapshot of
 * its whole state instead. Any manager may have to take either side. This is what both share.
 */

import type { LogIndex, ServerId, Term } from '../../../../raft/ids.ts';
import type { InstallSnapshot } from '../../../../raft/message.ts';
import type { StorageError } from '../../../../storage/storage.ts';
import type { PartsContext } from '../context.ts';

export interface SnapshotHost
  extends Pick<PartsContext, 'storage' | 'transport' | 'clock' | 'logger' | 'self'> {
  readonly stats: SnapshotStats;
  getName(server: ServerId): string;
  /** `alive`: the replica has not stopped. `installing`: a snapshot is replacing the state. */
  status(): {
    readonly alive: boolean;
    readonly term: Term;
    readonly commit: LogIndex;
    readonly installing: boolean;
  };
  /** The index of the oldest entry in the log. */
  firstIndex(): LogIndex;
  /** Called when a stream to `to` has ended. */
  sent(to: ServerId, ok: boolean): void;
  /** Steps the core and runs its effects at once. Returns whether it installs the snapshot. */
  install(message: InstallSnapshot): boolean;
  /** Staging or reading the state failed. Fatal like any disk error (raft/README.md, R4). */
  diskFailed(error: StorageError): void;
  /** Whether the disk has space for another chunk. */
  hasSpace(): boolean;
  /** Whether this peer reports that it had no space for the last snapshot. */
  isTooLargeFor(to: ServerId): boolean;
}

export type SnapshotStats = {
  /** Streams that continued where an earlier one broke. */
  resumed: number;
  installed: number;
};

/** The stream must not be continued. */
export class AbandonedStreamError extends Error {}
