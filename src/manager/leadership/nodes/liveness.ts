/*
 * Decides which nodes are lost. Suppose that the leader has had no heartbeat from node w1 for a
 * whole lease of 6 s. If w1 is dead, its tasks must move to other nodes. But if it was the leader
 * that was stalled or cut off, moving the tasks would repeat work for nothing.
 *
 * A node goes through three states:
 *
 * 1. Alive: Each heartbeat renews the node's lease.
 * 2. Silent: The node has sent nothing for a third of a lease. The leader tells the other managers,
 *    in case one of them takes over. It does not tell them if so many nodes are silent that it
 *    looks like an outage (see below).
 * 3. Declared: The node has sent nothing for a whole lease, and `due` returns it to be declared
 *    lost. A heartbeat can now save the node only if the commit of that declaration fails.
 *
 * Three rules keep the leader from blaming nodes for its own trouble:
 *
 * - Leases run in *lease time*, which stops while the leader is stalled.
 * - Under a new leader, a node gets a full lease, because the node must first find that leader. A
 *   node that was already silent under the previous leader gets half a lease. In both cases the
 *   node gets a full lease again while it is waiting for its turn to register (`deferLease`).
 * - If more than half of all nodes, and at least three, have sent nothing for half a lease, the
 *   cause is probably the network. We call that an *outage*. Every node that has not been heard
 *   since the outage gets `outageGraceMs` on top of its lease, however many others have returned.
 *   The time counts from the node's own last heartbeat, so further outages cannot hide a dead node.
 *
 * Leases exist only in the leader's memory. Reasons: docs/decisions/cluster.md#leader-handoff.
 */

import type { NodeId, Session } from '../../../model/ids.ts';
import type { MonotonicTime } from '../../../model/time.ts';

export interface LivenessOptions {
  /** A node is lost if it is silent for this long. */
  readonly leaseMs: number;
  /** How much longer a node may stay silent if an outage has interrupted its heartbeats. */
  readonly outageGraceMs: number;
}

interface Lease {
  readonly session: Session;
  /** When the node was last seen, in lease time. */
  lastSeenAt: number;
  /** False until this leader has seen the node: it may still be looking for its new leader. */
  seenByLeader: boolean;
  /** Whether the node was already silent under the previous leader. */
  readonly wasSilent: boolean;
}

/** A node that was declared lost, until that is committed. */
interface Declaration {
  readonly session: Session;
  /** Whether a heartbeat has arrived since the declaration. */
  seenSince: boolean;
  /** In lease time; infinite while the declaration is being proposed. */
  retryAt: number;
}

interface Outage {
  /** The last time at which most nodes were silent, in lease time. */
  readonly lastedUntil: number;
  /** The largest number of nodes that were silent at once. */
  readonly silentCount: number;
  /** The number of nodes when the outage began. */
  readonly nodeCount: number;
}

/** The pause after a declaration that could not be committed. */
const RETRY_MS = 1000;
/** Limits the nodes lost per log entry: ending all their attempts blocks every manager at once. */
export const MAX_LOSSES_AT_ONCE = 128;

/** Fewer silent nodes are not an outage, because two machines often fail together. */
const MIN_OUTAGE_NODES = 3;
const MAX_OUTAGE_GRACE_MS = 15_000;
/** The share of its lease after which a node counts as silent for the outage grace period. */
const OUTAGE_SILENCE = 1 / 2;
/** The share of a lease after which a node is handed off as silent: by default one heartbeat. */
const HANDOFF_SILENCE = 1 / 3;
/** The share of a lease that a silent node has left under a new leader. */
const LEASE_LEFT = 1 / 2;

/** The outage grace period may last as long as a lease, but at most 15 s. */
export const livenessOptions = (leaseMs: number): LivenessOptions => ({
  leaseMs,
  outageGraceMs: Math.min(leaseMs, MAX_OUTAGE_GRACE_MS),
});

/**
 * Pure: time is a parameter. PERF: all leases are equally long, so the map is ordered by expiry,
 * and only the first is checked while all nodes are well.
 */
export class Liveness {
  readonly #options: LivenessOptions;
  readonly #leases = new Map<NodeId, Lease>();
  readonly #declared = new Map<NodeId, Declaration>();
  /** The total length of this leader's stalls. Lease time is the monotonic time minus this. */
  #stalledMs = 0;
  /** The latest outage, until every node has either returned or been declared lost. */
  #outage: Outage | null = null;
  #inOutageGrace = false;

  constructor(options: LivenessOptions) {
    this.#options = options;
  }

  /** False from the moment that the node is declared lost. */
  has(nodeId: NodeId): boolean {
    return this.#leases.has(nodeId);
  }

  /** For how long the node's lease has not been renewed. Null once the node is declared lost. */
  getSilentMs(nodeId: NodeId, nowMs: MonotonicTime): number | null {
    const lease = this.#leases.get(nodeId);
    return lease === undefined ? null : this.#toLeaseTime(nowMs) - lease.lastSeenAt;
  }

  /** Starts a leadership. `silent` has the sessions that were silent under the previous leader. */
  begin(
    nodes: Iterable<{ readonly id: NodeId; readonly session: Session }>,
    silent: ReadonlySet<Session>,
    nowMs: MonotonicTime,
  ): void {
    // The silent nodes are inserted first, because their leases expire first.
    const others: [NodeId, Lease][] = [];
    for (const { id, session } of nodes) {
      if (silent.has(session))
        this.#leases.set(id, {
          session,
          lastSeenAt: nowMs - this.#options.leaseMs * (1 - LEASE_LEFT),
          seenByLeader: false,
          wasSilent: true,
        });
      else others.push([id, { session, lastSeenAt: nowMs, seenByLeader: false, wasSilent: false }]);
    }
    for (const [id, lease] of others) this.#leases.set(id, lease);
  }

  /** Gives a node with a new session a full lease. The same session again changes nothing. */
  admit(nodeId: NodeId, session: Session, nowMs: MonotonicTime): void {
    this.#declared.delete(nodeId);
    if (this.#leases.get(nodeId)?.session === session) return;
    this.#leases.delete(nodeId);
    this.#leases.set(nodeId, {
      session,
      lastSeenAt: this.#toLeaseTime(nowMs),
      seenByLeader: true,
      wasSilent: false,
    });
  }

  /** Removes the lease of a node that is lost or removed. */
  remove(nodeId: NodeId): void {
    this.#leases.delete(nodeId);
    this.#declared.delete(nodeId);
  }

  /** Renews a node's lease, and inserts it again to move it to the end of the ordered map. */
  recordHeartbeat(nodeId: NodeId, session: Session, nowMs: MonotonicTime): void {
    const lease = this.#leases.get(nodeId);
    if (lease === undefined) {
      const declaration = this.#declared.get(nodeId);
      if (declaration?.session === session) declaration.seenSince = true;
      return;
    }

    if (lease.session !== session) return;
    lease.lastSeenAt = this.#toLeaseTime(nowMs);
    lease.seenByLeader = true;
    this.#leases.delete(nodeId);
    this.#leases.set(nodeId, lease);
  }

  /**
   * Restarts the lease of a node that is waiting for its turn to register with this new leader,
   * behind up to thousands of others. This includes nodes that were silent under the last leader,
   * because under load one late heartbeat is enough to make a healthy node count as silent.
   */
  deferLease(nodeId: NodeId, nowMs: MonotonicTime): void {
    const lease = this.#leases.get(nodeId);
    if (lease === undefined || lease.seenByLeader) return;
    lease.lastSeenAt = this.#toLeaseTime(nowMs);
    this.#leases.delete(nodeId);
    this.#leases.set(nodeId, lease);
  }

  /** The leader could not receive anything for the last `ms`. */
  onStall(ms: number, nowMs: MonotonicTime): void {
    if (ms <= 0) return;
    this.#stalledMs += ms;
    // Heartbeats that were read after the stall, but before it was noticed, would otherwise lie in
    // the future.
    const leaseTime = this.#toLeaseTime(nowMs);
    for (const lease of this.#leases.values()) {
      if (lease.lastSeenAt > leaseTime) lease.lastSeenAt = leaseTime;
    }
  }

  /**
   * Returns the next nodes to declare lost. A node is not returned again unless `declarationFailed`
   * or `admit` is called for it.
   */
  due(nowMs: MonotonicTime): { nodeId: NodeId; session: Session }[] {
    const leaseTime = this.#toLeaseTime(nowMs);
    const lost = this.#checkLeases(leaseTime);
    for (const [nodeId, declaration] of this.#declared) {
      if (declaration.retryAt <= leaseTime && lost.length < MAX_LOSSES_AT_ONCE)
        lost.push({ nodeId, session: declaration.session });
    }

    for (const { nodeId, session } of lost) {
      this.#leases.delete(nodeId);
      this.#declared.set(nodeId, {
        session,
        seenSince: false,
        retryAt: Number.POSITIVE_INFINITY,
      });
    }
    return lost;
  }

  /**
   * An outage must be noticed before the first lease expires. By that time most nodes may be back,
   * while the others are still reconnecting.
   */
  #trackOutage(leaseTime: number, silentCount: number): void {
    if (this.#isMassOutage(silentCount))
      this.#outage = {
        lastedUntil: leaseTime,
        silentCount: Math.max(silentCount, this.#outage?.silentCount ?? 0),
        nodeCount: this.#outage?.nodeCount ?? this.#leases.size,
      };
  }

  /** Returns the nodes whose leases have expired, and notes whether an outage spares any others. */
  #checkLeases(leaseTime: number): { nodeId: NodeId; session: Session }[] {
    const { leaseMs, outageGraceMs } = this.#options;
    this.#inOutageGrace = false;

    const cutoff = leaseTime - leaseMs * OUTAGE_SILENCE;
    const oldest = oldestLease(this.#leases);
    const isAnySilent = oldest !== null && oldest.lastSeenAt <= cutoff;
    if (!isAnySilent) {
      this.#outage = null;
      return [];
    }
    this.#trackOutage(leaseTime, this.#countSilent(cutoff));

    const lost: { nodeId: NodeId; session: Session }[] = [];
    for (const [nodeId, lease] of this.#leases) {
      const silentMs = leaseTime - lease.lastSeenAt;
      if (silentMs < leaseMs || lost.length === MAX_LOSSES_AT_ONCE) break;

      const hasGrace = this.#isSilentSinceOutage(lease) && silentMs < leaseMs + outageGraceMs;
      if (hasGrace) this.#inOutageGrace = true;
      else lost.push({ nodeId, session: lease.session });
    }
    return lost;
  }

  /** After a failed commit, `due` returns the node again later, unless it was seen meanwhile. */
  declarationFailed(nodeId: NodeId, session: Session, nowMs: MonotonicTime): void {
    const declaration = this.#declared.get(nodeId);
    if (declaration?.session !== session) return;
    if (declaration.seenSince) this.admit(nodeId, session, nowMs);
    else declaration.retryAt = this.#toLeaseTime(nowMs) + RETRY_MS;
  }

  /**
   * Returns the sessions that were seen before, but have now been silent for at least a third of a
   * lease. Leaves out the nodes whose silence an outage explains, so the next leader gives them a
   * full lease. PERF: iterates over silent nodes only.
   */
  silent(nowMs: MonotonicTime): Session[] {
    const leaseTime = this.#toLeaseTime(nowMs);
    const cutoff = leaseTime - this.#options.leaseMs * HANDOFF_SILENCE;
    if (this.#isMassOutage(this.#countSilent(cutoff))) return [];

    const sessions: Session[] = [];
    for (const lease of this.#leases.values()) {
      if (lease.lastSeenAt > cutoff) break;
      if (this.#isSilentSinceOutage(lease)) continue;
      if (lease.seenByLeader || lease.wasSilent) sessions.push(lease.session);
    }

    for (const declaration of this.#declared.values()) {
      if (!declaration.seenSince) sessions.push(declaration.session);
    }
    return sessions;
  }

  /** The time until a node counts as silent. From then on its lease must be watched closely. */
  untilSilentMs(nowMs: MonotonicTime): number {
    if (this.#declared.size > 0) return 0;
    const lastSeenAt = oldestLease(this.#leases)?.lastSeenAt ?? Number.POSITIVE_INFINITY;
    return lastSeenAt + this.#options.leaseMs * HANDOFF_SILENCE - this.#toLeaseTime(nowMs);
  }

  /** Whether a node whose lease has expired is being spared because of an outage. */
  get inOutageGrace(): boolean {
    return this.#inOutageGrace;
  }

  /** A text for users while the outage grace period is on, else null. */
  warning(): string | null {
    if (this.#outage === null || !this.#inOutageGrace) return null;
    return `${this.#outage.silentCount} of ${this.#outage.nodeCount} nodes fell silent at once, probably because of a network problem near this manager, so none of these nodes will be declared lost for up to ${this.#options.outageGraceMs} ms`;
  }

  #toLeaseTime(nowMs: MonotonicTime): number {
    return nowMs - this.#stalledMs;
  }

  #countSilent(cutoff: number): number {
    let count = 0;
    for (const lease of this.#leases.values()) {
      if (lease.lastSeenAt > cutoff) break;
      count += 1;
    }
    return count;
  }

  #isMassOutage(silent: number): boolean {
    return silent >= MIN_OUTAGE_NODES && silent * 2 > this.#leases.size + this.#declared.size;
  }

  #isSilentSinceOutage(lease: Lease): boolean {
    return this.#outage !== null && lease.lastSeenAt <= this.#outage.lastedUntil;
  }
}

function oldestLease(leases: ReadonlyMap<NodeId, Lease>): Lease | null {
  for (const lease of leases.values()) return lease;
  return null;
}
