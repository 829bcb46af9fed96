import type { ServerId } from '../../../raft/ids.ts';
import type { Clock } from '../../shared/clock.ts';
import type { Logger } from '../../shared/logger.ts';
import type { Random } from '../../shared/random.ts';
import type { Members } from '../membership/known-managers.ts';
import type { LocalToken } from '../shared/local-token.ts';
import type { LocalUsers } from '../shared/local-users.ts';
import type { LimitedLog } from '../shared/log-limit.ts';
import type { PeerConnection } from './connection.ts';
import type { BootCounters } from './copied-disks.ts';
import type { FatalCode, Handshake } from './handshake.ts';
import type { PeerKeys } from './tls.ts';
import type { TransportEvents } from './transport.ts';

/** Counters for metrics. */
export const createPeerStats = () => ({
  messagesSent: 0,
  messagesReceived: 0,
  messagesDropped: 0,
  connectionsOpened: 0,
  snapshotsSent: 0,
  snapshotsReceived: 0,
  snapshotsFailed: 0,
  /** Incoming connections that were rejected or closed for an error, by reason. */
  rejected: {} as { [reason: string]: number },
});
export type PeerStats = ReturnType<typeof createPeerStats>;

export const DEFAULT_PEER_LIMITS = {
  /** How long connecting and the handshake may take. */
  handshakeMs: 2000,
  minBackoffMs: 20,
  maxBackoffMs: 500,
  /** The minimum pause after a rejection. */
  rejectedBackoffMs: 2000,
  keepaliveMs: 1000,
  /** If more bytes wait for one peer, messages to it are dropped. */
  maxQueueBytes: 64 << 20,
  /** Incoming connections whose handshake may be in progress at once. */
  maxHandshakes: 64,
  /** How long a snapshot stream may make no progress. */
  snapshotProgressMs: 10_000,
  /** How long the receiver may take after the last chunk, to make the snapshot durable. */
  snapshotFinishMs: 60_000,
  /** Chunks that may be sent ahead of their acknowledgement. */
  snapshotWindow: 16,
};
export type PeerLimits = Readonly<typeof DEFAULT_PEER_LIMITS>;

/** Shared by the parts of the TCP transport. */
export interface PeerContext {
  readonly clusterId: string;
  readonly self: ServerId;
  /** What this manager sends about itself in a handshake now. */
  handshake(): Handshake;
  readonly members: Members;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly log: LimitedLog;
  readonly limits: PeerLimits;
  readonly stats: PeerStats;
  /** The newest known start of each manager, by which an old copy of a disk is recognized. */
  readonly boots: BootCounters;
  /** Null for plain TCP. */
  readonly keys: PeerKeys | null;
  /** Says which users of this machine may connect over plain TCP. Null if anybody may. */
  readonly localUsers: LocalUsers | LocalToken | null;
  /** Called if another manager says that this disk is no longer a member of the cluster. */
  onRetired(code: FatalCode, text: string): void;
  readonly events: TransportEvents;
  /** All open connections, in both directions. */
  readonly connections: Set<PeerConnection>;
}
