/*
 * Keeps two machines with copies of one data directory from taking a node from each other. Suppose
 * that a worker registers with the key of the worker of node w1, but with another boot id. Either
 * the machine of w1 has rebooted, or somebody has cloned that machine. The request looks the same
 * in both cases, so the new machine waits, and the leader watches the node:
 *
 * - If the node stays silent, its machine has rebooted. The new worker gets the node just before
 *   the lease ends, so that the node is not lost and its replicas do not move.
 * - If the node sends a heartbeat, the new machine is a copy. The copy waits until the node is lost.
 *
 * The waiting machines exist only in the leader's memory. They ask again every second or two, and
 * a new leader gives each node a new lease in which to send a heartbeat.
 */

import type { NodeId } from '../../../model/ids.ts';
import type { MonotonicTime } from '../../../model/time.ts';

interface WaitingMachine {
  readonly lastAskedAt: MonotonicTime;
  /** Whether the node has sent a heartbeat since the machine first asked. */
  isCopy: boolean;
}

/** A machine that has not asked for this long has been switched off. */
const FORGET_AFTER_MS = 5000;

export class WaitingMachines {
  /** Ordered by `lastAskedAt`. */
  readonly #byNode = new Map<NodeId, WaitingMachine>();

  /** Notes that another machine asks for the node, and returns what is known of that machine. */
  recordRequest(nodeId: NodeId, nowMs: MonotonicTime): { readonly isCopy: boolean } {
    this.#forgetSilent(nowMs);
    const machine = { lastAskedAt: nowMs, isCopy: this.#byNode.get(nodeId)?.isCopy ?? false };
    this.#byNode.delete(nodeId);
    this.#byNode.set(nodeId, machine);
    return machine;
  }

  /** The node's own worker has sent a heartbeat. */
  recordHeartbeat(nodeId: NodeId): void {
    const machine = this.#byNode.get(nodeId);
    if (machine !== undefined) machine.isCopy = true;
  }

  has(nodeId: NodeId, nowMs: MonotonicTime): boolean {
    this.#forgetSilent(nowMs);
    return this.#byNode.has(nodeId);
  }

  /** The machine has got the node. */
  delete(nodeId: NodeId): void {
    this.#byNode.delete(nodeId);
  }

  #forgetSilent(nowMs: MonotonicTime): void {
    for (const [nodeId, { lastAskedAt }] of this.#byNode) {
      if (nowMs - lastAskedAt < FORGET_AFTER_MS) return;
      this.#byNode.delete(nodeId);
    }
  }
}
