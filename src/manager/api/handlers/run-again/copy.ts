/**
 * Runs a task again as a new task, unchanged or edited. The copy (model/tasks/copy.ts) is an ordinary
 * submit of the caller, so it needs the caller's rights, and its id makes the call safe to repeat.
 */

import { findOutermost } from '../../../../cluster/commands/workflows/separate-rollbacks.ts';
import { findParent } from '../../../../cluster/queries/steps/parents.ts';
import { findTask, taskView } from '../../../../cluster/queries/views.ts';
import { type TaskId, taskId } from '../../../../model/ids.ts';
import type { Run, Task } from '../../../../model/task.ts';
import { getArchiveSha256 } from '../../../../model/tasks/archive.ts';
import { EXPLICIT_LOST_ATTEMPTS } from '../../../../model/tasks/attempts.ts';
import { copyOptions, copyRunOptions } from '../../../../model/tasks/copy.ts';
import { DUE_TIME_HEADER, findDueTime } from '../../../../model/tasks/due-time.ts';
import { toMemberVariables } from '../../../../model/workflow-parameters.ts';
import { fieldError, QuorateError } from '../../../../protocol/errors.ts';
import type { BodyOf } from '../../../../protocol/http.ts';
import type { SubmitResult, TaskRequest } from '../../../../protocol/schemas/task-requests.ts';
import type { Assignment } from '../../../../protocol/schemas/workers.ts';
import { withParents } from '../../../leadership/assignments/update.ts';
import type { Replica } from '../../../replica/replica.ts';
import type { Caller } from '../../../shared/roles.ts';
import type { SubmitDeps } from '../../../tasks/spec.ts';
import { requireTask } from '../read-consistency.ts';
import { submitOne } from '../tasks/submit.ts';
import { RunAgainCheck } from './check.ts';

export async function rerunTask(
  deps: SubmitDeps,
  id: string,
  { edit, id: givenId = edit?.id, afterRollback }: BodyOf<'rerunTask'>,
  caller: Caller | null,
): Promise<SubmitResult> {
  const { replica } = deps;
  const copyId = givenId === undefined ? deps.ids.next() : taskId(givenId);
  if (copyId === id)
    throw fieldError(['id'], 'it is the id of the task itself: give the copy a new id');

  await replica.read();
  const options = afterRollback ? { afterRollback } : {};
  let check = new RunAgainCheck(replica, caller, edit ? 'edit' : 'rerun');
  check.add(requireTask(replica, id, caller), options);
  await check.searchAll();

  // During the search, the task may have changed, or an earlier try may have made the copy.
  const task = requireTask(replica, id, caller);
  if (findTask(replica.state, copyId, replica.finished) !== null)
    check = new RunAgainCheck(replica, caller, 'repeatedCopy');
  const refusal = check.findRefusal(check.add(task, options));
  if (refusal !== null) throw new QuorateError(refusal.code, refusal.message);

  const request = withOrigin(replica, task, edit);
  return submitOne(deps, { ...copyArchive(replica, task, copyId), ...request, id: copyId }, caller);
}

function toRequest(replica: Replica, task: Task): TaskRequest {
  const view = taskView(replica.readTexts(task), replica.readPayload);
  return {
    ...copyOptions(view),
    maxLostAttempts: task.options.maxLostAttempts,
    // The copy needs the results of the same dependencies.
    ...(view.dependsOn && { dependsOn: view.dependsOn }),
    run: toRun(view.run as Run),
  } as TaskRequest;
}

function toRun(run: Run): object {
  if (run.type === 'handler') return run;
  const what = run.type === 'exec' ? { argv: run.argv } : { image: run.image };
  return { type: run.type, ...what, ...copyRunOptions(run) };
}

/** Returns the edited or unchanged request, with what the view of its task does not show. */
function withOrigin(replica: Replica, task: Task, edit: TaskRequest | undefined): TaskRequest {
  const reader = { state: replica.state, lookup: replica.finished };
  const request = { ...(edit ?? toRequest(replica, task)) };

  // With `maxAttempts: 1`, a request that names `maxLostAttempts` gives up running at most once.
  const { maxLostAttempts, explicitMask } = task.options;
  const wasNamed = (explicitMask & EXPLICIT_LOST_ATTEMPTS) !== 0;
  if (!wasNamed && request.maxAttempts === 1 && request.maxLostAttempts === maxLostAttempts)
    delete request.maxLostAttempts;

  const outermost = findOutermost(reader, task);
  const dueTime = findDueTime(outermost.id, outermost.options.scheduleId);
  if (dueTime !== null) request.headers = { [DUE_TIME_HEADER]: dueTime, ...request.headers };

  // A program gets the index, line and parameters that its worker was given.
  const getParent = (inner: Task) => findParent(reader, inner);
  if (getParent(task) === null) return request;
  const { run, ...member } = withParents({ run: request.run } as Assignment, task, getParent);
  if (run.type === 'handler') return request;

  // An edit may repair the line or the index.
  const edited = Object.entries((edit && 'env' in edit.run && edit.run.env) || {});
  const repairs = Object.fromEntries(edited.filter(([name]) => name.startsWith('QUORATE_ARRAY_')));
  const env = { ...run.env, ...toMemberVariables(member), ...repairs };
  return { ...request, run: { ...run, env } } as TaskRequest;
}

/** A repeated call may find that only the copy still has the archive. */
function copyArchive(replica: Replica, task: Task, copyId: TaskId): Pick<TaskRequest, 'archive'> {
  if (getArchiveSha256(task) === null) return {};

  const { state, finished: lookup } = replica;
  const ownerId = findOutermost({ state, lookup }, task).id;
  const payload = (state.archives.get(ownerId) ?? state.archives.get(copyId))?.payload;
  const isKept = payload?.sha256 === getArchiveSha256(task);
  return isKept ? { archive: replica.readPayload(payload).data } : {};
}
