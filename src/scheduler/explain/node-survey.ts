/*
 * Counts the starts for which the nodes have room now (cluster/queries/queues/wait-causes.ts). Room
 * that a task cannot use does not count, such as that of a reserved or disconnected node.
 */

import { excludesNode } from '../../cluster/queries/nodes/avoidance.ts';
import { countFitting, countHandlerStarts } from '../../cluster/queries/nodes/room.ts';
import type { Room } from '../../cluster/queries/queues/wait-causes.ts';
import type { NodeEntry, SchedulingClass } from '../../cluster/state/entries.ts';
import { canEverFit } from '../../cluster/state/nodes/placement.ts';
import { firstWaiting } from '../../cluster/state/queues/start-order.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import type { ClusterTime } from '../../model/time.ts';
import { listReservedAgainst } from '../capacity/reserved-capacity.ts';
import type { Scheduler } from '../scheduler.ts';

/** Connections change without a new revision, so even a survey of an idle cluster grows old. */
const MAX_AGE_MS = 250;
/** PERF: with thousands of classes and nodes, the remaining classes count as having no room. */
const MAX_NODE_VISITS = 200_000;

const NO_ROOM: Room = { starts: 0, byHandler: Number.POSITIVE_INFINITY };

const surveys = new WeakMap<ClusterState, NodeSurvey>();

/** PERF: the tasks of a list and the queues of a scrape share one survey. */
export function getSurvey(
  state: ClusterState,
  scheduler: Scheduler | null,
  nowMs: ClusterTime,
): NodeSurvey {
  const last = surveys.get(state);
  if (last?.isCurrent(scheduler, nowMs)) return last;

  const survey = new NodeSurvey(state, scheduler, nowMs);
  surveys.set(state, survey);
  return survey;
}

class NodeSurvey {
  readonly #state: ClusterState;
  readonly #scheduler: Scheduler | null;
  readonly #nowMs: ClusterTime;
  readonly #revision: number;
  readonly #reservations: unknown;
  readonly #limitedHandlers = new Set<string>();
  readonly #rooms = new Map<SchedulingClass, Room>();
  #visits = 0;

  constructor(state: ClusterState, scheduler: Scheduler | null, nowMs: ClusterTime) {
    this.#state = state;
    this.#scheduler = scheduler;
    this.#nowMs = nowMs;
    this.#revision = state.revision;
    this.#reservations = scheduler?.reservations.all;

    for (const { capabilities } of state.nodes.values()) {
      for (const name in capabilities?.concurrency) this.#limitedHandlers.add(name);
    }
  }

  isCurrent(scheduler: Scheduler | null, nowMs: ClusterTime): boolean {
    return (
      this.#revision === this.#state.revision &&
      this.#scheduler === scheduler &&
      this.#reservations === scheduler?.reservations.all &&
      nowMs - this.#nowMs < MAX_AGE_MS
    );
  }

  limitsHandler({ run }: SchedulingClass): boolean {
    return run.type === 'handler' && this.#limitedHandlers.has(run.name);
  }

  findRoom(schedulingClass: SchedulingClass): Room {
    return this.#rooms.getOrInsertComputed(schedulingClass, () =>
      this.#visits < MAX_NODE_VISITS ? this.#countRoom(schedulingClass) : NO_ROOM,
    );
  }

  #countRoom(schedulingClass: SchedulingClass): Room {
    const limitsHandler = this.limitsHandler(schedulingClass);
    this.#visits += this.#state.nodes.size;

    let starts = 0;
    let usable = 0;
    let nodes = 0;
    let nodesAtLimit = 0;
    for (const node of this.#state.nodes.values()) {
      const lacksSlots =
        node.capacity.slots - node.used.slots < schedulingClass.options.resources.slots;
      // PERF: a full node matters only for the tie with the handler's limit.
      if ((lacksSlots && !limitsHandler) || !this.#wouldTake(node, schedulingClass)) continue;

      const fitting = countFitting(node, schedulingClass);
      const allowed = countHandlerStarts(node, schedulingClass);
      starts += fitting;
      usable += Math.min(fitting, allowed);
      nodes++;
      if (allowed <= fitting) nodesAtLimit++;
    }

    // The handler's limit binds if it leaves room unused, or if it ties with the room on every node.
    const binds = usable < starts || (nodes > 0 && nodesAtLimit === nodes);
    return { starts, byHandler: binds ? usable : Number.POSITIVE_INFINITY };
  }

  /** The first waiting task stands for its class. */
  #wouldTake(node: NodeEntry, schedulingClass: SchedulingClass): boolean {
    if (!canEverFit(node, schedulingClass) || this.#scheduler?.isConnected(node.id) === false)
      return false;

    const task = firstWaiting(schedulingClass);
    if (task === null) return true;
    const reservations = this.#scheduler?.reservations ?? null;
    return (
      !excludesNode(this.#state, task, node) &&
      listReservedAgainst(task, node, reservations, this.#nowMs).length === 0
    );
  }
}
