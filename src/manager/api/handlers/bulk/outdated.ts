/*
 * With `coalesce` or `replace`, only the newest task of a unique key counts. Suppose that three
 * tasks have failed to save the prices 1, 2 and 3. A bulk retry must run only the third, and none
 * of them if a fourth task has saved the price 4, even if retention has removed that task since.
 */

import { isOlderThan } from '../../../../cluster/queries/tasks/retention.ts';
import { findHead, OR_NEWER, readPack } from '../../../../cluster/state/tasks/finished.ts';
import { uniqueKeyHash } from '../../../../cluster/state/tasks/pack-header.ts';
import { replacesOthers, scopedKey } from '../../../../cluster/state/tasks/unique-keys.ts';
import type { TaskId } from '../../../../model/ids.ts';
import { schedulingQueueOf } from '../../../../model/queue.ts';
import type { Task } from '../../../../model/task.ts';
import { shell } from '../../../../model/text/shell.ts';
import type { ClusterTime } from '../../../../model/time.ts';
import { hasRule } from '../../../../model/versions.ts';
import { getEnding } from '../../../../model/workflow.ts';
import type { Replica } from '../../../replica/replica.ts';
import { getClusterFlags } from '../../../shared/cluster-flags.ts';
import type { Refusal } from './change.ts';
import type { Search } from './selection.ts';

const PACKS_PER_PAGE = 16;
const HEADS_PER_PAGE = 2000;

/** A task's place among the tasks with its key. */
interface Submit {
  readonly id: TaskId;
  readonly revision: number;
  /** Orders the tasks of one batch, because `coalesce` hands its `queuedSeq` on to the next task. */
  readonly wasReplaced: boolean;
  readonly queuedSeq: number;
}

interface Candidate extends Submit {
  readonly key: string;
  readonly queue: string;
  /** No newer task with the key can have finished before this time. */
  readonly since: ClusterTime;
}

const toSubmit = ({ id, submitted, status, queuedSeq }: Task): Submit => ({
  id,
  revision: submitted.revision,
  wasReplaced: status.replacedBy !== null,
  queuedSeq,
});

const isNewer = (a: Submit, b: Submit): boolean =>
  (a.revision - b.revision ||
    Number(b.wasReplaced) - Number(a.wasReplaced) ||
    a.queuedSeq - b.queuedSeq) > 0;

/** Finds the tasks of a bulk retry that a newer task with the same key has made outdated. */
export class OutdatedTasks {
  readonly #replica: Replica;
  readonly #candidates = new Map<TaskId, Candidate>();
  readonly #hashes = new Set<number>();
  /** The newest finished task for each key of a candidate. */
  readonly #newest = new Map<string, Submit>();
  /** The first finished task that has not been searched. */
  #nextSeq = 1;

  constructor(replica: Replica) {
    this.#replica = replica;
  }

  /** Call this for each selected task, before `search`. */
  add(task: Task): void {
    const { unique } = task.own;
    if (unique === null || !replacesOthers(unique)) return;

    const key = scopedKey(task, unique.key);
    const { finishedAt, retriedAt } = task.status;
    // A member of a workflow may have waited long before it took the key.
    const hasHeldKeyOnce = retriedAt === 0 && task.own.links === null;
    const since = hasHeldKeyOnce && finishedAt !== null ? finishedAt : task.submitted.at;
    const submit = toSubmit(task);
    this.#candidates.set(task.id, { ...submit, key, queue: schedulingQueueOf(task), since });
    this.#hashes.add(uniqueKeyHash(unique.key));
    this.#newest.set(key, submit);
  }

  async *search(): Search {
    while (this.#searchPage()) yield;
  }

  /** Says why the task must be left out, or returns null. */
  check(id: TaskId): Refusal | null {
    const candidate = this.#candidates.get(id);
    const reason = candidate === undefined ? null : this.#findReason(candidate);
    if (reason === null) return null;
    const message = `task ${id} cannot be retried: ${reason}, so a bulk retry leaves it out. To run it anyway: ${shell`quorate retry ${id}`}`;
    return { code: 'retryRejected', message };
  }

  #findReason(candidate: Candidate): string | null {
    // Further tasks may have finished since the search.
    while (this.#searchPage());

    const { uniqueKeys, tasks, nowMs } = this.#replica.state;
    const { key } = candidate;
    const unfinishedId = uniqueKeys.getWaiter(key) ?? uniqueKeys.getHolder(key, nowMs)?.taskId;
    const unfinished = unfinishedId && tasks.get(unfinishedId);
    const rivals = [this.#newest.get(key), unfinished && toSubmit(unfinished)];
    const newer = rivals.find(
      (rival) => rival && rival.id !== candidate.id && isNewer(rival, candidate),
    );
    if (newer) return `the newer task ${newer.id} has the same unique key`;

    return this.#mayHaveLostSuccess(candidate)
      ? 'a newer task with the same unique key may have succeeded, and been removed since'
      : null;
  }

  #mayHaveLostSuccess({ queue, revision, since }: Candidate): boolean {
    const { state, config } = this.#replica;
    const { successes, incompleteUntil } = state.removals;
    if (successes.some(([name, removed]) => name === queue && removed > revision)) return true;
    if (hasRule(state, 'recordedRemovals') && revision > incompleteUntil) return false;

    const retentionMs =
      state.queues.byName.get(queue)?.settings.retention.succeeded ??
      getClusterFlags(config).taskRetentionMs;
    // No task expires within the retry window.
    const keptMs = Math.max(retentionMs, config.limits.retryWindowMs);
    return isOlderThan(state.clockSegments, since, keptMs, this.#replica.clusterMs());
  }

  /** Reads the next packs that may have one of the keys. Returns whether any are left. */
  #searchPage(): boolean {
    if (this.#hashes.size === 0) return false;
    const { state, finished: lookup } = this.#replica;

    let packs = 0;
    for (let heads = 0; heads < HEADS_PER_PAGE && packs < PACKS_PER_PAGE; heads++) {
      const head = findHead(state.finished, this.#nextSeq, OR_NEWER);
      if (head === null) return false;
      this.#nextSeq = head.last + 1;
      if (!head.hashes.some((hash) => this.#hashes.has(hash))) continue;

      packs++;
      for (const task of readPack(state.finished, head.first, lookup).getTasks())
        if (task !== null) this.#visit(task);
    }
    return true;
  }

  #visit(task: Task): void {
    // A skipped member had no work to do, so it replaces nothing.
    if (task.own.unique === null || getEnding(task).outcome === 'skipped') return;
    const key = scopedKey(task, task.own.unique.key);
    const newest = this.#newest.get(key);
    const submit = toSubmit(task);
    if (newest !== undefined && isNewer(submit, newest)) this.#newest.set(key, submit);
  }
}
