/**
 * Runs a finished task again as a new task. The copy (model/tasks/copy.ts) is an ordinary submit of
 * the caller, so it needs the caller's rights, and its id makes the call safe to repeat.
 */

import {
  findMissedDeadline,
  findMissingDependency,
} from '../../../../cluster/commands/tasks/retry-checks.ts';
import { isSame } from '../../../../cluster/queries/services/services.ts';
import { findParent } from '../../../../cluster/queries/steps/parents.ts';
import { findTask, type TaskSnapshot, taskView } from '../../../../cluster/queries/views.ts';
import { scopedKey } from '../../../../cluster/state/tasks/unique-keys.ts';
import { type TaskId, taskId } from '../../../../model/ids.ts';
import { isScheduleKey } from '../../../../model/schedule.ts';
import { listSecretIds } from '../../../../model/secret.ts';
import { MANAGERS_VARIABLE } from '../../../../model/services/managers-variable.ts';
import { getUndoState, hasUndoBegun } from '../../../../model/steps/undo.ts';
import { FINISHED, type Run, type Task } from '../../../../model/task.ts';
import { getArchiveSha256 } from '../../../../model/tasks/archive.ts';
import { EXPLICIT_LOST_ATTEMPTS } from '../../../../model/tasks/attempts.ts';
import { copyOptions, copyRunOptions } from '../../../../model/tasks/copy.ts';
import { shell } from '../../../../model/text/shell.ts';
import { fieldError, QuorateError } from '../../../../protocol/errors.ts';
import type { SubmitResult, TaskRequest } from '../../../../protocol/schemas/task-requests.ts';
import type { Replica } from '../../../replica/replica.ts';
import { type Caller, redactFor } from '../../../shared/roles.ts';
import type { SubmitDeps } from '../../../tasks/spec.ts';
import { requireTask } from '../read-consistency.ts';
import { adviseResubmit } from '../tasks/resubmit-element.ts';
import { submitOne } from '../tasks/submit.ts';
import { OutdatedTasks } from './outdated-tasks.ts';

export async function rerunTask(
  deps: SubmitDeps,
  id: string,
  givenCopyId: string | undefined,
  caller: Caller | null,
): Promise<SubmitResult> {
  const { replica } = deps;
  const copyId = givenCopyId === undefined ? deps.ids.next() : taskId(givenCopyId);
  if (copyId === id)
    throw fieldError(['id'], 'it is the id of the task itself: give the copy a new id');

  await replica.read();
  const outdated = await searchNewerTasks(replica, requireTask(replica, id, caller));
  const task = requireTask(replica, id, caller);
  const obstacle = findObstacle(replica, task, caller);
  if (obstacle !== null)
    throw new QuorateError('invalidRequest', `task ${id} cannot be rerun, because ${obstacle}`);

  const view = taskView(replica.readTexts(task), replica.readPayload);
  requireReadableEnv(view, caller);
  const archive = copyArchive(replica, task, copyId);

  // A repeated call must find its copy, even if the task has been retried or its key taken since.
  const isRepeat = findTask(replica.state, copyId, replica.finished) !== null;
  if (!isRepeat) {
    requireReady(replica, task);
    requireNoRetry(replica, task, outdated);
  }

  const request = { ...toRequest(task, view, copyId), ...archive };
  return submitOne(deps, request, caller);
}

/** A repeated call may find that only the copy still has the archive. */
function copyArchive(replica: Replica, task: Task, copyId: TaskId): Pick<TaskRequest, 'archive'> {
  const sha256 = getArchiveSha256(task);
  if (sha256 === null) return {};

  const { archives } = replica.state;
  const payload = (archives.get(task.id) ?? archives.get(copyId))?.payload;
  if (payload?.sha256 === sha256) return { archive: replica.readPayload(payload).data };
  throw new QuorateError(
    'invalidRequest',
    `task ${task.id} cannot be rerun, because the files that were sent with it are no longer kept: submit it again`,
  );
}

async function searchNewerTasks(replica: Replica, task: Task): Promise<OutdatedTasks> {
  const outdated = new OutdatedTasks(replica);
  if (task.status.state === 'failed' || task.status.state === 'cancelled') outdated.add(task);
  while (outdated.searchPage()) {
    await replica.work.resume('request');
    if (replica.isReplacing) await replica.read();
  }
  return outdated;
}

/** The copy of a failed task would charge again, and the next bulk retry would run the original too. */
function requireNoRetry(replica: Replica, task: Task, outdated: OutdatedTasks): void {
  const { id, status } = task;
  if (status.state === 'succeeded') return;

  const undo = getUndoState(task);
  // The time in the state of an idle cluster stands still, and would hide a missed deadline.
  const state = { ...replica.state, nowMs: replica.clusterMs() };
  const cannotBeRetried =
    undo === 'done' || outdated.findNewer(id) !== null || findMissedDeadline(state, task) !== null;
  if (cannotBeRetried && undo !== 'outstanding') return;

  const advice = cannotBeRetried
    ? shell`Its undoing is outstanding, so first run: quorate ${hasUndoBegun(task) ? 'retry' : 'cancel'} ${id}`
    : shell`To continue it: quorate retry ${id}`;
  const ending = status.state === 'failed' ? 'has failed' : 'was cancelled';
  throw new QuorateError(
    'invalidRequest',
    `task ${id} cannot be rerun, because it ${ending}, and a copy could do its work twice. ${advice}`,
  );
}

/** Says why a copy of this task could not do what the task did, or returns null. */
function findObstacle(replica: Replica, task: Task, caller: Caller | null): string | null {
  const { kind, serviceId, scheduleId } = task.options;

  if (kind === 'workflow') return 'it is a workflow or array: retry it, or submit it again';
  const asMember = findMemberObstacle(replica, task, caller);
  if (asMember !== null) return asMember;
  if (kind !== 'job' || serviceId !== null) return 'it belongs to a service or a volume';
  if (needsSchedule(task))
    return `it needs what only the runs of its schedule get, such as secrets: use ${shell`quorate schedules run ${scheduleId}`}`;
  return null;
}

/** A child gets nothing from its workflow, so it can run as a task of its own. Other members cannot. */
function findMemberObstacle(replica: Replica, task: Task, caller: Caller | null): string | null {
  const { parent: workflowId, isElement, ancestors } = task.own.links ?? {};
  if (workflowId === undefined) return null;

  const reader = { state: replica.state, lookup: replica.finished };
  const workflow = findParent(reader, task);
  const isChild = ancestors !== undefined || workflow?.own.links?.owner !== undefined;
  const reason = isElement
    ? `it is an element of the array ${workflowId}`
    : `it is a member of the workflow ${workflowId}`;
  if (task.status.state === 'failed' || task.status.state === 'cancelled')
    return `${reason}. ${shell`To continue it: quorate retry ${task.id}`}`;
  if (isChild) return null;
  if (!isElement || workflow === null || workflow.own.links?.isDigest)
    return `${reason}: submit a new task`;

  const full = replica.readTexts(task);
  const view = taskView(full, replica.readPayload);
  requireReadableEnv(view, caller);
  const inputText = typeof full.input === 'string' ? full.input : null;
  const element = {
    task,
    view,
    array: workflow,
    workflow: findParent(reader, workflow),
    inputText,
  };
  return `${reason}. Instead, ${adviseResubmit(element)}`;
}

/** No submit gets an application's secrets, network and registry logins, or the managers' addresses. */
function needsSchedule({ run, options }: Task): boolean {
  if (listSecretIds(options).length > 0) return true;
  if (run.type === 'handler' || options.scheduleId === '') return false;
  return options.application !== '' || JSON.stringify(run).includes(MANAGERS_VARIABLE);
}

function toRequest({ options }: Task, view: TaskSnapshot, id: TaskId): TaskRequest {
  const { maxLostAttempts: _, ...copied } = copyOptions(view);
  // With `maxAttempts: 1`, a request that names `maxLostAttempts` gives up running at most once.
  const isAtMostOnce =
    options.maxAttempts === 1 && (options.explicitMask & EXPLICIT_LOST_ATTEMPTS) === 0;

  return {
    ...copied,
    ...(!isAtMostOnce && { maxLostAttempts: options.maxLostAttempts }),
    // The copy needs the results of the same dependencies.
    ...(view.dependsOn && { dependsOn: view.dependsOn }),
    id,
    run: toRun(view.run as Run),
  } as TaskRequest;
}

function toRun(run: Run): object {
  if (run.type === 'handler') return run;
  const what = run.type === 'exec' ? { argv: run.argv } : { image: run.image };
  return { type: run.type, ...what, ...copyRunOptions(run) };
}

/** The caller will be the submitter of the copy, and a submitter can read all of a task. */
function requireReadableEnv(view: TaskSnapshot, caller: Caller | null): void {
  if (!isSame(redactFor(caller, view).run, view.run))
    throw new QuorateError(
      'permissionDenied',
      `task ${view.id} has values in env, or sent files, that only its submitter and admins may read: rerun it with one of their tokens`,
    );
}

function requireReady({ state, finished: lookup }: Replica, task: Task): void {
  const { id, status, own } = task;
  if (!FINISHED.has(status.state))
    throw new QuorateError(
      'taskNotFinished',
      `task ${id} is ${status.state}, and only a finished task can be rerun: wait for it, or cancel it first`,
    );

  const dependency = findMissingDependency({ state, lookup }, task);
  if (dependency !== null)
    throw new QuorateError(
      'dependencyNotFound',
      `task ${id} cannot be rerun, because its dependency ${dependency} is no longer kept: submit a new task`,
    );

  // The submit checks this too, but only for a copy that has the key, which one with a `ttl` has not.
  const holder =
    own.unique && state.uniqueKeys.getHolder(scopedKey(task, own.unique.key), state.nowMs);
  if (holder === null || holder.retained !== null) return;
  const relation = isScheduleKey(own.unique?.key, task.options.scheduleId)
    ? 'is a run of the same schedule'
    : 'has its unique key';
  throw new QuorateError(
    'uniqueConflict',
    `task ${id} cannot be rerun now, because the unfinished task ${holder.taskId} ${relation}: wait for that task, or cancel it`,
  );
}
