import type { TaskId } from '../../model/ids.js';
import { CodecError } from '../codec/bytes.js';
import { assignFields, pickFields, nonDefaultFields, sameFields } from '../codec/fields.js';
import { queueOf } from '../../model/queue.js';
import { getExplicitMask } from './queue-defaults.js';
import {
  validateJson,
  NO_STRINGS,
  sameJson,
  sameStrings,
  sortedKeys,
  sortedStrings,
} from '../codec/json.js';
import {
  BLANK_SPEC,
  type Constraint,
  CONTAINER_OPTIONS,
  type ContainerOptions,
  type Json,
  type Mount,
  NO_DEVICES,
  NO_HEADERS,
  NO_SECRETS,
  PROGRAM_OPTIONS,
  type ProgramOptions,
  type Resources,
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

/** The same shape as TaskRequest in src/protocol, which this folder may not import. */
export interface SpecRequest
  extends Partial<
    Omit<TaskSpecOptions, 'backoff' | 'resources' | 'constraints' | 'submittedBy' | 'tokenId'>
  > {
  readonly run:
    | (Partial<ProgramOptions> & {
        readonly type: 'exec';
        readonly argv: readonly string[];
        readonly env?: { readonly [name: string]: string };
        readonly cwd?: string;
      })
    | (Partial<Omit<ContainerOptions, 'mounts'>> & {
        readonly type: 'container';
        readonly image: string;
        readonly mounts?: readonly (Pick<Mount, 'source' | 'target'> & {
          readonly readOnly?: boolean;
          readonly shared?: boolean;
        })[];
      })
    | { readonly type: 'handler'; readonly name: string; readonly input?: unknown };
  readonly backoff?: Partial<TaskSpecOptions['backoff']>;
  readonly resources?: { readonly [Name in keyof Resources]?: number };
  readonly constraints?: readonly {
    readonly label: string;
    readonly operator: Constraint['operator'];
    readonly values?: readonly string[];
  }[];
}

/** Fills in a validated request's defaults. Throws CodecError `unwritable` for non-JSON input. */
export function specFromRequest(
  request: SpecRequest,
  id: TaskId,
  submittedBy = '',
  tokenId = '',
): JobSpec {
  const { backoff, resources, constraints, devices, secrets } = request;
  const blank: Mutable<JobSpec> = { ...BLANK_SPEC, id, run: runFromRequest(request.run) };
  const spec = assignFields<TaskSpecOptions, Mutable<JobSpec>>(
    blank,
    TASK_OPTIONS,
    request as Partial<TaskSpecOptions>,
  );
  if (spec.queue !== '' && spec.queue === queueOf({ run: spec.run })) spec.queue = '';
  spec.submittedBy = submittedBy;
  spec.tokenId = tokenId;
  if (backoff !== undefined) spec.backoff = pickFields(TASK_OPTIONS.backoff, backoff);
  if (resources !== undefined) spec.resources = pickFields(TASK_OPTIONS.resources, resources);
  if (constraints !== undefined)
    spec.constraints = constraints.map(({ label, operator, values }) => ({
      label,
      operator,
      values: values ?? [],
    }));
  if (devices !== undefined)
    spec.devices = Object.keys(devices).length === 0 ? NO_DEVICES : sortedKeys(devices);
  if (secrets !== undefined)
    spec.secrets = secrets.length === 0 ? NO_SECRETS : [...new Set(secrets)].sort();
  if (request.headers !== undefined && Object.keys(request.headers).length === 0)
    spec.headers = NO_HEADERS;
  spec.explicitMask = getExplicitMask(request, spec);
  return spec;
}

type Mutable<T> = { -readonly [Name in keyof T]: T[Name] };

function runFromRequest(run: SpecRequest['run']): JobRun {
  if (run.type === 'handler')
    return { type: 'handler', name: run.name, inputText: serializeInput(run.input) };
  if (run.type === 'container') {
    const { env = CONTAINER_OPTIONS.env, mounts = CONTAINER_OPTIONS.mounts } = run;
    const requested = {
      ...run,
      env: sortedStrings(env),
      mounts: mounts.map(({ source, target, readOnly = false, shared }) => ({
        source,
        target,
        readOnly,
        ...(shared && { shared }),
      })),
    };
    return {
      type: 'container',
      image: run.image,
      ...nonDefaultFields<ContainerOptions>(CONTAINER_OPTIONS, requested),
    };
  }
  return {
    type: 'exec',
    argv: run.argv,
    env: run.env === undefined ? NO_STRINGS : sortedStrings(run.env),
    cwd: run.cwd ?? null,
    ...nonDefaultFields<ProgramOptions>(PROGRAM_OPTIONS, run),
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
