import type { CommandOf, Outcome, Rejection as CommandRejection } from '../../../model/command.js';
import { type TaskId, taskId } from '../../../model/ids.js';
import { withCompressedInput } from '../../../cluster/codec/payload.js';
import { findGatedOption } from '../../../cluster/commands/versions.js';
import { specFromRequest } from '../../../cluster/commands/spec.js';
import { FINISHED, NO_RESULT, type TaskSpec } from '../../../model/model.js';
import { findTask } from '../../../cluster/queries/views.js';
import { canSee } from '../../../model/scope.js';
import { MAX_PAGE_BYTES } from '../../shared/page-size.js';
import type { CallContext } from '../api.js';
import { type ErrorCode, QuorateError } from '../../../protocol/errors.js';
import { MAX_JSON_DEPTH } from '../../../model/model.js';
import type { SubmitResult, TaskRequest } from '../../../protocol/schemas/tasks.js';
import { validateImageName } from '../../../protocol/image-name.js';
import { largerThan, measureJson, NOT_A_NUMBER, TOO_DEEP } from '../../shared/json-size.js';
import { type Caller, checkRunPermission } from '../access/roles.js';
import type { Replica } from '../../replica/replica.js';
import { formatTooEarly } from './errors.js';
import type { TaskIds } from './task-ids.js';
import { timeMs, validateTaskOptions } from './task-options.js';
import { countTasks } from '../../../model/workflow.js';
import {
  countOrderedSteps,
  hasLinks,
  untilExpanded,
  validateLinks,
  validateOrderedSteps,
  withLinks,
} from './workflows/links.js';
import { requireSuccess } from './outcomes.js';
import { type Proposal, describeRejection, STATE_FULL_RETRY_MS } from './rejections.js';
import { toClusterTime } from '../../../model/dates.js';

/** The levels of the request around the input. */
const REQUEST_LEVELS = 2;
/** An array is split into proposals with these limits, and other work runs in between. */
const MAX_BATCH_COMMANDS = 1000;
const MAX_BATCH_BYTES = 256 << 10;
const COMMAND_OVERHEAD = 64;

type Submit = CommandOf<'submit'>;

export interface SubmitDeps {
  readonly replica: Replica;
  readonly ids: TaskIds;
  readonly maxTaskBytes: number;
}

interface Rejection {
  readonly code: ErrorCode;
  readonly detail: string;
}

/** Submits one task. Throws a QuorateError if it is rejected. */
export async function submitOne(
  deps: SubmitDeps,
  request: TaskRequest,
  caller: Caller | null,
): Promise<SubmitResult> {
  const id = resolveId(deps, request);
  const bytes = validateTask(deps, request, id, caller);
  if (typeof bytes !== 'number') throw new QuorateError(bytes.code, bytes.detail);
  return submitSpec(deps.replica, toTaskSpec(deps.replica, request, id, caller), bytes);
}

/** `bytes` is the size of its request. Throws a QuorateError if it is rejected. */
export async function submitSpec(
  replica: Replica,
  task: TaskSpec,
  bytes: number,
): Promise<SubmitResult> {
  const weight = task.links === null ? bytes : bytes + getLinksWeight(task);
  const command = toCommand(task);
  const [outcome] = await replica.propose([command], weight + COMMAND_OVERHEAD);
  const proposal = { replica, command, caller: null };
  const result = toResult(requireSuccess(outcome, proposal), proposal);
  if (task.links !== null) await untilExpanded(replica, task.id);
  if (result.error !== null)
    throw new QuorateError(result.error.code as ErrorCode, result.error.detail);
  return result;
}

/** Returns a result per task, in order. Rejects only if none was proposed or fits the state. */
export async function submitMany(
  deps: SubmitDeps,
  requests: readonly TaskRequest[],
  caller: Caller | null,
): Promise<SubmitResult[]> {
  const results: SubmitResult[] = new Array(requests.length);
  const batches: { indexes: number[]; commands: Submit[]; outcomes: Promise<Outcome[]> }[] = [];
  let indexes: number[] = [];
  let commands: Submit[] = [];
  let bytes = 0;
  const send = (): void => {
    if (commands.length === 0) return;
    const outcomes = deps.replica.propose(commands, bytes);
    outcomes.catch(() => undefined);
    batches.push({ indexes, commands, outcomes });
    indexes = [];
    commands = [];
    bytes = 0;
  };
  for (let index = 0; index < requests.length; index += 1) {
    const request = requests[index] as TaskRequest;
    const id = resolveId(deps, request);
    const size = validateTask(deps, request, id, caller);
    if (typeof size !== 'number') {
      results[index] = rejected(id, size);
      continue;
    }
    const task = toTaskSpec(deps.replica, request, id, caller);
    const weight = task.links === null ? size : size + getLinksWeight(task);
    if (commands.length >= MAX_BATCH_COMMANDS || (bytes > 0 && bytes + weight > MAX_BATCH_BYTES)) {
      send();
      await deps.replica.work.resume('submit');
    }
    indexes.push(index);
    commands.push(toCommand(task));
    bytes += weight + COMMAND_OVERHEAD;
    // Keeps the id until the outcome is known.
    results[index] = pending(id);
  }
  send();
  let failure: unknown = null;
  let committed = 0;
  for (const batch of batches) {
    try {
      const outcomes = await batch.outcomes;
      batch.indexes.forEach((position, index) => {
        const command = batch.commands[index] as Submit;
        results[position] = toResult(outcomes[index] as Outcome, {
          replica: deps.replica,
          command,
          caller,
        });
      });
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

/** Counts the ids that `apply` must look up as bytes, so that a batch has few large submits. */
const getLinksWeight = (task: TaskSpec): number =>
  10 * countTasks(task) + 100 * (task.links?.dependsOn.length ?? 0);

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
  { caller, signal }: CallContext,
): Promise<void> {
  const unfinished = results
    .filter(({ id, error }) => error === null && replica.state.tasks.has(taskId(id)))
    .map(({ id }) => taskId(id));
  const { finished } = replica.waiters;
  const ms = unfinished.length < results.length ? Math.min(waitMs, LINGER_MS) : waitMs;
  if (unfinished.length > 0 && !finished.full) {
    await finished.waitForAll(unfinished, ms, signal, LINGER_MS);
    // One log entry can end thousands of waits.
    await replica.work.yield('request');
  }
  if (replica.isReplacing || replica.isStopping) return;
  let bytes = 0;
  for (const submitted of results) {
    if (submitted.error !== null || bytes >= MAX_PAGE_BYTES) continue;
    const task = findTask(replica.state, taskId(submitted.id), replica.finished);
    if (task === null || !canSee(caller?.queues, task.spec)) continue;
    submitted.state = task.state;
    if (!FINISHED.has(task.state)) continue;
    submitted.result = (task.result ?? NO_RESULT) as NonNullable<SubmitResult['result']>;
    bytes += measureJson(submitted.result, Number.POSITIVE_INFINITY);
  }
}

/** A request of which nothing fits is rejected as a whole, so that the response has Retry-After. */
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
): TaskSpec => {
  const spec = specFromRequest(request, id, caller?.name, caller?.token, (time) =>
    time === 0 ? 0 : toClusterTime(state.clockSegments, timeMs(time)),
  );
  return hasLinks(request) ? withLinks(spec, request, caller) : spec;
};

const toCommand = (spec: TaskSpec): Submit => ({
  type: 'submit',
  task: withCompressedInput(spec),
});

const resolveId = (deps: SubmitDeps, request: TaskRequest): TaskId =>
  request.id === undefined ? deps.ids.next() : taskId(request.id);

/** Returns the size of the task in bytes, or why it is rejected. */
export function validateTask(
  deps: Pick<SubmitDeps, 'maxTaskBytes' | 'replica'>,
  request: TaskRequest,
  id: TaskId,
  caller: Caller | null,
  maxDependencies?: number,
): number | Rejection {
  const rejection = checkRunPermission(request, caller);
  if (rejection !== null) return { code: 'permissionDenied', detail: `task ${id}: ${rejection}` };
  const { state, members } = deps.replica;
  const early = findGatedOption(request, state.version.number, members.versions.own);
  if (early !== null)
    return {
      code: 'upgradeUnfinished',
      detail: `task ${id}: ${formatTooEarly(early, state.version)}`,
    };
  const size = measureJson(request, MAX_JSON_DEPTH + REQUEST_LEVELS);
  if (size === TOO_DEEP)
    return {
      code: 'invalidRequest',
      detail: `task ${id}: its input nests deeper than ${MAX_JSON_DEPTH} levels: flatten it`,
    };
  if (size === NOT_A_NUMBER)
    return {
      code: 'invalidRequest',
      detail: `task ${id}: it has a number that is too large for JSON (like 1e999): send it as a string`,
    };
  if (largerThan(request, size, deps.maxTaskBytes)) {
    return {
      code: 'bodyTooLarge',
      detail: `task ${id} is larger than ${deps.maxTaskBytes} bytes (--max-task-bytes of the managers): put the data elsewhere, and its address into the task`,
    };
  }
  const validationError =
    validateSemantics(request) ??
    (hasLinks(request) ? validateLinks(request, id, maxDependencies) : null) ??
    validateOrderedSteps(countOrderedSteps(deps.replica, request, size));
  return validationError === null
    ? size
    : { code: 'invalidRequest', detail: `task ${id}: ${validationError}` };
}

/** Checks what the schema cannot. Such a task would fail only on a worker, or wait forever. */
function validateSemantics(request: TaskRequest): string | null {
  const validationError = validateTaskOptions(request);
  if (validationError !== null) return validationError;
  const { run, constraints, secrets } = request;
  if (run.type === 'exec') {
    if (run.argv[0] === '') return 'run.argv[0] is empty: it must be the name of the program';
    for (let index = 0; index < run.argv.length; index += 1)
      if (containsNul(run.argv[index] as string)) return `run.argv[${index}] ${NUL_TEXT}`;
    if (run.cwd !== undefined && containsNul(run.cwd)) return `run.cwd ${NUL_TEXT}`;
    for (const name in run.env)
      if (containsNul(run.env[name] as string)) return `run.env.${name} ${NUL_TEXT}`;
  }
  if (run.type !== 'handler' && run.env !== undefined && secrets !== undefined)
    for (const name of secrets)
      if (Object.hasOwn(run.env, name))
        return `run.env and secrets both name ${name}: a variable can have only one value, so remove one of them`;
  if (run.type === 'container') return validateContainer(run) ?? validateConstraints(constraints);
  return validateConstraints(constraints);
}

function validateContainer(run: Extract<TaskRequest['run'], { type: 'container' }>): string | null {
  const validationError = validateImageName(run.image);
  if (validationError !== null) return `run.image: ${validationError}`;
  const paths = (run.mounts ?? []).flatMap(({ source, target }) => [source, target]);
  if (run.entrypoint?.[0] === '')
    return 'run.entrypoint[0] is empty: name a program, or give [] for no entry point';
  const argv = [...(run.entrypoint ?? []), ...(run.command ?? [])];
  const texts = [...argv, ...Object.values(run.env ?? {}), ...paths, run.cwd ?? ''];
  if (texts.some(containsNul))
    return `run: its entrypoint, command, env, cwd or a path ${NUL_TEXT}`;
  const duplicate = run.mounts?.find(
    ({ target }, index) => run.mounts?.findIndex((other) => other.target === target) !== index,
  );
  return duplicate === undefined ? null : `run.mounts: two have the target ${duplicate.target}`;
}

function validateConstraints(constraints: TaskRequest['constraints']): string | null {
  if (constraints === undefined) return null;
  for (const [index, { operator, values }] of constraints.entries()) {
    if (
      (operator === 'in' || operator === 'notIn') &&
      (values === undefined || values.length === 0)
    )
      return `constraints[${index}].values is missing or empty: ${operator} compares the label with at least one value`;
  }
  return null;
}

const containsNul = (text: string): boolean => text.includes('\0');
const NUL_TEXT = 'contains a NUL character, which cannot be passed to a program';

const pending = (id: TaskId): SubmitResult => ({
  id,
  state: null,
  existing: false,
  revision: 0,
  error: null,
});
const rejected = (id: TaskId, { code, detail }: Rejection): SubmitResult => ({
  ...pending(id),
  error: { code, detail },
});

function toResult(
  outcome: Outcome,
  proposal: Proposal & { readonly command: Submit },
): SubmitResult {
  const { id } = proposal.command.task;
  if (outcome.code !== 'submitted' && outcome.code !== 'existing') {
    // A submit has no other way to succeed.
    const { code, message } = describeRejection(outcome as CommandRejection, proposal);
    return rejected(id, { code, detail: message });
  }
  const { state, revision } = outcome;
  // Another task has the unique key, and the caller asked for that one instead.
  if (outcome.taskId !== id)
    return { id: outcome.taskId, state, existing: true, revision, error: null };
  // Otherwise the caller would wait for a task that never runs.
  if (state === 'failed' || state === 'cancelled')
    return rejected(id, {
      code: 'taskFinished',
      detail: `task ${id} was submitted before and ${state === 'failed' ? 'has failed' : 'was cancelled'}: a submit does not run it again, quorate retry ${id} does`,
    });
  return { id, state, existing: outcome.code === 'existing', revision, error: null };
}
