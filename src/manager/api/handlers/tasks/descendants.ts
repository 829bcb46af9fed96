/*
 * Finds what a delete removes together with a task: the members of a workflow, the children of a
 * handler, and so on. The children of one `runChildren` form a workflow, whose *owner* is the parent.
 * Three links lead to those children, and each may be missing:
 *
 * - The parent's history names the workflow. But a parent forgets its history when it continues as
 *   new or starts afresh. Only then are the other two links used, which need a search.
 * - The workflow names its owner (child-index.ts). But retention may have removed the workflow.
 * - A child names its nearest `ancestors`, unless it was submitted before cluster version 11.
 *
 * A child for which all three links are missing is a *stray*. Nobody can tell whose child it is.
 */

import { findTaskOrRemains, listMembers } from '../../../../cluster/queries/workflows/workflows.ts';
import { weighRecord } from '../../../../cluster/state/sizes.ts';
import { countRows, readRow } from '../../../../cluster/state/steps/records.ts';
import {
  findFinished,
  findSlot,
  UNTIL_RELEASED,
} from '../../../../cluster/state/tasks/finished.ts';
import { type TaskId, taskId } from '../../../../model/ids.ts';
import { getUndoState } from '../../../../model/steps/undo.ts';
import type { Task } from '../../../../model/task.ts';
import { isJob } from '../../../../model/tasks/kind.ts';
import type { ClusterTime } from '../../../../model/time.ts';
import type { Replica } from '../../../replica/replica.ts';
import { type ChildIndex, createReader, getChildIndex, pauseSearch } from './child-index.ts';

/** The work between two pauses. A small member counts as one unit. */
const UNITS_PER_SLICE = 500;
const BYTES_PER_UNIT = 4 << 10;
const UNITS_PER_RECORD = 32;
const CHILDREN = { areChildren: true };

export interface Descendant {
  readonly id: TaskId;
  readonly finishedSeq: number;
  readonly bytes: number;
  /** False for a workflow, and for a task that was removed earlier, unless its result was kept. */
  readonly isStoredJob: boolean;
}

export interface Family {
  /** The descendants by their distance from the root, the nearest first. */
  readonly generations: readonly (readonly Descendant[])[];
  /** After the delete: a stray that may have belonged to the family, or null. */
  readonly findStray: () => Promise<Task | null>;
}

/** A null `task` was removed earlier, but its children may be left. */
interface Member {
  readonly id: TaskId;
  readonly task: Task | null;
}

/** Yields the members from an index on. The state must not change during the iteration. */
type ReadMembers = (from: number) => Iterable<Member>;

/** A digest has lost its history. A new history raises the generation. */
const hasLostHistory = ({ own, status }: Task): boolean =>
  own.links?.isDigest === true || status.generation > 0;

export const mayHaveDescendants = (task: Task): boolean =>
  task.options.kind === 'workflow' || task.status.history !== null || hasLostHistory(task);

export class DescendantSearch {
  readonly #replica: Replica;
  readonly #root: Task;
  readonly #check: (task: Task) => void;
  readonly #generations: Descendant[][] = [];
  #units = 0;
  /** Null until a link is missing. */
  #index: ChildIndex | null = null;
  #lastFinishedAt: ClusterTime;

  /** `check` is called for each descendant that is to be deleted, and may throw. */
  constructor(replica: Replica, root: Task, check: (task: Task) => void) {
    this.#replica = replica;
    this.#root = root;
    this.#check = check;
    this.#lastFinishedAt = root.status.finishedAt ?? 0;
  }

  async run(): Promise<Family> {
    await this.#visitBelow(this.#root.id, this.#root, 0);
    return { generations: this.#generations, findStray: () => this.#findStray() };
  }

  async #readIndex(): Promise<ChildIndex> {
    this.#index ??= getChildIndex(this.#replica);
    await this.#index.cover(this.#root.submitted.at);
    return this.#index;
  }

  /** A descendant was submitted while another task of its family was running. */
  async #findStray(): Promise<Task | null> {
    if (this.#index === null) return null;

    const { state, finished: lookup } = this.#replica;
    const { revision } = this.#root.submitted;
    for (const workflowId of this.#index.listUntraced(revision, this.#lastFinishedAt)) {
      await this.#spend(UNITS_PER_RECORD);
      for (let index = 0; index < this.#index.countChildren(workflowId); index++) {
        const child = findFinished(state.finished, taskId(`${workflowId}:${index}`), lookup);
        if (child?.own.links?.parent === workflowId) return child;
      }
    }
    return null;
  }

  async #visitBelow(id: TaskId, task: Task | null, depth: number): Promise<void> {
    if (task !== null && !mayHaveDescendants(task)) return;
    if (task?.options.kind === 'workflow') {
      await this.#visitMembers(this.#readMembersOf(task), depth, { areChildren: false });
      return;
    }

    for (const workflowId of await this.#listWorkflows(id, task)) {
      await this.#spend(UNITS_PER_RECORD);
      await this.#visitChildren(id, workflowId, depth);
    }
  }

  /** The ids of the workflows that may hold children of this task. */
  async #listWorkflows(ownerId: TaskId, task: Task | null): Promise<Set<TaskId>> {
    const mayHaveForgotten = task === null || hasLostHistory(task);
    const ids = new Set(mayHaveForgotten ? (await this.#readIndex()).listOwned(ownerId) : []);
    for (const { id } of this.#replica.state.histories.children.get(ownerId) ?? []) ids.add(id);

    // The history is read without a pause, during which another call could delete it.
    const reader = createReader(this.#replica);
    const owner = findTaskOrRemains(reader, ownerId);
    const history = owner !== null && this.#isInFamily(owner) ? owner.status.history : null;
    for (let row = 0; history !== null && row < countRows(history, 'children'); row++)
      ids.add(readRow(reader, history, 'children', row).workflowId);
    return ids;
  }

  async #visitChildren(ownerId: TaskId, workflowId: TaskId, depth: number): Promise<void> {
    const workflow = findTaskOrRemains(createReader(this.#replica), workflowId);
    if (workflow === null) {
      const count = (await this.#readIndex()).countChildren(workflowId);
      await this.#visitMembers(this.#readOrphans(workflowId, count), depth + 1, CHILDREN);
      return;
    }

    if (workflow.own.links?.owner !== ownerId || !this.#isInFamily(workflow)) return;
    const owesUndo = await this.#visitMembers(this.#readMembersOf(workflow), depth + 1, CHILDREN);
    if (!owesUndo) this.#add(workflow, depth);
  }

  /** Older tasks belong to an earlier task with the root's id. */
  #isInFamily({ submitted }: Task): boolean {
    return submitted.revision >= this.#root.submitted.revision;
  }

  /** Returns whether a child stays, because it owes an undo. Such a child keeps its own children. */
  async #visitMembers(
    readMembers: ReadMembers,
    depth: number,
    { areChildren }: { readonly areChildren: boolean },
  ): Promise<boolean> {
    let owesUndo = false;

    for (let from = 0, isAtEnd = false; !isAtEnd;) {
      const { members, units } = takeSlice(readMembers(from));
      from += members.length;
      isAtEnd = units < UNITS_PER_SLICE;
      await this.#spend(units + 1);

      for (const { id, task } of members) {
        if (areChildren && task !== null && !this.#isInFamily(task)) continue;
        if (areChildren && task !== null && getUndoState(task) === 'outstanding') {
          owesUndo = true;
          continue;
        }
        if (task !== null) this.#add(task, depth);
        await this.#visitBelow(id, task, depth + 1);
      }
    }
    return owesUndo;
  }

  #readMembersOf(workflow: Task): ReadMembers {
    return (from) => listMembers(createReader(this.#replica), workflow, from);
  }

  /** The children of a workflow that is gone. The id of a child ends in its index. */
  #readOrphans(workflowId: TaskId, count: number): ReadMembers {
    const replica = this.#replica;
    return function* (from) {
      for (let index = from; index < count; index++) {
        const id = taskId(`${workflowId}:${index}`);
        const task = findTaskOrRemains(createReader(replica), id);
        yield { id, task: task?.own.links?.parent === workflowId ? task : null };
      }
    };
  }

  #add(task: Task, depth: number): void {
    this.#check(task);
    const { id, options, status } = task;
    this.#lastFinishedAt = Math.max(this.#lastFinishedAt, status.finishedAt ?? 0);

    const { state, finished: lookup } = this.#replica;
    const slot = findSlot(state.finished, id, lookup);
    const isKept = slot?.heldUntil === UNTIL_RELEASED && !status.isErased;
    const isStoredJob = isJob(options) && (slot?.isDeleted === false || isKept);
    const { finishedSeq } = status;
    while (this.#generations.length <= depth) this.#generations.push([]);
    this.#generations[depth]?.push({ id, finishedSeq, bytes: weighRecord(task), isStoredJob });
  }

  async #spend(units: number): Promise<void> {
    this.#units += units;
    if (this.#units < UNITS_PER_SLICE) return;
    this.#units = 0;
    await pauseSearch(this.#replica);
  }
}

/** Takes members until they fill a slice. */
function takeSlice(all: Iterable<Member>): { members: Member[]; units: number } {
  const members: Member[] = [];
  let units = 0;
  for (const member of all) {
    members.push(member);
    units += member.task === null ? 1 : Math.ceil(weighRecord(member.task) / BYTES_PER_UNIT);
    if (units >= UNITS_PER_SLICE) break;
  }
  return { members, units };
}
