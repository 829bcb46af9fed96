import type { SnapshotMeta } from '../../../raft/entry.js';
import type { ServerId, Term } from '../../../raft/ids.js';
import type { Message } from '../../../raft/message.js';
import type { ClusterTime, WallTime } from '../../model/time.js';
import type { SnapshotReader } from '../../../storage/storage.js';
import type { DiskSpace } from '../shared/disk-space.js';
import type { Session } from '../../model/ids.js';

/** The chunks of a snapshot from the leader. */
export interface IncomingChunks extends AsyncIterable<Uint8Array> {
  /**
   * Makes `next` the second chunk, if the receiver has those before from a broken stream. May be
   * called only between the first and the second chunk.
   */
  resumeAt(next: number): void;
}

/**
 * State that a leader sends to the other managers outside of the log, so that the next leader
 * starts with it (docs/decisions/0013). Each handoff state is complete, so losing one is harmless.
 */
export interface HandoffState {
  /** The leader's term. */
  readonly term: Term;
  /** The cluster's time when it was sent, in milliseconds since 1970. */
  readonly at: ClusterTime;
  /** The sessions of the nodes that the leader has not heard from lately. */
  readonly silent: readonly Session[];
}

/** The machine status that each manager sends to the others once a second, outside of the log. */
export interface MachineStatus {
  /** Its wall clock, in milliseconds since 1970. */
  readonly wallMs: WallTime;
  /** The disk of its data directory; null if its free space is unknown. */
  readonly disk: DiskSpace | null;
  /** The last index that it has synced and applied, or 0 while it is repairing or stopping. */
  readonly readyIndex: number;
  /** The size of state that its heap holds. Absent if it sets no limit, like a witness. */
  readonly heapCapacityBytes?: number;
}

/** Events from other managers. Never called from within `send`. */
export interface TransportEvents {
  message(message: Message): void;
  /** The connection broke or a message was dropped. The Raft core must probe `server` again. */
  unreachable(server: ServerId): void;
  /** The sender was the leader, but may not be any more. */
  handoff(handoff: HandoffState): void;
  machineStatus(from: ServerId, status: MachineStatus): void;
  /**
   * Receives a snapshot from a leader. Must resolve with true when it is durable and passed to the
   * Raft core, and with false, or reject, to decline it.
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
   * Never throws and never blocks. Each peer has a bounded queue; a message that does not fit is
   * dropped, which `unreachable` reports.
   */
  send(message: Message): void;
  /** Like `send`, but a dropped handoff state is not reported. */
  sendHandoff(to: ServerId, handoff: HandoffState): void;
  /** Like `sendHandoff`. */
  sendMachineStatus(to: ServerId, status: MachineStatus): void;
  /** Writes queued messages now, instead of at the end of this iteration of the event loop. */
  flush(): void;
  /** Milliseconds since this manager was last connected; 0 while it is. */
  silentMs(server: ServerId): number;
  /** Milliseconds since the connection to it was made; 0 while there is none. */
  connectedMs(server: ServerId): number;
  /**
   * Streams a snapshot over a separate connection, so that heartbeats never wait for it. Resolves
   * with whether the peer has installed it.
   */
  sendSnapshot(to: ServerId, term: Term, reader: SnapshotReader): Promise<boolean>;
  close(): Promise<void>;
}
