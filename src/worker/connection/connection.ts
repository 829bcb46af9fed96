/*
 * What a worker knows about each manager, and the conclusions that it draws from that knowledge.
 * manager-connections.ts keeps these records up to date. A *relay* is a follower that forwards the
 * worker's calls, because the worker cannot reach the leader.
 */

import type { Problem } from '../../protocol/errors.ts';
import type { LeaderInfo, Socket } from '../../protocol/worker-messages.ts';
import type { Timer } from '../../shared/clock.ts';

/** The connection to one manager, and what the worker knows about that manager. */
export interface Connection {
  readonly address: string;
  /** True if the worker was configured with this address, and false if a manager has named it. */
  readonly isGiven: boolean;
  hasOpened: boolean;
  /**
   * Whether this network leads to the address. That is `likely` if the address is given, or has
   * accepted a connection. If a connection fails before a named address has ever opened, it is
   * `unlikely` until a connection opens.
   */
  reachability: 'likely' | 'unknown' | 'unlikely';
  socket: Socket | null;
  open: boolean;
  /** The leader according to this manager. Reset to null on a reconnect or a failure. */
  leaderInfo: LeaderInfo | null;
  /** The last news about this manager, for a log line. */
  status: string;
  /** Why this manager permanently rejects this worker, or null. */
  permanentError: Problem | null;
  /** Whether the last attempt to connect has led to a manager of another cluster. */
  isOfOtherCluster: boolean;
  lastMessageAt: number;
  /** The number of assignment updates that arrived over this connection. */
  updatesReceived: number;
  connectTimeoutMs: number;
  /** The pause before the next attempt to connect, without jitter. */
  retryMs: number;
  /** The timer of that pause, or null while there is a socket. */
  redial: Timer | null;
  /** When the connection closed, or when this manager became the leader, whichever was later. */
  unreachableAt: number;
  /** The last term in which this manager was named as the leader, or 0. */
  leaderTerm: number;
  /** Open streams, and calls without a response. */
  readonly pending: Map<number, PendingRequest>;
}

interface PendingRequest {
  readonly timer: Timer;
  readonly stream: boolean;
  /** If the request is relayed, this is the leader's term. For a direct request it is Infinity. */
  readonly relayTerm: number;
}

/** All connections of a worker, by address. */
type Connections = ReadonlyMap<string, Connection>;

/** An address that a manager has named may be unreachable from this network. */
export const isUsable = ({ isGiven, hasOpened }: Connection): boolean => isGiven || hasOpened;

/**
 * Whether the address seems to be a proxy: it is the only usable address, and it has never been
 * named as that of a leader. Behind a proxy, a new connection may reach a different manager.
 */
export function isProxy(connection: Connection, connections: Connections): boolean {
  const hasLed = connection.leaderTerm !== 0;
  if (!connection.hasOpened || hasLed) return false;
  return [...connections.values()].every((other) => other === connection || !isUsable(other));
}

/** Whether the manager that sent `info` is the ready leader of `term`, or knows a newer term. */
export const leadsOrIsAhead = (info: LeaderInfo, term: number): boolean =>
  info.term > term || (info.term === term && info.ready);

/** The manager that knows the newest leader, preferably the leader itself, or null. */
export function findBestInformed(connections: Connections): Connection | null {
  let best: Connection | null = null;
  let bestTerm = Number.NEGATIVE_INFINITY;
  for (const connection of connections.values()) {
    const { leaderInfo } = connection;
    const namesLeader = leaderInfo !== null && leaderInfo.address !== null;
    if (namesLeader && leadsOrIsAhead(leaderInfo, bestTerm)) {
      best = connection;
      bestTerm = leaderInfo.term;
    }
  }
  return best;
}

export function reachesLeader(connections: Connections): boolean {
  const leaderInfo = findBestInformed(connections)?.leaderInfo;
  if (leaderInfo == null) return false;
  return leaderInfo.ready || connections.get(leaderInfo.address as string)?.open === true;
}

/**
 * The error with which the worker must stop, or null. A worker only stops if it has no open
 * connection. For a new worker, a permanent rejection by one manager is then enough. A worker
 * that has been registered before must be rejected by a majority.
 */
export function findPermanentError(
  connections: Connections,
  hasRegistered: boolean,
): Problem | null {
  const usable = [...connections.values()].filter(isUsable);
  if (usable.some(({ open }) => open)) return null;

  const rejections = usable.flatMap(({ permanentError }) => permanentError ?? []);
  const isMajority = 2 * rejections.length > usable.length;
  if (hasRegistered && !isMajority) return null;
  return rejections[0] ?? null;
}

export function describeLeaderInfo({ term, address, ready }: LeaderInfo): string {
  if (ready) return `leads term ${term}`;
  if (address === null) return `knows no leader in term ${term}`;
  return `says ${address} leads term ${term}`;
}

export const OTHER_CLUSTER_STATUS =
  'now belongs to another cluster, as after a restart of quorate dev or the loss of its data. Restart this worker to join the new cluster, or bring the old managers back';

/** The last status of each manager, for a log line. */
export const summarize = (connections: Connections): string =>
  [...connections.values()].map(({ address, status }) => `${address}: ${status}`).join('; ');
