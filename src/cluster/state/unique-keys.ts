import type { Queues, TaskEntry } from './entries.js';
import { Heap } from './heap.js';
import type { TaskId } from '../../model/ids.js';
import type { ClusterTime } from '../../model/time.js';
import { invariant } from '../../model/invariant.js';
import { FINISHED, type RetainedKey, type Task } from '../../model/model.js';
import { enqueue } from './queue.js';
import { keptKeyBytes } from './sizes.js';

interface Holder {
  readonly taskId: TaskId;
  readonly queuedSeq: number;
  /** Set if its task has ended. */
  readonly kept: Kept | null;
  /** The task that gets the key when this one, which is being stopped, has ended. */
  readonly next: { readonly taskId: TaskId; readonly queuedSeq: number } | null;
}

interface Kept extends RetainedKey {
  index: number;
}

const soonerFirst = (a: RetainedKey, b: RetainedKey): boolean =>
  a.expiresAt < b.expiresAt || (a.expiresAt === b.expiresAt && a.queuedSeq < b.queuedSeq);

/**
 * Enqueues a pending task, unless another one with its key must end first. Returns whether it may
 * be placed now.
 */
export function enqueueUnlessBlocked(
  {
    queues,
    uniques,
    nowMs,
  }: { readonly queues: Queues; readonly uniques: Uniques; readonly nowMs: ClusterTime },
  task: TaskEntry,
): boolean {
  if (uniques.blockerOf(task) === null) return enqueue(queues, task, nowMs);
  task.queued = 'blocked';
  return false;
}

/** The unique keys and the tasks that have them. */
export class Uniques {
  readonly #holders = new Map<string, Holder>();
  readonly #kept = new Heap<Kept>(soonerFirst, (kept, index) => {
    kept.index = index;
  });
  /** Records of kept keys to write or, with null, to delete, by queuedSeq. */
  readonly changes = new Map<number, RetainedKey | null>();
  /** The size of all kept keys. */
  keptBytes = 0;

  get size(): number {
    return this.#holders.size;
  }

  get kept(): readonly RetainedKey[] {
    return this.#kept.items;
  }

  /** The task that has the key at this time, or null. */
  holderOf(
    key: string,
    nowMs: ClusterTime,
  ): { readonly taskId: TaskId; readonly kept: RetainedKey | null } | null {
    const holder = this.#holders.get(key);
    return holder === undefined || (holder.kept !== null && holder.kept.expiresAt <= nowMs)
      ? null
      : holder;
  }

  /** The task that must end before this one may run, or null. */
  blockerOf({ spec }: Task): TaskId | null {
    if (spec.unique === null) return null;
    const holder = this.#holders.get(spec.unique.key);
    return holder?.next?.taskId === spec.id ? holder.taskId : null;
  }

  /** The task that waits for the key, or null. */
  nextOf(key: string): TaskId | null {
    return this.#holders.get(key)?.next?.taskId ?? null;
  }

  /** The alive tasks with this key, in order of submission. */
  aliveOf(key: string): readonly TaskId[] {
    const holder = this.#holders.get(key);
    if (holder === undefined || holder.kept !== null) return [];
    return holder.next === null ? [holder.taskId] : [holder.taskId, holder.next.taskId];
  }

  /** Gives an alive task its key, or lets it wait for the task that has it. */
  take({ spec, queuedSeq }: Task): void {
    if (spec.unique === null) return;
    const { key } = spec.unique;
    const me = { taskId: spec.id, queuedSeq };
    const holder = this.#holders.get(key);
    if (holder === undefined || holder.kept !== null) {
      if (holder !== undefined) this.#free(key, holder);
      this.#holders.set(key, { ...me, kept: null, next: null });
      return;
    }
    invariant(holder.next === null, 'one task at most waits for a unique key', key, spec.id);
    // A restart may add the two tasks in either order.
    if (holder.queuedSeq < queuedSeq) this.#holders.set(key, { ...holder, next: me });
    else
      this.#holders.set(key, {
        ...me,
        kept: null,
        next: { taskId: holder.taskId, queuedSeq: holder.queuedSeq },
      });
  }

  /** Called when a task has ended. Returns the task that has waited for its key, or null. */
  leave(
    { spec, submittedAt, state, submittedRevision, queuedSeq }: Task,
    nowMs: ClusterTime,
  ): TaskId | null {
    const { unique, id } = spec;
    if (unique === null) return null;
    const { key } = unique;
    const holder = this.#holders.get(key);
    invariant(
      holder !== undefined && FINISHED.has(state),
      'an alive task has its unique key, or waits for it',
      id,
      key,
    );
    if (holder.taskId !== id) {
      this.#holders.set(key, { ...holder, next: null });
      return null;
    }
    const { next } = holder;
    if (next !== null) {
      this.#holders.set(key, { ...next, kept: null, next: null });
      return next.taskId;
    }
    const expiresAt = submittedAt + unique.ttl;
    if (expiresAt > nowMs)
      this.keep({ key, expiresAt, taskId: id, queuedSeq, state, submittedRevision });
    else this.#holders.delete(key);
    return null;
  }

  keep(kept: RetainedKey): void {
    const item: Kept = { ...kept, index: -1 };
    this.#holders.set(kept.key, {
      taskId: kept.taskId,
      queuedSeq: kept.queuedSeq,
      kept: item,
      next: null,
    });
    this.#kept.push(item);
    this.keptBytes += keptKeyBytes(kept);
    this.changes.set(kept.queuedSeq, kept);
  }

  /** Deletes up to `most` kept keys that have expired. */
  forgetOver(nowMs: ClusterTime, most: number): void {
    for (
      let left = most, first = this.#kept.first;
      left > 0 && first !== undefined && first.expiresAt <= nowMs;
      left--, first = this.#kept.first
    ) {
      this.#free(first.key, this.#holders.get(first.key) as Holder);
      this.#holders.delete(first.key);
    }
  }

  #free(key: string, { kept }: Holder): void {
    invariant(kept !== null, 'only a key whose task has ended is taken away', key);
    this.#kept.remove(kept.index);
    this.keptBytes -= keptKeyBytes(kept);
    this.changes.set(kept.queuedSeq, null);
  }
}
