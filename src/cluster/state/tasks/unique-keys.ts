/*
 * Among the tasks of a queue that have the same unique key, at most one runs at a time. Suppose
 * that the task A has the key `sync-42` and is running, and B is submitted with the same key:
 *
 * - A is the key's *holder*.
 * - With `replace` or `coalesce`, B becomes the *waiter*. B is `blocked`, and so is in no queue,
 *   until A has finished. A key has at most one waiter.
 * - If a holder finishes without a waiter, the key stays *retained* until its `ttl` has passed.
 *
 * A member of a workflow may claim its key only when it is ready to run. Until then it `lacksKey`.
 *
 * Dependencies block a task in the same way as a key, so the functions that enqueue a task unless
 * it is blocked are here too.
 */

import { runsOnlyHandlers } from '../../../model/access/scope.ts';
import type { TaskId } from '../../../model/ids.ts';
import { queueOf } from '../../../model/queue.ts';
import {
  FINISHED,
  handlerOf,
  type RetainedKey,
  type Task,
  type Unique,
} from '../../../model/task.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { invariant } from '../../../model/util/invariant.ts';
import { addToSum } from '../../../model/util/multimap.ts';
import type { Queues, Requirements, TaskEntry } from '../entries.ts';
import { dequeue, enqueue } from '../queues/waiting-tasks.ts';
import { retainedKeyBytes } from '../sizes.ts';
import { Heap, setHeapIndex } from '../util/heap.ts';
import type { TaskGraph } from '../workflows/graph.ts';
import { type GraphNode, isHeld } from '../workflows/graph-node.ts';

/** A task's claim on a key. The two numbers order the claims by when their tasks were submitted. */
export interface Claim {
  readonly taskId: TaskId;
  readonly submittedRevision: number;
  readonly queuedSeq: number;
}

interface Holder extends Claim {
  /** Set if its task has finished. */
  readonly retained: RetainedEntry | null;
  /** The task that gets the key when the holder has finished. It was submitted after the holder. */
  readonly waiter: Claim | null;
}

/**
 * The tasks that have had a key. This history is kept while the key has *contenders*, which are
 * members with `replace` or `coalesce` that have not checked the key yet. If a task that was
 * submitted later has taken the key in the meantime, the contender is outdated and must not run.
 */
export interface KeyHistory {
  readonly id: string;
  /** The latest submit is first. `lastSeq` was the cluster's queuedSeq when the key was taken. */
  readonly claims: readonly (Claim & { readonly lastSeq: number })[];
}
/**
 * A history has several claims only if tasks take the key in another order than they were
 * submitted.
 */
const MAX_KEPT_CLAIMS = 8;

export const toClaim = ({ id, submitted, queuedSeq }: Task): Claim => ({
  taskId: id,
  submittedRevision: submitted.revision,
  queuedSeq,
});
export const isLater = (a: Claim, b: Claim): boolean =>
  (a.submittedRevision - b.submittedRevision || a.queuedSeq - b.queuedSeq) > 0;
/** A key may be any text, so it is encoded. */
const toHistoryId = (key: string): string => Buffer.from(key, 'utf16le').toString('base64url');

export const replacesOthers = ({ onConflict }: Unique): boolean =>
  onConflict === 'replace' || onConflict === 'coalesce';

interface RetainedEntry extends RetainedKey {
  heapIndex: number;
}

/**
 * Keys belong to their queue. Within it, handlers have their own key space. Otherwise a caller that
 * may submit only handler tasks could block or replace programs and containers.
 */
export const scopedKey = (requirements: Requirements, key: string): string =>
  `${queueOf(requirements)}/${runsOnlyHandlers(requirements) ? 'h' : 'p'}/${key}`;

const soonerFirst = (a: RetainedKey, b: RetainedKey): boolean =>
  a.expiresAt < b.expiresAt || (a.expiresAt === b.expiresAt && a.queuedSeq < b.queuedSeq);

interface QueueingState {
  readonly queues: Queues;
  readonly uniqueKeys: UniqueKeys;
  readonly graph: TaskGraph;
  readonly nowMs: ClusterTime;
}

/**
 * Enqueues a task unless it waits for its key or for other tasks. Returns whether it is placeable.
 */
export function enqueueUnlessBlocked(state: QueueingState, task: TaskEntry): boolean {
  if (task.own.links !== null)
    state.graph.onPending(task, state.uniqueKeys.getPredecessor(task) !== null);
  return enqueueIfFree(state, task);
}

function enqueueIfFree(
  { queues, uniqueKeys, graph, nowMs }: QueueingState,
  task: TaskEntry,
): boolean {
  if (uniqueKeys.getPredecessor(task) !== null || graph.holds(task)) {
    task.queued = 'blocked';
    return false;
  }
  if (task.own.links !== null) queues.releasedAt.set(task.id, graph.getReadyAt(task));
  return enqueue(queues, task, nowMs);
}

/**
 * Limits the work of one call. Queueing a task is much cheaper than creating a member of a
 * workflow.
 */
const MAX_SETTLED = 5000;

/**
 * Moves up to `max` tasks into or out of their queues, after their dependencies or workflows have
 * changed. Returns whether one of those tasks is placeable.
 */
export function settleLinkedTasks(
  state: QueueingState & { readonly tasks: { get(id: TaskId): TaskEntry | undefined } },
  max = MAX_SETTLED,
): boolean {
  const { graph, tasks, queues } = state;
  let isPlaceable = false;
  for (let count = 0; count < max && graph.unsettled.first !== undefined; count++) {
    const node = graph.unsettled.remove() as GraphNode;
    node.isUnsettled = false;

    // The node is outdated if its task has finished since, even if another task has the id now.
    const task = graph.nodes.get(node.id) === node ? tasks.get(node.id) : undefined;
    if (task?.status.state !== 'pending') continue;
    if (task.queued === 'blocked') {
      if (enqueueIfFree(state, task)) isPlaceable = true;
    } else if (isHeld(node)) {
      dequeue(queues, task);
      task.queued = 'blocked';
    }
  }
  return isPlaceable;
}

/** The unique keys and the tasks that have them, by `scopedKey`. */
export class UniqueKeys {
  readonly #holders = new Map<string, Holder>();
  readonly #retained = new Heap<RetainedEntry>(soonerFirst, setHeapIndex);
  /** Records of retained keys to write or, with null, to delete, by queuedSeq. */
  readonly dirty = new Map<number, RetainedKey | null>();
  /** The size of all retained keys. */
  retainedBytes = 0;
  /** The number of contenders for each key. Keys without contenders have no entry. */
  readonly #contenders = new Map<string, number>();
  readonly histories = new Map<string, KeyHistory>();
  readonly dirtyHistories = new Map<string, KeyHistory | null>();

  get size(): number {
    return this.#holders.size;
  }

  get retained(): readonly RetainedEntry[] {
    return this.#retained.items;
  }

  /** The task that has the key at this time, or null. */
  getHolder(
    key: string,
    nowMs: ClusterTime,
  ): { readonly taskId: TaskId; readonly retained: RetainedKey | null } | null {
    const holder = this.#holders.get(key);
    if (holder === undefined) return null;

    const hasExpired = holder.retained !== null && holder.retained.expiresAt <= nowMs;
    return hasExpired ? null : holder;
  }

  /** The task that must end before this one may run, or null. */
  getPredecessor(task: Task): TaskId | null {
    if (task.own.unique === null) return null;
    const holder = this.#holders.get(scopedKey(task, task.own.unique.key));
    return holder?.waiter?.taskId === task.id ? holder.taskId : null;
  }

  /** Until when submits can join a task that has just finished, or 0. */
  getExpiry(task: Task): ClusterTime {
    if (task.own.unique === null) return 0;
    return this.#holders.get(scopedKey(task, task.own.unique.key))?.retained?.expiresAt ?? 0;
  }

  /** The task that waits for the key, or null. */
  getWaiter(key: string): TaskId | null {
    return this.#holders.get(key)?.waiter?.taskId ?? null;
  }

  /** The holders and waiters of a key, as the user wrote it, in any of these scheduling classes. */
  getUnfinished(key: string, classes: Iterable<Requirements>): readonly TaskId[] {
    const scopedKeys = new Set(Array.from(classes, (requirements) => scopedKey(requirements, key)));
    return [...scopedKeys].flatMap((scoped) => {
      const holder = this.#holders.get(scoped);
      if (holder === undefined || holder.retained !== null) return [];
      return holder.waiter === null ? [holder.taskId] : [holder.taskId, holder.waiter.taskId];
    });
  }

  /** Gives an unfinished task its key, or lets it wait for the task that has it. */
  acquire(task: Task): void {
    const { unique, links } = task.own;
    if (unique === null) return;

    const key = scopedKey(task, unique.key);
    if (links?.lacksKey) {
      if (replacesOthers(unique)) addToSum(this.#contenders, key, 1);
      return;
    }

    const claim = toClaim(task);
    const holder = this.#holders.get(key);
    if (holder === undefined || holder.retained !== null) {
      if (holder !== undefined) this.#endRetention(key, holder);
      this.#holders.set(key, { ...claim, retained: null, waiter: null });
      return;
    }

    invariant(holder.waiter === null, 'one task at most waits for a unique key', key, task.id);
    // A restart may add the two tasks in either order.
    const [first, waiter] = isLater(claim, holder) ? [holder, claim] : [claim, holder];
    this.#holders.set(key, { ...first, retained: null, waiter });
  }

  /**
   * Adds the task to the history of its key, if that key has contenders. Call this after `acquire`,
   * except during a restore. `lastSeq` is the cluster's queuedSeq.
   */
  recordClaim(task: Task, lastSeq: number): void {
    const { unique, links } = task.own;
    if (unique === null || links?.lacksKey || this.#contenders.size === 0) return;
    const key = scopedKey(task, unique.key);
    if (!this.#contenders.has(key)) return;

    const id = toHistoryId(key);
    const claim = { ...toClaim(task), lastSeq };
    const later = this.histories.get(id)?.claims.filter((other) => isLater(other, claim)) ?? [];
    const history = { id, claims: [...later, claim].slice(0, MAX_KEPT_CLAIMS) };
    this.histories.set(id, history);
    this.dirtyHistories.set(id, history);
  }

  /** A later submit that has the key, or has taken it since the contender was queued; or null. */
  findLaterSubmit(task: Task, key: string): TaskId | null {
    const holder = this.#holders.get(key);
    const claims = this.histories.get(toHistoryId(key))?.claims ?? [];
    const rivals: Claim[] = claims.filter(({ lastSeq }) => lastSeq >= task.queuedSeq);
    const isHolderUnfinished = holder !== undefined && holder.retained === null;
    if (isHolderUnfinished) rivals.push(holder.waiter ?? holder);
    return rivals.find((rival) => isLater(rival, toClaim(task)))?.taskId ?? null;
  }

  /** The key's history is deleted with its last contender. */
  #removeContender(key: string): void {
    const count = (this.#contenders.get(key) ?? 0) - 1;
    if (count > 0) this.#contenders.set(key, count);
    else {
      this.#contenders.delete(key);
      const id = toHistoryId(key);
      if (this.histories.delete(id)) this.dirtyHistories.set(id, null);
    }
  }

  /** Undoes `acquire`. A holder must have finished. Returns the task that gets its key, or null. */
  release(task: Task, nowMs: ClusterTime): TaskId | null {
    const { id } = task;
    const { unique } = task.own;
    const { state } = task.status;
    if (unique === null) return null;

    const key = scopedKey(task, unique.key);
    if (task.own.links?.lacksKey) {
      if (replacesOthers(unique)) this.#removeContender(key);
      return null;
    }

    const holder = this.#holders.get(key);
    invariant(
      holder !== undefined &&
        (holder.taskId === id ? FINISHED.has(state) : holder.waiter?.taskId === id),
      'an unfinished task has its unique key, or waits for it',
      id,
      key,
    );
    if (holder.taskId !== id) {
      this.#holders.set(key, { ...holder, waiter: null });
      return null;
    }

    const { waiter } = holder;
    if (waiter !== null) {
      this.#holders.set(key, { ...waiter, retained: null, waiter: null });
      return waiter.taskId;
    }

    this.#retainOrFree(key, task, task.submitted.at + unique.ttl, nowMs);
    return null;
  }

  /** A finished task keeps its key until `expiresAt`, unless another task has replaced it. */
  #retainOrFree(key: string, task: Task, expiresAt: ClusterTime, nowMs: ClusterTime): void {
    const { id, submitted, queuedSeq } = task;
    const { state, replacedBy } = task.status;
    if (expiresAt > nowMs && replacedBy === null)
      this.retain({
        key,
        kind: task.options.kind,
        handler: handlerOf(task.run),
        expiresAt,
        taskId: id,
        queuedSeq,
        state,
        submittedRevision: submitted.revision,
      });
    else this.#holders.delete(key);
  }

  retain(retained: RetainedKey): void {
    const item: RetainedEntry = { ...retained, heapIndex: -1 };
    this.#holders.set(retained.key, {
      taskId: retained.taskId,
      submittedRevision: retained.submittedRevision,
      queuedSeq: retained.queuedSeq,
      retained: item,
      waiter: null,
    });
    this.#retained.push(item);
    this.retainedBytes += retainedKeyBytes(retained);
    this.dirty.set(retained.queuedSeq, retained);
  }

  /** Frees the key that a finished task has kept for its `ttl`, if it still has it. */
  dropRetained(task: Task): void {
    if (task.own.unique === null) return;
    const key = scopedKey(task, task.own.unique.key);
    const holder = this.#holders.get(key);
    if (holder?.retained?.taskId !== task.id || holder.queuedSeq !== task.queuedSeq) return;
    this.#endRetention(key, holder);
    this.#holders.delete(key);
  }

  /** Deletes up to `max` retained keys that have expired. */
  purgeExpired(nowMs: ClusterTime, max: number): void {
    for (let purged = 0; purged < max; purged++) {
      const { first } = this.#retained;
      if (first === undefined || first.expiresAt > nowMs) return;

      this.#endRetention(first.key, this.#holders.get(first.key) as Holder);
      this.#holders.delete(first.key);
    }
  }

  #endRetention(key: string, { retained }: Holder): void {
    invariant(retained !== null, 'only a key whose task has ended is taken away', key);
    this.#retained.remove(retained.heapIndex);
    this.retainedBytes -= retainedKeyBytes(retained);
    this.dirty.set(retained.queuedSeq, null);
  }
}
