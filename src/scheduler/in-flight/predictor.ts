/*
 * Predicts which jobs a proposed batch will end, and which tasks will *arrive*, which means that
 * they become ready to start. in-flight.ts records these predictions.
 *
 * The predictor keeps no second copy of the rules of `apply`. It understands only *plain* commands:
 * assignments, ticks, purges, submits of tasks that can start at once, and reports that tasks are
 * running or that jobs have succeeded. It gives up on anything else, such as a failure, a cancel or
 * a contested unique key. Giving up is always safe, and only delays the next tasks by a commit.
 */

import { withQueueDefaults } from '../../cluster/commands/queues/defaults.ts';
import type { TaskEntry } from '../../cluster/state/entries.ts';
import { findQueue, isInOrderedGroup } from '../../cluster/state/queues/table.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { scopedKey } from '../../cluster/state/tasks/unique-keys.ts';
import type { Command, CommandOf } from '../../model/command.ts';
import type { Epoch, TaskId } from '../../model/ids.ts';
import { schedulingQueueOf } from '../../model/queue.ts';
import type { TaskSpec } from '../../model/task.ts';
import { getStopCause } from '../../model/tasks/attempts.ts';
import { isJob } from '../../model/tasks/kind.ts';
import type { ClusterTime } from '../../model/time.ts';
import { nextChangeAt } from '../timers.ts';
import { toWaiting, type WaitingTask } from './new-tasks.ts';
import { type QueueChanges, sumChanges } from './queue-changes.ts';
import { findReleasedTasks } from './released-tasks.ts';

/**
 * What is known before a batch is predicted: the predictions for all earlier batches, and the
 * assignments of every batch in flight.
 */
export interface KnownEffects {
  /** Whether the success of the attempt with this epoch has been reported already. */
  hasSuccess(epoch: Epoch): boolean;
  /** Whether the task is among the `endingIds` of an earlier prediction. */
  endsTask(id: TaskId): boolean;
  takesUniqueKey(key: string): boolean;
  /** Whether any task waits for a node, either in the state or as an arrival. */
  hasWaitingTasks(state: ClusterState): boolean;
  queueChanges(): QueueChanges[];
}

/** The contents of a batch whose commands are all plain. */
interface BatchContents {
  /** The jobs whose success the batch reports, including those that were reported before. */
  readonly reported: Set<TaskEntry>;
  readonly submitted: WaitingTask[];
  /** The unique keys of the submitted tasks. */
  readonly uniqueKeys: Set<string>;
  /** For each submitted task, how many of the batch's assignments come before the submit. */
  readonly assignmentsBeforeSubmit: number[];
  assignmentsBeforeLastReport: number;
}

export interface Prediction {
  readonly contents: BatchContents;
  /** The jobs whose success this batch is the first to report. */
  readonly successes: readonly TaskEntry[];
  /** The ids of `successes`. PERF: left empty in a cluster without dependencies or workflows. */
  readonly endingIds: ReadonlySet<TaskId>;
  /** The tasks whose last unfinished dependencies are among `successes`. */
  readonly released: readonly WaitingTask[];
  /** The submitted tasks, followed by the released tasks. */
  readonly arrivals: WaitingTask[];
}

const NO_IDS: ReadonlySet<TaskId> = new Set();

export class Predictor {
  readonly #known: KnownEffects;
  /**
   * Tasks are numbered in order of submission, and this is the predicted number of the latest
   * submit. Only the order of the numbers matters, so a failed prediction may leave gaps.
   */
  #queuedSeq = 0;

  constructor(known: KnownEffects) {
    this.#known = known;
  }

  /**
   * Returns null if only `apply` can tell what the batch will do. The predictions for all earlier
   * batches must have been recorded.
   */
  predict(
    state: ClusterState,
    commands: readonly Command[],
    nowMs: ClusterTime,
  ): Prediction | null {
    if (isTimerDue(state, nowMs)) return null;
    const contents = this.#readCommands(state, commands, nowMs);
    if (contents === null) return null;

    // A worker repeats a success when its report is slow, but the slot becomes free only once.
    const known = this.#known;
    const successes = [...contents.reported].filter(
      ({ status }) => !known.hasSuccess(status.epoch),
    );
    const hasLinkedTasks = state.graph.nodes.size > 0;
    const endingIds = hasLinkedTasks ? new Set(successes.map(({ id }) => id)) : NO_IDS;

    const isEnding = (id: TaskId): boolean => endingIds.has(id) || known.endsTask(id);
    const released = findReleasedTasks(state, successes, isEnding);
    if (released === null) return null;
    // Only `apply` knows whether a released task is the next of its ordered group.
    if (released.some((task) => isInOrderedGroup(state.queues, task))) return null;

    const arrivals = contents.submitted.concat(released);
    if (!this.#knowsTurns(state, arrivals, successes.length)) return null;

    return { contents, successes, endingIds, released, arrivals };
  }

  /** Returns null at the first command that is not plain. */
  #readCommands(
    state: ClusterState,
    commands: readonly Command[],
    nowMs: ClusterTime,
  ): BatchContents | null {
    const contents: BatchContents = {
      reported: new Set(),
      submitted: [],
      uniqueKeys: new Set(),
      assignmentsBeforeSubmit: [],
      assignmentsBeforeLastReport: 0,
    };
    let assignments = 0;
    this.#queuedSeq = Math.max(this.#queuedSeq, state.queuedSeq);

    for (const command of commands) {
      switch (command.type) {
        case 'submit': {
          const task = this.#readSubmit(state, command, contents.uniqueKeys, nowMs);
          if (task === null) return null;
          contents.submitted.push(task);
          contents.assignmentsBeforeSubmit.push(assignments);
          break;
        }
        case 'report': {
          const isPlain = collectSuccesses(state, command, contents.reported);
          if (!isPlain) return null;
          contents.assignmentsBeforeLastReport = assignments;
          break;
        }
        case 'assign':
          assignments += command.pairs.length;
          break;
        case 'tick':
        case 'purge':
          break;
        default:
          return null;
      }
    }
    return contents;
  }

  /**
   * Returns the task that the submit will create, and adds the task's unique key to `batchKeys`.
   * Returns null if the submit is not plain.
   */
  #readSubmit(
    state: ClusterState,
    { task }: CommandOf<'submit'>,
    batchKeys: Set<string>,
    nowMs: ClusterTime,
  ): WaitingTask | null {
    if (!isDueAtOnce(task, nowMs)) return null;

    if (task.own.unique !== null) {
      const key = scopedKey(task, task.own.unique.key);
      const isContested =
        this.#known.takesUniqueKey(key) ||
        batchKeys.has(key) ||
        state.uniqueKeys.getHolder(key, nowMs) !== null;
      if (isContested) return null;
      batchKeys.add(key);
    }

    this.#queuedSeq++;
    return toWaiting(withQueueDefaults(state.queues, task), this.#queuedSeq);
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
    if (names.size === 1 && !this.#known.hasWaitingTasks(state)) return true;

    const changes = this.#known.queueChanges();
    const hasAssignments = changes.some(({ starts }) => starts > 0);
    return [...names].every((name) => {
      const { active = 0, counts } = findQueue(state.queues, name) ?? {};
      const change = sumChanges(changes, name, null);
      const keepsTasks = (counts?.pending ?? 0) > 0 || change.starts.length > 0;
      // Assume the worst case, in which all of `ends` belong to this queue.
      const staysActive = active > change.ends + ends;
      const isEmptyWithKnownTurn = active === 0 && !hasAssignments;
      return keepsTasks || staysActive || isEmptyWithKnownTurn;
    });
  }
}

/** Whether the time alone will change something, as when a backoff or a group's throttle ends. */
function isTimerDue(state: ClusterState, nowMs: ClusterTime): boolean {
  const groupOpensAt = state.queues.throttledGroups.first?.wakeAt ?? Number.POSITIVE_INFINITY;
  return Math.min(nextChangeAt(state), groupOpensAt) <= nowMs;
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
  command: CommandOf<'report'>,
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
