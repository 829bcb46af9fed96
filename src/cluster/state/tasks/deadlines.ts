/*
 * An index of the tasks that must begin (`startDeadline`) or finish (`deadline`) by a certain time.
 * In both options, 0 means that there is no such deadline.
 */

import type { Deadline } from '../../../model/command.ts';
import type { TaskId } from '../../../model/ids.ts';
import type { Task } from '../../../model/task.ts';
import { hasBegun } from '../../../model/tasks/attempts.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { Heap, setHeapIndex } from '../util/heap.ts';

interface DeadlineEntry {
  readonly at: ClusterTime;
  /** The task's position in the order of submission, which breaks ties. */
  readonly queuedSeq: number;
  readonly id: TaskId;
  heapIndex: number;
}

const soonerFirst = (a: DeadlineEntry, b: DeadlineEntry): boolean =>
  a.at < b.at || (a.at === b.at && a.queuedSeq < b.queuedSeq);

/** Task deadlines, the soonest first. */
export class Deadlines {
  readonly #heap = new Heap<DeadlineEntry>(soonerFirst, setHeapIndex);
  readonly #byId = new Map<TaskId, DeadlineEntry>();

  get size(): number {
    return this.#byId.size;
  }

  get first(): { readonly at: ClusterTime; readonly id: TaskId } | undefined {
    return this.#heap.first;
  }

  get(id: TaskId): ClusterTime | null {
    return this.#byId.get(id)?.at ?? null;
  }

  /** Called when a task is added or changed. PERF: two comparisons if it has no deadline. */
  update(task: Task): void {
    if (task.own.startDeadline === 0 && task.own.deadline === 0) return;

    const { queuedSeq } = task;
    const next = task.status.finishedAt === null ? nextDeadline(task) : null;
    const existing = this.#byId.get(task.id);
    if (existing?.at === next?.at) return;

    if (existing !== undefined) this.#heap.remove(existing.heapIndex);
    if (next === null) {
      this.#byId.delete(task.id);
      return;
    }

    const due: DeadlineEntry = { at: next.at, queuedSeq, id: task.id, heapIndex: -1 };
    this.#byId.set(task.id, due);
    this.#heap.push(due);
  }
}

/** The next deadline of a task in its current state, or null. */
export function nextDeadline(
  task: Task,
): { readonly at: ClusterTime; readonly deadline: Deadline } | null {
  // Such a task only waits for its children to stop, or is undoing its steps.
  const isAlreadyEnding = task.status.closing !== null || task.status.undoReason !== null;
  if (isAlreadyEnding) return null;

  const { startDeadline, deadline } = task.own;
  const mustBegin =
    startDeadline !== 0 && task.status.state === 'pending' && !task.status.attempts.some(hasBegun);
  const isStartDeadlineFirst = deadline === 0 || startDeadline <= deadline;
  if (mustBegin && isStartDeadlineFirst) return { at: startDeadline, deadline: 'startDeadline' };

  const mustFinish = deadline !== 0 && !task.status.deadlineMissed;
  return mustFinish ? { at: deadline, deadline: 'deadline' } : null;
}

export const isOverdue = (task: Task, nowMs: ClusterTime): boolean =>
  (nextDeadline(task)?.at ?? Number.POSITIVE_INFINITY) <= nowMs;
