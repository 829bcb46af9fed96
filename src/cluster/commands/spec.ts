import type { TaskId } from '../../model/ids.js';
import { CodecError } from '../codec/bytes.js';
import { nonDefaultFields, sameFields } from '../codec/fields.js';
import { queueOf } from '../../model/queue.js';
import { getExplicitMask } from './queue-defaults.js';
import { validateJson, sameJson, sameStrings } from '../codec/json.js';
import {
  BLANK_SPEC,
  CONTAINER_OPTIONS,
  type ContainerOptions,
  type Json,
  PROGRAM_OPTIONS,
  type ProgramOptions,
  type StoredInput,
  type StoredRun,
  TASK_OPTIONS,
  type TaskLinks,
  type TaskSpecOptions,
  type TaskSpec,
  type JobRun,
  type JobSpec,
} from '../../model/model.js';
import { parsePayload, stringifyJson } from '../../model/json-numbers.js';
import { readInput } from '../state/payloads.js';
import type { ApplyContext } from '../state/state.js';
import { type Inputs, storeOptions, type TimeParser } from '../../model/options/option.js';
import { CONTAINER_ROWS, PROGRAM_ROWS } from '../../model/options/run.js';
import { REQUEST_ROWS } from '../../model/options/task.js';

/** The same shape as TaskRequest in src/protocol, which this folder may not import. */
export interface SpecRequest extends Inputs<typeof REQUEST_ROWS> {
  readonly run:
    | (Inputs<typeof PROGRAM_ROWS> & { readonly type: 'exec'; readonly argv: readonly string[] })
    | (Inputs<typeof CONTAINER_ROWS> & { readonly type: 'container'; readonly image: string })
    | { readonly type: 'handler'; readonly name: string; readonly input?: unknown };
}

/**
 * Converts a validated request, and fills in its defaults. Without `parseTime`, its points in time
 * are cluster times already. Throws CodecError `unwritable` for non-JSON input.
 */
export function specFromRequest(
  request: SpecRequest,
  id: TaskId,
  submittedBy = '',
  tokenId = '',
  parseTime: TimeParser = Number,
): JobSpec {
  const blank: Mutable<JobSpec> = {
    ...BLANK_SPEC,
    id,
    run: runFromRequest(request.run, parseTime),
  };
  const spec = storeOptions(blank, REQUEST_ROWS, request, parseTime);
  if (spec.queue !== '' && spec.queue === queueOf({ run: spec.run })) spec.queue = '';
  spec.submittedBy = submittedBy;
  spec.tokenId = tokenId;
  spec.explicitMask = getExplicitMask(request, spec);
  return spec;
}

type Mutable<T> = { -readonly [Name in keyof T]: T[Name] };

function runFromRequest(run: SpecRequest['run'], parseTime: TimeParser): JobRun {
  if (run.type === 'handler')
    return { type: 'handler', name: run.name, inputText: serializeInput(run.input) };
  if (run.type === 'container') {
    const options = storeOptions({}, CONTAINER_ROWS, run, parseTime);
    return { type: 'container', image: run.image, ...nonDefaultFields(CONTAINER_OPTIONS, options) };
  }
  const options = storeOptions(
    { env: PROGRAM_ROWS.env.default, cwd: null },
    PROGRAM_ROWS,
    run,
    parseTime,
  );
  return {
    type: 'exec',
    argv: run.argv,
    env: options.env,
    cwd: options.cwd,
    ...nonDefaultFields<ProgramOptions>(PROGRAM_OPTIONS, options as object),
  };
}

function serializeInput(input: unknown): string {
  if (input === undefined) return 'null';
  const problem = validateJson(input);
  if (problem !== null)
    throw new CodecError('unwritable', `An input cannot be written to the log: ${problem}`);
  return stringifyJson(input);
}

/** Compares JSON by value: the order of keys does not matter. */
function sameInput({ state, lookup }: ApplyContext, a: StoredInput, b: StoredInput): boolean {
  const first = readInput(state, a, lookup);
  const second = readInput(state, b, lookup);
  return first === second || sameJson(parsePayload(first) as Json, parsePayload(second) as Json);
}

/** Whether two submits are the same task. The sender and its context do not matter. */
export function sameSpec(context: ApplyContext, a: TaskSpec, requested: TaskSpec): boolean {
  const b = { ...requested, submittedBy: a.submittedBy, tokenId: a.tokenId, headers: a.headers };
  return (
    a.id === b.id &&
    sameLinks(a.links, b.links) &&
    sameFields<TaskSpecOptions>(TASK_OPTIONS, a, b) &&
    sameRun(context, a.run, b.run)
  );
}

const sameLinks = (a: TaskLinks | null, b: TaskLinks | null): boolean =>
  a === null || b === null
    ? a === b
    : a.parent === b.parent &&
      a.workflow?.digest === b.workflow?.digest &&
      sameJson(a.dependsOn, b.dependsOn);

function sameRun(context: ApplyContext, a: StoredRun, b: StoredRun): boolean {
  if (a.type === 'workflow') return b.type === 'workflow';
  if (a.type === 'handler')
    return (
      b.type === 'handler' && a.name === b.name && sameInput(context, a.inputText, b.inputText)
    );
  if (a.type === 'container')
    return (
      b.type === 'container' &&
      a.image === b.image &&
      sameFields<Partial<ContainerOptions>>(CONTAINER_OPTIONS, a, b)
    );
  if (
    b.type !== 'exec' ||
    a.cwd !== b.cwd ||
    !sameStrings(a.argv, b.argv) ||
    !sameJson(a.env, b.env)
  )
    return false;
  return sameFields<Partial<ProgramOptions>>(PROGRAM_OPTIONS, a, b);
}
