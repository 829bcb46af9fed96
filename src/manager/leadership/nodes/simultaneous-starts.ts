/*
 * Keeps two workers that start at the same moment from taking a node from each other. The leader
 * refuses a worker if another worker is connected for the same node. But a worker connects only
 * after its registration has been committed. In between, that worker is *arriving*, and other
 * workers must wait to see whether it connects.
 */

import { type NodeId, parseWorkerId } from '../../../model/ids.ts';
import type { MonotonicTime } from '../../../model/time.ts';

/** A worker that has not connected after this long has probably died. */
const MAX_ARRIVAL_MS = 5000;

export class Arrivals {
  /** Ordered by `since`. */
  readonly #byNode = new Map<NodeId, { workerId: string; since: MonotonicTime }>();

  /** Notes that a worker is arriving. Returns false if another worker is arriving for the node. */
  begin(nodeId: NodeId, incarnation: string, nowMs: MonotonicTime): boolean {
    this.#forgetOverdue(nowMs);
    const workerId = parseWorkerId(incarnation);
    if (workerId === null) return true;

    const earlier = this.#byNode.get(nodeId);
    if (earlier !== undefined) return earlier.workerId === workerId;

    this.#byNode.set(nodeId, { workerId, since: nowMs });
    return true;
  }

  /** The node's worker has connected, or the node has been removed. */
  end(nodeId: NodeId): void {
    this.#byNode.delete(nodeId);
  }

  #forgetOverdue(nowMs: MonotonicTime): void {
    for (const [nodeId, { since }] of this.#byNode) {
      if (nowMs - since < MAX_ARRIVAL_MS) return;
      this.#byNode.delete(nodeId);
    }
  }
}
