/*
 * With `coalesce` or `replace`, only the newest task of a unique key counts. Suppose that three
 * tasks have failed to save the prices 1, 2 and 3. Only the third may be retried, and none
 * of them if a fourth task has saved the price 4, even if retention has removed that task since.
 */

import { listReopenedChildren } from '../../../../cluster/commands/steps/manual-retry.ts';
import { findChildren } from '../../../../cluster/queries/steps/history.ts';
import { isOlderThan } from '../../../../cluster/queries/tasks/retention.ts';
import type { Reader } from '../../../../cluster/queries/workflows/workflows.ts';
import {
  findFirstSeqSince,
  findHead,
  findSlot,
  OR_NEWER,
  readPack,
} from '../../../../cluster/state/tasks/finished.ts';
import { uniqueKeyHash } from '../../../../cluster/state/tasks/pack-header.ts';
import { replacesOthers, scopedKey } from '../../../../cluster/state/tasks/unique-keys.ts';
import type { TaskId } from '../../../../model/ids.ts';
import { schedulingQueueOf } from '../../../../model/queue.ts';
import type { Task } from '../../../../model/task.ts';
import type { ClusterTime } from '../../../../model/time.ts';
import { hasRule } from '../../../../model/versions.ts';
import {
  getEnding,
  hasOwnEnding,
  memberId,
  workflowOf,
  workflowSize,
} from '../../../../model/workflow.ts';
import type { Replica } from '../../../replica/replica.ts';
import { getClusterFlags } from '../../../shared/cluster-flags.ts';

const PACKS_PER_PAGE = 16;
const HEADS_PER_PAGE = 2000;
/** The search below a task has no pauses. These bound its part beyond the task's own members. */
const MAX_FURTHER_READS = 2000;
const MAX_SEARCHED_PARENTS = 100;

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

/**
 * The failed and cancelled members and descendants that a retry of the task would run again, and that
 * may have a key which replaces others. The nearest come first.
 */
export function listKeyedBelow(reader: Reader, task: Task): Task[] {
  const keyed: Task[] = [];
  const parents = [task];
  let furtherReads = 0;

  // The loop also visits the parents that it adds.
  for (const parent of parents) {
    // An element has no key, but its children may have.
    const isFurther = parent !== task || workflowOf(parent)?.array !== undefined;
    for (const id of listIdsBelow(reader, parent)) {
      if (isFurther && ++furtherReads > MAX_FURTHER_READS) return keyed;
      const slot = findSlot(reader.state.finished, id, reader.lookup);
      if (slot === null || slot.isDeleted || slot.state === 'succeeded') continue;

      // A history counts as a payload.
      const mayBeParent = slot.kind === 'workflow' || slot.mayHavePayloads;
      const isSearched = mayBeParent && parents.length < MAX_SEARCHED_PARENTS;
      // A member that has never had its turn is not the reason for the retry.
      if (!(isSearched || slot.mayReplaceOthers) || !hasOwnEnding(slot.getTask())) continue;

      if (slot.mayReplaceOthers) keyed.push(slot.getTask());
      if (isSearched) parents.push(slot.getTask());
    }
  }
  return keyed;
}

/** The members of a workflow, or the children that the retry of a parent would reopen. */
function* listIdsBelow(reader: Reader, task: Task): Generator<TaskId> {
  const childrenIds = task.status.finishedAt === null ? [] : listReopenedChildren(reader, task);
  for (const above of [
    task,
    ...childrenIds.flatMap((id) => findChildren(reader, task, id) ?? []),
  ]) {
    const workflow = workflowOf(above);
    for (let index = 0; workflow !== undefined && index < workflowSize(workflow); index++)
      yield memberId(above.id, workflow, index);
  }
}

/** Finds the tasks that a newer task with the same key has made outdated. */
export class OutdatedTasks {
  readonly #replica: Replica;
  readonly #candidates = new Map<TaskId, Candidate>();
  readonly #hashes = new Set<number>();
  /** The newest finished task for each key of a candidate. */
  readonly #newest = new Map<string, Submit>();
  /** The first finished task that has not been searched. */
  #nextSeq = Number.POSITIVE_INFINITY;

  constructor(replica: Replica) {
    this.#replica = replica;
  }

  /** Includes a finished task in the search. Returns false if no task can make it outdated. */
  add(task: Task): boolean {
    const { unique } = task.own;
    if (unique === null || !replacesOthers(unique)) return false;
    if (this.#candidates.get(task.id)?.queuedSeq === task.queuedSeq) return true;

    const key = scopedKey(task, unique.key);
    const { finishedAt, retriedAt } = task.status;
    // A member of a workflow may have waited long before it took the key.
    const hasHeldKeyOnce = retriedAt === 0 && task.own.links === null;
    const since = hasHeldKeyOnce && finishedAt !== null ? finishedAt : task.submitted.at;
    const submit = toSubmit(task);
    this.#candidates.set(task.id, { ...submit, key, queue: schedulingQueueOf(task), since });
    this.#hashes.add(uniqueKeyHash(unique.key));

    const firstSeq = findFirstSeqSince(this.#replica.state.finished, task.submitted.at);
    this.#nextSeq = Math.min(this.#nextSeq, firstSeq);
    return true;
  }

  /** Returns a task that has made this task outdated, or null. */
  findNewer(id: TaskId): TaskId | null {
    const candidate = this.#candidates.get(id);
    if (candidate === undefined) return null;
    // Further tasks may have finished since the search.
    while (this.searchPage());

    const { uniqueKeys, tasks, nowMs } = this.#replica.state;
    const { key } = candidate;
    const unfinishedId = uniqueKeys.getWaiter(key) ?? uniqueKeys.getHolder(key, nowMs)?.taskId;
    const unfinished = unfinishedId && tasks.get(unfinishedId);
    const rivals = [unfinished && toSubmit(unfinished), this.#newest.get(key)];
    const newer = rivals.find(
      (rival) => rival && rival.id !== candidate.id && isNewer(rival, candidate),
    );
    return newer?.id ?? null;
  }

  /** Whether a newer task with the key may have succeeded, and been removed since. */
  mayHaveLostSuccess(id: TaskId): boolean {
    const candidate = this.#candidates.get(id);
    if (candidate === undefined) return false;

    const { queue, revision, since } = candidate;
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
  searchPage(): boolean {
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
    if (!this.#hashes.has(uniqueKeyHash(task.own.unique.key))) return;

    const newest = this.#newest.get(key);
    const submit = toSubmit(task);
    if (newest === undefined || isNewer(submit, newest)) this.#newest.set(key, submit);
  }
}
