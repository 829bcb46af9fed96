import type { Command } from '../model/command.js';
import type {
  Requirements,
  NodeEntry,
  NodeLoad,
  PlacementObserver,
} from '../cluster/state/entries.js';
import { addUsage, createLoad, isIdle } from '../cluster/state/fit.js';
import { TransientMap } from '../cluster/state/transient-map.js';
import { QueueChanges } from './queue-changes.js';
import { schedulingQueueOf } from '../model/queue.js';
import type { TaskSpec } from '../model/model.js';
import type { TaskId } from '../model/ids.js';
import type { ClusterState } from '../cluster/state/state.js';

type Pairs = Extract<Command, { type: 'assign' }>['pairs'];
type Report = Extract<Command, { type: 'report' }>;

const NO_TASKS: ReadonlyMap<TaskId, TaskSpec> = new Map();

/** What one batch will change for placement when it is applied. */
interface BatchEffect {
  readonly number: number;
  endsGroupedTask: boolean;
  readonly commands: readonly Command[];
  readonly queues: QueueChanges;
  /** The queuedSeqs of tasks that it assigns. */
  readonly tasks: number[];
  /** Resources that it takes from a node, or frees with -1. */
  readonly uses: {
    readonly node: NodeEntry;
    readonly requirements: Requirements;
    readonly sign: 1 | -1;
  }[];
}

/**
 * What batches that are proposed but not applied yet will change for placement: the tasks that they
 * assign, and the resources that they take and free. With it a plan need not wait for them
 * (docs/decisions/scheduling.md). It is a guess, because a report may turn out to be outdated. A wrong guess
 * costs only one pair of the plan, because `assign` checks again.
 */
export class InFlight {
  observer: PlacementObserver | null = null;
  /** The number of the last batch. */
  added = 0;
  readonly #effects: BatchEffect[] = [];
  readonly #tasks = new Set<number>();
  readonly #used = new TransientMap<NodeEntry, NodeLoad>();

  get isEmpty(): boolean {
    return this.#effects.length === 0;
  }

  /** Whether the last batch may let a group start another task. */
  get opensGroups(): boolean {
    return this.#effects.at(-1)?.endsGroupedTask === true;
  }

  /** Whether the batch with this number is still in flight. */
  has(batch: number): boolean {
    return this.#effects.some(({ number }) => number === batch);
  }

  *assignedTo(node: NodeEntry): Iterable<Requirements> {
    for (const { uses } of this.#effects)
      for (const use of uses) if (use.node === node && use.sign === 1) yield use.requirements;
  }

  /** Whether a batch in flight assigns this task. */
  assigns(queuedSeq: number): boolean {
    return this.#tasks.has(queuedSeq);
  }

  /** Resources that the batches will add to the node's usage (negative if freed), or null. */
  usedBy(node: NodeEntry): NodeLoad | null {
    return this.#used.get(node) ?? null;
  }

  /** Whether a batch before the last one may leave a new task of this queue pending. */
  leavesPending(queue: string): boolean {
    return this.#effects.slice(0, -1).some(({ commands, queues, tasks }) => {
      const submits = commands.filter((command) => command.type === 'submit');
      return (
        submits.length > queues.starts - tasks.length &&
        submits.some(({ task }) => schedulingQueueOf(task) === queue)
      );
    });
  }

  /** What each batch changes for queues and groups, oldest first. */
  queueChanges(): QueueChanges[] {
    return this.#effects.map(({ queues }) => queues);
  }

  /** Called when a batch of these commands is proposed. Returns whether it frees resources. */
  add(state: ClusterState, commands: readonly Command[]): boolean {
    const effect: BatchEffect = {
      number: ++this.added,
      endsGroupedTask: false,
      commands,
      queues: new QueueChanges(),
      tasks: [],
      uses: [],
    };
    let freesCapacity = false;
    for (const command of commands) {
      if (command.type === 'assign') this.#assign(state, effect, command.pairs);
      // A rate limit may have opened.
      else if (command.type === 'tick') freesCapacity = true;
      else if (command.type === 'report')
        freesCapacity = this.#report(state, effect, command) || freesCapacity;
    }
    this.#effects.push(effect);
    return freesCapacity;
  }

  /** Adds assignments to the last batch. `newTasks` are tasks that the same batch submits. */
  complete(state: ClusterState, pairs: Pairs, newTasks: readonly TaskSpec[] = []): void {
    this.#assign(
      state,
      this.#effects[this.#effects.length - 1] as BatchEffect,
      pairs,
      new Map(newTasks.map((spec) => [spec.id, spec])),
    );
  }

  /** Called when the batch of these commands was applied or rejected. */
  remove(commands: readonly Command[]): void {
    const index = this.#effects.findIndex((effect) => effect.commands === commands);
    if (index < 0) return;
    const { tasks, uses } = this.#effects.splice(index, 1)[0] as BatchEffect;
    for (const queuedSeq of tasks) this.#tasks.delete(queuedSeq);
    for (const { node, requirements, sign } of uses)
      this.#use(node, requirements, sign === 1 ? -1 : 1);
  }

  #assign(
    state: ClusterState,
    effect: BatchEffect,
    pairs: Pairs,
    newTasks: ReadonlyMap<TaskId, TaskSpec> = NO_TASKS,
  ): void {
    for (const { taskId, nodeId } of pairs) {
      const task = state.tasks.get(taskId);
      const requirements = task ?? newTasks.get(taskId);
      const node = state.nodes.get(nodeId);
      if (requirements === undefined || node === undefined) continue;
      if (task !== undefined) {
        this.#tasks.add(task.queuedSeq);
        effect.tasks.push(task.queuedSeq);
      }
      effect.queues.start(requirements);
      this.#use(node, requirements, 1);
      effect.uses.push({ node, requirements, sign: 1 });
    }
  }

  #report(state: ClusterState, effect: BatchEffect, { nodeId, session, items }: Report): boolean {
    const node = state.nodes.get(nodeId);
    if (node === undefined || node.session !== session) return false;
    let freesCapacity = false;
    for (const { taskId, epoch, state: end } of items) {
      if (end === 'running') continue;
      const task = node.assigned.get(taskId);
      if (task === undefined || task.status.epoch !== epoch) continue;
      this.#use(node, task.schedulingClass, -1);
      effect.uses.push({ node, requirements: task.schedulingClass, sign: -1 });
      effect.queues.end(task, end === 'succeeded');
      this.observer?.queueOpened(task.schedulingClass.queueEntry.name);
      effect.endsGroupedTask ||= task.lane !== null;
      freesCapacity = true;
    }
    return freesCapacity;
  }

  #use(node: NodeEntry, requirements: Requirements, sign: 1 | -1): void {
    const known = this.#used.get(node);
    const load = known ?? createLoad();
    addUsage(load, requirements, sign);
    this.observer?.nodeChanged(node);
    if (isIdle(load)) this.#used.delete(node);
    else if (known === undefined) this.#used.set(node, load);
  }
}
