/*
 * A *spec* is what a caller has asked for: a task's id, what it runs, its input and its options.
 * This file builds a spec from a request, and decides whether two submits are the same task.
 */

import type { TaskId } from '../../../model/ids.ts';
import { type Inputs, storeOptions, type TimeParser } from '../../../model/options/option.ts';
import { CONTAINER_ROWS, PROGRAM_ROWS } from '../../../model/options/run.ts';
import { REQUEST_ROWS } from '../../../model/options/task.ts';
import { defaultQueue } from '../../../model/queue.ts';
import {
  CONTAINER_OPTIONS,
  type FullSpec,
  type Json,
  NO_INPUT,
  PROGRAM_OPTIONS,
  type ProgramOptions,
  type StoredOptions,
  type StoredRun,
  type TaskLinks,
} from '../../../model/task.ts';
import { withoutUnreadableStdin } from '../../../model/tasks/archive.ts';
import type { SerializedValue, StoredValue } from '../../../model/tasks/payload.ts';
import {
  createSpec,
  OWN_TASK_OPTIONS,
  SHARED_TASK_OPTIONS,
  withOptions,
} from '../../../model/tasks/spec.ts';
import { stringifyJson } from '../../../model/util/json-numbers.ts';
import { nonDefaultFields, sameFields } from '../../codec/fields.ts';
import { sameJson } from '../../codec/json.ts';
import { toStoredValue } from '../../codec/payload.ts';
import type { ApplyContext } from '../../state/state.ts';
import { readPayload } from '../../state/tasks/payloads.ts';
import { getExplicitMask } from '../queues/defaults.ts';

/** The same shape as TaskRequest in src/protocol, which this folder may not import. */
export interface SpecRequest extends Inputs<typeof REQUEST_ROWS> {
  readonly run:
    | (Inputs<typeof PROGRAM_ROWS> & { readonly type: 'exec'; readonly argv: readonly string[] })
    | (Inputs<typeof CONTAINER_ROWS> & { readonly type: 'container'; readonly image: string })
    | {
        readonly type: 'handler';
        readonly name: string;
        readonly input?: unknown;
        readonly payload?: SerializedValue;
      };
}

/**
 * Converts a validated request, and fills in its defaults. Without `parseTime`, its points in time
 * are cluster times already.
 */
export function specFromRequest(
  request: SpecRequest,
  id: TaskId,
  submittedBy = '',
  tokenId = '',
  parseTime: TimeParser = Number,
): FullSpec {
  const run = runFromRequest(request.run, parseTime);
  const input = request.run.type === 'handler' ? toStoredInput(request.run) : NO_INPUT;

  const given: Partial<Mutable<StoredOptions>> = { submittedBy, tokenId, explicitMask: 0 };
  storeOptions(given, REQUEST_ROWS, request, parseTime);
  // The default queue is stored as an empty name, whether or not the caller has named it.
  if (given.queue === defaultQueue(run)) given.queue = '';
  // Note the options that were set to their built-in defaults, so that no queue overrides them.
  given.explicitMask = getExplicitMask(given);
  return withOptions(createSpec(id, run, input), given);
}

type Mutable<T> = { -readonly [Name in keyof T]: T[Name] };

function runFromRequest(run: SpecRequest['run'], parseTime: TimeParser): StoredRun {
  if (run.type === 'handler') return { type: 'handler', name: run.name };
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

const toStoredInput = ({ input = null, payload }: { input?: unknown; payload?: SerializedValue }) =>
  toStoredValue(payload ?? stringifyJson(input));

/** Compares the stored bytes. Only the API can tell whether other bytes hold the same value. */
export function sameInput(
  { state, lookup }: Pick<ApplyContext, 'state' | 'lookup'>,
  a: StoredValue,
  b: StoredValue,
): boolean {
  if (typeof a === 'string' || typeof b === 'string') return a === b;
  const read = (payload: typeof a) => ({ ...readPayload(state, payload, lookup) });
  // The sizes come first, so that a small payload cannot make every replica read a large one.
  return a.storedBytes === b.storedBytes && a.checksum === b.checksum && sameJson(read(a), read(b));
}

/**
 * Whether two submits are the same task, apart from their inputs. The sender and its context do not
 * matter.
 */
export function sameSpec(a: FullSpec, requested: FullSpec): boolean {
  const { submittedBy, tokenId } = a.options;
  const b = withOptions(requested, { submittedBy, tokenId, headers: a.own.headers });
  return (
    a.id === b.id &&
    sameLinks(a.own.links, b.own.links) &&
    sameFields<Partial<StoredOptions>>(SHARED_TASK_OPTIONS, a.options, b.options) &&
    sameFields<Partial<StoredOptions>>(OWN_TASK_OPTIONS, a.own, b.own) &&
    sameJson(withoutUnreadableStdin(a.run) as Json, withoutUnreadableStdin(b.run) as Json)
  );
}

const sameLinks = (a: TaskLinks | null, b: TaskLinks | null): boolean =>
  a === null || b === null
    ? a === b
    : a.parent === b.parent &&
      a.workflow?.digest === b.workflow?.digest &&
      a.workflow?.failFast === b.workflow?.failFast &&
      sameJson(a.dependsOn, b.dependsOn);
