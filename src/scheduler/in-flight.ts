import type { Command } from '../model/command.js';
import type { Needs, NodeEntry } from '../cluster/state/entries.js';
import { addDevices } from '../cluster/state/fit.js';
import { TransientMap } from '../cluster/state/transient-map.js';
import { type DeviceCounts, NO_DEVICES, type Resources, type TaskSpec } from '../model/model.js';
import type { TaskId } from '../model/ids.js';
import type { ClusterState } from '../cluster/state/state.js';

type Pairs = Extract<Command, { type: 'assign' }>['pairs'];
type Report = Extract<Command, { type: 'report' }>;

const NO_TASKS: ReadonlyMap<TaskId, TaskSpec> = new Map();

/** What one block will change for placement when it is applied. */
interface Step {
  readonly commands: readonly Command[];
  /** The queuedSeqs of tasks that it assigns. */
  readonly tasks: number[];
  /** Resources that it takes from a node, or frees with -1. */
  readonly uses: {
    readonly node: NodeEntry;
    readonly needs: Pick<Needs, 'resources' | 'devices'>;
    readonly times: 1 | -1;
  }[];
}

/**
 * What blocks that are proposed but not applied yet will change for placement: the tasks that they
 * assign, and the resources that they take and free. With it a plan need not wait for them
 * (docs/decisions/0007). It is a guess, because a report may turn out to be outdated. A wrong guess
 * costs only one pair of the plan, because `assign` checks again.
 */
export class InFlight {
  readonly #steps: Step[] = [];
  readonly #tasks = new Set<number>();
  readonly #used = new TransientMap<NodeEntry, { -readonly [Name in keyof Resources]: number }>();
  readonly #devices = new Map<NodeEntry, Map<string, number>>();

  /** Whether a block in flight assigns this task. */
  assigns(queuedSeq: number): boolean {
    return this.#tasks.has(queuedSeq);
  }

  /**
   * Resources that the blocks will take from the node in addition to its current usage, or null.
   * Negative if they free more.
   */
  usedBy(node: NodeEntry): Resources | null {
    return this.#used.get(node) ?? null;
  }

  /** The same for its devices, by kind. */
  devicesOf(node: NodeEntry): ReadonlyMap<string, number> | null {
    return this.#devices.get(node) ?? null;
  }

  /** Called when a block of these commands is proposed. Returns whether it frees resources. */
  add(state: ClusterState, commands: readonly Command[]): boolean {
    const step: Step = { commands, tasks: [], uses: [] };
    let room = false;
    for (const command of commands) {
      if (command.type === 'assign') this.#assign(state, step, command.pairs);
      else if (command.type === 'report') room = this.#report(state, step, command) || room;
    }
    this.#steps.push(step);
    return room;
  }

  /** Adds assignments to the last block. `newTasks` are tasks that the same block submits. */
  complete(state: ClusterState, pairs: Pairs, newTasks: readonly TaskSpec[] = []): void {
    this.#assign(
      state,
      this.#steps[this.#steps.length - 1] as Step,
      pairs,
      new Map(newTasks.map((spec) => [spec.id, spec])),
    );
  }

  /** Called when the block of these commands was applied or rejected. */
  remove(commands: readonly Command[]): void {
    const at = this.#steps.findIndex((step) => step.commands === commands);
    if (at < 0) return;
    const { tasks, uses } = this.#steps.splice(at, 1)[0] as Step;
    for (const queuedSeq of tasks) this.#tasks.delete(queuedSeq);
    for (const { node, needs, times } of uses) this.#use(node, needs, times === 1 ? -1 : 1);
  }

  #assign(
    state: ClusterState,
    step: Step,
    pairs: Pairs,
    newTasks: ReadonlyMap<TaskId, TaskSpec> = NO_TASKS,
  ): void {
    for (const { taskId, nodeId } of pairs) {
      const task = state.tasks.get(taskId);
      const needs = task?.spec ?? newTasks.get(taskId);
      const node = state.nodes.get(nodeId);
      if (needs === undefined || node === undefined) continue;
      if (task !== undefined) {
        this.#tasks.add(task.queuedSeq);
        step.tasks.push(task.queuedSeq);
      }
      this.#use(node, needs, 1);
      step.uses.push({ node, needs, times: 1 });
    }
  }

  #report(state: ClusterState, step: Step, { nodeId, session, items }: Report): boolean {
    const node = state.nodes.get(nodeId);
    if (node === undefined || node.session !== session) return false;
    let room = false;
    for (const { taskId, epoch, state: end } of items) {
      if (end === 'running') continue;
      const task = node.assigned.get(taskId);
      if (task === undefined || task.epoch !== epoch) continue;
      this.#use(node, task.requirement, -1);
      step.uses.push({ node, needs: task.requirement, times: -1 });
      room = true;
    }
    return room;
  }

  #use(
    node: NodeEntry,
    { resources: { cpuMillis, memoryMiB, slots }, devices }: Pick<Needs, 'resources' | 'devices'>,
    times: 1 | -1,
  ): void {
    if (devices !== NO_DEVICES) this.#useDevices(node, devices, times);
    let used = this.#used.get(node);
    if (used === undefined) {
      used = { cpuMillis: 0, memoryMiB: 0, slots: 0 };
      this.#used.set(node, used);
    }
    used.cpuMillis += times * cpuMillis;
    used.memoryMiB += times * memoryMiB;
    used.slots += times * slots;
    if (used.cpuMillis === 0 && used.memoryMiB === 0 && used.slots === 0) this.#used.delete(node);
  }

  #useDevices(node: NodeEntry, devices: DeviceCounts, times: 1 | -1): void {
    const counts = this.#devices.get(node) ?? new Map<string, number>();
    addDevices(counts, devices, times);
    if (counts.size === 0) this.#devices.delete(node);
    else this.#devices.set(node, counts);
  }
}
