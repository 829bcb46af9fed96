/*
 * Tracks the batches that are proposed but not yet applied. Suppose that a worker with one slot
 * reports a success, and another task is waiting. If the leader planned only after that report was
 * applied, the slot would be idle for two commits. So the leader predicts what the proposed batches
 * will do, and adds the next assignment to the same batch as the report.
 *
 * For each batch, the leader calls `add` when it proposes the batch, `addAssignments` for the tasks
 * that it then places, and `remove` when the batch has been applied. This file keeps the accounts,
 * and predictor.ts decides what a batch will do.
 *
 * Each prediction builds on the earlier ones, so the statuses always have this order, oldest first:
 *
 *     any number of `predicted`, at most one `unpredictable`, any number of `unread`
 *
 * Unread batches are read by the first `add` after the unpredictable batch has been removed.
 *
 * These rules keep the prediction safe:
 *
 * - The assignments of every batch count, whatever its status, so no task or room is planned twice.
 * - The room that a batch frees, and the tasks that it adds, count only once the batch is
 *   `predicted`. Planning ahead must never change which task gets a slot.
 * - A wrong prediction does no harm. `assign` checks each pair of task and node again and skips a
 *   bad pair, whose task keeps waiting. A worker learns of an assignment only after the assignment
 *   is committed.
 *
 * Without predictions, one caller of `run` costs 19 % more CPU time (bench/payloads.ts).
 */

import type {
  NodeEntry,
  NodeLoad,
  PlacementObserver,
  Requirements,
  TaskEntry,
} from '../../cluster/state/entries.ts';
import { addUsage, createLoad, isIdle } from '../../cluster/state/nodes/placement.ts';
import { anyPlaceable } from '../../cluster/state/queues/waiting-tasks.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import type { AssignedPair, Command } from '../../model/command.ts';
import type { Epoch, NodeId, TaskId } from '../../model/ids.ts';
import type { TaskSpec } from '../../model/task.ts';
import type { ClusterTime } from '../../model/time.ts';
import type { WaitingTask } from './new-tasks.ts';
import { type KnownEffects, type Prediction, Predictor } from './predictor.ts';
import { QueueChanges } from './queue-changes.ts';

interface Assignment {
  readonly node: NodeEntry;
  readonly task: WaitingTask;
}

const TAKE = 1;
const FREE = -1;

/** A task takes or frees resources on a node. */
interface LoadChange {
  readonly node: NodeEntry;
  readonly requirements: Requirements;
  readonly sign: typeof TAKE | typeof FREE;
}

/** A batch in flight, with what it will change for placement when it is applied. */
interface Batch {
  readonly number: number;
  readonly commands: readonly Command[];
  status: 'unread' | 'predicted' | 'unpredictable';
  readonly assigned: Assignment[];

  // Both the assignments and the prediction add to these fields.
  readonly queues: QueueChanges;
  readonly loadChanges: LoadChange[];

  // These fields are empty until `#recordPrediction` fills them.
  readonly succeededEpochs: Epoch[];
  endingIds: ReadonlySet<TaskId>;
  uniqueKeys: ReadonlySet<string>;
  /** May still include tasks that were assigned since. `InFlight.arrivals` drops those tasks. */
  arrivals: WaitingTask[];
}

const EMPTY_SET: ReadonlySet<never> = new Set();

const createBatch = (number: number, commands: readonly Command[], nowMs: ClusterTime): Batch => ({
  number,
  commands,
  status: 'unread',
  assigned: [],
  queues: new QueueChanges(nowMs),
  loadChanges: [],
  succeededEpochs: [],
  endingIds: EMPTY_SET,
  uniqueKeys: EMPTY_SET,
  arrivals: [],
});

export class InFlight implements KnownEffects {
  /** The scheduler, which is told about each node and queue that a prediction changes. */
  observer: PlacementObserver | null = null;
  /** How many batches have been added, which is also the number of the last batch. */
  added = 0;
  /** The batches in flight, oldest first. */
  readonly #batches: Batch[] = [];
  readonly #predictor: Predictor = new Predictor(this);

  // Totals over all batches. Whatever a `#record` method adds here, `remove` must take out again.
  readonly #assignedIds = new Set<TaskId>();
  readonly #succeededEpochs = new Set<Epoch>();
  readonly #loadByNode = new Map<NodeEntry, NodeLoad>();

  /**
   * Called when a batch with the time `nowMs` is proposed. Returns true if the scheduler should
   * plan assignments for this batch, because the effects of all batches are known, and this batch
   * may let a task start.
   */
  add(state: ClusterState, commands: readonly Command[], nowMs = state.nowMs): boolean {
    this.added++;
    const batch = createBatch(this.added, commands, nowMs);
    this.#batches.push(batch);

    // The assignments come first, because the predictor takes them into account.
    for (const command of commands) {
      if (command.type === 'assign') this.addAssignments(state, command.pairs);
    }
    this.#predictUnreadBatches(state, nowMs);

    return batch.status === 'predicted' && this.#mayLetTaskStart(state, batch);
  }

  /** Adds assignments to the last batch. */
  addAssignments(state: ClusterState, pairs: readonly AssignedPair[]): void {
    const batch = this.#batches.at(-1) as Batch;
    // PERF: this map is built only if a task is not in the state yet.
    let arrivals: Map<TaskId, WaitingTask> | undefined;
    const findArrival = (id: TaskId): WaitingTask | undefined => {
      arrivals ??= new Map(this.arrivals().map((task) => [task.id, task]));
      return arrivals.get(id);
    };

    for (const { taskId, nodeId } of pairs) {
      const task = state.tasks.get(taskId) ?? findArrival(taskId);
      const node = state.nodes.get(nodeId);
      if (task !== undefined && node !== undefined) this.#recordAssignment(batch, node, task);
    }
  }

  /** Called when a batch was applied or rejected, with the same array that `add` was given. */
  remove(commands: readonly Command[]): void {
    const index = this.#batches.findIndex((batch) => batch.commands === commands);
    if (index < 0) return;

    const batch = this.#batches.splice(index, 1)[0] as Batch;
    for (const { task } of batch.assigned) this.#assignedIds.delete(task.id);
    for (const epoch of batch.succeededEpochs) this.#succeededEpochs.delete(epoch);
    for (const { node, requirements, sign } of batch.loadChanges)
      this.#changeNodeLoad(node, requirements, sign === TAKE ? FREE : TAKE);
  }

  get isEmpty(): boolean {
    return this.#batches.length === 0;
  }

  /** The commands of the batches whose effects are not predicted, oldest first. */
  *listUnpredictedCommands(): Iterable<Command> {
    for (const { status, commands } of this.#batches) {
      if (status !== 'predicted') yield* commands;
    }
  }

  /** Whether a batch may let a group start another task. */
  get opensGroups(): boolean {
    return this.#batches.some(({ queues }) => queues.endedGroups.length > 0);
  }

  /** Whether the batch with this number is still in flight. */
  has(batch: number): boolean {
    return this.#batches.some(({ number }) => number === batch);
  }

  /** The tasks that the batches assign, with their nodes. */
  *listAssigned(): Iterable<Assignment> {
    for (const { assigned } of this.#batches) yield* assigned;
  }

  *assignedTo(node: NodeEntry): Iterable<Requirements> {
    for (const { assigned } of this.#batches) {
      for (const assignment of assigned) {
        if (assignment.node === node) yield assignment.task;
      }
    }
  }

  /** Whether a batch in flight assigns this task. */
  assigns({ id }: Pick<TaskSpec, 'id'>): boolean {
    return this.#assignedIds.has(id);
  }

  /** Resources that the batches will add to the node's usage (negative if freed), or null. */
  usedBy(node: NodeEntry): NodeLoad | null {
    return this.#loadByNode.get(node) ?? null;
  }

  /** The tasks that the batches submit or release, and do not assign. */
  arrivals(): WaitingTask[] {
    let all: WaitingTask[] = [];
    for (const batch of this.#batches) {
      if (batch.arrivals.length === 0) continue;
      batch.arrivals = batch.arrivals.filter((task) => !this.assigns(task));
      all = all.concat(batch.arrivals);
    }
    return all;
  }

  /** What each batch changes for queues and groups, oldest first. */
  queueChanges(): QueueChanges[] {
    return this.#batches.map(({ queues }) => queues);
  }

  hasSuccess(epoch: Epoch): boolean {
    return this.#succeededEpochs.has(epoch);
  }

  endsTask(id: TaskId): boolean {
    return this.#batches.some(({ endingIds }) => endingIds.has(id));
  }

  takesUniqueKey(key: string): boolean {
    return this.#batches.some(({ uniqueKeys }) => uniqueKeys.has(key));
  }

  hasWaitingTasks({ queues }: ClusterState): boolean {
    return anyPlaceable(queues) || this.arrivals().length > 0;
  }

  #predictUnreadBatches(state: ClusterState, nowMs: ClusterTime): void {
    for (const batch of this.#batches) {
      if (batch.status === 'unread') {
        const prediction = this.#predictor.predict(state, batch.commands, nowMs);
        if (prediction === null) batch.status = 'unpredictable';
        else this.#recordPrediction(state, batch, prediction);
      }
      if (batch.status === 'unpredictable') return;
    }
  }

  #mayLetTaskStart(state: ClusterState, batch: Batch): boolean {
    if (batch.arrivals.length > 0) return true;

    // A success frees a slot, and with a tick, a rate limit may have opened.
    const mayOpenRoom =
      batch.succeededEpochs.length > 0 || batch.commands.some(({ type }) => type === 'tick');
    return mayOpenRoom && this.hasWaitingTasks(state);
  }

  #recordAssignment(batch: Batch, node: NodeEntry, task: WaitingTask): void {
    this.#assignedIds.add(task.id);
    batch.assigned.push({ node, task });
    batch.queues.start(task);
    this.#recordLoadChange(batch, { node, requirements: task, sign: TAKE });
  }

  #recordPrediction(state: ClusterState, batch: Batch, prediction: Prediction): void {
    const { contents, successes, endingIds, released, arrivals } = prediction;
    batch.status = 'predicted';
    batch.endingIds = endingIds;
    batch.uniqueKeys = contents.uniqueKeys;
    batch.arrivals = arrivals;

    // Which group is served next depends on the order of arrivals and assignments in the batch.
    for (const [i, task] of contents.submitted.entries())
      batch.queues.arrive(task, contents.assignmentsBeforeSubmit[i] as number);
    for (const task of released) batch.queues.arrive(task, contents.assignmentsBeforeLastReport);

    for (const task of successes) this.#recordSuccess(state, batch, task);
  }

  #recordSuccess(state: ClusterState, batch: Batch, task: TaskEntry): void {
    const node = state.nodes.get(task.status.nodeId as NodeId) as NodeEntry;
    this.#recordLoadChange(batch, { node, requirements: task.schedulingClass, sign: FREE });
    batch.queues.succeed(task);
    batch.succeededEpochs.push(task.status.epoch);
    this.#succeededEpochs.add(task.status.epoch);

    const { name, limiter } = task.schedulingClass.queueEntry;
    this.observer?.queueOpened(name);
    if (limiter !== null) this.observer?.queueOpened(limiter.name);
  }

  #recordLoadChange(batch: Batch, change: LoadChange): void {
    this.#changeNodeLoad(change.node, change.requirements, change.sign);
    batch.loadChanges.push(change);
  }

  #changeNodeLoad(node: NodeEntry, requirements: Requirements, sign: LoadChange['sign']): void {
    const existing = this.#loadByNode.get(node);
    const load = existing ?? createLoad();
    addUsage(load, requirements, sign);
    this.observer?.nodeChanged(node);

    if (isIdle(load)) this.#loadByNode.delete(node);
    else if (existing === undefined) this.#loadByNode.set(node, load);
  }
}
