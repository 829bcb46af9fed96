/*
 * The children of one `runChildren` form a workflow, whose *owner* is their parent. The state has no
 * way from a finished parent to all of those workflows, so a delete searches the finished tasks.
 * All deletes share an index, or a loop over many parents would repeat that search for each of them.
 */

import { holdsTask } from '../../../../cluster/codec/records.ts';
import { MAX_ANCESTORS } from '../../../../cluster/commands/workflows/check-submit.ts';
import { findTaskOrRemains, type Reader } from '../../../../cluster/queries/workflows/workflows.ts';
import { findHead, OR_NEWER, readPackIf, Slot } from '../../../../cluster/state/tasks/finished.ts';
import type { FinishedPack } from '../../../../cluster/state/tasks/finished-pack.ts';
import type { PackSummary, SlotGroup } from '../../../../cluster/state/tasks/pack-header.ts';
import { type TaskId, taskId } from '../../../../model/ids.ts';
import { MAX_CHILDREN } from '../../../../model/steps/history.ts';
import type { Submission, Task } from '../../../../model/task.ts';
import type { ClusterTime } from '../../../../model/time.ts';
import { addTo } from '../../../../model/util/multimap.ts';
import { hasRule } from '../../../../model/versions.ts';
import type { Replica } from '../../../replica/replica.ts';
import { requireLeadership } from '../read-consistency.ts';

const PACKS_PER_SLICE = 16;
const OR_OLDER = -1;
/** The id of a child, or of a member below that child, begins with `WORKFLOW:INDEX`. */
const CHILD_ID = /^([^:]+):(\d+)(:|$)/;
/** Managers give the workflows of children a UUID of version 7. So `order:17` is nobody's child. */
const GENERATED_ID = /^[\da-f]{8}-[\da-f]{4}-7[\da-f]{3}-[\da-f]{4}-[\da-f]{12}$/;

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

/** The index that all deletes of this leadership share. */
export function getChildIndex(replica: Replica): ChildIndex {
  const { childIndex, host } = requireLeadership(replica);
  return childIndex.getOrCreate(host.clock.nowMs(), () => new ChildIndex(replica)) as ChildIndex;
}

/** Nothing is ever removed from the index, so the tasks that it names may be gone. */
export class ChildIndex {
  readonly #replica: Replica;
  readonly #byOwner = new Map<TaskId, Set<TaskId>>();
  readonly #owners = new Map<TaskId, TaskId>();
  /** For each workflow, the highest index of a child that has left a trace. */
  readonly #lastIndexes = new Map<string, number>();
  /** The workflows for which the `ancestors` of a child have been read. */
  readonly #tracedWorkflows = new Set<TaskId>();
  /** The workflows whose children may have more ancestors than they name. */
  readonly #cutShort = new Map<TaskId, Submission>();
  /** The index covers the packs from the first of these finishedSeqs to before the second. */
  #fromSeq: number;
  #nextSeq: number;
  #packsSincePause = 0;

  constructor(replica: Replica) {
    this.#replica = replica;
    this.#nextSeq = replica.state.finishedSeq + 1;
    this.#fromSeq = this.#nextSeq;
  }

  /** Extends the index to all tasks that have finished at `since` or later. */
  async cover(since: ClusterTime): Promise<void> {
    while (this.#addNextPack(since)) {
      if (++this.#packsSincePause % PACKS_PER_SLICE === 0) await pauseSearch(this.#replica);
    }
  }

  /** The ids of the finished workflows of this parent's children. */
  listOwned(ownerId: TaskId): TaskId[] {
    return [...(this.#byOwner.get(ownerId) ?? [])];
  }

  /** For a workflow that is gone: how many of its first children may have left anything. */
  countChildren(workflowId: TaskId): number {
    return (this.#lastIndexes.get(workflowId) ?? -1) + 1;
  }

  /** The workflows from between these two moments whose line of owners ends at a gone one, oldest first. */
  listUntraced(afterRevision: number, untilAt: ClusterTime): TaskId[] {
    const known = new Map<TaskId, boolean>();
    const isInPeriod = ({ revision, at }: Submission) => revision > afterRevision && at <= untilAt;
    return this.#cutShort
      .entries()
      .filter(
        ([id, submitted]) => isInPeriod(submitted) && this.#isUntraced(id, afterRevision, known),
      )
      .toArray()
      .sort(([, a], [, b]) => a.revision - b.revision)
      .map(([id]) => id);
  }

  /** `known` collects the answers, because the workflows of a deep family share their line. */
  #isUntraced(workflowId: TaskId, afterRevision: number, known: Map<TaskId, boolean>): boolean {
    const line = new Set<TaskId>();
    let id: TaskId | null = workflowId;
    while (id !== null && !known.has(id) && !line.has(id) && this.#owners.has(id)) {
      line.add(id);
      // A workflow that is no younger than the deleted task cannot descend from that task.
      const isOlder: boolean = (this.#cutShort.get(id)?.revision ?? Infinity) <= afterRevision;
      id = isOlder ? null : findWorkflowId(this.#owners.get(id) as TaskId);
    }

    const isUntraced = id !== null && (known.get(id) ?? this.#mayBeLostLink(id));
    for (const each of line) known.set(each, isUntraced);
    return isUntraced;
  }

  /** A workflow that exists and has no owner is an ordinary workflow, and so the top of its family. */
  #mayBeLostLink(id: TaskId): boolean {
    return GENERATED_ID.test(id) && findTaskOrRemains(createReader(this.#replica), id) === null;
  }

  /** Adds a newer pack, or else an older one. The newest pack is added again when it has grown. */
  #addNextPack(since: ClusterTime): boolean {
    const { finished } = this.#replica.state;
    const head =
      findHead(finished, this.#nextSeq, OR_NEWER) ??
      findHead(finished, this.#fromSeq - 1, OR_OLDER);
    if (head === null || (head.last < this.#nextSeq && head.untilMs < since)) return false;

    const reader = createReader(this.#replica);
    this.#addOwners(reader, head);
    this.#addMembers(reader, head);
    this.#fromSeq = Math.min(this.#fromSeq, head.first);
    this.#nextSeq = Math.max(this.#nextSeq, head.last + 1);
    return true;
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
      const child = slot.getTask();
      this.#addAncestors(child);
      if (mayLackAncestors(reader, child)) this.#cutShort.set(workflowId, child.submitted);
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
    this.#owners.set(workflowId, ownerId);
    this.#addChild(ownerId);
  }

  #addChild(id: TaskId): void {
    const [, workflowId, index] = CHILD_ID.exec(id) ?? [];
    if (workflowId === undefined) return;
    const lastIndex = Math.max(Number(index), this.#lastIndexes.get(workflowId) ?? 0);
    this.#lastIndexes.set(workflowId, Math.min(lastIndex, MAX_CHILDREN - 1));
  }
}

/** Whether the task may be a child whose list of `ancestors` does not reach the top of its family. */
function mayLackAncestors({ state }: Reader, { own: { links }, submitted }: Task): boolean {
  if (links?.parent === undefined || links.isElement) return false;

  // The upgrade that has brought `ancestors` has also set `incompleteUntil`.
  const mayPredateLists =
    !hasRule(state, 'deletedDescendants') || submitted.revision <= state.removals.incompleteUntil;
  if (links.ancestors === undefined) return mayPredateLists;

  // A shorter list can begin with a child too, if that child is from before the upgrade.
  const [top] = links.ancestors;
  const mayBeCut = links.ancestors.length === MAX_ANCESTORS || state.removals.incompleteUntil > 0;
  return mayBeCut && top !== undefined && CHILD_ID.test(top);
}

const readPackWith = (
  { state, lookup }: Reader,
  head: PackSummary,
  field: string,
): FinishedPack | null =>
  readPackIf(state.finished, head.first, lookup, (lines) => lines.includes(field));
