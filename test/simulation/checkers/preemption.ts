import { excludesNode } from '../../../src/cluster/queries/nodes/avoidance.ts';
import {
  addUsage,
  canPlace,
  createLoad,
  fitsLoad,
} from '../../../src/cluster/state/nodes/placement.ts';
import { findStartBlocker } from '../../../src/cluster/state/queues/start-blockers.ts';
import type { ClusterState, NodeEntry, TaskEntry } from '../../../src/cluster/state/state.ts';
import type { AssignedPair, CommandOf } from '../../../src/model/command.ts';
import type { NodeId, TaskId } from '../../../src/model/ids.ts';
import type { Task } from '../../../src/model/task.ts';
import { getStopCause, isAtMostOnce } from '../../../src/model/tasks/attempts.ts';
import { fail } from '../../support/simulated/failure.ts';

const RULE = 'preemption stops only what it must';
const ROOM = 'the freed room belongs to the waiting work';

export const isBeingStopped = (task: Task): boolean =>
  getStopCause(task) !== null && task.status.stuckAt === 0;

/** The load of the node without the tasks that are being stopped and `gone`, and with `added`. */
export function getLaterLoad(node: NodeEntry, gone: readonly Task[], added: readonly Task[] = []) {
  const load = createLoad(node);
  for (const task of [...node.assigned.values(), ...added])
    if (!isBeingStopped(task) && !gone.includes(task)) addUsage(load, task, 1);
  return load;
}

export const mayStop = (waiting: Task, victim: Task): boolean =>
  victim.options.kind === 'job' &&
  victim.options.preemptible &&
  (waiting.options.kind === 'instance' || waiting.options.priority > victim.options.priority) &&
  !isAtMostOnce(victim) &&
  victim.status.undoReason === null &&
  getStopCause(victim) === null &&
  (victim.status.preemption?.count ?? 0) < 3;

/** Judges the decisions of one leader by the state alone (docs/guides/placement.md#preemption). */
export class PreemptionChecker {
  readonly #state: ClusterState;
  /** The work for which jobs were stopped, and that still waits for their node. */
  readonly #owed = new Map<TaskEntry, { readonly node: NodeEntry; readonly session: number }>();
  readonly #seenEpochs = new Set<number>();

  constructor(state: ClusterState) {
    this.#state = state;
  }

  /** `isExact`: nothing is in flight, and no other room is held, so the state shows all that counts. */
  checkStops(commands: readonly CommandOf<'preempt'>[], nowMs: number, isExact: boolean): void {
    const { tasks, nodes } = this.#state;
    this.#update(nowMs);

    const stopped: Task[] = [];
    for (const [index, command] of commands.entries()) {
      const task = tasks.get(command.taskId) as TaskEntry;
      const node = nodes.get(command.nodeId) as NodeEntry;
      const victims = command.victims.map(({ taskId }) => node.assigned.get(taskId) as Task);

      if (!this.#mayStart(task, node, nowMs)) fail(RULE, `${task.id} is held back`);
      if (this.#isSurge(task)) fail(RULE, `${task.id} is a surge`);
      for (const victim of victims)
        if (!mayStop(task, victim) || stopped.includes(victim))
          fail(RULE, `${victim.id} must not be stopped for ${task.id}`);
      stopped.push(...victims);
      if (!isExact) continue;

      const earlier = commands
        .slice(0, index)
        .filter(({ nodeId }) => nodeId === node.id)
        .map(({ taskId }) => tasks.get(taskId) as Task);
      if (!fitsLoad(node, task, getLaterLoad(node, stopped, earlier)))
        fail(RULE, `${task.id} will not fit on ${node.id}`);
      // Room that is being freed may be meant for other waiting work.
      if (earlier.length > 0 || [...node.assigned.values()].some(isBeingStopped)) continue;

      for (const spared of victims) {
        const others = victims.filter((victim) => victim !== spared);
        if (canPlace(node, task, getLaterLoad(node, others)))
          fail(RULE, `${task.id} does not need the room of ${spared.id}`);
      }
    }
  }

  /** Call it with every plan, before that is applied. `isExact`: no batch is in flight. */
  checkPlacements(pairs: readonly AssignedPair[], nowMs: number, isExact: boolean): void {
    this.#update(nowMs);
    for (const [task, { node }] of this.#owed) {
      const added = pairs.flatMap(
        ({ taskId, nodeId }) => (nodeId === node.id && this.#state.tasks.get(taskId)) || [],
      );
      if (pairs.some(({ taskId }) => taskId === task.id)) this.#owed.delete(task);
      else if (isExact && !fitsLoad(node, task, getLaterLoad(node, [], added)))
        fail(ROOM, `${added.map(({ id }) => id)} took the room of ${task.id} on ${node.id}`);
    }
  }

  /** Records the room that new preemptions owe, and drops the debts that no longer apply. */
  #update(nowMs: number): void {
    const { tasks, nodes } = this.#state;
    for (const victim of tasks.values()) {
      const { preemption, epoch, nodeId } = victim.status;
      if (preemption?.epoch !== epoch || !isBeingStopped(victim) || this.#seenEpochs.has(epoch))
        continue;
      this.#seenEpochs.add(epoch);
      const task = tasks.get(preemption.by.taskId as TaskId);
      const node = nodes.get(nodeId as NodeId);
      if (task && node) this.#owed.set(task, { node, session: node.session });
    }

    for (const [task, { node, session }] of this.#owed)
      if (
        !this.#mayStart(task, node, nowMs) ||
        nodes.get(node.id)?.session !== session ||
        [...node.assigned.values()].some(({ status }) => status.stuckAt > 0) ||
        !canPlace(node, task, getLaterLoad(node, []))
      )
        this.#owed.delete(task);
  }

  #mayStart(task: TaskEntry, node: NodeEntry, nowMs: number): boolean {
    const state = this.#state;
    return (
      task.status.state === 'pending' &&
      findStartBlocker(state, task, nowMs) === null &&
      !excludesNode(state, task, node)
    );
  }

  #isSurge({ options: { kind, serviceId, pinnedNodeId } }: Task): boolean {
    if (kind !== 'instance') return false;

    const { nodes, services } = this.#state;
    const replicas = services.byId.get(serviceId)?.replicas ?? null;
    const running = [...nodes.values()]
      .filter(({ id, state }) => state !== 'lost' && (replicas !== null || id === pinnedNodeId))
      .flatMap(({ assigned }) => [...assigned.values()])
      .filter((task) => task.options.kind === kind && task.options.serviceId === serviceId)
      .filter(
        (task) =>
          getStopCause(task) === null &&
          services.instances.get(task.id)?.status?.health !== 'stopping',
      );
    return running.length >= (replicas ?? 1);
  }
}
