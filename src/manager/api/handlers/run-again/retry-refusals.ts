/** The functions for those reasons against a retry (reasons.ts) that `apply` cannot lend to the leader. */

import { describeGivenUp } from '../../../../cluster/commands/steps/abandoned-children.ts';
import { adviseAfterForce, wasForced } from '../../../../cluster/commands/steps/forced-cancels.ts';
import { checkPermission } from '../../../../cluster/commands/table.ts';
import { adviseAfterRollback, rejected } from '../../../../cluster/commands/tasks/retry-checks.ts';
import {
  findRollbackId,
  rejectAfterRollback,
} from '../../../../cluster/commands/workflows/member-rollbacks.ts';
import { findSeparateRollback } from '../../../../cluster/commands/workflows/separate-rollbacks.ts';
import { findTaskOrRemains, type Reader } from '../../../../cluster/queries/workflows/workflows.ts';
import { canSee, scopeOf } from '../../../../model/access/scope.ts';
import type { Rejection } from '../../../../model/command.ts';
import type { TaskId } from '../../../../model/ids.ts';
import { isScheduleKey } from '../../../../model/schedule.ts';
import type { Task } from '../../../../model/task.ts';
import { shell } from '../../../../model/text/shell.ts';
import { AFTER_ROLLBACK_FLAG, isComplete, OVERRIDE_ADVICE } from '../../../../model/workflow.ts';
import { withCaller } from '../propose.ts';
import type { Candidate, Facts, Retry, RetryOptions } from './facts.ts';

const toCommand = ({ caller }: Facts, taskId: TaskId, options?: RetryOptions): Retry =>
  withCaller({ type: 'retry', taskId, ...options }, caller);

export const checkRights = (_: Reader, { id }: Task, options: RetryOptions, facts: Facts) =>
  checkPermission(facts.workflowReader, toCommand(facts, id, options));

/** Without this check, a bulk retry would ship an order that somebody has cancelled by force. */
export function checkForcedCancel(_: Reader, task: Task): Rejection | null {
  if (!wasForced(task)) return null;
  const reason = 'it was cancelled by force, so a bulk retry leaves it out';
  return rejected(task.id, `${reason}. ${adviseAfterForce(task)}`);
}

export function checkRollbacks(_: Reader, task: Task, options: RetryOptions, facts: Facts) {
  const command = toCommand(facts, task.id, options);
  for (const one of facts.listLineage(task, options)) {
    // `findRollbackId` looks at the workflows around a task by itself.
    if (isComplete(one) || (one.id !== task.id && one.options.kind !== 'job')) continue;
    const rollbackId = findRollbackId(facts.workflowReader, one, command);
    if (rollbackId !== null)
      return rejectAfterRollback(command, rollbackId, advise(facts, task.id));
  }
  return null;
}

export function checkSeparate(facts: Facts, { id, roots }: Candidate): Rejection | null {
  for (const root of roots) {
    const rollbackId = findSeparateRollback(facts.reader, root, facts.rollbacks.list(root.id));
    if (rollbackId !== null)
      return rejectAfterRollback(toCommand(facts, id), rollbackId, advise(facts, id));
  }
  return null;
}

export function checkAncestors(facts: Facts, { id, workflow }: Candidate): Rejection | null {
  const ancestorId = workflow && facts.findGivenUp(workflow, facts.isNamed);
  if (ancestorId === null) return null;
  const shownId = maySee(facts, ancestorId) ? ancestorId : null;
  return rejected(id, describeGivenUp(shownId, advise(facts, id)));
}

/** How to give `afterRollback` on the way in that the caller has taken. */
function advise({ way }: Facts, id: TaskId): string {
  if (way === 'edit') return `${OVERRIDE_ADVICE}repeat the request with afterRollback`;
  if (way === 'rerun') return OVERRIDE_ADVICE + shell`quorate rerun ${AFTER_ROLLBACK_FLAG} ${id}`;
  return adviseAfterRollback(id);
}

export const checkMemberKey = (facts: Facts, { id, hasMemberKey }: Candidate): Rejection | null =>
  hasMemberKey ? checkKeys(facts, { id, keyedIds: [id] }) : null;

export function checkKeys(facts: Facts, { id, keyedIds }: Pick<Candidate, 'id' | 'keyedIds'>) {
  for (const keyedId of keyedIds) {
    const newerId = facts.outdated.findNewer(keyedId);
    const keyed = newerId && findTaskOrRemains(facts.reader, keyedId);
    if (newerId && keyed) return rejectOutdated(facts, id, keyed, newerId);
  }
  return null;
}

export function checkKeysBelow(facts: Facts, { id, keyedIdsBelow }: Candidate): Rejection | null {
  for (const memberId of keyedIdsBelow) {
    const newerId = facts.outdated.findNewer(memberId);
    // A member yields to a newer task that is still unfinished.
    if (newerId === null || facts.replica.state.tasks.has(newerId)) continue;
    const member = maySee(facts, memberId) ? `its task ${memberId}` : 'one of its tasks';
    return rejected(
      id,
      `it would run ${member} again, whose input is out of date, because a newer task has the same unique key. Retry its failed tasks by their ids, or submit its work again`,
    );
  }
  return null;
}

export function checkLostSuccess({ outdated }: Facts, { id }: Candidate): Rejection | null {
  const reason = 'a newer task with the same unique key may have succeeded, and been removed since';
  return outdated.mayHaveLostSuccess(id) ? leaveOut(id, reason) : null;
}

/** `outdated` is the task `id` itself, or a task in its lineage. */
function rejectOutdated(facts: Facts, id: TaskId, outdated: Task, newerId: TaskId): Rejection {
  const isVisible = maySee(facts, outdated.id);
  const key = outdated.own.unique?.key ?? '';
  if (facts.isNamed && isVisible && facts.replica.state.tasks.has(newerId))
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

function maySee({ reader, caller }: Facts, id: TaskId): boolean {
  const task = findTaskOrRemains(reader, id);
  return task !== null && canSee(scopeOf(caller), task);
}

function adviseOutdated(id: TaskId, outdated: Task): string {
  if (outdated.id === id && outdated.own.links?.parent !== undefined)
    return adviseAfterRollback(id);
  if (outdated.id === id && outdated.options.kind === 'job')
    return OVERRIDE_ADVICE + shell`quorate rerun ${id}`;
  return 'If its work is still needed, submit that work again';
}

/** A refusal that does not apply if the user names the task. */
function leaveOut(id: TaskId, reason: string): Rejection {
  const advice = OVERRIDE_ADVICE + shell`quorate retry ${id}`;
  return rejected(id, `${reason}, so a bulk retry leaves it out. ${advice}`);
}
