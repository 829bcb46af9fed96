/*
 * Tracks the batches that are proposed but not yet applied. Suppose that a worker with one slot
 * reports a success, and another task is waiting. If the leader planned only after that report was
 * applied, the slot would be idle for two commits. So the leader predicts what the proposed batches
 * will do, and adds the next assignment to the same batch as the report.
 *
 * From `add` until `remove`, a batch has one of three statuses:
 *
 * - Known: The batch has only plain submits, assignments, ticks, purges, and reports that tasks are
 *   running or jobs have succeeded. The room that it frees and the tasks that it adds count now.
 * - Unknown: The batch has anything else, such as a failure, a cancel, a delayed submit or a
 *   contested unique key, or a timer is due. A success is not plain if it ends a workflow or comes
 *   from an outlier node. After such a batch, only `apply` can tell which task is next.
 * - Unread: The batch follows an unknown batch. It will be read by the first `add` after the
 *   unknown batch has been removed.
 *
 * These rules keep the prediction safe:
 *
 * - The assignments of every batch count, whatever its status, so no task or room is planned twice.
 * - The room that an unknown or unread batch frees, and the tasks that it adds, do not count. That
 *   costs a commit, but saves us from keeping a second copy of the rules. Planning ahead must never
 *   change which task gets a slot.
 * - A wrong prediction does no harm. `assign` checks each pair of task and node again and skips a
 *   bad pair, whose task keeps waiting. A worker learns of an assignment only after the assignment
 *   is committed.
 *
 * Reasons: docs/decisions/scheduling.md#placing-ahead.
 */

import { withQueueDefaults } from '../../cluster/commands/queue-defaults.js';
import type {
  NodeEntry,
  NodeLoad,
  PlacementObserver,
  Requirements,
  TaskEntry,
} from '../../cluster/state/entries.js';
import { addUsage, createLoad, isIdle } from '../../cluster/state/fit.js';
import { anyPlaceable } from '../../cluster/state/queue.js';
import { findQueue, isInOrderedGroup } from '../../cluster/state/queues/queue-table.js';
import type { ClusterState } from '../../cluster/state/state.js';
import { TransientMap } from '../../cluster/state/transient-map.js';
import { scopedKey } from '../../cluster/state/unique-keys.js';
import { getStopCause } from '../../model/attempts.js';
import type { Command } from '../../model/command.js';
import type { Epoch, NodeId, TaskId } from '../../model/ids.js';
import { isJob } from '../../model/kind.js';
import type { TaskSpec } from '../../model/model.js';
import { schedulingQueueOf } from '../../model/queue.js';
import type { ClusterTime } from '../../model/time.js';
import { nextChangeAt } from '../timers.js';
import { toWaiting, type WaitingTask } from './new-tasks.js';
import { QueueChanges, sumChanges } from './queue-changes.js';
import { findReleasedTasks } from './released-tasks.js';

type Pairs = Extract<Command, { type: 'assign' }>['pairs'];

/** What one batch will change for placement when it is applied. */
interface BatchEffect {
  readonly number: number;
  status: 'unread' | 'known' | 'unknown';
  readonly commands: readonly Command[];
  readonly queues: QueueChanges;
  /** The tasks that the batch assigns. */
  readonly assigned: { readonly node: NodeEntry; readonly task: WaitingTask }[];
  /**
   * The epochs of the attempts whose success this batch reports, and no earlier batch has reported.
   */
  readonly succeeded: Epoch[];
  /**
   * The tasks that the batch ends. They are needed to predict the effects on dependents and
   * workflows, so the set is empty if the cluster has neither.
   */
  ending: ReadonlySet<TaskId>;
  /** The unique keys that the batch's submits take. */
  readonly keys: Set<string>;
  /**
   * The tasks that the batch submits or releases. Tasks that have been assigned since are removed
   * lazily, by `InFlight.arrivals`.
   */
  arrivals: WaitingTask[];
  /** The resources that the batch takes on a node (sign 1), or frees there (sign -1). */
  readonly uses: {
    readonly node: NodeEntry;
    readonly requirements: Requirements;
    readonly sign: 1 | -1;
  }[];
}

/** What a batch reports and submits, if all its commands are plain. */
interface PlainBatch {
  /** The jobs whose success the batch reports. */
  readonly reported: Set<TaskEntry>;
  readonly submits: WaitingTask[];
  /**
   * For each of `submits`, how many of the batch's starts come before it. Here and in QueueChanges,
   * a *start* is an assignment, and not a worker's report that a task is running.
   */
  readonly startsBeforeSubmit: number[];
  startsBeforeLastReport: number;
}

const NO_IDS: ReadonlySet<TaskId> = new Set();

export class InFlight {
  /** The scheduler, which is told about each node and queue that a prediction changes. */
  observer: PlacementObserver | null = null;
  /** How many batches have been added, which is also the number of the last batch. */
  added = 0;
  /** The batches in flight, oldest first. The next three fields are sums over these batches. */
  readonly #effects: BatchEffect[] = [];
  readonly #assignedIds = new Set<TaskId>();
  readonly #succeeded = new Set<Epoch>();
  readonly #loadChanges = new TransientMap<NodeEntry, NodeLoad>();
  /** Tasks are numbered in order of submission. This predicts the number of the latest submit. */
  #queuedSeq = 0;

  get isEmpty(): boolean {
    return this.#effects.length === 0;
  }

  /** Whether a batch may let a group start another task. */
  get opensGroups(): boolean {
    return this.#effects.some(({ queues }) => queues.endedGroups.length > 0);
  }

  /** Whether the batch with this number is still in flight. */
  has(batch: number): boolean {
    return this.#effects.some(({ number }) => number === batch);
  }

  /** The tasks that the batches assign, with their nodes. */
  *listAssigned(): Iterable<BatchEffect['assigned'][number]> {
    for (const { assigned } of this.#effects) yield* assigned;
  }

  *assignedTo(node: NodeEntry): Iterable<Requirements> {
    for (const { uses } of this.#effects) {
      for (const use of uses) {
        if (use.node === node && use.sign === 1) yield use.requirements;
      }
    }
  }

  /** Whether a batch in flight assigns this task. */
  assigns({ id }: Pick<TaskSpec, 'id'>): boolean {
    return this.#assignedIds.has(id);
  }

  /** Resources that the batches will add to the node's usage (negative if freed), or null. */
  usedBy(node: NodeEntry): NodeLoad | null {
    return this.#loadChanges.get(node) ?? null;
  }

  /** The tasks that the batches submit or release, and do not assign. */
  arrivals(): WaitingTask[] {
    let all: WaitingTask[] = [];
    for (const effect of this.#effects) {
      if (effect.arrivals.length === 0) continue;
      effect.arrivals = effect.arrivals.filter((task) => !this.assigns(task));
      all = all.concat(effect.arrivals);
    }
    return all;
  }

  /** What each batch changes for queues and groups, oldest first. */
  queueChanges(): QueueChanges[] {
    return this.#effects.map(({ queues }) => queues);
  }

  /**
   * Called when a batch with the time `nowMs` is proposed. Returns true if the scheduler should
   * plan assignments for this batch, because the effects of all batches are known, and this batch
   * may let a task start.
   */
  add(state: ClusterState, commands: readonly Command[], nowMs = state.nowMs): boolean {
    this.added++;
    const added: BatchEffect = {
      number: this.added,
      status: 'unread',
      commands,
      queues: new QueueChanges(nowMs),
      assigned: [],
      succeeded: [],
      ending: NO_IDS,
      keys: new Set(),
      arrivals: [],
      uses: [],
    };
    this.#effects.push(added);

    for (const command of commands) {
      if (command.type === 'assign') this.addAssignments(state, command.pairs);
    }

    for (const effect of this.#effects) {
      if (effect.status === 'unread')
        effect.status = this.#foresee(state, effect, nowMs) ? 'known' : 'unknown';
      if (effect.status === 'unknown') return false;
    }

    // With a tick, a rate limit may have opened.
    const mayOpenRoom =
      added.uses.some(({ sign }) => sign < 0) || commands.some(({ type }) => type === 'tick');
    return added.arrivals.length > 0 || (mayOpenRoom && this.#hasWaiting(state));
  }

  /** Adds assignments to the last batch. */
  addAssignments(state: ClusterState, pairs: Pairs): void {
    const effect = this.#effects.at(-1) as BatchEffect;
    let arrivals: Map<TaskId, WaitingTask> | undefined;
    const findArrival = (id: TaskId): WaitingTask | undefined => {
      arrivals ??= new Map(this.arrivals().map((task) => [task.id, task]));
      return arrivals.get(id);
    };

    for (const { taskId, nodeId } of pairs) {
      const task = state.tasks.get(taskId) ?? findArrival(taskId);
      const node = state.nodes.get(nodeId);
      if (task === undefined || node === undefined) continue;

      this.#assignedIds.add(taskId);
      effect.assigned.push({ node, task });
      effect.queues.start(task);
      this.#changeLoad(node, task, 1);
      effect.uses.push({ node, requirements: task, sign: 1 });
    }
  }

  /** Called when the batch of these commands was applied or rejected. */
  remove(commands: readonly Command[]): void {
    const index = this.#effects.findIndex((effect) => effect.commands === commands);
    if (index < 0) return;

    const { assigned, succeeded, uses } = this.#effects.splice(index, 1)[0] as BatchEffect;
    for (const { task } of assigned) this.#assignedIds.delete(task.id);
    for (const epoch of succeeded) this.#succeeded.delete(epoch);
    for (const { node, requirements, sign } of uses)
      this.#changeLoad(node, requirements, sign === 1 ? -1 : 1);
  }

  #hasWaiting({ queues }: ClusterState): boolean {
    return anyPlaceable(queues) || this.arrivals().length > 0;
  }

  /**
   * Records the room that the batch frees and the tasks that it adds. If those are unknown, records
   * neither and returns false. Even then, `#readCommands` may already have advanced `#queuedSeq`
   * and added unique keys to `effect.keys`, which is not undone.
   */
  #foresee(state: ClusterState, effect: BatchEffect, nowMs: ClusterTime): boolean {
    const groupOpensAt = state.queues.throttledGroups.first?.wakeAt ?? Number.POSITIVE_INFINITY;
    const isTimerDue = Math.min(nextChangeAt(state), groupOpensAt) <= nowMs;
    if (isTimerDue) return false;

    const plain = this.#readCommands(state, effect, nowMs);
    if (plain === null) return false;
    const { reported, submits, startsBeforeSubmit, startsBeforeLastReport } = plain;

    // A worker repeats a success when its report is slow, but the slot becomes free only once.
    const successes = [...reported].filter(({ status }) => !this.#succeeded.has(status.epoch));
    const ending = state.graph.nodes.size === 0 ? NO_IDS : new Set(successes.map(({ id }) => id));
    const isEnding = (id: TaskId): boolean =>
      ending.has(id) || this.#effects.some((batch) => batch.ending.has(id));
    const released = findReleasedTasks(state, successes, isEnding);
    // Only `apply` knows whether a released task is the next of its ordered group.
    if (released === null || released.some((task) => isInOrderedGroup(state.queues, task)))
      return false;

    const arrivals = submits.concat(released);
    if (!this.#knowsTurns(state, arrivals, successes.length)) return false;

    effect.ending = ending;
    effect.arrivals = arrivals;
    for (const [i, task] of submits.entries())
      effect.queues.arrive(task, startsBeforeSubmit[i] as number);
    for (const task of released) effect.queues.arrive(task, startsBeforeLastReport);

    for (const task of successes) this.#recordSuccess(state, effect, task);
    return true;
  }

  /**
   * Gives the batch's submits their numbers and unique keys, and collects its successes. Returns
   * null at the first command that is not plain.
   */
  #readCommands(state: ClusterState, effect: BatchEffect, nowMs: ClusterTime): PlainBatch | null {
    const batch: PlainBatch = {
      reported: new Set(),
      submits: [],
      startsBeforeSubmit: [],
      startsBeforeLastReport: 0,
    };
    let starts = 0;
    this.#queuedSeq = Math.max(this.#queuedSeq, state.queuedSeq);

    for (const command of effect.commands) {
      switch (command.type) {
        case 'submit': {
          if (!isDueAtOnce(command.task, nowMs)) return null;
          if (!this.#takeKey(state, effect, command.task, nowMs)) return null;
          this.#queuedSeq++;
          const spec = withQueueDefaults(state.queues, command.task);
          batch.submits.push(toWaiting(spec, this.#queuedSeq));
          batch.startsBeforeSubmit.push(starts);
          break;
        }
        case 'report': {
          const isPlain = collectSuccesses(state, command, batch.reported);
          if (!isPlain) return null;
          batch.startsBeforeLastReport = starts;
          break;
        }
        case 'assign':
          starts += command.pairs.length;
          break;
        case 'tick':
        case 'purge':
          break;
        default:
          return null;
      }
    }
    return batch;
  }

  #recordSuccess(state: ClusterState, effect: BatchEffect, task: TaskEntry): void {
    const node = state.nodes.get(task.status.nodeId as NodeId) as NodeEntry;
    this.#changeLoad(node, task.schedulingClass, -1);
    effect.uses.push({ node, requirements: task.schedulingClass, sign: -1 });
    effect.queues.succeed(task);
    effect.succeeded.push(task.status.epoch);
    this.#succeeded.add(task.status.epoch);
    this.observer?.queueOpened(task.schedulingClass.queueEntry.name);
  }

  /**
   * Records the unique key of a submitted task. Returns false if another task has that key, because
   * only `apply` knows what happens in that case.
   */
  #takeKey(state: ClusterState, effect: BatchEffect, task: TaskSpec, nowMs: ClusterTime): boolean {
    if (task.own.unique === null) return true;
    const key = scopedKey(task, task.own.unique.key);
    if (this.#effects.some(({ keys }) => keys.has(key))) return false;
    effect.keys.add(key);
    return state.uniqueKeys.getHolder(key, nowMs) === null;
  }

  /**
   * Queues are served in rotation, and a queue's *turn* is its position in that rotation. Returns
   * whether the turns of the arriving tasks' queues can be predicted. `ends` is the number of tasks
   * that this batch ends, in any queue.
   *
   * A queue keeps its turn while it has unfinished tasks. An empty queue gets a new turn when a
   * task arrives, and that turn depends on how many tasks have been assigned before. So a turn is
   * known if the queue cannot become empty, or if it is empty and no assignment is in flight.
   */
  #knowsTurns(state: ClusterState, arrivals: readonly WaitingTask[], ends: number): boolean {
    if (arrivals.length === 0) return true;
    const names = new Set(arrivals.map(schedulingQueueOf));
    // Turns do not matter if no other queue competes.
    if (names.size === 1 && !this.#hasWaiting(state)) return true;

    const changes = this.queueChanges();
    const hasStarts = changes.some(({ starts }) => starts > 0);
    return [...names].every((name) => {
      const { active = 0, counts } = findQueue(state.queues, name) ?? {};
      const change = sumChanges(changes, name, null);
      const keepsTasks = Math.max(counts?.pending ?? 0, change.starts.length) > 0;
      // Assume the worst case, in which all of `ends` belong to this queue.
      const staysActive = active > change.ends + ends;
      const isEmptyWithKnownTurn = active === 0 && !hasStarts;
      return keepsTasks || staysActive || isEmptyWithKnownTurn;
    });
  }

  #changeLoad(node: NodeEntry, requirements: Requirements, sign: 1 | -1): void {
    const known = this.#loadChanges.get(node);
    const load = known ?? createLoad();
    addUsage(load, requirements, sign);
    this.observer?.nodeChanged(node);
    if (isIdle(load)) this.#loadChanges.delete(node);
    else if (known === undefined) this.#loadChanges.set(node, load);
  }
}

/** Whether a submitted task waits neither for other tasks nor for a time. */
function isDueAtOnce(task: TaskSpec, nowMs: ClusterTime): boolean {
  const { links, delay, runAt } = task.own;
  return links === null && delay === 0 && runAt <= nowMs;
}

/**
 * Adds the jobs that are reported as succeeded to `successes`. Returns false if the report ends an
 * attempt with anything but a plain success.
 */
function collectSuccesses(
  state: ClusterState,
  command: Extract<Command, { type: 'report' }>,
  successes: Set<TaskEntry>,
): boolean {
  const node = state.nodes.get(command.nodeId);
  // A report from an earlier session of the node will be ignored.
  if (node?.session !== command.session) return true;

  for (const { taskId, epoch, state: end } of command.items) {
    if (end === 'running') continue;
    const task = node.assigned.get(taskId);
    if (task?.status.epoch !== epoch) continue;
    if (end !== 'succeeded' || !isJob(task.options) || getStopCause(task) !== null) return false;
    // An *outlier* fails some kind of task more often than other nodes. A success there may open
    // the node for tasks that have avoided it.
    if (node.failureRates.some(({ isOutlier }) => isOutlier)) return false;
    successes.add(task);
  }
  return true;
}
