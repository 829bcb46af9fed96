/**
 * The leader's check before every retry, whether a user has named the task, a filter has selected it,
 * or it follows as a dependent. Suppose that the child `ship` has failed. It must not run again if:
 *
 * - A rollback has refunded the order (cluster/commands/workflows/member-rollbacks.ts).
 * - Its parent has given up on it (cluster/commands/steps/abandoned-children.ts).
 * - A newer task with its unique key has taken its place (outdated-tasks.ts).
 *
 * The same goes for the workflows and parents above the task, which are its *lineage*, and a
 * newer task also forbids the retry of the workflow or parent that would run `ship` again.
 *
 * The check has three steps: `add` each task, `search` the finished tasks, and then ask `findRefusal`. `apply`
 * checks again whatever can change while the command is on its way.
 *
 * Rules: docs/guides/managing-tasks.md#dead-letters-retrying-failed-tasks.
 */

import {
  describeGivenUp,
  findAncestorThatGaveUp,
  findWorkflowToCheck,
  type WorkflowToCheck,
} from '../../../../cluster/commands/steps/abandoned-children.ts';
import { adviseAfterForce, wasForced } from '../../../../cluster/commands/steps/forced-cancels.ts';
import { checkPermission } from '../../../../cluster/commands/table.ts';
import {
  adviseAfterRollback,
  checkTaskItself,
  passesKeyHolder,
  rejected,
} from '../../../../cluster/commands/tasks/retry-checks.ts';
import {
  findRollbackId,
  rejectAfterRollback,
  runsWorkAgain,
} from '../../../../cluster/commands/workflows/member-rollbacks.ts';
import {
  findSeparateRollback,
  type Root,
  toRoot,
} from '../../../../cluster/commands/workflows/separate-rollbacks.ts';
import { findOwner, findParent } from '../../../../cluster/queries/steps/parents.ts';
import { findTaskOrRemains, type Reader } from '../../../../cluster/queries/workflows/workflows.ts';
import { canSee, scopeOf } from '../../../../model/access/scope.ts';
import type { CommandOf, Rejection } from '../../../../model/command.ts';
import type { TaskId } from '../../../../model/ids.ts';
import { isScheduleKey } from '../../../../model/schedule.ts';
import { hasUndoBegun } from '../../../../model/steps/undo.ts';
import type { Task } from '../../../../model/task.ts';
import { shell } from '../../../../model/text/shell.ts';
import { isComplete, OVERRIDE_ADVICE } from '../../../../model/workflow.ts';
import type { Replica } from '../../../replica/replica.ts';
import type { Caller } from '../../../shared/roles.ts';
import type { Refusal } from '../bulk/change.ts';
import type { Search } from '../bulk/selection.ts';
import { withCaller } from '../propose.ts';
import { describeRejection } from '../rejections.ts';
import { listKeyedBelow, OutdatedTasks } from './outdated-tasks.ts';
import { FinishedRollbacks } from './unmarked-rollbacks.ts';

type Retry = CommandOf<'retry'>;
export type RetryOptions = Pick<Retry, 'dependents' | 'fresh' | 'abortedSteps' | 'afterRollback'>;

/** What is kept of a task. PERF: a bulk retry can have 500,000, so this does not hold the task. */
export interface Candidate {
  readonly id: TaskId;
  readonly options: RetryOptions;
  /** Why the task cannot be retried, whatever the search finds, or null. */
  readonly ownRefusal: Refusal | null;
  /** The workflow through which a parent may have given up on the task, or null. */
  readonly workflow: WorkflowToCheck | null;
  /** The tasks that a separate rollback must not have followed. */
  readonly roots: readonly Root[];
  /** The tasks whose unique keys no newer task must have taken. */
  readonly keyedIds: readonly TaskId[];
  /** The same among the members or children that the retry would run again. */
  readonly keyedIdsBelow: readonly TaskId[];
}

const NONE: readonly never[] = [];

/** Checks the tasks of one call, which are either all named by the user or all not. */
export class RetryCheck {
  readonly #replica: Replica;
  readonly #caller: Caller | null;
  readonly #areNamed: boolean;
  readonly #candidates = new Map<TaskId, Candidate>();
  readonly #outdated: OutdatedTasks;
  readonly #rollbacks: FinishedRollbacks;
  #reader: Reader | null = null;
  /** PERF: the checks of rights and of rollbacks read a whole workflow once for each reader. */
  #searchReader: Reader | null = null;
  /** PERF: siblings are checked one after another, so remembering the last answers is enough. */
  #lastAbove: { id: TaskId; tasks: Task[] } | null = null;
  #lastGivenUp: { key: string; ancestorId: TaskId | null } | null = null;

  constructor(replica: Replica, caller: Caller | null, { areNamed }: { areNamed: boolean }) {
    this.#replica = replica;
    this.#caller = caller;
    this.#areNamed = areNamed;
    this.#outdated = new OutdatedTasks(replica);
    this.#rollbacks = new FinishedRollbacks(replica);
  }

  /** Adding a task again replaces what was known about it. */
  add(task: Task, options: RetryOptions): Candidate {
    const { id, status } = task;
    // An undoing repeats no work, and is owed whatever other tasks have done.
    const lineage = runsWorkAgain(task, options) ? [task, ...this.#listAbove(task)] : [];
    const unsuccessful = options.afterRollback ? [] : lineage.filter((one) => !isComplete(one));
    const roots = unsuccessful.filter(({ own }) => own.links?.parent === undefined);
    // Programs pass `afterRollback` to bulk retries for the sake of cleanups. That must not also run
    // every child whose parent has refunded it.
    const isOverridden = this.#areNamed && options.afterRollback === true;
    // No `rerun` can replace an outdated member or child, without which the work above it cannot end.
    const ignoresOwnKey = isOverridden && task.own.links?.parent !== undefined;
    const keyed = lineage.slice(ignoresOwnKey ? 1 : 0).filter((one) => this.#addKey(one));
    const below =
      lineage.length === 0 || options.fresh ? [] : listKeyedBelow(this.#getReader(), task);
    const keyedBelow = below.filter((one) => this.#addKey(one));

    for (const root of roots) {
      // A member can have failed long before its workflow ends.
      const failedAt = root.options.kind === 'job' ? root.status.finishedAt : root.submitted.at;
      if (failedAt !== null) this.#rollbacks.include(failedAt);
    }

    const skipsAncestors = isOverridden || status.finishedAt === null || isComplete(task);
    const candidate: Candidate = {
      id,
      options,
      ownRefusal: this.#findOwnRefusal(task, options, unsuccessful),
      workflow: skipsAncestors ? null : findWorkflowToCheck(task, options.fresh === true),
      roots: roots.map(toRoot),
      keyedIds: keyed.length === 0 ? NONE : keyed.map((one) => one.id),
      keyedIdsBelow: keyedBelow.length === 0 ? NONE : keyedBelow.map((one) => one.id),
    };
    this.#candidates.set(id, candidate);
    return candidate;
  }

  /** Does the reading for `findRefusal` in slices. */
  async *search(): Search {
    while (this.#outdated.searchPage() || this.#rollbacks.searchPage()) yield;
  }

  /** Like `search`, for a caller that has no slices of its own. */
  async searchAll(): Promise<void> {
    for await (const _ of this.search()) {
      await this.#replica.work.resume('request');
      if (this.#replica.isReplacing) await this.#replica.read();
    }
  }

  /** Says why the task must not be retried now, or returns null. */
  findRefusal(candidate: Candidate): Refusal | null {
    if (candidate.ownRefusal !== null) return candidate.ownRefusal;
    const rejection =
      this.#checkSeparateRollbacks(candidate) ??
      this.#checkAncestors(candidate) ??
      this.#checkKeys(candidate);
    return rejection && this.#describe(rejection, candidate);
  }

  /** The command for a task that has passed the check. */
  toCommand({ id, options, workflow }: Candidate): Retry {
    // `apply` would also refuse a named child whose parent only awaits the repair of its children.
    const awaitsRepair =
      this.#areNamed && workflow !== null && this.#findGivenUp(workflow, false) !== null;
    const unlessGivenUp = workflow !== null && !awaitsRepair;
    return { type: 'retry', taskId: id, ...options, ...(unlessGivenUp && { unlessGivenUp }) };
  }

  /** The reader is renewed when the state changes, because its caches are then out of date. */
  #getReader(): Reader {
    const { state, finished: lookup } = this.#replica;
    if (this.#reader?.state.revision !== state.revision) {
      // The time in the state of an idle cluster stands still, and would hide a missed deadline.
      this.#reader = { state: { ...state, nowMs: this.#replica.clusterMs() }, lookup };
      this.#lastAbove = null;
      this.#lastGivenUp = null;
    }
    return this.#reader;
  }

  /** The workflows and parents above a task, from the inside out. An undoing ends the list. */
  #listAbove(task: Task): Task[] {
    const id = task.own.links?.parent ?? task.own.links?.owner;
    if (id === undefined) return [];
    const reader = this.#getReader();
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
      this.#areNamed &&
      (task.options.scheduleId !== '' || passesKeyHolder(this.#replica.state, task));
    return !isExempt && this.#outdated.add(task);
  }

  #findOwnRefusal(task: Task, options: RetryOptions, lineage: Task[]): Refusal | null {
    const reader = this.#getReader();
    this.#searchReader ??= { state: this.#replica.state, lookup: reader.lookup };
    const workflowReader = this.#areNamed ? reader : this.#searchReader;
    const command = withCaller(
      { type: 'retry', taskId: task.id, ...options } as const,
      this.#caller,
    );
    const isReopened = task.status.finishedAt !== null && !isComplete(task);

    // The rights come first, because the other refusals may quote the steps of another team's child.
    const rejection =
      checkPermission(workflowReader, command) ??
      (isReopened ? checkTaskItself(reader, task, options) : null) ??
      (this.#areNamed ? null : checkForcedCancel(task)) ??
      checkRollbacks(workflowReader, command, lineage);
    return rejection && this.#describe(rejection, { id: task.id, options });
  }

  #checkSeparateRollbacks({ id, roots }: Candidate): Rejection | null {
    for (const root of roots) {
      const finishedIds = this.#rollbacks.list(root.id);
      const rollbackId = findSeparateRollback(this.#getReader(), root, finishedIds);
      if (rollbackId !== null)
        return rejectAfterRollback(
          withCaller({ type: 'retry', taskId: id }, this.#caller),
          rollbackId,
        );
    }
    return null;
  }

  #checkAncestors({ id, workflow }: Candidate): Rejection | null {
    const ancestorId = workflow && this.#findGivenUp(workflow, this.#areNamed);
    if (ancestorId === null) return null;
    return rejected(id, describeGivenUp(id, this.#canSee(ancestorId) ? ancestorId : null));
  }

  #findGivenUp(workflow: WorkflowToCheck, allowsRepairs: boolean): TaskId | null {
    const reader = this.#getReader();
    const key = `${workflow.id} ${workflow.isOptional} ${allowsRepairs} ${this.#candidates.size}`;
    if (this.#lastGivenUp?.key === key) return this.#lastGivenUp.ancestorId;

    const getRetry = (id: TaskId) => {
      const candidate = this.#candidates.get(id);
      if (candidate?.options.fresh) return 'fresh';
      if (candidate?.ownRefusal === null) return 'plain';
      return allowsRepairs ? 'afterRepair' : null;
    };
    this.#lastGivenUp = { key, ancestorId: findAncestorThatGaveUp(reader, workflow, getRetry) };
    return this.#lastGivenUp.ancestorId;
  }

  #checkKeys({ id, keyedIds, keyedIdsBelow }: Candidate): Rejection | null {
    for (const keyedId of keyedIds) {
      const newerId = this.#outdated.findNewer(keyedId);
      const keyed = newerId && findTaskOrRemains(this.#getReader(), keyedId);
      if (newerId && keyed) return this.#rejectOutdated(id, keyed, newerId);
    }

    for (const memberId of keyedIdsBelow) {
      const newerId = this.#outdated.findNewer(memberId);
      // A member yields to a newer task that is still unfinished.
      if (newerId === null || this.#replica.state.tasks.has(newerId)) continue;
      const member = this.#canSee(memberId) ? `its task ${memberId}` : 'one of its tasks';
      return rejected(
        id,
        `it would run ${member} again, whose input is out of date, because a newer task has the same unique key. Retry its failed tasks by their ids, or submit its work again`,
      );
    }

    if (this.#areNamed || !this.#outdated.mayHaveLostSuccess(id)) return null;
    const reason =
      'a newer task with the same unique key may have succeeded, and been removed since';
    return leaveOut(id, reason);
  }

  /** `outdated` is the task `id` itself, or a task in its lineage. */
  #rejectOutdated(id: TaskId, outdated: Task, newerId: TaskId): Rejection {
    const isVisible = this.#canSee(outdated.id);
    const key = outdated.own.unique?.key ?? '';
    if (this.#areNamed && isVisible && this.#replica.state.tasks.has(newerId))
      return { code: 'uniqueConflict', taskId: outdated.id, key, holder: newerId };

    const newer = isVisible ? `the newer task ${newerId}` : 'a newer task';
    const above = outdated.id === id ? '' : ' as a workflow or parent above it';
    const relation = isScheduleKey(key, outdated.options.scheduleId)
      ? 'belongs to the same schedule'
      : 'has the same unique key';
    const reason = `${newer} ${relation}${above}`;
    if (outdated.options.scheduleId !== '') return leaveOut(id, reason);

    return rejected(id, `${reason}, so its input is out of date. ${adviseOutdated(id, outdated)}`);
  }

  #canSee(id: TaskId): boolean {
    const task = findTaskOrRemains(this.#getReader(), id);
    return task !== null && canSee(scopeOf(this.#caller), task);
  }

  #describe(rejection: Rejection, { id, options }: Pick<Candidate, 'id' | 'options'>): Refusal {
    const command = { type: 'retry', taskId: id, ...options } as const;
    return describeRejection(rejection, { replica: this.#replica, command, caller: this.#caller });
  }
}

function adviseOutdated(id: TaskId, outdated: Task): string {
  if (outdated.id === id && outdated.own.links?.parent !== undefined)
    return adviseAfterRollback(id);
  if (outdated.id === id && outdated.options.kind === 'job')
    return OVERRIDE_ADVICE + shell`quorate rerun ${id}`;
  return 'If its work is still needed, submit that work again';
}

function checkRollbacks(reader: Reader, command: Retry, lineage: Task[]): Rejection | null {
  // `findRollbackId` looks at the workflows around a task by itself.
  const tasks = lineage.filter(
    ({ id, options }) => id === command.taskId || options.kind === 'job',
  );
  for (const task of tasks) {
    const rollbackId = findRollbackId(reader, task, command);
    if (rollbackId !== null) return rejectAfterRollback(command, rollbackId);
  }
  return null;
}

/** Without this check, a bulk retry would ship an order that somebody has cancelled by force. */
function checkForcedCancel(task: Task): Rejection | null {
  if (!wasForced(task)) return null;
  const reason = 'it was cancelled by force, so a bulk retry leaves it out';
  return rejected(task.id, `${reason}. ${adviseAfterForce(task)}`);
}

/** A refusal that does not apply if the user names the task. */
function leaveOut(id: TaskId, reason: string): Rejection {
  const advice = OVERRIDE_ADVICE + shell`quorate retry ${id}`;
  return rejected(id, `${reason}, so a bulk retry leaves it out. ${advice}`);
}
