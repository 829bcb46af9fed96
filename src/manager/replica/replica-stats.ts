import { dirtyCount } from '../../cluster/state/dirty-set.js';
import type { GroupCommit, WriteStats } from './group-commit.js';
import type { Leadership } from '../leadership/leadership.js';
import type { Proposals, ProposalStats } from './proposals.js';
import type { Reads } from './reads.js';
import type { Snapshots, SnapshotStats } from './snapshots.js';
import type { StateMachine } from './state-machine.js';
import type { Ticker } from './ticker.js';
import type { Waiters } from './waiters.js';
import type { LeadershipStats } from '../leadership/controllers/controller.js';

export interface ReplicaCounters {
  iterations: number;
  /** How often ticks were delivered. */
  tickDeliveries: number;
  stalls: number;
  stallMs: number;
  messagesSent: number;
  leaderships: number;
  /** Leadership transfers that were started, and those that ended with another leader. */
  transfers: number;
  transfersDone: number;
}

export const createCounters = (): ReplicaCounters => ({
  iterations: 0,
  tickDeliveries: 0,
  stalls: 0,
  stallMs: 0,
  messagesSent: 0,
  leaderships: 0,
  transfers: 0,
  transfersDone: 0,
});

/** Counts since the process started; `leadership` counts since this leadership began. */
export interface ReplicaStats extends ReplicaCounters {
  readonly storage: WriteStats;
  readonly proposals: ProposalStats;
  readonly snapshots: SnapshotStats;
  readonly leadership: LeadershipStats | null;
  readonly pendingCommands: number;
  readonly pendingBytes: number;
  readonly readsServed: number;
  readonly readRounds: number;
  readonly entriesApplied: number;
  readonly commandsApplied: number;
  readonly appliedIndex: number;
  readonly durableAppliedIndex: number;
  readonly dirtyRecords: number;
  readonly waiters: number;
  readonly watches: number;
  readonly leases: number;
  /** The longest recent delay of a tick. */
  readonly tickDelayMs: number;
}

/** The parts of a replica that count something. */
interface Counting {
  readonly counters: ReplicaCounters;
  readonly groupCommit: GroupCommit;
  readonly proposals: Proposals;
  readonly reads: Reads;
  readonly snapshots: Snapshots;
  readonly machine: StateMachine;
  readonly waiters: Waiters;
  readonly ticker: Ticker;
  readonly role: { readonly leadership: Leadership | null };
}

export function collectStats(parts: Counting): ReplicaStats {
  const { counters, groupCommit, proposals, reads, snapshots, machine, waiters } = parts;
  const { leadership } = parts.role;
  const dirty = dirtyCount(machine.state);
  return {
    ...counters,
    storage: { ...groupCommit.stats },
    proposals: { ...proposals.stats },
    snapshots: { ...snapshots.stats },
    leadership: leadership === null ? null : { ...leadership.stats },
    pendingCommands: proposals.pendingCommands,
    pendingBytes: proposals.pendingBytes,
    readsServed: reads.served,
    readRounds: reads.rounds,
    entriesApplied: machine.entriesApplied,
    commandsApplied: machine.commandsApplied,
    appliedIndex: machine.index,
    durableAppliedIndex: machine.writer.durable.index,
    dirtyRecords: dirty.unfinished + dirty.finished + dirty.nodes,
    waiters: waiters.finished.size,
    watches: leadership === null ? 0 : leadership.watches.size,
    leases: leadership === null ? 0 : leadership.liveness.size,
    tickDelayMs: parts.ticker.delays.longestMs,
  };
}
