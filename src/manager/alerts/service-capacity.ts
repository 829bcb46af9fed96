/*
 * Suppose that a node has 4 GiB of memory, its services use 3 GiB, and a job needs 2 GiB. The job
 * would fit on the empty node, but it will never start, because services do not finish.
 */
import type { NodeEntry, NodeLoad, SchedulingClass } from '../../cluster/state/entries.ts';
import {
  addUsage,
  createLoad,
  getCapacity,
  getUsed,
  toAmounts,
} from '../../cluster/state/nodes/placement.ts';
import { firstWaiting } from '../../cluster/state/queues/start-order.ts';
import { dueSinceMs } from '../../cluster/state/queues/waiting-tasks.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { isRollingOut } from '../../model/service.ts';
import { getStopCause } from '../../model/tasks/attempts.ts';
import type { ClusterTime } from '../../model/time.ts';

/** Services may need the room only for a while, as at a peak of load or while a node reboots. */
const MIN_WAIT_MS = 30 * 60_000;

/** The room that services use on each node. An object is valid for one look at the state. */
export class ServiceRoom {
  readonly #state: ClusterState;
  readonly #nowMs: ClusterTime;
  readonly #loads = new Map<NodeEntry, NodeLoad>();

  constructor(state: ClusterState, nowMs: ClusterTime) {
    this.#state = state;
    this.#nowMs = nowMs;
  }

  /** Whether the jobs have waited long, and would not fit on the node even without other jobs. */
  crowdsOut(waiting: SchedulingClass, node: NodeEntry): boolean {
    const first = firstWaiting(waiting);
    if (first === null || this.#nowMs - dueSinceMs(this.#state.queues, first) < MIN_WAIT_MS)
      return false;

    const load = this.#loads.get(node) ?? this.#measure(node);
    this.#loads.set(node, load);
    return Object.entries(toAmounts(waiting)).some(
      ([resource, amount]) => amount > getCapacity(node, resource) - getUsed(load, resource),
    );
  }

  #measure(node: NodeEntry): NodeLoad {
    const load = createLoad(node);
    for (const task of node.assigned.values()) {
      if (task.options.kind !== 'instance' || getStopCause(task) !== null) continue;

      // The extra instances of a deploy may interrupt an old backlog, but will give their room back.
      const service = this.#state.services.byId.get(task.options.serviceId ?? '');
      if (service !== undefined && !isRollingOut(service)) addUsage(load, task.schedulingClass, 1);
    }
    return load;
  }
}
