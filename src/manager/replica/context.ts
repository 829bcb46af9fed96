import type { RaftEvent, StepResult } from '../../../raft/event.ts';
import type { ServerId } from '../../../raft/ids.ts';
import type { Raft } from '../../../raft/index.ts';
import type { InstallSnapshot } from '../../../raft/message.ts';
import type { Divergence } from '../../../storage/peer-book.ts';
import type { Storage } from '../../../storage/storage.ts';
import type { TextReader } from '../../cluster/state/tasks/inputs-on-disk.ts';
import type { Command, Outcome } from '../../model/command.ts';
import type { PayloadReader } from '../../model/tasks/payload.ts';
import type { Clock } from '../../shared/clock.ts';
import type { Logger } from '../../shared/logger.ts';
import type { ManagerEntry } from '../membership/address-book.ts';
import type { Members } from '../membership/known-managers.ts';
import type { PeerTransport } from '../peers/transport.ts';
import type { ManagerConfig } from '../shared/config.ts';
import type { TickerHost } from './ticker.ts';

/** What a replica is given to work with. */
export interface ReplicaPorts {
  readonly config: ManagerConfig;
  readonly storage: Storage;
  readonly transport: PeerTransport;
  readonly members: Members;
  readonly clock: Clock;
  readonly logger: Logger;
}

/**
 * What the parts may ask of their replica. A part must not call these functions while it is being
 * constructed.
 */
export interface PartsHost extends TickerHost {
  /** Throws before the start. */
  readonly core: () => Raft;
  /** Whether the replica takes part in Raft, which it still does while it is stopping. */
  readonly isAlive: () => boolean;
  /** False as soon as the replica is stopping. */
  readonly isRunning: () => boolean;
  readonly leader: () => ManagerEntry | null;
  /** The last index that is synced and applied, or 0 while this manager is unfit for a quorum. */
  readonly readyIndex: () => number;
  readonly readPayload: PayloadReader;
  readonly readTexts: TextReader;
  /** Passes an event to the Raft core. */
  readonly step: (event: RaftEvent) => StepResult;
  /** Schedules an iteration of the replica's loop. */
  readonly wake: () => void;
  readonly sendOverdueHeartbeats: () => void;
  /** Offers a received snapshot to the core. Returns whether the snapshot will be installed. */
  readonly install: (message: InstallSnapshot) => boolean;
  /** Proposes the leader's own commands, which are exempt from the limits on pending commands. */
  readonly proposeInternal: (commands: readonly Command[], bytes: number) => Promise<Outcome[]>;
  /** Stops taking part in the cluster, because this manager's state differs from the majority's. */
  readonly leaveService: (divergence: Divergence) => void;
  readonly writeFailed: (error: unknown) => void;
  /** Stops the replica after a fatal error. */
  readonly fail: (error: unknown) => void;
}

/** What the parts of a replica share. */
export interface PartsContext extends ReplicaPorts, PartsHost {
  readonly self: ServerId;
  readonly voters: () => readonly ServerId[];
  readonly counters: ReturnType<typeof createCounters>;
}

/** What a replica has done since the process started. */
export const createCounters = () => ({
  /** Iterations of the replica's loop. */
  iterations: 0,
  /** How often the event loop was blocked for several ticks, and for how long in total. */
  stalls: 0,
  stallMs: 0,
  messagesSent: 0,
  /** How often this manager has become the leader. */
  leaderships: 0,
  /** Leadership transfers that were started, and those that ended with another leader. */
  transfers: 0,
  transfersDone: 0,
});
