import type { Command, Outcome } from '../../../model/command.js';
import { type TaskId, taskId } from '../../../model/ids.js';
import { findGatedOption } from '../../../cluster/commands/versions.js';
import type { SpecRequest } from '../../../cluster/commands/spec.js';
import { specFromRequest } from '../../../cluster/queries/views.js';
import type { TaskSpec } from '../../../model/model.js';
import { type ErrorCode, QuorateError } from '../../../protocol/errors.js';
import { MAX_JSON_DEPTH, type SubmitResult, type TaskRequest } from '../../../protocol/schemas.js';
import { validateImageName } from '../../../protocol/image-name.js';
import { largerThan, measureJson, NOT_A_NUMBER, TOO_DEEP } from '../../shared/json-size.js';
import { type Caller, refusalOf } from '../access/roles.js';
import type { Replica } from '../../replica/replica.js';
import {
  deadlineExceeded,
  STATE_FULL_RETRY_MS,
  stateFullText,
  tooEarlyText,
  uniqueConflict,
} from './errors.js';
import type { TaskIds } from './task-ids.js';
import { givenOptions, optionsFlaw } from './task-options.js';

/** The levels of the request around the input. */
const REQUEST_LEVELS = 2;
/** An array is split into proposals with these limits. */
const PIECE_COMMANDS_MAX = 2000;
const PIECE_BYTES_MAX = 1 << 20;
const COMMAND_OVERHEAD = 64;

export interface SubmitDeps {
  readonly replica: Replica;
  readonly ids: TaskIds;
  readonly maxTaskBytes: number;
}

interface Refusal {
  readonly code: ErrorCode;
  readonly detail: string;
}

/** Submits one task. Throws a QuorateError if it is refused. */
export async function submitOne(
  deps: SubmitDeps,
  request: TaskRequest,
  caller: Caller | null,
): Promise<SubmitResult> {
  const id = idOf(deps, request);
  const bytes = checked(deps, request, id, caller);
  if (typeof bytes !== 'number') throw new QuorateError(bytes.code, bytes.detail);
  const outcomes = await deps.replica.propose(
    [{ type: 'submit', task: specOf(deps.replica, request, id, caller) }],
    bytes + COMMAND_OVERHEAD,
  );
  const result = resultOf(id, outcomes[0]);
  throwIfAllFull([result]);
  if (result.error !== null)
    throw new QuorateError(result.error.code as ErrorCode, result.error.detail);
  return result;
}

/**
 * Submits tasks, and returns a result for each in order. Rejects only if none of them could be
 * proposed, or none fits into the state.
 */
export async function submitMany(
  deps: SubmitDeps,
  requests: readonly TaskRequest[],
  caller: Caller | null,
): Promise<SubmitResult[]> {
  const results: SubmitResult[] = new Array(requests.length);
  const pieces: { readonly places: number[]; readonly answer: Promise<Outcome[]> }[] = [];
  let places: number[] = [];
  let commands: Command[] = [];
  let bytes = 0;
  const send = (): void => {
    if (commands.length === 0) return;
    const answer = deps.replica.propose(commands, bytes);
    answer.catch(() => undefined);
    pieces.push({ places, answer });
    places = [];
    commands = [];
    bytes = 0;
  };
  for (let at = 0; at < requests.length; at += 1) {
    const request = requests[at] as TaskRequest;
    const id = idOf(deps, request);
    const size = checked(deps, request, id, caller);
    if (typeof size !== 'number') {
      results[at] = refused(id, size);
      continue;
    }
    if (commands.length >= PIECE_COMMANDS_MAX || bytes + size > PIECE_BYTES_MAX) send();
    places.push(at);
    commands.push({ type: 'submit', task: specOf(deps.replica, request, id, caller) });
    bytes += size + COMMAND_OVERHEAD;
    // Keeps the id until the outcome is known.
    results[at] = pending(id);
  }
  send();
  let failure: unknown = null;
  let answered = 0;
  for (const piece of pieces) {
    try {
      const outcomes = await piece.answer;
      piece.places.forEach((place, at) => {
        results[place] = resultOf(taskId((results[place] as SubmitResult).id), outcomes[at]);
      });
      answered += 1;
    } catch (error) {
      failure = error;
      const { code, message } =
        error instanceof QuorateError ? error : new QuorateError('internal', String(error));
      for (const place of piece.places)
        results[place] = refused(taskId((results[place] as SubmitResult).id), {
          code,
          detail: message,
        });
    }
  }
  if (
    failure !== null &&
    answered === 0 &&
    pieces.reduce((sum, piece) => sum + piece.places.length, 0) === requests.length
  )
    throw failure;
  throwIfAllFull(results);
  return results;
}

/** A request of which nothing fits is rejected as a whole, so that the response has Retry-After. */
function throwIfAllFull(results: readonly SubmitResult[]): void {
  const detail = results[0]?.error?.detail;
  if (detail !== undefined && results.every(({ error }) => error?.code === 'stateFull'))
    throw new QuorateError('stateFull', detail, STATE_FULL_RETRY_MS);
}

/** The request must have passed checked(). */
export const specOf = (
  { state }: Replica,
  request: TaskRequest,
  id: TaskId,
  caller: Caller | null,
): TaskSpec => {
  const given = givenOptions(request, state.clockSegments);
  return specFromRequest(
    (given === null ? request : { ...request, ...given }) as SpecRequest,
    id,
    caller?.name,
  );
};

const idOf = (deps: SubmitDeps, request: TaskRequest): TaskId =>
  request.id === undefined ? deps.ids.next() : taskId(request.id);

/** Returns the size of the task in bytes, or why it is refused. */
export function checked(
  deps: Pick<SubmitDeps, 'maxTaskBytes' | 'replica'>,
  request: TaskRequest,
  id: TaskId,
  caller: Caller | null,
): number | Refusal {
  const refusal = refusalOf(request.run, caller);
  if (refusal !== null) return { code: 'permissionDenied', detail: `task ${id}: ${refusal}` };
  const { state, members } = deps.replica;
  const early = findGatedOption(request, state.version.number, members.versions.own);
  if (early !== null)
    return {
      code: 'upgradeUnfinished',
      detail: `task ${id}: ${tooEarlyText(early, state.version)}`,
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
      detail: `task ${id} is larger than ${deps.maxTaskBytes} bytes: put the data elsewhere, and its address into the task`,
    };
  }
  const wrong = unfit(request);
  return wrong === null ? size : { code: 'invalidRequest', detail: `task ${id}: ${wrong}` };
}

/**
 * Checks what the schema cannot. Otherwise such a task would fail only on a worker, or wait for
 * ever. PERF: a few short loops.
 */
function unfit(request: TaskRequest): string | null {
  const flaw = optionsFlaw(request);
  if (flaw !== null) return flaw;
  const { run, constraints, secrets } = request;
  if (run.type === 'exec') {
    if (run.argv[0] === '') return 'run.argv[0] is empty: it must be the name of the program';
    for (let at = 0; at < run.argv.length; at += 1)
      if (holdsNul(run.argv[at] as string)) return `run.argv[${at}] ${NUL_TEXT}`;
    if (run.cwd !== undefined && holdsNul(run.cwd)) return `run.cwd ${NUL_TEXT}`;
    for (const name in run.env)
      if (holdsNul(run.env[name] as string)) return `run.env.${name} ${NUL_TEXT}`;
  }
  if (run.type !== 'handler' && run.env !== undefined && secrets !== undefined)
    for (const name of secrets)
      if (Object.hasOwn(run.env, name))
        return `run.env and secrets both name ${name}: a variable can have only one value, so remove one of them`;
  if (run.type === 'container') return containerFlaw(run) ?? constraintsFlaw(constraints);
  return constraintsFlaw(constraints);
}

function containerFlaw(run: Extract<TaskRequest['run'], { type: 'container' }>): string | null {
  const flaw = validateImageName(run.image);
  if (flaw !== null) return `run.image: ${flaw}`;
  const paths = (run.mounts ?? []).flatMap(({ source, target }) => [source, target]);
  const texts = [...(run.command ?? []), ...Object.values(run.env ?? {}), ...paths, run.cwd ?? ''];
  if (texts.some(holdsNul)) return `run: its command, env, cwd or a path ${NUL_TEXT}`;
  const twice = run.mounts?.find(
    ({ target }, at) => run.mounts?.findIndex((other) => other.target === target) !== at,
  );
  return twice === undefined ? null : `run.mounts: two have the target ${twice.target}`;
}

function constraintsFlaw(constraints: TaskRequest['constraints']): string | null {
  if (constraints === undefined) return null;
  for (const [at, { operator, values }] of constraints.entries()) {
    if (
      (operator === 'in' || operator === 'notIn') &&
      (values === undefined || values.length === 0)
    )
      return `constraints[${at}].values is missing or empty: ${operator} compares the label with at least one value`;
  }
  return null;
}

const holdsNul = (text: string): boolean => text.includes('\0');
const NUL_TEXT = 'contains a NUL character, which cannot be passed to a program';

const pending = (id: TaskId): SubmitResult => ({
  id,
  state: null,
  existing: false,
  revision: 0,
  error: null,
});
const refused = (id: TaskId, { code, detail }: Refusal): SubmitResult => ({
  id,
  state: null,
  existing: false,
  revision: 0,
  error: { code, detail },
});

function resultOf(id: TaskId, outcome: Outcome | undefined): SubmitResult {
  switch (outcome?.code) {
    case 'submitted':
    case 'existing':
      // Another task has the unique key, and the caller asked for that one instead.
      if (outcome.taskId !== id)
        return {
          id: outcome.taskId,
          state: outcome.state,
          existing: true,
          revision: outcome.revision,
          error: null,
        };
      // Otherwise the caller would wait for a task that never runs.
      if (outcome.state === 'failed' || outcome.state === 'cancelled')
        return refused(id, {
          code: 'taskFinished',
          detail: `task ${id} was submitted before and ${outcome.state === 'failed' ? 'has failed' : 'was cancelled'}: a submit does not run it again, quorate retry ${id} does`,
        });
      return {
        id,
        state: outcome.state,
        existing: outcome.code === 'existing',
        revision: outcome.revision,
        error: null,
      };
    case 'taskConflict':
      return refused(id, {
        code: 'taskConflict',
        detail: `task ${id} exists already with a different specification: submit this one under another id`,
      });
    case 'uniqueConflict':
      return refused(id, { code: outcome.code, detail: uniqueConflict(outcome).message });
    case 'stateFull':
      return refused(id, { code: outcome.code, detail: stateFullText(`task ${id}`, outcome) });
    case 'deadlineExceeded':
      return refused(id, { code: outcome.code, detail: deadlineExceeded(outcome).message });
    default:
      return refused(id, {
        code: 'internal',
        detail: `task ${id}: unexpected outcome ${outcome?.code ?? 'none'}`,
      });
  }
}
