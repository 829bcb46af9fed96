import { dirtyCount } from '../../cluster/state/dirty-set.js';
import type { WriteStats } from './group-commit.js';
import type { Leadership } from '../leadership/leadership.js';
import type { Proposals, ProposalStats } from './proposals.js';
import type { Reads } from './reads.js';
import type { SnapshotStats } from './snapshots.js';
import type { StateMachine } from './state-machine.js';
import type { LeadershipStats } from '../leadership/controllers/controller.js';

export interface ReplicaCounters {
  iterations: number;
  ticks: number;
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
  ticks: 0,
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
}

export function collectStats(
  counters: ReplicaCounters,
  parts: {
    readonly storage: WriteStats;
    readonly proposals: Proposals;
    readonly reads: Reads;
    readonly snapshots: SnapshotStats;
    readonly machine: StateMachine;
    readonly waiters: number;
    readonly leadership: Leadership | null;
  },
): ReplicaStats {
  const { storage, proposals, reads, snapshots, machine, leadership } = parts;
  const dirty = dirtyCount(machine.state);
  return {
    ...counters,
    storage: { ...storage },
    proposals: { ...proposals.stats },
    snapshots: { ...snapshots },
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
    waiters: parts.waiters,
    watches: leadership === null ? 0 : leadership.watches.size,
    leases: leadership === null ? 0 : leadership.liveness.size,
  };
}
