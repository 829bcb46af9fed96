/*
 * Searches for the separate rollbacks that finished before cluster version 12, and so have left no mark
 * (cluster/commands/workflows/separate-rollbacks.ts). A failed task does not know its dependents, so
 * the search visits the packs of that time which came after the failure. It reads a pack only once
 * for as long as that pack stays unchanged.
 */

import { listRolledBack } from '../../../../cluster/commands/workflows/separate-rollbacks.ts';
import {
  findFirstSeqSince,
  findHead,
  OR_NEWER,
  readPackIf,
} from '../../../../cluster/state/tasks/finished.ts';
import {
  hasHash,
  MARKS_ROLLBACKS,
  type PackSummary,
} from '../../../../cluster/state/tasks/pack-header.ts';
import type { TaskId } from '../../../../model/ids.ts';
import type { ClusterTime } from '../../../../model/time.ts';
import { addTo } from '../../../../model/util/multimap.ts';
import { ROLLBACK_CONDITIONS } from '../../../../model/workflow.ts';
import type { Replica } from '../../../replica/replica.ts';

const PACKS_PER_PAGE = 16;
const HEADS_PER_PAGE = 2000;

type Found = readonly (readonly [rootId: TaskId, rollbackId: TaskId])[];

/** A pack gets a new head when it loses a task, and `last` rises when it gains one. */
const foundByHead = new WeakMap<PackSummary, { readonly last: number; readonly found: Found }>();

const hasRollbackCondition = (lines: Buffer): boolean =>
  ROLLBACK_CONDITIONS.some((on) => lines.includes(`"${on}"`));

export class FinishedRollbacks {
  readonly #replica: Replica;
  readonly #byRoot = new Map<TaskId, Set<TaskId>>();
  #since: ClusterTime = Number.POSITIVE_INFINITY;
  /** The first finished task that has not been searched. */
  #nextSeq = Number.POSITIVE_INFINITY;

  constructor(replica: Replica) {
    this.#replica = replica;
  }

  /** Extends the search to the rollbacks that have finished at this time or later. */
  include(since: ClusterTime): void {
    if (since >= this.#since) return;
    this.#since = since;
    this.#nextSeq = findFirstSeqSince(this.#replica.state.finished, since);
  }

  /** The tasks that had rolled this root back when they were found. It may have been retried since. */
  list(rootId: TaskId): Iterable<TaskId> {
    // Further tasks may have finished since the search.
    while (this.searchPage());
    return this.#byRoot.get(rootId) ?? [];
  }

  /** Returns whether any packs are left. */
  searchPage(): boolean {
    let packs = 0;
    for (let heads = 0; heads < HEADS_PER_PAGE && packs < PACKS_PER_PAGE; heads++) {
      const head = findHead(this.#replica.state.finished, this.#nextSeq, OR_NEWER);
      if (head === null) return false;
      this.#nextSeq = head.last + 1;
      if (hasHash(head, MARKS_ROLLBACKS)) continue;

      let known = foundByHead.get(head);
      if (known?.last !== head.last) {
        packs++;
        known = { last: head.last, found: this.#searchPack(head) };
        foundByHead.set(head, known);
      }
      for (const [rootId, rollbackId] of known.found) addTo(this.#byRoot, rootId, rollbackId);
    }
    return true;
  }

  #searchPack({ first }: PackSummary): Found {
    const { state, finished: lookup } = this.#replica;
    const tasks = readPackIf(state.finished, first, lookup, hasRollbackCondition)?.getTasks() ?? [];
    return tasks
      .filter((task) => task !== null)
      .flatMap((task) =>
        listRolledBack({ state, lookup }, task).map((root) => [root.id, task.id] as const),
      );
  }
}
