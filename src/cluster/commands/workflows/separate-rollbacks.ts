/*
 * Suppose that `ship` and `refund` were submitted one after the other, and `refund` depends on `ship`
 * with `ranAndFailed`. No workflow holds both, so this is a *separate* rollback. As in a workflow
 * (member-rollbacks.ts), a retry of `ship` needs `afterRollback` once the refund has begun.
 *
 * A separate rollback of any member counts for the whole workflow. So rollbacks are looked up by the
 * *root* of the failed task: its outermost workflow, or else the task itself.
 *
 * - An unfinished rollback is in the graph of dependencies.
 * - A finished rollback has left the mark `rolledBackBy` on the root, because the rollback will expire
 *   long before the failure does.
 * - Earlier releases have left no mark, so the leader searches among the tasks that they have finished.
 */

import type { TaskId } from '../../../model/ids.ts';
import type { Task } from '../../../model/task.ts';
import { withStatus } from '../../../model/tasks/spec.ts';
import { hasRule } from '../../../model/versions.ts';
import {
  conditionOf,
  dependencyId,
  isOutside,
  isRollbackCondition,
} from '../../../model/workflow.ts';
import { findParent } from '../../queries/steps/parents.ts';
import { hasFailed, hasRunAfter, hasSuccess } from '../../queries/workflows/runs.ts';
import { findTaskOrRemains, type Reader } from '../../queries/workflows/workflows.ts';
import type { ApplyContext } from '../../state/state.ts';
import { changeTask } from '../../state/tasks/change.ts';
import { findSlot, Slot } from '../../state/tasks/finished.ts';
import type { Target } from '../../state/workflows/graph-node.ts';

export interface Root {
  readonly id: TaskId;
  readonly isWorkflow: boolean;
  readonly rolledBackBy: TaskId | null;
}

export const toRoot = ({ id, options, status }: Task): Root => ({
  id,
  isWorkflow: options.kind === 'workflow',
  rolledBackBy: status.rolledBackBy,
});

export function findOutermost(reader: Reader, task: Task): Task {
  const parent = findParent(reader, task);
  return parent === null ? task : findOutermost(reader, parent);
}

/** The roots of the failures after which this task has run as a separate rollback. */
export function listRolledBack(reader: Reader, rollback: Task): Task[] {
  const { dependsOn = [], parent } = rollback.own.links ?? {};

  return dependsOn.flatMap((dependency) => {
    const on = conditionOf(dependency);
    if (!isRollbackCondition(on) || !isOutside(dependencyId(dependency), parent)) return [];
    const failed = findTaskOrRemains(reader, dependencyId(dependency));
    // A task that was submitted later has only reused the dependency's id.
    if (!failed || failed.submitted.revision > rollback.submitted.revision) return [];
    if (!hasFailed(failed) || (on === 'always' && !followsOtherWork(reader, failed))) return [];

    return hasRunAfter(reader, rollback, failed) ? [findOutermost(reader, failed)] : [];
  });
}

/** Called when a task with dependencies has finished. */
export function markRolledBack(context: ApplyContext, rollback: Task): void {
  const { state, lookup } = context;
  if (!hasRule(state, 'separateRollbacks')) return;

  const mark = { rolledBackBy: rollback.id };
  for (const id of new Set(listRolledBack(context, rollback).map((root) => root.id))) {
    const unfinished = state.tasks.get(id);
    const slot = findSlot(state.finished, id, lookup);
    if (unfinished !== undefined) changeTask(context, unfinished, mark);
    else if (slot !== null) Slot.rewrite(state.finished, slot, withStatus(slot.getTask(), mark));
  }
}

/** A cleanup does no harm if the retry repeats all the work that the cleanup could have removed. */
function followsOtherWork(reader: Reader, failed: Task): boolean {
  const dependsOn = failed.own.links?.dependsOn ?? [];
  const earlier = dependsOn.map((one) => findTaskOrRemains(reader, dependencyId(one)));
  return [failed, ...earlier].some((task) => task === null || hasSuccess(task));
}

/** Returns a rollback of this root that has begun, among the unfinished tasks and `finishedIds`. */
export function findSeparateRollback(
  reader: Reader,
  root: Root,
  finishedIds: Iterable<TaskId> = [],
): TaskId | null {
  if (root.rolledBackBy !== null) return root.rolledBackBy;
  for (const id of [...finishedIds, ...listUnfinishedRollbacks(reader, root)]) {
    const rollback = findTaskOrRemains(reader, id);
    if (rollback && listRolledBack(reader, rollback).some(({ id }) => id === root.id)) return id;
  }
  return null;
}

function* listUnfinishedRollbacks(reader: Reader, root: Root): Generator<TaskId> {
  const own = reader.state.graph.targets.get(root.id);
  const members = root.isWorkflow ? listFailedTargets(reader) : [];
  const prefix = `${root.id}:`;

  for (const target of [own, ...members.filter(({ id }) => id.startsWith(prefix))]) {
    for (const { node, on } of target?.edges ?? []) if (isRollbackCondition(on)) yield node.id;
  }
}

/** PERF: a bulk retry asks for each of its tasks. A reader lasts for one batch. */
const failedTargets = new WeakMap<Reader, Target[]>();

/** The failed and cancelled tasks on which an unfinished task outside their workflow may depend. */
function listFailedTargets(reader: Reader): Target[] {
  const isWanted = ({ id, end, edges }: Target): boolean =>
    end !== null &&
    end.outcome !== 'succeeded' &&
    edges
      .values()
      .some(({ node, on }) => isRollbackCondition(on) && isOutside(id, node.parent?.record.id));

  return failedTargets.getOrInsertComputed(reader, () =>
    reader.state.graph.targets.values().filter(isWanted).toArray(),
  );
}
