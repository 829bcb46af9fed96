/** The functions for the reasons (reasons.ts) that concern only the copy of a task. */

import {
  checkDeadline,
  findMissingDependency,
  rejected,
} from '../../../../cluster/commands/tasks/retry-checks.ts';
import { findOutermost } from '../../../../cluster/commands/workflows/separate-rollbacks.ts';
import { findParent } from '../../../../cluster/queries/steps/parents.ts';
import { findTaskOrRemains, type Reader } from '../../../../cluster/queries/workflows/workflows.ts';
import { scopedKey } from '../../../../cluster/state/tasks/unique-keys.ts';
import type { Rejection } from '../../../../model/command.ts';
import { isScheduleKey } from '../../../../model/schedule.ts';
import { listSecretIds } from '../../../../model/secret.ts';
import { MANAGERS_VARIABLE } from '../../../../model/services/managers-variable.ts';
import { getUndoState, hasUndoBegun } from '../../../../model/steps/undo.ts';
import { FINISHED, type Task } from '../../../../model/task.ts';
import { getArchiveSha256 } from '../../../../model/tasks/archive.ts';
import { shell } from '../../../../model/text/shell.ts';
import { isSubmitterOrAdmin } from '../../../shared/roles.ts';
import type { Refusal } from '../bulk/change.ts';
import type { Candidate, Facts } from './facts.ts';

export const checkWorkflow = (_: Reader, { id, options }: Task): Rejection | null =>
  options.kind === 'workflow'
    ? rejected(id, 'it is a workflow or array: retry it, or submit it again')
    : null;

/** A child gets nothing from its workflow, and a program's element gets only what fits into its run. */
export function checkMember(reader: Reader, task: Task): Rejection | null {
  const { parent: parentId, isElement, ancestors } = task.own.links ?? {};
  if (parentId === undefined) return null;

  const relation = isElement ? 'an element of the array' : 'a member of the workflow';
  const refuse = (rest: string) => rejected(task.id, `it is ${relation} ${parentId}${rest}`);
  if (task.status.state === 'failed' || task.status.state === 'cancelled')
    return refuse(shell`. To continue it: quorate retry ${task.id}`);

  const links = findParent(reader, task)?.own.links;
  if (ancestors !== undefined || links?.owner !== undefined) return null;
  if (!isElement) return refuse(': submit a new task');
  if (task.run.type === 'handler')
    return refuse(', and a handler would lose its index: submit an array with only this input');
  if (links?.dependsOn.length) return refuse(', which has dependencies: submit them all again');

  const outermost = findOutermost(reader, task).own.links;
  const isKept = !links?.isDigest && !outermost?.isDigest && outermost?.parent === undefined;
  return isKept ? null : refuse(', which is no longer kept: submit a new task');
}

/** No submit gets an application's secrets, network and registry logins, or the managers' addresses. */
export function checkSchedule(reader: Reader, task: Task): Rejection | null {
  const { id, run, options } = task;
  const { scheduleId, application } = findOutermost(reader, task).options;
  const isScheduledProgram = run.type !== 'handler' && scheduleId !== '';
  const needsSchedule =
    listSecretIds(options).length > 0 ||
    (isScheduledProgram && (application !== '' || JSON.stringify(run).includes(MANAGERS_VARIABLE)));
  if (!needsSchedule) return null;

  const advice = shell`use quorate schedules run ${scheduleId}`;
  return rejected(
    id,
    `it needs what only the runs of its schedule get, such as secrets: ${advice}`,
  );
}

/** The caller will be the submitter of the copy, and a submitter can read all of a task. */
export function checkReadableEnv(_: Reader, task: Task, __: unknown, facts: Facts): Refusal | null {
  const { id, run, options } = facts.replica.readTexts(task);
  const hasEnv = 'env' in run && Object.keys(run.env ?? {}).length > 0;
  const hasHiddenValues = hasEnv || getArchiveSha256(task) !== null;
  if (!hasHiddenValues || isSubmitterOrAdmin(facts.caller, options)) return null;
  const message = `task ${id} has values in env, or sent files, that only its submitter and admins may read: rerun it with one of their tokens`;
  return { code: 'permissionDenied', message };
}

export function checkFinished(_: Reader, { id, status: { state } }: Task): Refusal | null {
  const message = `task ${id} is ${state}, and only a finished task can be rerun: wait for it, or cancel it first`;
  return FINISHED.has(state) ? null : { code: 'taskNotFinished', message };
}

export function checkDependencies(reader: Reader, task: Task): Refusal | null {
  const dependency = findMissingDependency(reader, task);
  const message = `task ${task.id} cannot be rerun, because its dependency ${dependency} is no longer kept: submit a new task`;
  return dependency === null ? null : { code: 'dependencyNotFound', message };
}

/** The submit checks this too, but only for a copy that has the key, which one with a `ttl` has not. */
export function checkKeyHolder({ state }: Reader, task: Task): Refusal | null {
  const { unique } = task.own;
  const holder = unique && state.uniqueKeys.getHolder(scopedKey(task, unique.key), state.nowMs);
  if (holder === null || holder.retained !== null) return null;

  const relation = isScheduleKey(unique?.key, task.options.scheduleId)
    ? 'is a run of the same schedule'
    : 'has its unique key';
  const message = `task ${task.id} cannot be rerun now, because the unfinished task ${holder.taskId} ${relation}: wait for that task, or cancel it`;
  return { code: 'uniqueConflict', message };
}

/** The copy of a failed task would charge again, and the next bulk retry would run the original too. */
export function checkNoRetry({ reader, outdated }: Facts, { id }: Candidate): Rejection | null {
  const task = findTaskOrRemains(reader, id);
  if (task === null || task.status.state === 'succeeded') return null;

  const undo = getUndoState(task);
  const cannotBeRetried =
    undo === 'done' || outdated.findNewer(id) !== null || checkDeadline(reader, task) !== null;
  if (cannotBeRetried && undo !== 'outstanding') return null;

  const advice = cannotBeRetried
    ? shell`Its undoing is outstanding, so first run: quorate ${hasUndoBegun(task) ? 'retry' : 'cancel'} ${id}`
    : shell`To continue it: quorate retry ${id}`;
  const ending = task.status.state === 'failed' ? 'has failed' : 'was cancelled';
  return rejected(id, `it ${ending}, and a copy could do its work twice. ${advice}`);
}
