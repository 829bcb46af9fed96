/*
 * A client can wait for thousands of tasks through one long poll. The leader keeps a list of those
 * tasks, the client's *wait set*, so that each request needs to name only the changes to the list
 * (docs/decisions/code.md#shared-waits). A wait in the set changes its state as follows:
 *
 * - A newly added wait is *due*, which means that a poll must look at its task.
 * - If a poll finds nothing to return for a wait, the wait is no longer due.
 * - If a due wait is ready but has large payloads, it becomes *large*, and lets the waits behind it
 *   pass.
 * - A wait becomes due again when its task finishes, reports progress or emits chunks.
 *
 * Polls keep returning a wait until the client removes it, so nothing is lost if a response is
 * lost. Wait sets are not replicated. They end with the leadership, and their clients then create
 * new sets.
 */

import type { MonotonicTime } from '../../../model/time.ts';
import { addTo, deleteFrom } from '../../../model/util/multimap.ts';
import type { WaitRequest } from '../../../protocol/schemas/waits.ts';

/** The limits of all clients together. */
export const MAX_WAITS = 100_000;
export const MAX_WAIT_SETS = 20_000;
/** A set is dropped after this long without an open request. */
export const MAX_IDLE_MS = 30_000;
const SWEEP_MS = 1000;

export interface Wait {
  readonly request: WaitRequest;
  readonly set: WaitSet;
}

export interface WaitSet {
  readonly id: string;
  /** The id of the token that created the set, or empty. */
  readonly owner: string;
  readonly byKey: Map<number, Wait>;
  /** In the order in which they became due. */
  readonly due: Set<Wait>;
  readonly large: Set<Wait>;
  /** The newest poll, while it is open. A new poll ends the previous poll. */
  poll: { wake(): void } | null;
  usedAt: MonotonicTime;
}

type TaskChange = 'finished' | 'progressed' | 'streamed';

export class WaitSets {
  /** The number of waits in all sets. */
  size = 0;
  readonly #sets = new Map<string, WaitSet>();
  readonly #byTask = new Map<string, Set<Wait>>();
  #sweepAt: MonotonicTime = Number.NEGATIVE_INFINITY;

  /** If `MAX_WAIT_SETS` is reached, the returned set is not stored and accepts no waits. */
  create(id: string, owner: string, nowMs: MonotonicTime): WaitSet {
    const set: WaitSet = {
      id,
      owner,
      byKey: new Map(),
      due: new Set(),
      large: new Set(),
      poll: null,
      usedAt: nowMs,
    };
    if (this.#sets.size < MAX_WAIT_SETS) this.#sets.set(id, set);
    return set;
  }

  /** Returns null if the set does not exist or belongs to another owner. */
  find(id: string, owner: string): WaitSet | null {
    const set = this.#sets.get(id);
    return set?.owner === owner ? set : null;
  }

  /** Returns false if there is no room. A repeated key changes nothing. */
  add(set: WaitSet, request: WaitRequest): boolean {
    const { key, taskId } = request;
    if (set.byKey.has(key)) return true;
    if (this.size >= MAX_WAITS || !this.#sets.has(set.id)) return false;

    const wait = { request, set };
    set.byKey.set(key, wait);
    addTo(this.#byTask, taskId, wait);
    this.size += 1;
    markDue(wait);
    return true;
  }

  remove(set: WaitSet, key: number): void {
    const wait = set.byKey.get(key);
    if (wait === undefined) return;

    set.byKey.delete(key);
    set.due.delete(wait);
    set.large.delete(wait);
    deleteFrom(this.#byTask, wait.request.taskId, wait);
    this.size -= 1;
  }

  /** Whether any set has a wait for this task. */
  has(taskId: string): boolean {
    return this.#byTask.has(taskId);
  }

  /** PERF: one comparison while nobody waits. */
  onTask(taskId: string, change: TaskChange): void {
    if (this.size === 0) return;
    for (const wait of this.#byTask.get(taskId) ?? []) {
      if (isAwaited(change, wait.request)) markDue(wait);
    }
  }

  /** Drops the sets whose clients have gone. */
  evict(nowMs: MonotonicTime): void {
    if (nowMs < this.#sweepAt) return;
    this.#sweepAt = nowMs + SWEEP_MS;
    for (const set of this.#sets.values()) {
      if (set.poll !== null || nowMs - set.usedAt < MAX_IDLE_MS) continue;
      for (const key of set.byKey.keys()) this.remove(set, key);
      this.#sets.delete(set.id);
    }
  }

  /** Ends all polls, when the leadership ends. */
  end(): void {
    for (const set of this.#sets.values()) replacePoll(set, null);
    this.#sets.clear();
  }
}

export function replacePoll(set: WaitSet, poll: WaitSet['poll']): void {
  set.poll?.wake();
  set.poll = poll;
}

function isAwaited(change: TaskChange, request: WaitRequest): boolean {
  if (change === 'progressed') return request.progressAfter !== undefined;
  if (change === 'streamed') return request.streamCursor !== undefined;
  return true;
}

function markDue(wait: Wait): void {
  wait.set.large.delete(wait);
  wait.set.due.add(wait);
  wait.set.poll?.wake();
}
