import type { NodeId, Session } from '../../../model/ids.ts';
import type { MonotonicTime } from '../../../model/time.ts';

interface BusyNode {
  readonly session: Session;
  readonly blockedAt: MonotonicTime;
}

/** Nodes whose worker is alive, but whose main loop is blocked by a handler. */
export class BusyNodes {
  readonly #nodes = new Map<NodeId, BusyNode>();

  /** Records a heartbeat. The worker's main loop has been blocked for `blockedMs`. */
  recordHeartbeat(nodeId: NodeId, session: Session, blockedMs: number, nowMs: MonotonicTime): void {
    if (blockedMs > 0) this.#nodes.set(nodeId, { session, blockedAt: nowMs - blockedMs });
    else if (this.#nodes.size > 0) this.#nodes.delete(nodeId);
  }

  /** How long the main loop has been blocked; 0 if it is not. */
  busyMs(nodeId: NodeId, session: Session, nowMs: MonotonicTime): number {
    const busy = this.#nodes.get(nodeId);
    return busy === undefined || busy.session !== session ? 0 : Math.round(nowMs - busy.blockedAt);
  }

  remove(nodeId: NodeId): void {
    this.#nodes.delete(nodeId);
  }
}
