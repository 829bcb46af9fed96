/*
 * Suppose that a workflow charges a card, fails to ship, and then runs its member `refund`. A retry
 * would ship the order without charging again. The dependencies do not tell what a member undoes,
 * so every member with `ranAndFailed` or `always` counts as a *rollback*. Once a rollback has run
 * after a failure, and another member has succeeded, a retry needs the choice `afterRollback`.
 *
 * A member that only reacts to failures, such as a refund that has failed itself, needs no choice.
 * The failed run of that refund may have paid the money back, so that run counts after a retry too.
 *
 * Rules: docs/guides/workflows.md.
 */

import type { CommandOf, Rejection } from '../../../model/command.ts';
import type { TaskId } from '../../../model/ids.ts';
import type { Condition, Task } from '../../../model/task.ts';
import {
  conditionOf,
  isComplete,
  ROLLBACK_CONDITIONS,
  workflowOf,
} from '../../../model/workflow.ts';
import { findParent } from '../../queries/steps/parents.ts';
import {
  hasAttemptSince,
  hasBegun,
  hasFailed,
  hasRunAfter,
  hasSuccess,
} from '../../queries/workflows/runs.ts';
import { listMembers, type Reader } from '../../queries/workflows/workflows.ts';
import {
  adviseAfterRollback,
  listDependencyIds,
  onlyUndoes,
  rejected,
  type StepChoices,
} from '../tasks/retry-checks.ts';

interface Rollback {
  readonly id: TaskId;
  /** The members whose retry only completes the reaction to the failure. */
  readonly reactions: ReadonlySet<TaskId>;
}

type Retry = CommandOf<'retry'>;

/** Returns the member whose run forbids this retry of a workflow or of its member, or null. */
export function findRollbackId(reader: Reader, task: Task, command: Retry): TaskId | null {
  if (command.afterRollback || !runsWorkAgain(task, command)) return null;

  // An element of an array is retried through its array.
  const parent = findParent(reader, task);
  const member = parent?.own.links?.parent === undefined ? task : parent;
  const workflow = findParent(reader, member) ?? task;
  const rollback = findCachedRollback(reader, workflow);
  const retriesAllFailures = command.dependents && workflowOf(workflow)?.failFast;
  if (rollback === null || (rollback.reactions.has(member.id) && !retriesAllFailures)) return null;
  return rollback.id;
}

export function rejectAfterRollback(
  { taskId, scope }: Retry,
  rollbackId: TaskId,
  advice = adviseAfterRollback(taskId),
): Rejection {
  // A limited token may not be allowed to see the other tasks.
  const name = scope === undefined ? rollbackId : 'a rollback or cleanup';
  return rejected(
    taskId,
    `${name} has run after the failure, and may have undone work that a retry does not repeat. Unless that work still exists, or is not needed, submit all the tasks again. ${advice}`,
  );
}

export function runsWorkAgain(task: Task, choices: StepChoices): boolean {
  if (task.status.finishedAt === null) return task.options.kind === 'workflow';
  return !isComplete(task) && !onlyUndoes(task, choices);
}

/** PERF: a bulk retry asks for each of up to 20,000 members. A reader lasts for one batch. */
const knownRollbacks = new WeakMap<Reader, Map<TaskId, Rollback | null>>();

function findCachedRollback(reader: Reader, workflow: Task): Rollback | null {
  // Without this flag, no member can run after a failure.
  if (!workflowOf(workflow)?.rerunsSuccesses) return null;

  const known = knownRollbacks.get(reader) ?? new Map<TaskId, Rollback | null>();
  knownRollbacks.set(reader, known);
  if (!known.has(workflow.id)) known.set(workflow.id, findRollback(reader, workflow));
  return known.get(workflow.id) ?? null;
}

function findRollback(reader: Reader, workflow: Task): Rollback | null {
  const members = [...listMembers(reader, workflow, 0)].flatMap(({ task }) => task ?? []);
  const rollbacks = members
    .filter((task) => hasCondition(task, ROLLBACK_CONDITIONS))
    .filter((task) => hasBegun(reader, task) || hasAttemptSince(reader, task, 0));
  const reactions = findReactions(members, rollbacks);

  const [firstFailure] = members
    .filter((task) => hasFailed(task) && !reactions.has(task.id))
    .sort((a, b) => a.status.finishedSeq - b.status.finishedSeq);
  if (firstFailure === undefined) return null;

  const successes = members.filter(hasSuccess);
  const rollback = rollbacks.find(
    (task) =>
      hasRunAfter(reader, task, firstFailure) && successes.some((other) => other.id !== task.id),
  );
  return rollback === undefined ? null : { id: rollback.id, reactions };
}

/** A fallback also reacts to a failure, but it is ordinary work if a rollback has followed it. */
function findReactions(members: readonly Task[], rollbacks: readonly Task[]): Set<TaskId> {
  const followed = new Set(rollbacks.flatMap(listDependencyIds));
  // Members come after their dependencies, so one pass finds the indirect dependencies too.
  for (const member of members.toReversed()) {
    if (followed.has(member.id)) for (const id of listDependencyIds(member)) followed.add(id);
  }

  const reacts = (task: Task): boolean => hasCondition(task, ['failed', 'ranAndFailed', 'always']);
  return new Set(
    members.filter((task) => reacts(task) && !followed.has(task.id)).map(({ id }) => id),
  );
}

const hasCondition = ({ own }: Task, conditions: readonly Condition[]): boolean =>
  own.links?.dependsOn.some((dependency) => conditions.includes(conditionOf(dependency))) === true;
