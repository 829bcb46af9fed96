/**
 * Submits a task, in these steps:
 *
 * 1. `validateTask` checks the request, and measures its size.
 * 2. `toTaskSpec` converts the request into the task that is stored.
 * 3. `submitSpec` proposes the command, and turns its outcome into the caller's result.
 * 4. `awaitResults` waits for the task to finish, if the caller has asked for that.
 *
 * Workflows, schedules and services use the first two steps for their own tasks.
 */

import { isCreator } from '../../../../cluster/commands/repeated-calls.ts';
import { isBeingCancelled } from '../../../../cluster/queries/tasks/cancellation.ts';
import { resultView } from '../../../../cluster/queries/views.ts';
import type {
  CommandOf,
  Rejection as CommandRejection,
  Outcome,
} from '../../../../model/command.ts';
import { type TaskId, taskId } from '../../../../model/ids.ts';
import { FINISHED, type FullSpec, NO_RESULT } from '../../../../model/task.ts';
import { findCarriedArchive } from '../../../../model/tasks/archive.ts';
import { shell } from '../../../../model/text/shell.ts';
import { countTasks } from '../../../../model/workflow.ts';
import { type ErrorCode, fromProblem, QuorateError } from '../../../../protocol/errors.ts';
import type {
  SubmitRequest,
  SubmitResult,
  TaskRequest,
} from '../../../../protocol/schemas/task-requests.ts';
import type { Replica } from '../../../replica/replica.ts';
import { MAX_PAGE_BYTES, measureView } from '../../../shared/page-size.ts';
import type { Caller } from '../../../shared/roles.ts';
import { pauseAfterArchive } from '../../../tasks/archives.ts';
import { chooseCompression } from '../../../tasks/compression.ts';
import { untilExpanded } from '../../../tasks/dependencies.ts';
import { type SubmitDeps, toTaskSpec, validateTask } from '../../../tasks/spec.ts';
import type { CallContext } from '../../api.ts';
import { requireSuccess, resolveConflict } from '../propose.ts';
import { findVisibleTask } from '../read-consistency.ts';
import { describeRejection, type Proposal } from '../rejections.ts';

/** The bytes that a command needs in addition to its task. */
export const COMMAND_OVERHEAD = 64;
/** The weights of the ids that `apply` must look up (see `weighTask`). */
const MEMBER_WEIGHT = 10;
const DEPENDENCY_WEIGHT = 100;

export type Submit = CommandOf<'submit'>;

/** Submits one task. Throws a QuorateError if it is rejected. */
export async function submitOne(
  deps: SubmitDeps,
  request: SubmitRequest,
  caller: Caller | null,
): Promise<SubmitResult> {
  const id = resolveId(deps, request);
  const bytesOrRejection = validateTask(deps, request, id, caller);
  if (typeof bytesOrRejection !== 'number') throw fromProblem(bytesOrRejection);

  const task = toTaskSpec(deps.replica, request, id, caller, chooseCompression(deps.replica.state));
  return submitSpec(deps.replica, task, bytesOrRejection, request.callerId);
}

/** `callerId` lets the cluster tell the task's creator from others who submit the same id. */
export const toCommand = (task: FullSpec, callerId: string | undefined): Submit =>
  callerId === undefined ? { type: 'submit', task } : { type: 'submit', task, callerId };

/**
 * Submits a validated task. `bytes` is the size of its request. Throws a QuorateError if the task
 * is rejected.
 */
export async function submitSpec(
  replica: Replica,
  task: FullSpec,
  bytes: number,
  callerId?: string,
): Promise<SubmitResult> {
  const weight = weighTask(task, bytes);
  const command = toCommand(task, callerId);
  if (findCarriedArchive(task) !== null) await pauseAfterArchive(replica);
  let [outcome] = await replica.propose([command], weight + COMMAND_OVERHEAD);
  if (outcome?.code === 'taskConflict') outcome = await resolveConflict(replica, command, outcome);

  const proposal = { replica, command, caller: null };
  const result = toResult(requireSuccess(outcome, proposal), proposal);
  // A workflow or array may have elements that the leader has yet to create.
  if (task.own.links !== null) await untilExpanded(replica, task.id);
  if (result.error !== null)
    throw new QuorateError(result.error.code as ErrorCode, result.error.detail);
  return result;
}

/**
 * How many bytes a task counts for in a proposal. A task with members or dependencies weighs more
 * than its size, which limits the work that `apply` must do for one batch.
 */
export function weighTask(task: FullSpec, bytes: number): number {
  const { links } = task.own;
  if (links === null) return bytes;
  return bytes + MEMBER_WEIGHT * countTasks(task) + DEPENDENCY_WEIGHT * links.dependsOn.length;
}

/** How long a result waits for the other tasks of its request. */
const LINGER_MS = 20;

/**
 * Waits for submitted tasks, and adds the `result` to those that have finished. Never rejects for
 * lack of time or capacity: the tasks are committed, and the caller can ask for the others.
 */
export async function awaitResults(
  replica: Replica,
  results: SubmitResult[],
  waitMs: number,
  call: CallContext,
): Promise<void> {
  const unfinished = results
    .filter(({ id, error }) => error === null && replica.state.tasks.has(taskId(id)))
    .map(({ id }) => taskId(id));

  const { finished } = replica.waiters;
  const hasFirstResult = unfinished.length < results.length;
  const timeoutMs = hasFirstResult ? Math.min(waitMs, LINGER_MS) : waitMs;
  if (unfinished.length > 0 && !finished.full) {
    const isFirstWaiter = finished.size === 0;
    await finished.waitForAll(unfinished, timeoutMs, call, LINGER_MS);
    // One log entry can end thousands of waits, so take turns in the work queue. PERF: at most one
    // of those callers was the first to wait, so a lone caller needs no turn.
    if (!isFirstWaiter) await replica.work.yield('request');
  }
  // Finished tasks cannot be read while a snapshot replaces the state, or during a shutdown.
  if (replica.isReplacing || replica.isStopping) return;

  let bytes = 0;
  for (const submitted of results) {
    if (submitted.error !== null || bytes >= MAX_PAGE_BYTES) continue;
    const task = findVisibleTask(replica, submitted.id, call.caller);
    if (task === null) continue;

    submitted.state = task.status.state;
    if (!FINISHED.has(task.status.state)) continue;
    submitted.result = resultView(
      task.status.result ?? NO_RESULT,
      replica.readPayload,
    ) as NonNullable<SubmitResult['result']>;
    bytes += measureView(submitted.result);
  }
}

export const resolveId = (deps: SubmitDeps, request: TaskRequest): TaskId =>
  request.id === undefined ? deps.ids.next() : taskId(request.id);

/** A result that has only the task's id, until the outcome is known. */
export const toBlankResult = (id: TaskId): SubmitResult => ({
  id,
  state: null,
  existing: false,
  revision: 0,
  error: null,
});

export const toRejectedResult = (
  id: TaskId,
  error: NonNullable<SubmitResult['error']>,
): SubmitResult => ({
  ...toBlankResult(id),
  error,
});

export function toResult(
  outcome: Outcome,
  proposal: Proposal & { readonly command: Submit },
): SubmitResult {
  const { id } = proposal.command.task;
  if (outcome.code !== 'submitted' && outcome.code !== 'existing') {
    // A submit can succeed only with those two codes, so this outcome is a rejection.
    const { code, message, retryAfterMs, path, reason } = describeRejection(
      outcome as CommandRejection,
      proposal,
    );
    return toRejectedResult(id, {
      code,
      detail: message,
      ...(retryAfterMs != null && { retryAfterMs }),
      ...(path != null && reason != null && { path, reason }),
    });
  }

  const { state, revision } = outcome;
  // Another task holds the unique key, and the caller asked to get the holder in that case.
  if (outcome.taskId !== id)
    return { id: outcome.taskId, state, existing: true, revision, error: null };

  // Reject a repeated submit of a failed or cancelled task, or the caller would expect it to run.
  const { replica, command } = proposal;
  const unfinished = outcome.code === 'existing' ? replica.state.tasks.get(id) : undefined;
  const isStopping = unfinished !== undefined && isBeingCancelled(replica.state, unfinished);
  if (state === 'failed' || state === 'cancelled' || isStopping) {
    const ending = state === 'failed' ? 'has failed' : 'was cancelled';
    return toRejectedResult(id, {
      code: 'taskFinished',
      detail: `task ${id} was submitted before and ${ending}: a submit does not run it again, ${shell`quorate retry ${id}`} does`,
    });
  }

  const result = { id, state, existing: outcome.code === 'existing', revision, error: null };
  return isCreator(replica.state, id, command.callerId) ? { ...result, isCreator: true } : result;
}
