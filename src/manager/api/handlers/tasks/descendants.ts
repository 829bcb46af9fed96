/*
 * Finds what a delete removes together with a task: the members of a workflow, the children of a
 * handler, and so on. The children of one `runChildren` form a workflow, whose *owner* is the parent.
 * A parent forgets those workflows when it continues as new or starts afresh, so they are searched
 * for by their owner.
 */

import { listMembers } from '../../../../cluster/queries/workflows/workflows.js';
import {
  findHead,
  findRemains,
  OR_NEWER,
  readPackIf,
  Slot,
} from '../../../../cluster/state/tasks/finished.js';
import type { SlotGroup } from '../../../../cluster/state/tasks/pack-header.js';
import type { TaskId } from '../../../../model/ids.js';
import { getUndoState } from '../../../../model/steps/undo.js';
import type { Task } from '../../../../model/task.js';
import { addTo } from '../../../../model/util/multimap.js';
import type { Replica } from '../../../replica/replica.js';
import { requireLeadership } from '../read-consistency.js';

/** The work between two pauses. A member counts as one unit. */
const UNITS_PER_SLICE = 500;
const UNITS_PER_PACK = 32;

/** What remains of a purged task has lost its kind. */
const mayBeWorkflow = ({ kind, state }: SlotGroup): boolean =>
  state === 'deleted' || (kind === 'workflow' && state !== 'retried');

export interface Descendant {
  readonly id: TaskId;
  readonly finishedSeq: number;
}

export class DescendantSearch {
  readonly #replica: Replica;
  readonly #root: Task;
  readonly #check: (task: Task) => void;
  readonly #generations: Descendant[][] = [];
  /** The finished workflows of children, by owner. Null until a task may have had children. */
  #byOwner: Map<TaskId, Set<TaskId>> | null = null;
  #units = 0;

  /** `check` is called for each descendant that is to be deleted, and may throw. */
  constructor(replica: Replica, root: Task, check: (task: Task) => void) {
    this.#replica = replica;
    this.#root = root;
    this.#check = check;
  }

  /** Returns the descendants by their distance from the root, the nearest first. */
  async run(): Promise<Descendant[][]> {
    await this.#visitBelow(this.#root.id, this.#root, 0);
    return this.#generations;
  }

  /** A null `task` was removed earlier, but its children may be left. */
  async #visitBelow(id: TaskId, task: Task | null, depth: number): Promise<void> {
    if (task?.options.kind === 'workflow') {
      await this.#visitMembers(task, depth);
      return;
    }

    // A digest has lost its history. A new history raises the generation.
    const mayHaveChildren =
      task === null ||
      task.own.links?.isDigest ||
      task.status.history !== null ||
      task.status.generation > 0;
    if (!mayHaveChildren) return;

    for (const workflow of await this.#listOwned(id)) {
      const isNeededForUndo = await this.#visitMembers(workflow, depth + 1);
      if (!isNeededForUndo) this.#add(workflow, depth);
    }
  }

  /** Returns whether a child stays, because it owes an undo. Such a child keeps its own children. */
  async #visitMembers(workflow: Task, depth: number): Promise<boolean> {
    const areChildren = workflow.own.links?.owner !== undefined && workflow.id !== this.#root.id;
    let owesUndo = false;

    for (let from = 0, isAtEnd = false; !isAtEnd; ) {
      const members = this.#readMembers(workflow, from);
      from += members.length;
      isAtEnd = members.length < UNITS_PER_SLICE;
      await this.#spend(members.length + 1);

      for (const { id, task } of members) {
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

  #readMembers(workflow: Task, from: number) {
    const members: { readonly id: TaskId; readonly task: Task | null }[] = [];
    for (const member of listMembers(this.#createReader(), workflow, from)) {
      if (members.push(member) === UNITS_PER_SLICE) break;
    }
    return members;
  }

  #add(task: Task, depth: number): void {
    this.#check(task);
    while (this.#generations.length <= depth) this.#generations.push([]);
    this.#generations[depth]?.push({ id: task.id, finishedSeq: task.status.finishedSeq });
  }

  async #listOwned(ownerId: TaskId): Promise<Task[]> {
    this.#byOwner ??= await this.#indexOwners();

    const owned: Task[] = [...(this.#replica.state.histories.children.get(ownerId) ?? [])];
    for (const id of this.#byOwner.get(ownerId) ?? []) {
      const workflow = findRemains(this.#createReader(), id);
      if (workflow !== null) owned.push(workflow);
      await this.#spend(UNITS_PER_PACK);
    }
    // Older workflows belong to an earlier task with the same id.
    return owned.filter(({ submitted }) => submitted.revision >= this.#root.submitted.revision);
  }

  async #indexOwners(): Promise<Map<TaskId, Set<TaskId>>> {
    const byOwner = new Map<TaskId, Set<TaskId>>();
    const findNext = (seq: number) => findHead(this.#replica.state.finished, seq, OR_NEWER);

    for (let head = findNext(1); head !== null; head = findNext(head.last + 1)) {
      const isTooOld = head.untilMs < this.#root.submitted.at;
      if (isTooOld || !head.groups.some(mayBeWorkflow)) continue;

      const { state, lookup } = this.#createReader();
      const pack = readPackIf(state.finished, head.first, lookup, (lines) =>
        lines.includes('"owner"'),
      );
      for (let offset = 0; pack !== null && offset < pack.header.ids.length; offset++) {
        const slot = new Slot(pack, offset);
        const owner = mayBeWorkflow(slot) && slot.getTask().own.links?.owner;
        if (owner) addTo(byOwner, owner, slot.id);
      }
      await this.#spend(UNITS_PER_PACK);
    }
    return byOwner;
  }

  async #spend(units: number): Promise<void> {
    this.#units += units;
    if (this.#units < UNITS_PER_SLICE) return;
    this.#units = 0;
    await this.#replica.work.yield('request');
    requireLeadership(this.#replica);
  }

  #createReader() {
    return { state: this.#replica.state, lookup: this.#replica.finished };
  }
}
