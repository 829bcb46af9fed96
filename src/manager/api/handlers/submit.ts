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
  type FieldPath,
  type FieldProblem,
  formatFieldProblem,
  fromProblem,
  QuorateError,
} from '../../../protocol/errors.js';
import type { SubmitRequest, SubmitResult, TaskRequest } from '../../../protocol/schemas/tasks.js';
import { encodeText, isInline, limitedBytes, receivedBytes } from '../../../shared/payload.js';
import type { Replica } from '../../replica/replica.js';
import { largerThan, measureJson, NOT_A_NUMBER, TOO_DEEP } from '../../shared/json-size.js';
import { ExpansionBudget, MAX_PAGE_BYTES, measureView } from '../../shared/page-size.js';
import { type Caller, checkRunPermission } from '../access/roles.js';
import type { CallContext } from '../api.js';
import { formatTooEarly } from './errors.js';
import { requireSuccess, resolveConflict } from './outcomes.js';
import { describeRejection, type Proposal, STATE_FULL_RETRY_MS } from './rejections.js';
import { findMountConflict } from './services/mount-writers.js';
import type { TaskIds } from './task-ids.js';
import { timeMs, validateTaskOptions } from './task-options.js';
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
/** An array is split into proposals with these limits, and other work runs in between. */
const MAX_BATCH_COMMANDS = 1000;
const MAX_BATCH_BYTES = 256 << 10;
const COMMAND_OVERHEAD = 64;
/** The bytes that the log needs for each payload of an array, in addition to the payload's data. */
const PAYLOAD_HEADER_BYTES = 160;

type Submit = CommandOf<'submit'>;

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
  const bytes = validateTask(deps, request, id, caller);
  if (typeof bytes !== 'number') throw fromProblem(bytes);
  return submitSpec(
    deps.replica,
    toTaskSpec(deps.replica, request, id, caller),
    bytes,
    request.callerId,
  );
}

/** During an upgrade the `callerId` is dropped, and the result then lacks `isCreator`. */
function toCommand({ state }: Replica, task: FullSpec, callerId: string | undefined): Submit {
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
  const weight = task.own.links === null ? bytes : bytes + getLinksWeight(task);
  const command = toCommand(replica, task, callerId);
  let [outcome] = await replica.propose([command], weight + COMMAND_OVERHEAD);
  if (outcome?.code === 'taskConflict') outcome = await resolveConflict(replica, command, outcome);

  const proposal = { replica, command, caller: null };
  const result = toResult(requireSuccess(outcome, proposal), proposal);
  if (task.own.links !== null) await untilExpanded(replica, task.id);
  if (result.error !== null)
    throw new QuorateError(result.error.code as ErrorCode, result.error.detail);
  return result;
}

/**
 * Returns a result for each task, in order. The call as a whole rejects only if the proposals of
 * all tasks have failed, or if the state has no room for any of the tasks.
 */
export async function submitMany(
  deps: SubmitDeps,
  requests: readonly SubmitRequest[],
  caller: Caller | null,
): Promise<SubmitResult[]> {
  const results: SubmitResult[] = new Array(requests.length);
  const batches: { indexes: number[]; commands: Submit[]; outcomes: Promise<Outcome[]> }[] = [];
  let indexes: number[] = [];
  let commands: Submit[] = [];
  let bytes = 0;
  /**
   * The outcome of a failed proposal that contained tasks of a group. All later proposals get the
   * same outcome, because their tasks must not overtake the earlier tasks of the group.
   */
  let failedPart: Promise<Outcome[]> | undefined;

  const send = (): void => {
    if (commands.length === 0) return;
    const outcomes = failedPart ?? deps.replica.propose(commands, bytes);
    outcomes.catch(() => undefined);
    batches.push({ indexes, commands, outcomes });
    indexes = [];
    commands = [];
    bytes = 0;
  };

  for (let index = 0; index < requests.length; index += 1) {
    const request = requests[index] as SubmitRequest;
    const id = resolveId(deps, request);
    const size = validateTask(deps, request, id, caller);
    if (typeof size !== 'number') {
      results[index] = rejected(id, size);
      continue;
    }

    const task = toTaskSpec(deps.replica, request, id, caller);
    const weight = task.own.links === null ? size : size + getLinksWeight(task);
    if (commands.length >= MAX_BATCH_COMMANDS || (bytes > 0 && bytes + weight > MAX_BATCH_BYTES)) {
      const hasGroups = indexes.some((each) => requests[each]?.group);
      send();
      const sent = batches.at(-1)?.outcomes;
      if (hasGroups)
        await sent?.catch(() => {
          failedPart = sent;
        });
      await deps.replica.work.resume('submit');
    }

    indexes.push(index);
    commands.push(toCommand(deps.replica, task, request.callerId));
    bytes += weight + COMMAND_OVERHEAD;
    // A placeholder that holds the id until the outcome is known.
    results[index] = pending(id);
  }
  send();

  let failure: unknown = null;
  let committed = 0;
  const budget = new ExpansionBudget();
  for (const batch of batches) {
    try {
      const outcomes = await batch.outcomes;
      for (let index = 0; index < batch.indexes.length; index++) {
        const command = batch.commands[index] as Submit;
        let outcome = outcomes[index] as Outcome;
        if (outcome.code === 'taskConflict')
          outcome = await resolveConflict(deps.replica, command, outcome, budget);
        const proposal = { replica: deps.replica, command, caller };
        results[batch.indexes[index] as number] = toResult(outcome, proposal);
      }
      committed += 1;
    } catch (error) {
      failure = error;
      const { code, message } =
        error instanceof QuorateError ? error : new QuorateError('internal', String(error));
      for (const position of batch.indexes)
        results[position] = rejected(taskId((results[position] as SubmitResult).id), {
          code,
          detail: message,
        });
    }
  }

  if (
    failure !== null &&
    committed === 0 &&
    batches.reduce((sum, batch) => sum + batch.indexes.length, 0) === requests.length
  )
    throw failure;
  throwIfAllFull(results);

  if (deps.replica.state.graph.reservedBytes > 0)
    await Promise.all(results.map(({ id }) => untilExpanded(deps.replica, taskId(id))));
  return results;
}

/** Extra bytes charged for the ids that `apply` must look up, to limit the work of one batch. */
const getLinksWeight = (task: FullSpec): number =>
  10 * countTasks(task) + 100 * (task.own.links?.dependsOn.length ?? 0);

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
  const ms = unfinished.length < results.length ? Math.min(waitMs, LINGER_MS) : waitMs;
  if (unfinished.length > 0 && !finished.full) {
    await finished.waitForAll(unfinished, ms, call, LINGER_MS);
    // One log entry can end thousands of waits, so take turns in the work queue.
    await replica.work.yield('request');
  }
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

/**
 * If the state has no room for any task, rejects the whole request in order to send Retry-After.
 */
function throwIfAllFull(results: readonly SubmitResult[]): void {
  const detail = results[0]?.error?.detail;
  if (detail !== undefined && results.every(({ error }) => error?.code === 'stateFull'))
    throw new QuorateError('stateFull', detail, STATE_FULL_RETRY_MS);
}

/** The request must have passed `validateTask`. */
export const toTaskSpec = (
  { state }: Replica,
  request: TaskRequest,
  id: TaskId,
  caller: Caller | null,
): FullSpec => {
  let spec = specFromRequest(request, id, caller?.name, caller?.token, (time) =>
    time === 0 ? 0 : toOptionTime(state.clockSegments, timeMs(time)),
  );

  if (request.maxAttempts === 1 && request.maxLostAttempts)
    spec = withOptions(spec, { explicitMask: spec.options.explicitMask | EXPLICIT_LOST_ATTEMPTS });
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

const resolveId = (deps: SubmitDeps, request: TaskRequest): TaskId =>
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
  if (denied !== null) return rejectTask(id, { path: [], reason: denied }, 'permissionDenied');

  const { state, members } = deps.replica;
  const early = findGatedOption(request, state.version.number, members.versions.own);
  if (early !== null) {
    const reason = formatTooEarly(early, state.version);
    return rejectTask(id, { path: [], reason }, 'upgradeUnfinished');
  }

  const { rest, storedBytes, plainBytes } = splitPayloads(request);
  const size = measureJson(rest, MAX_JSON_DEPTH + REQUEST_LEVELS);
  if (size === TOO_DEEP) {
    const reason = `it nests deeper than ${MAX_JSON_DEPTH} levels: flatten it`;
    return rejectTask(id, { path: ['run', 'input'], reason });
  }
  if (size === NOT_A_NUMBER) {
    const reason = 'it has a number that is too large for JSON (like 1e999): send it as a string';
    return rejectTask(id, { path: ['run', 'input'], reason });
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
  if (invalid !== null) return rejectTask(id, invalid);

  if (request.run.type === 'container' && !deps.isTemplate && !state.tasks.has(id)) {
    const reason = findMountConflict(state, request, caller?.queues);
    if (reason !== null)
      return rejectTask(id, { path: ['run', 'mounts'], reason }, 'volumeConflict');
  }

  return size + storedBytes;
}

/** Returns the request without its payloads, and the payloads' stored and expanded sizes. */
function splitPayloads(request: TaskRequest) {
  const { run, array } = request;
  const sizes = { rest: request as object, storedBytes: 0, plainBytes: 0 };
  if (run.type !== 'handler' || (run.payload ?? array?.payloads) === undefined) return sizes;

  sizes.rest = {
    ...request,
    run: { ...run, payload: null },
    ...(array && { array: { ...array, payloads: null } }),
  };

  sizes.storedBytes = receivedBytes(run.payload ?? '');
  sizes.plainBytes = limitedBytes(run.payload ?? '');
  for (const payload of array?.payloads ?? []) {
    const overhead = isInline(payload) ? 1 : PAYLOAD_HEADER_BYTES;
    sizes.storedBytes += overhead + receivedBytes(payload);
    sizes.plainBytes += overhead + limitedBytes(payload);
  }
  return sizes;
}

const rejectTask = (
  id: TaskId,
  field: FieldProblem,
  code: ErrorCode = 'invalidRequest',
): Rejection => ({
  code,
  detail: `task ${id}: ${formatFieldProblem(field)}`,
  ...field,
});

/** Checks what the schema cannot, so that an invalid task fails here instead of on a worker. */
function validateRun({ run, secrets = [] }: TaskRequest): FieldProblem | null {
  const invalid = (path: FieldPath, reason: string) => ({ path: ['run', ...path], reason });
  if (run.type === 'handler')
    return run.payload !== undefined && run.input != null
      ? invalid(['payload'], 'input is given too: remove one of them')
      : null;

  const withNul = findNul(run);
  if (withNul !== null)
    return invalid(withNul, 'it contains a NUL character, which cannot be passed to a program');

  const twice = secrets.find((name) => Object.hasOwn(run.env ?? {}, name));
  if (twice !== undefined)
    return invalid(
      ['env', twice],
      'secrets has this name too, and a variable can have only one value: remove one of them',
    );

  if (run.type === 'exec')
    return run.argv[0] === ''
      ? invalid(['argv', 0], 'it is empty: give the name of the program')
      : null;

  if (run.entrypoint?.[0] === '')
    return invalid(['entrypoint', 0], 'it is empty: name a program, or give [] for no entry point');
  const targets = (run.mounts ?? []).map(({ target }) => target);
  const index = targets.findIndex((target, at) => targets.indexOf(target) !== at);
  return index < 0 ? null : invalid(['mounts', index], `two have the target ${targets[index]}`);
}

/** The path of the first text with a NUL character, or null. */
function findNul(value: unknown): FieldPath | null {
  if (typeof value !== 'object')
    return typeof value === 'string' && value.includes('\0') ? [] : null;
  for (const key in value) {
    const path = findNul(value[key as keyof object]);
    if (path !== null) return [Array.isArray(value) ? Number(key) : key, ...path];
  }
  return null;
}

/** Rejects `in` and `notIn` without values, which could make a task wait forever. */
function validateConstraints(constraints: TaskRequest['constraints']): FieldProblem | null {
  if (constraints === undefined) return null;
  for (const [index, { operator, values = [] }] of constraints.entries())
    if ((operator === 'in' || operator === 'notIn') && values.length === 0)
      return {
        path: ['constraints', index, 'values'],
        reason: `it is missing or empty: ${operator} compares the label with at least one value`,
      };
  return null;
}

const pending = (id: TaskId): SubmitResult => ({
  id,
  state: null,
  existing: false,
  revision: 0,
  error: null,
});
const rejected = (id: TaskId, error: Rejection): SubmitResult => ({ ...pending(id), error });

function toResult(
  outcome: Outcome,
  proposal: Proposal & { readonly command: Submit },
): SubmitResult {
  const { id } = proposal.command.task;
  if (outcome.code !== 'submitted' && outcome.code !== 'existing') {
    // A submit can succeed only with those two codes, so this outcome is a rejection.
    const { code, message } = describeRejection(outcome as CommandRejection, proposal);
    return rejected(id, { code, detail: message });
  }

  const { state, revision } = outcome;
  // Another task holds the unique key, and the caller asked to get the holder in that case.
  if (outcome.taskId !== id)
    return { id: outcome.taskId, state, existing: true, revision, error: null };
  // Reject a repeated submit of a failed or cancelled task, or the caller would expect it to
  // run.
  if (state === 'failed' || state === 'cancelled')
    return rejected(id, {
      code: 'taskFinished',
      detail: `task ${id} was submitted before and ${state === 'failed' ? 'has failed' : 'was cancelled'}: a submit does not run it again, quorate retry ${id} does`,
    });

  const result = { id, state, existing: outcome.code === 'existing', revision, error: null };
  const { replica, command } = proposal;
  return isCreator(replica.state, id, command.callerId) ? { ...result, isCreator: true } : result;
}
