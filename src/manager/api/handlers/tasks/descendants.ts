/*
 * Finds what a delete removes together with a task: the members of a workflow, the children of a
 * handler, and so on. The children of one `runChildren` form a workflow, whose *owner* is the parent.
 * Three links lead to those children, and each may be missing:
 *
 * - The workflow names its owner (child-index.ts). But retention may have removed the workflow.
 * - The parent's history names the workflow. But a parent forgets its history when it continues as
 *   new or starts afresh.
 * - A child names its `ancestors`, unless it was submitted before cluster version 11.
 */

import { findTaskOrRemains, listMembers } from '../../../../cluster/queries/workflows/workflows.ts';
import { countRows, readRow } from '../../../../cluster/state/steps/records.ts';
import { type TaskId, taskId } from '../../../../model/ids.ts';
import { getUndoState } from '../../../../model/steps/undo.ts';
import type { Task } from '../../../../model/task.ts';
import type { Replica } from '../../../replica/replica.ts';
import { type ChildIndex, createReader, pauseSearch } from './child-index.ts';

/** The work between two pauses. A member counts as one unit. */
const UNITS_PER_SLICE = 500;
const UNITS_PER_RECORD = 32;
const CHILDREN = { areChildren: true };

export interface Descendant {
  readonly id: TaskId;
  readonly finishedSeq: number;
}

/** A null `task` was removed earlier, but its children may be left. */
interface Member {
  readonly id: TaskId;
  readonly task: Task | null;
}

/** Returns the next UNITS_PER_SLICE members, or fewer at the end. */
type ReadMembers = (from: number) => Member[];

/** A digest has lost its history. A new history raises the generation. */
const hasLostHistory = ({ own, status }: Task): boolean =>
  own.links?.isDigest === true || status.generation > 0;

export const mayHaveDescendants = (task: Task): boolean =>
  task.options.kind === 'workflow' || task.status.history !== null || hasLostHistory(task);

export class DescendantSearch {
  readonly #replica: Replica;
  readonly #index: ChildIndex;
  readonly #root: Task;
  readonly #check: (task: Task) => void;
  readonly #generations: Descendant[][] = [];
  #units = 0;

  /** `check` is called for each descendant that is to be deleted, and may throw. */
  constructor(replica: Replica, index: ChildIndex, root: Task, check: (task: Task) => void) {
    this.#replica = replica;
    this.#index = index;
    this.#root = root;
    this.#check = check;
  }

  /** Returns the descendants by their distance from the root, the nearest first. */
  async run(): Promise<Descendant[][]> {
    await this.#visitBelow(this.#root.id, this.#root, 0);
    return this.#generations;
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
    const ids = new Set(await this.#index.listOwned(ownerId, { mayHaveForgotten }));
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
      const count = await this.#index.countChildren(workflowId);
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
      const members = readMembers(from);
      from += members.length;
      isAtEnd = members.length < UNITS_PER_SLICE;
      await this.#spend(members.length + 1);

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
    return (from) => {
      const members: Member[] = [];
      for (const member of listMembers(createReader(this.#replica), workflow, from)) {
        if (members.push(member) === UNITS_PER_SLICE) break;
      }
      return members;
    };
  }

  /** The children of a workflow that is gone. The id of a child ends in its index. */
  #readOrphans(workflowId: TaskId, count: number): ReadMembers {
    return (from) => {
      const reader = createReader(this.#replica);
      return Array.from({ length: Math.min(count - from, UNITS_PER_SLICE) }, (_, offset) => {
        const id = taskId(`${workflowId}:${from + offset}`);
        const task = findTaskOrRemains(reader, id);
        return { id, task: task?.own.links?.parent === workflowId ? task : null };
      });
    };
  }

  #add(task: Task, depth: number): void {
    this.#check(task);
    while (this.#generations.length <= depth) this.#generations.push([]);
    this.#generations[depth]?.push({ id: task.id, finishedSeq: task.status.finishedSeq });
  }

  async #spend(units: number): Promise<void> {
    this.#units += units;
    if (this.#units < UNITS_PER_SLICE) return;
    this.#units = 0;
    await pauseSearch(this.#replica);
  }
}
