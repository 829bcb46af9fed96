/*
 * The encoding of specs and results, which log entries and stored records share. To *pack* a value
 * is to turn it into short JSON: an array in a fixed order, or an object without its default fields
 * (fields.ts). The input of a handler follows the JSON as plain text. For example, this is the task
 * `t1` for the handler `resize`:
 *
 *   ["t1",["resize"],{"priority":5}] TAB {"width":80} TAB
 */

import type { TaskId } from '../../model/ids.ts';
import { EMPTY_MAP } from '../../model/options/types.ts';
import {
  type AttemptOutcome,
  type AttemptResult,
  CONTAINER_OPTIONS,
  type ContainerOptions,
  type FullSpec,
  NO_INPUT,
  NO_RESULT,
  OWN_OPTIONS,
  PROGRAM_OPTIONS,
  type ProgramOptions,
  SHARED_OPTIONS,
  type StoredRun,
  type TaskState,
  WORKFLOW_RUN,
} from '../../model/task.ts';
import { createSpec, withOptions } from '../../model/tasks/spec.ts';
import { asBuffer, CodecError } from './bytes.ts';
import { type PackedFields, packFields, pickFields, sameFields } from './fields.ts';
import { formatValue, parseValue } from './payload.ts';

/** How many values a spec takes: id, run, options. */
export const SPEC_WIDTH = 3;

/**
 * Delimits the inputs of handlers, which follow the JSON as plain text. Neither the JSON nor an
 * input contains a tab (`encodeText` in src/shared/payload.ts).
 * PERF: as a JSON string within the JSON, an input of a hundred characters takes five times as long
 * to write and twice as long to read.
 */
export const TAB = 9;

/** Reads the texts after the JSON of a batch or record, each between two tabs. */
export class TabbedTexts {
  /** The offset at which the JSON ends and the texts begin. */
  readonly jsonEnd: number;
  readonly #bytes: Buffer;
  /** The offset of the tab before the next text. */
  #offset: number;

  constructor(bytes: Uint8Array) {
    this.#bytes = asBuffer(bytes);
    const tab = this.#bytes.indexOf(TAB, 1);
    this.jsonEnd = tab < 0 ? bytes.length : tab;
    this.#offset = this.jsonEnd;
  }

  get hasMore(): boolean {
    return this.#offset < this.#bytes.length - 1;
  }

  /** Reads the next text. Throws CodecError. */
  readonly next = (): string => {
    const from = this.#offset + 1;
    return this.#bytes.toString('utf8', from, this.#advanceToTab(from));
  };

  /** Reads an id, which is ASCII. Throws CodecError. */
  nextId(): TaskId {
    const from = this.#offset + 1;
    return this.#bytes.toString('latin1', from, this.#advanceToTab(from)) as TaskId;
  }

  skip(): void {
    this.#advanceToTab(this.#offset + 1);
  }

  #advanceToTab(from: number): number {
    const tab = this.hasMore ? this.#bytes.indexOf(TAB, from) : -1;
    if (tab < 0)
      throw new CodecError(
        'damaged',
        `An input is cut off in a value of ${this.#bytes.length} bytes: the data is damaged`,
      );
    this.#offset = tab;
    return tab;
  }
}

/** A tab and the input, or nothing if the task has no handler. */
export const tabbedInput = ({ run, input }: FullSpec): string =>
  run.type === 'handler' ? `\t${formatValue(input)}` : '';

/** JSON, followed by texts that each begin with a tab. */
export const jsonWithTexts = (value: unknown, texts: string): string =>
  texts === '' ? JSON.stringify(value) : `${JSON.stringify(value)}${texts}\t`;

/** Whether two tasks for handlers share their options, and differ only in their ids and inputs. */
export const sameHandlerAndOptions = (a: FullSpec, b: FullSpec): boolean =>
  a.run.type === 'handler' &&
  b.run.type === 'handler' &&
  a.run.name === b.run.name &&
  a.options === b.options &&
  sameFields(OWN_OPTIONS, a.own, b.own);

/** Whether an id can be written between tabs without escapes. Every id that the API accepts can. */
export function isPrintableAscii(id: string): boolean {
  for (let offset = 0; offset < id.length; offset++) {
    const unit = id.charCodeAt(offset);
    if (unit <= 32 || unit >= 127) return false;
  }
  return true;
}

/** Yields `count` specs with the same run and options. `texts` has their ids and inputs. */
export function* readSimilarSpecs(
  packedRun: unknown,
  packedOptions: unknown,
  count: number,
  texts: TabbedTexts,
): Generator<FullSpec, void, undefined> {
  const { run, options, own } = unpackOptions(
    createSpec('' as TaskId, unpackRun(packedRun as PackedRun)),
    packedOptions as PackedFields,
  );
  for (let remaining = count; remaining > 0; remaining--)
    yield { id: texts.nextId(), run, input: parseValue(texts.next()), options, own };
}

/**
 * A spec keeps the options that many tasks share in `options`, and those that tend to differ from
 * task to task in `own`. Both are packed into one object, or into 0 if all have their defaults.
 */
export const packOptions = ({ options, own }: FullSpec): PackedFields =>
  packFields(OWN_OPTIONS, own, packFields(SHARED_OPTIONS, options));

const unpackOptions = (spec: FullSpec, packed: PackedFields): FullSpec =>
  packed === 0 ? spec : withOptions(spec, packed);

/** Packs a run. A handler's input is not included, because it follows the JSON. */
export function packRun(run: StoredRun): PackedRun {
  if (run.type === 'handler') return [run.name];
  if (run.type === 'workflow') return [];
  if (run.type === 'container')
    return [
      CONTAINER_TAG,
      run.image,
      packFields<Partial<ContainerOptions>>(CONTAINER_OPTIONS, run),
    ];
  return [
    run.argv,
    Object.keys(run.env).length === 0 ? NO_ENV : run.env,
    run.cwd,
    packFields<Partial<ProgramOptions>>(PROGRAM_OPTIONS, run),
  ];
}

/** Reads a spec from SPEC_WIDTH values. `readInput` is called for handlers only. */
export function unpackSpec(
  values: readonly unknown[],
  offset: number,
  readInput: () => string,
): FullSpec {
  const run = unpackRun(values[offset + 1] as PackedRun);
  const input = run.type === 'handler' ? parseValue(readInput()) : NO_INPUT;
  return unpackOptions(
    createSpec(values[offset] as TaskId, run, input),
    values[offset + 2] as PackedFields,
  );
}

/** The first element shows the type of the run. A workflow has no elements. */
type PackedRun = readonly [] | PackedHandler | PackedContainer | PackedProgram;
type PackedHandler = readonly [name: string];
type PackedContainer = readonly [tag: typeof CONTAINER_TAG, image: string, options: PackedFields];
type PackedProgram = readonly [
  argv: readonly string[],
  env: { readonly [name: string]: string } | typeof NO_ENV,
  cwd: string | null,
  options: PackedFields,
];
const CONTAINER_TAG = 0;
const NO_ENV = 0;

function unpackRun(packed: PackedRun): StoredRun {
  if (packed.length === 0) return WORKFLOW_RUN;
  if (typeof packed[0] === 'string') return { type: 'handler', name: packed[0] };
  if (packed[0] === CONTAINER_TAG) {
    const [, image, options] = packed as PackedContainer;
    return { type: 'container', image, ...(options === 0 ? null : (options as object)) };
  }

  const [argv, env, cwd, options] = packed as PackedProgram;
  return {
    type: 'exec',
    argv,
    env: env === NO_ENV ? EMPTY_MAP : env,
    cwd,
    ...(options === 0 ? null : options),
  };
}

/** One letter for each task state and attempt outcome. */
type State = TaskState | AttemptOutcome;
const LETTERS: { readonly [state in State]: string } = {
  pending: 'p',
  assigned: 'a',
  running: 'r',
  succeeded: 's',
  failed: 'f',
  cancelled: 'c',
  timedOut: 't',
  released: 'b',
  lost: 'l',
  postponed: 'w',
  suspended: 'z',
  rejected: 'j',
  skipped: 'k',
};
const STATES: ReadonlyMap<string, State> = new Map(
  Object.entries(LETTERS).map(([state, letter]) => [letter, state as State]),
);

export const stateLetter = (state: State): string => LETTERS[state] ?? state;
export const stateFromLetter = (letter: unknown): State =>
  STATES.get(letter as string) ?? (letter as State);

/** The table NO_RESULT does not cover the optional fields, such as `payload`. */
export function packResult(result: AttemptResult | null): PackedFields | null {
  if (result === null) return null;
  const { payload, dateRuns, outputTimes, files } = result;
  let packed = packFields(NO_RESULT, result, payload ? { payload: formatValue(payload) } : 0);
  if (payload && dateRuns !== undefined) Object.assign(packed, { dateRuns });
  if (outputTimes !== undefined) packed = Object.assign(packed || {}, { outputTimes });
  return files === undefined ? packed : Object.assign(packed || {}, { files });
}

export function unpackResult(packed: unknown): AttemptResult {
  if (packed === 0) return NO_RESULT;
  const { payload, dateRuns, outputTimes, files } = packed as Partial<AttemptResult<string>>;
  const result: AttemptResult = pickFields(NO_RESULT, packed as Partial<AttemptResult>);
  if (dateRuns !== undefined) Object.assign(result, { dateRuns });
  if (outputTimes !== undefined) Object.assign(result, { outputTimes });
  if (files !== undefined) Object.assign(result, { files });
  return payload === undefined ? result : { ...result, payload: parseValue(payload) };
}
