/**
 * What the reasons (reasons.ts) need to know about the tasks of one call. Suppose that the child
 * `ship` has failed. It must not run again after a refund, and that refund may belong to any workflow
 * or parent above it. The task and those above it are its *lineage*.
 */

import {
  findAncestorThatGaveUp,
  findWorkflowToCheck,
  type WorkflowToCheck,
} from '../../../../cluster/commands/steps/abandoned-children.ts';
import { passesKeyHolder } from '../../../../cluster/commands/tasks/retry-checks.ts';
import { runsWorkAgain } from '../../../../cluster/commands/workflows/member-rollbacks.ts';
import { type Root, toRoot } from '../../../../cluster/commands/workflows/separate-rollbacks.ts';
import { findOwner, findParent } from '../../../../cluster/queries/steps/parents.ts';
import type { Reader } from '../../../../cluster/queries/workflows/workflows.ts';
import type { CommandOf } from '../../../../model/command.ts';
import type { TaskId } from '../../../../model/ids.ts';
import { hasUndoBegun } from '../../../../model/steps/undo.ts';
import type { Task } from '../../../../model/task.ts';
import { withStatus } from '../../../../model/tasks/spec.ts';
import { isComplete } from '../../../../model/workflow.ts';
import type { Replica } from '../../../replica/replica.ts';
import type { Caller } from '../../../shared/roles.ts';
import type { Refusal } from '../bulk/change.ts';
import { listKeyedBelow, OutdatedTasks } from './outdated-tasks.ts';
import { FinishedRollbacks } from './unmarked-rollbacks.ts';

/**
 * The ways in. A retry gets its task by `id`, by `filter`, or as a `dependent` of another retried
 * task. A copy is a `rerun` or an `edit`. The call of a `repeatedCopy` has made its copy already, and
 * must find that copy whatever has happened since.
 */
export type Way = 'id' | 'filter' | 'dependent' | 'rerun' | 'edit' | 'repeatedCopy';

export type Retry = CommandOf<'retry'>;
export type RetryOptions = Pick<Retry, 'dependents' | 'fresh' | 'abortedSteps' | 'afterRollback'>;

/** What is kept of a task. PERF: a bulk retry can have 500,000, so this does not hold the task. */
export interface Candidate {
  readonly id: TaskId;
  readonly options: RetryOptions;
  /** Why the task cannot be retried, whatever the search finds, or null. */
  ownRefusal: Refusal | null;
  /** The workflow through which a parent may have given up on the task, or null. */
  readonly workflow: WorkflowToCheck | null;
  /** The tasks that a separate rollback must not have followed. */
  readonly roots: readonly Root[];
  /** Whether a newer task must not have taken the key of this member or child, which the user has named. */
  readonly hasMemberKey: boolean;
  /** The other tasks of the lineage whose unique keys no newer task must have taken. */
  readonly keyedIds: readonly TaskId[];
  /** The same among the members or children that the retry would run again. */
  readonly keyedIdsBelow: readonly TaskId[];
}

const NONE: readonly never[] = [];
const toIds = (tasks: Task[]) => (tasks.length === 0 ? NONE : tasks.map(({ id }) => id));

export class Facts {
  readonly replica: Replica;
  readonly caller: Caller | null;
  readonly way: Way;
  readonly isNamed: boolean;
  readonly isCopy: boolean;
  readonly outdated: OutdatedTasks;
  readonly rollbacks: FinishedRollbacks;
  /** How this call is going to retry each of its tasks. Null for a task that it refuses. */
  readonly plans = new Map<TaskId, 'fresh' | 'plain' | null>();
  #reader: Reader | null = null;
  #searchReader: Reader | null = null;
  /** PERF: siblings are checked one after another, so remembering the last answers is enough. */
  #lastAbove: { id: TaskId; tasks: Task[] } | null = null;
  #lastGivenUp: { key: string; ancestorId: TaskId | null } | null = null;

  constructor(replica: Replica, caller: Caller | null, way: Way) {
    this.replica = replica;
    this.caller = caller;
    this.way = way;
    this.isNamed = way !== 'filter' && way !== 'dependent';
    this.isCopy = this.isNamed && way !== 'id';
    this.outdated = new OutdatedTasks(replica);
    this.rollbacks = new FinishedRollbacks(replica);
  }

  /** Includes the task in the searches. */
  gather(task: Task, options: RetryOptions): Candidate {
    const lineage = this.listLineage(task, options);
    const roots = lineage.filter((one) => !isComplete(one) && one.own.links?.parent === undefined);
    for (const root of roots) {
      // A member can have failed long before its workflow ends.
      const failedAt = root.options.kind === 'job' ? root.status.finishedAt : root.submitted.at;
      if (failedAt !== null) this.rollbacks.include(failedAt);
    }

    const keyed = lineage.filter((one) => this.#addKey(one));
    const isNamedMember = this.isNamed && task.own.links?.parent !== undefined;
    const hasMemberKey = isNamedMember && keyed[0]?.id === task.id;
    const below = lineage.length === 0 ? [] : listKeyedBelow(this.reader, task);

    const hasEndedBadly = task.status.finishedAt !== null && !isComplete(task);
    const startsAfresh = this.isCopy || options.fresh === true;
    return {
      id: task.id,
      options,
      ownRefusal: null,
      workflow: hasEndedBadly ? findWorkflowToCheck(task, startsAfresh) : null,
      roots: roots.map(toRoot),
      hasMemberKey,
      keyedIds: toIds(hasMemberKey ? keyed.slice(1) : keyed),
      keyedIdsBelow: toIds(below.filter((one) => this.#addKey(one))),
    };
  }

  /** Empty for an undoing, which repeats no work, and is owed whatever other tasks have done. */
  listLineage(task: Task, options: RetryOptions): Task[] {
    // A copy has none of the task's steps, so it never merely undoes them.
    const first = this.isCopy ? withStatus(task, { history: null }) : task;
    return runsWorkAgain(first, options) ? [first, ...this.#listAbove(task)] : [];
  }

  /** The reader is renewed when the state changes, because its caches are then out of date. */
  get reader(): Reader {
    const { state, finished: lookup } = this.replica;
    if (this.#reader?.state.revision !== state.revision) {
      // The time in the state of an idle cluster stands still, and would hide a missed deadline.
      this.#reader = { state: { ...state, nowMs: this.replica.clusterMs() }, lookup };
      this.#lastAbove = null;
      this.#lastGivenUp = null;
    }
    return this.#reader;
  }

  /** PERF: the checks of rights and of rollbacks read a whole workflow once for each reader. */
  get workflowReader(): Reader {
    this.#searchReader ??= { state: this.replica.state, lookup: this.replica.finished };
    return this.isNamed ? this.reader : this.#searchReader;
  }

  findGivenUp(workflow: WorkflowToCheck, allowsRepairs: boolean): TaskId | null {
    const { reader, plans } = this;
    const key = `${workflow.id} ${workflow.isOptional} ${allowsRepairs} ${plans.size}`;
    if (this.#lastGivenUp?.key === key) return this.#lastGivenUp.ancestorId;

    const getRetry = (id: TaskId) => plans.get(id) ?? (allowsRepairs ? 'afterRepair' : null);
    this.#lastGivenUp = { key, ancestorId: findAncestorThatGaveUp(reader, workflow, getRetry) };
    return this.#lastGivenUp.ancestorId;
  }

  /** The workflows and parents above a task, from the inside out. An undoing ends the list. */
  #listAbove(task: Task): Task[] {
    const id = task.own.links?.parent ?? task.own.links?.owner;
    if (id === undefined) return [];
    const { reader } = this;
    if (this.#lastAbove?.id === id) return this.#lastAbove.tasks;

    const findNext = (inner: Task) => findParent(reader, inner) ?? findOwner(reader, inner);
    const tasks: Task[] = [];
    for (let next = findNext(task); next && !hasUndoBegun(next); next = findNext(next))
      tasks.push(next);
    this.#lastAbove = { id, tasks };
    return tasks;
  }

  /** Returns whether a newer task with the same key would stand in the way. */
  #addKey(task: Task): boolean {
    if (task.status.finishedAt === null) return false;
    // Each run of a schedule has its own work, and a halted group keeps the newer task back.
    const isExempt =
      this.way === 'id' &&
      (task.options.scheduleId !== '' || passesKeyHolder(this.replica.state, task));
    return !isExempt && this.outdated.add(task);
  }
}
