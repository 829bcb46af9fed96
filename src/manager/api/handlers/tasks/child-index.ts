/*
 * The children of one `runChildren` form a workflow, whose *owner* is their parent. The state has no
 * way from a finished parent to all of those workflows, so a delete searches the finished tasks.
 * The deletes of one bulk change share an index, or each of them would repeat that search.
 */

import { holdsTask } from '../../../../cluster/codec/records.ts';
import type { Reader } from '../../../../cluster/queries/workflows/workflows.ts';
import { findHead, OR_NEWER, readPackIf, Slot } from '../../../../cluster/state/tasks/finished.ts';
import type { FinishedPack } from '../../../../cluster/state/tasks/finished-pack.ts';
import type { PackSummary, SlotGroup } from '../../../../cluster/state/tasks/pack-header.ts';
import { type TaskId, taskId } from '../../../../model/ids.ts';
import { MAX_CHILDREN } from '../../../../model/steps/history.ts';
import type { Task } from '../../../../model/task.ts';
import type { ClusterTime } from '../../../../model/time.ts';
import { addTo } from '../../../../model/util/multimap.ts';
import type { Replica } from '../../../replica/replica.ts';
import { requireLeadership } from '../read-consistency.ts';

const PACKS_PER_SLICE = 16;
/** The id of a child, or of a member below that child, begins with `WORKFLOW:INDEX`. */
const CHILD_ID = /^([^:]+):(\d+)(:|$)/;

function findWorkflowId(childId: TaskId): TaskId | null {
  const [, workflowId] = CHILD_ID.exec(childId) ?? [];
  return workflowId === undefined ? null : taskId(workflowId);
}

/** What remains of a purged task has lost its kind. */
const mayBeWorkflow = ({ kind, state }: SlotGroup): boolean =>
  state === 'deleted' || (kind === 'workflow' && state !== 'retried');

export const createReader = ({ state, finished }: Replica): Reader => ({ state, lookup: finished });

export async function pauseSearch(replica: Replica): Promise<void> {
  await replica.work.yield('request');
  requireLeadership(replica);
}

export class ChildIndex {
  readonly #byOwner = new Map<TaskId, Set<TaskId>>();
  /** For each workflow, the highest index of a child that has left a trace. */
  readonly #lastIndexes = new Map<string, number>();
  /** The workflows for which the `ancestors` of a child have been read. */
  readonly #tracedWorkflows = new Set<TaskId>();
  readonly #owners: PackScan;
  readonly #members: PackScan;

  /** The index covers the tasks that have finished at `since` or later. */
  constructor(replica: Replica, since: ClusterTime) {
    this.#owners = new PackScan(replica, since, (reader, head) => this.#addOwners(reader, head));
    this.#members = new PackScan(replica, since, (reader, head) => this.#addMembers(reader, head));
  }

  /**
   * The ids of the finished workflows of this parent's children. Some may be gone by now. PERF: only
   * if the parent `mayHaveForgotten` a workflow, the children are searched too, which takes longer.
   */
  async listOwned(
    ownerId: TaskId,
    { mayHaveForgotten }: { readonly mayHaveForgotten: boolean },
  ): Promise<TaskId[]> {
    await this.#owners.catchUp();
    if (mayHaveForgotten) await this.#members.catchUp();
    return [...(this.#byOwner.get(ownerId) ?? [])];
  }

  /** For a workflow that is gone: how many of its first children may have left anything. */
  async countChildren(workflowId: TaskId): Promise<number> {
    await this.#owners.catchUp();
    await this.#members.catchUp();
    return (this.#lastIndexes.get(workflowId) ?? -1) + 1;
  }

  #addOwners(reader: Reader, head: PackSummary): void {
    if (!head.groups.some(mayBeWorkflow)) return;
    const pack = readPackWith(reader, head, '"owner"');
    if (pack === null) return;

    for (const offset of pack.header.ids.keys()) {
      const slot = new Slot(pack, offset);
      const owner = mayBeWorkflow(slot) && slot.getTask().own.links?.owner;
      if (owner) this.#addOwner(owner, slot.id);
    }
  }

  #addMembers(reader: Reader, head: PackSummary): void {
    const pack = readPackWith(reader, head, '"parent"');
    if (pack === null) return;

    for (const [offset, id] of pack.header.ids.entries()) {
      const workflowId = findWorkflowId(id);
      if (workflowId === null) continue;
      this.#addChild(id);

      // PERF: siblings have the same ancestors, so only one of them is decoded.
      const slot = new Slot(pack, offset);
      const hasRemains = holdsTask(slot.state) || slot.isDeleted;
      if (!hasRemains || this.#tracedWorkflows.has(workflowId)) continue;
      this.#tracedWorkflows.add(workflowId);
      this.#addAncestors(slot.getTask());
    }
  }

  /** Each ancestor owns the workflow of the next ancestor, and the last owns that of the child. */
  #addAncestors({ id, own }: Task): void {
    const ancestors = own.links?.ancestors ?? [];
    for (const [index, ownerId] of ancestors.entries()) {
      const workflowId = findWorkflowId(ancestors[index + 1] ?? id);
      if (workflowId !== null) this.#addOwner(ownerId, workflowId);
    }
  }

  #addOwner(ownerId: TaskId, workflowId: TaskId): void {
    addTo(this.#byOwner, ownerId, workflowId);
    this.#addChild(ownerId);
  }

  #addChild(id: TaskId): void {
    const [, workflowId, index] = CHILD_ID.exec(id) ?? [];
    if (workflowId === undefined) return;
    const lastIndex = Math.max(Number(index), this.#lastIndexes.get(workflowId) ?? 0);
    this.#lastIndexes.set(workflowId, Math.min(lastIndex, MAX_CHILDREN - 1));
  }
}

const readPackWith = (
  { state, lookup }: Reader,
  head: PackSummary,
  field: string,
): FinishedPack | null =>
  readPackIf(state.finished, head.first, lookup, (lines) => lines.includes(field));

type VisitPack = (reader: Reader, head: PackSummary) => void;

/** Visits each pack of finished tasks once, and the newest pack again when it has grown. */
class PackScan {
  readonly #replica: Replica;
  readonly #since: ClusterTime;
  readonly #visit: VisitPack;
  #nextSeq = 1;
  #running: Promise<void> | null = null;

  constructor(replica: Replica, since: ClusterTime, visit: VisitPack) {
    this.#replica = replica;
    this.#since = since;
    this.#visit = visit;
  }

  catchUp(): Promise<void> {
    this.#running ??= this.#scan().finally(() => {
      this.#running = null;
    });
    return this.#running;
  }

  async #scan(): Promise<void> {
    let packs = 0;
    for (;;) {
      const head = findHead(this.#replica.state.finished, this.#nextSeq, OR_NEWER);
      if (head === null) return;
      this.#nextSeq = head.last + 1;
      if (head.untilMs < this.#since) continue;

      this.#visit(createReader(this.#replica), head);
      if (++packs % PACKS_PER_SLICE === 0) await pauseSearch(this.#replica);
    }
  }
}
