import type { SnapshotMeta } from '../../../raft/entry.ts';
import type { ServerId, Term } from '../../../raft/ids.ts';
import type { Message } from '../../../raft/message.ts';
import type { SnapshotReader } from '../../../storage/storage.ts';
import type { Session } from '../../model/ids.ts';
import type { ClusterTime, WallTime } from '../../model/time.ts';
import type { WorkerHeartbeat } from '../../protocol/worker-messages.ts';
import type { ClusterFlags } from '../shared/cluster-flags.ts';
import type { DiskSpace } from '../shared/disk-space.ts';

/** The chunks of a snapshot from the leader. */
export interface IncomingChunks extends AsyncIterable<Uint8Array> {
  /** Resumes a broken stream at chunk `next`. Call only between the first and second chunk. */
  resumeAt(next: number): void;
}

/**
 * What the next leader needs, sent outside the log (docs/decisions/cluster.md#failover). Each
 * message has the whole state, so losing one is harmless.
 */
export interface HandoffState {
  /** The leader's term. */
  readonly term: Term;
  /** The cluster's time when it was sent, in milliseconds since 1970. */
  readonly at: ClusterTime;
  /** The sessions of the nodes that the leader has not heard from lately. */
  readonly silent: readonly Session[];
  /** By how many milliseconds the leader was late in sending this. Absent if it was on time. */
  readonly lagMs?: number;
  /** The queues whose hung attempts keep other tasks from starting. Absent if there are none. */
  readonly blockingQueues?: readonly string[];
}

/** The digest of a manager's logical state at one revision. Hashes are 32 hex digits. */
export interface StateDigest {
  readonly revision: number;
  readonly hash: string;
  /** By kind of record, to show where two states differ. */
  readonly kinds: { readonly [kind: string]: string };
}

/** The digests that one manager reports. Each report is complete, so losing one is harmless. */
export interface DigestReport {
  /** The manager's newest digests. */
  readonly digests: readonly StateDigest[];
  /** The manager will compute no further digests for revisions up to this index. */
  readonly doneIndex: number;
  /** Whether the manager is out of service, because its state differed from that of a majority. */
  readonly hasDiverged: boolean;
}

/** The machine status that each manager sends to the others once a second, outside of the log. */
export interface MachineStatus {
  /** The sender's wall clock, in milliseconds since 1970. */
  readonly wallMs: WallTime;
  /** The disk of the sender's data directory; null if the free space is unknown. */
  readonly disk: DiskSpace | null;
  /**
   * The last index that the sender has synced and applied. 0 while the sender is repairing,
   * stopping or out of space.
   */
  readonly readyIndex: number;
  /** Set while the sender cannot catch up, because its disk had no space for the last snapshot. */
  readonly snapshotTooLarge?: boolean;
  /** The size of the largest state that fits the sender's heap. Absent if there is no limit. */
  readonly heapCapacityBytes?: number;
  /** The digests with which the managers check that their states are equal. */
  readonly verification?: DigestReport;
  /** The sender's command-line flags that should be the same on all managers. */
  readonly flags?: ClusterFlags;
  /** Set while the sender's automatic backup is failing. */
  readonly isBackupFailing?: boolean;
  /**
   * How long ago a proxy last fetched its routes from the sender. Absent if no proxy has done so
   * since the sender started.
   */
  readonly proxySilentMs?: number;
  /** The managers with which the sender has no contact. Absent if there are none. */
  readonly missingLinks?: readonly ServerId[];
}

/** Events from other managers. Never called from within `send`. */
export interface TransportEvents {
  message(message: Message): void;
  /** A long message from `server` is still arriving, and its later messages wait behind it. */
  receiving(server: ServerId): void;
  /** The connection broke or a message was dropped. The Raft core must probe `server` again. */
  unreachable(server: ServerId): void;
  /** Nothing listens on the peer's port, so its process has probably ended. */
  refused(server: ServerId): void;
  /** The sender was the leader, but may not be any more. */
  handoff(handoff: HandoffState): void;
  machineStatus(from: ServerId, status: MachineStatus): void;
  /** From workers that are connected to the sender. */
  workerHeartbeats(heartbeats: readonly WorkerHeartbeat[]): void;
  /**
   * Must resolve with true once the snapshot is durable and passed to Raft. Any other result
   * declines the snapshot.
   */
  snapshot(
    from: ServerId,
    term: Term,
    meta: SnapshotMeta,
    chunks: IncomingChunks,
  ): Promise<boolean>;
}

/** Communication between managers: over TCP in peers.ts, simulated in tests. */
export interface PeerTransport {
  start(events: TransportEvents): Promise<void>;
  /**
   * Never throws or blocks. If the peer's queue is full, the message is dropped, and `unreachable`
   * is reported.
   */
  send(message: Message): void;
  /** Like `send`, but a dropped handoff state is not reported. */
  sendHandoff(to: ServerId, handoff: HandoffState): void;
  /** Like `sendHandoff`. */
  sendMachineStatus(to: ServerId, status: MachineStatus): void;
  /** Like `sendHandoff`. */
  sendWorkerHeartbeats(to: ServerId, heartbeats: readonly WorkerHeartbeat[]): void;
  /** Writes queued messages now, instead of at the end of this iteration of the event loop. */
  flush(): void;
  /** Milliseconds since `server` was last connected; 0 while it is connected. */
  silentMs(server: ServerId): number;
  /** Milliseconds since the connection to `server` was made; 0 while there is no connection. */
  connectedMs(server: ServerId): number;
  /** Where and why the last attempt to connect to `server` has failed; null if it has succeeded. */
  getDialFailure?(server: ServerId): { readonly address: string; readonly text: string } | null;
  /**
   * Sends a snapshot over a separate connection, so that heartbeats never wait behind it. Resolves
   * with whether the snapshot was installed.
   */
  sendSnapshot(to: ServerId, term: Term, reader: SnapshotReader): Promise<boolean>;
  close(): Promise<void>;
}
