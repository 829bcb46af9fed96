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

import { toStoredValue } from '../../../cluster/codec/payload.js';
import { isCreator } from '../../../cluster/commands/creators.js';
import { specFromRequest } from '../../../cluster/commands/spec.js';
import { findGatedOption } from '../../../cluster/commands/versions.js';
import { findTask, resultView } from '../../../cluster/queries/views.js';
import { EXPLICIT_LOST_ATTEMPTS } from '../../../model/attempts.js';
import type { CommandOf, Rejection as CommandRejection, Outcome } from '../../../model/command.js';
import { getCorrectedMs, toOptionTime } from '../../../model/dates.js';
import { type TaskId, taskId } from '../../../model/ids.js';
import {
  FINISHED,
  type FullSpec,
  hasDates,
  MAX_JSON_DEPTH,
  NO_RESULT,
  type ParameterValues,
} from '../../../model/model.js';
import { canSee } from '../../../model/scope.js';
import { withOptions } from '../../../model/spec.js';
import { hasRule } from '../../../model/versions.js';
import { countTasks } from '../../../model/workflow.js';
import {
  type ErrorCode,
  type FieldProblem,
  formatFieldProblem,
  fromProblem,
  QuorateError,
} from '../../../protocol/errors.js';
import type { SubmitRequest, SubmitResult, TaskRequest } from '../../../protocol/schemas/tasks.js';
import { encodeText, isInline, limitedBytes, receivedBytes } from '../../../shared/payload.js';
import type { Replica } from '../../replica/replica.js';
import { largerThan, measureJson, NOT_A_NUMBER, TOO_DEEP } from '../../shared/json-size.js';
import { MAX_PAGE_BYTES, measureView } from '../../shared/page-size.js';
import { type Caller, checkRunPermission } from '../access/roles.js';
import type { CallContext } from '../api.js';
import { formatTooEarly } from './errors.js';
import { requireSuccess, resolveConflict } from './outcomes.js';
import { describeRejection, type Proposal } from './rejections.js';
import { findMountConflict } from './services/mount-writers.js';
import type { TaskIds } from './task-ids.js';
import { timeMs, validateTaskOptions } from './task-options.js';
import { validateRun } from './validate-run.js';
import {
  countOrderedWork,
  hasLinks,
  untilExpanded,
  validateLinks,
  validateOrderedWork,
  withLinks,
} from './workflows/links.js';
import { validateReferences } from './workflows/parameters.js';

/** The nesting levels that a request adds around the task's input. */
const REQUEST_LEVELS = 2;
/** The bytes that a command needs in addition to its task. */
export const COMMAND_OVERHEAD = 64;
/** The weights of the ids that `apply` must look up (see `weighTask`). */
const MEMBER_WEIGHT = 10;
const DEPENDENCY_WEIGHT = 100;
/** The bytes that the log needs for each payload of an array, in addition to the payload's data. */
const PAYLOAD_HEADER_BYTES = 160;

export type Submit = CommandOf<'submit'>;

export interface SubmitDeps {
  readonly replica: Replica;
  readonly ids: TaskIds;
  readonly maxTaskBytes: number;
}

/** PERF: not an Error, because a request can have 10,000 rejected tasks. */
interface Rejection extends Partial<FieldProblem> {
  readonly code: ErrorCode;
  readonly detail: string;
}

/** Submits one task. Throws a QuorateError if it is rejected. */
export async function submitOne(
  deps: SubmitDeps,
  request: SubmitRequest,
  caller: Caller | null,
): Promise<SubmitResult> {
  const id = resolveId(deps, request);
  const bytesOrRejection = validateTask(deps, request, id, caller);
  if (typeof bytesOrRejection !== 'number') throw fromProblem(bytesOrRejection);

  const task = toTaskSpec(deps.replica, request, id, caller);
  return submitSpec(deps.replica, task, bytesOrRejection, request.callerId);
}

/**
 * `callerId` lets the cluster tell the task's creator from others who submit the same id. During an
 * upgrade it is dropped, and the result then lacks `isCreator`.
 */
export function toCommand(
  { state }: Replica,
  task: FullSpec,
  callerId: string | undefined,
): Submit {
  const keepsCaller = callerId !== undefined && hasRule(state, 'callerIds');
  return keepsCaller ? { type: 'submit', task, callerId } : { type: 'submit', task };
}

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
  const command = toCommand(replica, task, callerId);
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
    await finished.waitForAll(unfinished, timeoutMs, call, LINGER_MS);
    // One log entry can end thousands of waits, so take turns in the work queue.
    await replica.work.yield('request');
  }
  // Finished tasks cannot be read while a snapshot replaces the state, or during a shutdown.
  if (replica.isReplacing || replica.isStopping) return;

  let bytes = 0;
  for (const submitted of results) {
    if (submitted.error !== null || bytes >= MAX_PAGE_BYTES) continue;
    const task = findTask(replica.state, taskId(submitted.id), replica.finished);
    if (task === null || !canSee(call.caller?.queues, task)) continue;

    submitted.state = task.status.state;
    if (!FINISHED.has(task.status.state)) continue;
    submitted.result = resultView(
      task.status.result ?? NO_RESULT,
      replica.readPayload,
    ) as NonNullable<SubmitResult['result']>;
    bytes += measureView(submitted.result);
  }
}

/** Converts a request into the task that is stored. The request must have passed `validateTask`. */
export const toTaskSpec = (
  { state }: Replica,
  request: TaskRequest,
  id: TaskId,
  caller: Caller | null,
): FullSpec => {
  // The callback converts dates to cluster time. A time of 0 means that the option is not set.
  let spec = specFromRequest(request, id, caller?.name, caller?.token, (time) =>
    time === 0 ? 0 : toOptionTime(state.clockSegments, timeMs(time)),
  );

  // `maxAttempts: 1` means at most once, unless the request itself also allows lost attempts.
  if (request.maxAttempts === 1 && request.maxLostAttempts)
    spec = withOptions(spec, { explicitMask: spec.options.explicitMask | EXPLICIT_LOST_ATTEMPTS });
  // Record the clock's corrections so far, so that the dates can follow later corrections.
  if (hasDates(spec.own))
    spec = withOptions(spec, { correctedMs: getCorrectedMs(state.clockSegments) });

  // A caller that sends plain JSON, or any text, leaves the encoding to this manager.
  if (typeof spec.input === 'string') {
    const input = encodeText(spec.input);
    if (input !== spec.input) spec = { ...spec, input: toStoredValue(input) };
  }

  if (caller?.queues !== undefined) spec = withOptions(spec, { submitterScope: caller.queues });
  return hasLinks(request) ? withLinks(spec, request, caller) : spec;
};

export const resolveId = (deps: SubmitDeps, request: TaskRequest): TaskId =>
  request.id === undefined ? deps.ids.next() : taskId(request.id);

/** Returns the size of the task in bytes, or why it is rejected. */
export function validateTask(
  deps: Pick<SubmitDeps, 'maxTaskBytes' | 'replica'> & {
    /** True for the task of a schedule or service, whose mounts are checked along with its file. */
    readonly isTemplate?: boolean;
  },
  request: TaskRequest,
  id: TaskId,
  caller: Caller | null,
  workflow?: { readonly maxDependencies: number; readonly parameters: ParameterValues | undefined },
): number | Rejection {
  const denied = checkRunPermission(request, caller);
  if (denied !== null) return toRejection(id, { path: [], reason: denied }, 'permissionDenied');

  const { state, members } = deps.replica;
  // An option is gated until the cluster has been upgraded to the version that introduced it.
  const gatedOption = findGatedOption(request, state.version.number, members.versions.own);
  if (gatedOption !== null) {
    const reason = formatTooEarly(gatedOption, state.version);
    return toRejection(id, { path: [], reason }, 'upgradeUnfinished');
  }

  const { rest, storedBytes, plainBytes } = splitPayloads(request);
  const size = measureJson(rest, MAX_JSON_DEPTH + REQUEST_LEVELS);
  if (size === TOO_DEEP) {
    const reason = `it nests deeper than ${MAX_JSON_DEPTH} levels: flatten it`;
    return toRejection(id, { path: ['run', 'input'], reason });
  }
  if (size === NOT_A_NUMBER) {
    const reason = 'it has a number that is too large for JSON (like 1e999): send it as a string';
    return toRejection(id, { path: ['run', 'input'], reason });
  }
  if (largerThan(rest, size, deps.maxTaskBytes - plainBytes))
    return {
      code: 'bodyTooLarge',
      detail: `task ${id} is larger than ${deps.maxTaskBytes} bytes (--max-task-bytes of the managers): put the data elsewhere, and its address into the task`,
    };

  const invalid =
    validateTaskOptions(request) ??
    validateRun(request) ??
    (request.run.type === 'handler' ? null : validateReferences(request, workflow?.parameters)) ??
    validateConstraints(request.constraints) ??
    (hasLinks(request) ? validateLinks(request, id, workflow?.maxDependencies) : null) ??
    validateOrderedWork(countOrderedWork(deps.replica, request, size + storedBytes), 'array');
  if (invalid !== null) return toRejection(id, invalid);

  const isNewContainerJob =
    request.run.type === 'container' && !deps.isTemplate && !state.tasks.has(id);
  if (isNewContainerJob) {
    const reason = findMountConflict(state, request, caller?.queues);
    if (reason !== null)
      return toRejection(id, { path: ['run', 'mounts'], reason }, 'volumeConflict');
  }

  return size + storedBytes;
}

/** Returns the request without its payloads, and the payloads' stored and expanded sizes. */
function splitPayloads(request: TaskRequest): {
  rest: object;
  storedBytes: number;
  plainBytes: number;
} {
  const { run, array } = request;
  if (run.type !== 'handler' || (run.payload == null && array?.payloads === undefined))
    return { rest: request, storedBytes: 0, plainBytes: 0 };

  const rest = {
    ...request,
    run: { ...run, payload: null },
    ...(array && { array: { ...array, payloads: null } }),
  };

  let storedBytes = receivedBytes(run.payload ?? '');
  let plainBytes = limitedBytes(run.payload ?? '');
  for (const payload of array?.payloads ?? []) {
    const overhead = isInline(payload) ? 1 : PAYLOAD_HEADER_BYTES;
    storedBytes += overhead + receivedBytes(payload);
    plainBytes += overhead + limitedBytes(payload);
  }
  return { rest, storedBytes, plainBytes };
}

const toRejection = (
  id: TaskId,
  field: FieldProblem,
  code: ErrorCode = 'invalidRequest',
): Rejection => ({
  code,
  detail: `task ${id}: ${formatFieldProblem(field)}`,
  ...field,
});

/** Rejects `in` and `notIn` without values, which could make a task wait forever. */
function validateConstraints(constraints: TaskRequest['constraints']): FieldProblem | null {
  if (constraints === undefined) return null;
  for (const [index, { operator, values = [] }] of constraints.entries()) {
    if ((operator === 'in' || operator === 'notIn') && values.length === 0)
      return {
        path: ['constraints', index, 'values'],
        reason: `it is missing or empty: ${operator} compares the label with at least one value`,
      };
  }
  return null;
}

/** A result that has only the task's id, until the outcome is known. */
export const toBlankResult = (id: TaskId): SubmitResult => ({
  id,
  state: null,
  existing: false,
  revision: 0,
  error: null,
});

export const toRejectedResult = (id: TaskId, error: Rejection): SubmitResult => ({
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
    const { code, message } = describeRejection(outcome as CommandRejection, proposal);
    return toRejectedResult(id, { code, detail: message });
  }

  const { state, revision } = outcome;
  // Another task holds the unique key, and the caller asked to get the holder in that case.
  if (outcome.taskId !== id)
    return { id: outcome.taskId, state, existing: true, revision, error: null };

  // Reject a repeated submit of a failed or cancelled task, or the caller would expect it to run.
  if (state === 'failed' || state === 'cancelled') {
    const ending = state === 'failed' ? 'has failed' : 'was cancelled';
    return toRejectedResult(id, {
      code: 'taskFinished',
      detail: `task ${id} was submitted before and ${ending}: a submit does not run it again, quorate retry ${id} does`,
    });
  }

  const result = { id, state, existing: outcome.code === 'existing', revision, error: null };
  const { replica, command } = proposal;
  return isCreator(replica.state, id, command.callerId) ? { ...result, isCreator: true } : result;
}
