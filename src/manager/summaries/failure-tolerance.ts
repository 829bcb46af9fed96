import type { ServerId } from '../../../raft/ids.ts';
import { majority } from '../../../raft/quorum.ts';
import { type Connectivity, canHaveLeader } from '../membership/connectivity.ts';
import type { Replica } from '../replica/replica.ts';

/** A manager whose disk hangs or is full still answers heartbeats, but falls behind the log. */
const MAX_LAG_MS = 10_000;

export interface FailureTolerance {
  /** How many more managers may fail before the cluster stops. Three healthy voters give 1. */
  readonly count: number;
  readonly voterCount: number;
  /** The names of the voters that cannot help to commit a write at the moment. */
  readonly unhealthy: readonly string[];
}

/** Returns null unless this manager leads, because only the leader hears from every manager. */
export function getFailureTolerance(replica: Replica): FailureTolerance | null {
  const { leadership, membership } = replica;
  if (leadership === null) return null;

  const { host } = leadership;
  const { connectivity } = replica.monitor;
  const { configuration, progress } = replica.status();
  const lagsMs = new Map(membership.lag.read(host.clock.nowMs()));
  const isHealthy = (id: ServerId): boolean => {
    const isInactive = progress.some((peer) => peer.server === id && !peer.recentlyActive);
    const isBehind = (lagsMs.get(id) ?? 0) > MAX_LAG_MS;
    return membership.health.isReachable(id) && !isInactive && !isBehind;
  };
  const countSpare = (ids: readonly ServerId[]): number =>
    Math.max(0, countFatalFailures(ids.filter(isHealthy), majority(ids.length), connectivity) - 1);

  const { voters, outgoing } = configuration;
  return {
    // While the membership changes, Raft needs a majority of both the old and the new voters.
    count: Math.min(countSpare(voters), countSpare(outgoing ?? voters)),
    voterCount: voters.length,
    unhealthy: voters.filter((id) => !isHealthy(id)).map((id) => host.members.getName(id)),
  };
}

/** The smallest number of these voters whose failure can leave the rest without a leader. */
function countFatalFailures(
  voters: readonly ServerId[],
  needed: number,
  connectivity: Connectivity,
): number {
  if (!canHaveLeader(voters, needed, connectivity)) return 0;

  const remainders = voters.map((_, failed) => voters.toSpliced(failed, 1));
  return 1 + Math.min(...remainders.map((rest) => countFatalFailures(rest, needed, connectivity)));
}
