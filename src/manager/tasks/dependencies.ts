/**
 * Validates and converts the options that link a task to other tasks: `dependsOn`, `array` and
 * `failFast`. An array runs one task many times. It is stored as a workflow with a template, from
 * which the leader then creates (expands) the elements.
 */

import { createHash } from 'node:crypto';
import { toStoredValue, toTemplateInput } from '../../cluster/codec/payload.ts';
import { toTemplate } from '../../cluster/commands/workflows/check-submit.ts';
import {
  BYTES_PER_WORK_UNIT,
  MAX_WORK_PER_BATCH,
} from '../../cluster/commands/workflows/end-tasks.ts';
import { toCanonicalJson } from '../../cluster/state/comparable-records.ts';
import { isInOrderedGroup } from '../../cluster/state/queues/table.ts';
import { partsOf } from '../../model/access/scope.ts';
import { type TaskId, taskId } from '../../model/ids.ts';
import { queueOf } from '../../model/queue.ts';
import {
  type Dependency,
  type FullSpec,
  handlerOf,
  type TaskLinks,
  type TaskSpecOptions,
  WORKFLOW_RUN,
  type WorkflowSpec,
} from '../../model/task.ts';
import { getArchiveSha256, withoutUnreadableStdin } from '../../model/tasks/archive.ts';
import type { SerializedValue } from '../../model/tasks/payload.ts';
import { createSpec, optionsOf, withOptions } from '../../model/tasks/spec.ts';
import {
  arraySize,
  dependencyId,
  MAX_ARRAY_SIZE,
  MAX_EARLIER_DEPENDENCIES,
} from '../../model/workflow.ts';
import { countCombinations, toVariableText } from '../../model/workflow-parameters.ts';
import type { FieldPath, FieldProblem } from '../../protocol/errors.ts';
import type { TaskRequest } from '../../protocol/schemas/task-requests.ts';
import { acceptValue } from '../../shared/payload.ts';
import { identify } from '../../shared/payload-queries.ts';
import type { Replica } from '../replica/replica.ts';
import type { Caller } from '../shared/roles.ts';

export const MAX_ID_LENGTH = 128;

export const hasLinks = ({ dependsOn, array, failFast }: TaskRequest): boolean =>
  array !== undefined || failFast === true || (dependsOn !== undefined && dependsOn.length > 0);

/** Gives each dependency its shortest form, which is a plain id if it has only defaults. */
export const parseDependencies = (dependsOn: TaskRequest['dependsOn'] = []): Dependency[] =>
  dependsOn.map((dependency) => {
    if (typeof dependency === 'string') return dependency;
    const { id, on = 'succeeded', results = true } = dependency;
    if (!results) return { id, on, results };
    return on === 'succeeded' ? id : { id, on };
  });

const invalid = (path: FieldPath, reason: string): FieldProblem => ({ path, reason });

/** Returns what is wrong, or null. `maxDependencies` is higher within a workflow. */
export function validateLinks(
  { dependsOn, array, failFast, run }: Partial<TaskRequest>,
  id: string,
  maxDependencies = MAX_EARLIER_DEPENDENCIES,
): FieldProblem | null {
  const seen = new Set<string>();
  for (const [index, dependency] of parseDependencies(dependsOn).map(dependencyId).entries()) {
    if (dependency === id) return invalid(['dependsOn', index], `it forms a cycle: ${id} -> ${id}`);
    if (seen.has(dependency))
      return invalid(['dependsOn', index], `it names ${dependency} twice: give one condition`);
    seen.add(dependency);
  }
  if (seen.size > maxDependencies)
    return invalid(
      ['dependsOn'],
      `it has ${seen.size} tasks, and at most ${maxDependencies} are allowed: depend on their workflow or array instead`,
    );

  if (array !== undefined) return validateArray(array, run, id);
  return failFast ? invalid(['failFast'], 'it is for an array or a whole workflow: move it') : null;
}

function validateArray(
  array: ArrayRequest,
  run: TaskRequest['run'] | undefined,
  id: string,
): FieldProblem | null {
  const { from, to, inputs, payloads, matrix } = array;
  const forms = [from ?? to, inputs, payloads, matrix].filter((form) => form !== undefined);
  const hasHalfRange = (from === undefined) !== (to === undefined);
  if (forms.length !== 1 || hasHalfRange)
    return invalid(['array'], 'give either from and to, or inputs, or matrix');
  const size = countElements(array);
  if (size < 1 && from !== undefined)
    return invalid(['array', 'to'], `${to} is less than array.from (${from})`);

  if (run?.type === 'handler') {
    const hasElementInputs = inputs !== undefined || payloads !== undefined;
    const hasOwnInput = run.input !== undefined || run.payload !== undefined;
    if (hasElementInputs && hasOwnInput)
      return invalid(
        ['run', 'input'],
        'array.inputs gives each element its input: remove this one',
      );
  } else {
    if (payloads !== undefined)
      return invalid(['array', 'payloads'], 'it is for handlers: give inputs');
    const invalidIndex = (inputs ?? []).findIndex(isInvalidVariable);
    if (invalidIndex >= 0)
      return invalid(
        ['array', 'inputs', invalidIndex],
        `a program gets it as a variable, which has at most ${MAX_VARIABLE_BYTES} bytes and no NUL`,
      );
  }

  if (size > MAX_ARRAY_SIZE)
    return invalid(
      ['array'],
      `it has ${size} elements, and at most ${MAX_ARRAY_SIZE} are allowed: split it, or let each element do more`,
    );
  return validateIdLength(`${id}:${toRange(array).to}`);
}

type ArrayRequest = NonNullable<TaskRequest['array']>;

/** The indexes of a list or matrix count from 0, so an empty list or matrix ends at -1. */
function toRange({ from = 0, to, inputs, payloads, matrix = {} }: ArrayRequest) {
  if (to !== undefined) return { from, to };
  const list = inputs ?? payloads;
  const size = list === undefined ? countCombinations(matrix) : list.length;
  return { from, to: size - 1 };
}

export const countElements = (array: ArrayRequest): number => arraySize(toRange(array));

/** Linux allows 128 KiB for one variable. */
const MAX_VARIABLE_BYTES = 65_536;

function isInvalidVariable(input: unknown): boolean {
  const text = toVariableText(input);
  return text.includes('\0') || Buffer.byteLength(text) > MAX_VARIABLE_BYTES;
}

/**
 * In a group that runs its tasks in order, one log entry must create all elements of an array.
 * Returns the cost of that in work units, or 0 for any other task. `bytes` is the size of the
 * request.
 */
export function countOrderedWork(replica: Replica, request: TaskRequest, bytes: number): number {
  const { array, run, queue = '' } = request;
  if (array === undefined) return 0;
  if (!isInOrderedGroup(replica.state.queues, { run, options: { queue, kind: 'job' } })) return 0;

  // With a list of inputs, each element gets only its share of the request.
  const inputs = array.inputs ?? array.payloads ?? [];
  const bytesPerElement = bytes / Math.max(1, inputs.length);
  return countElements(array) * Math.ceil(bytesPerElement / BYTES_PER_WORK_UNIT);
}

/** Rejects arrays in ordered groups that are too large for one log entry to create all elements. */
export function validateOrderedWork(units: number, field: 'array' | 'tasks'): FieldProblem | null {
  if (units <= MAX_WORK_PER_BATCH) return null;
  const reason = `arrays in ordered groups can have ${MAX_WORK_PER_BATCH} elements, each counted once for every ${BYTES_PER_WORK_UNIT} bytes, and this has ${units}: split it, or use maxParallel 1 in place of the group`;
  return invalid([field], reason);
}

export function validateIdLength(id: string): FieldProblem | null {
  if (id.length <= MAX_ID_LENGTH) return null;
  const reason = `the task id ${id} would be longer than ${MAX_ID_LENGTH} characters: use a shorter id`;
  return invalid(['id'], reason);
}

/** The inputs of an array's elements: payloads for a handler, or else the texts of variables. */
function acceptInputs({ run, array }: TaskRequest): SerializedValue[] | undefined {
  if (run.type !== 'handler') return array?.inputs?.map((input) => toVariableText(input));
  return (
    array?.payloads?.map((payload) => acceptValue(payload)) ??
    array?.inputs?.map((input) => acceptValue(undefined, input))
  );
}

/** Adds the links of a valid request to its spec. An array becomes the template of a workflow. */
export function withLinks(spec: FullSpec, request: TaskRequest, caller: Caller | null): FullSpec {
  const links = toLinks(request.dependsOn, caller);
  if (request.array === undefined) return withOptions(spec, { links });

  const { matrix, maxParallel = null } = request.array;
  const inputs = acceptInputs(request)?.map((input) => toTemplateInput(toStoredValue(input)));
  return toWorkflowTask({ id: spec.id, ...optionsOf(spec) }, [spec], links, {
    digest: digestRequests([request]),
    array: { ...toRange(request.array), maxParallel },
    ...(inputs && { inputs }),
    ...(matrix && { matrix }),
    // The id, the unique key and `allowFailure` belong to the array, and not to its elements.
    template: toTemplate(
      withOptions({ ...spec, id: taskId('') }, { unique: null, allowFailure: false }),
    ),
    ...(request.failFast && { failFast: true }),
  });
}

export const toLinks = (dependsOn: TaskRequest['dependsOn'], caller: Caller | null): TaskLinks => ({
  dependsOn: parseDependencies(dependsOn),
  ...(caller?.queues && { scope: caller.queues }),
});

/** The task that stands for a workflow. Its `queue` is that of the first member. */
export function toWorkflowTask(
  own: Pick<FullSpec & TaskSpecOptions, 'id' | 'labels' | 'unique' | 'submittedBy' | 'tokenId'> & {
    readonly allowFailure?: boolean;
  },
  members: readonly FullSpec[],
  links: TaskLinks,
  workflow: Omit<WorkflowSpec, 'uses'>,
): FullSpec {
  // The distinct queues, handlers and volumes of the members decide who may access the workflow.
  const uses = new Map<string, WorkflowSpec['uses'][number]>();
  for (const part of members.flatMap(partsOf)) {
    const { queue, volumes = [] } = part;
    const { type } = part.run;
    const name = handlerOf(part.run);
    const run = name === null ? { type } : { type, name };
    const use = { queue, run, ...(volumes.length > 0 && { volumes }) };
    uses.set(`${queue} ${type} ${name} ${volumes}`, use);
  }

  const { id, labels, unique, submittedBy, tokenId, allowFailure } = own;
  const archiveSha256 = members.map(getArchiveSha256).find((sha256) => sha256 !== null);
  const contents = {
    ...workflow,
    uses: [...uses.values()],
    ...(archiveSha256 && { archiveSha256 }),
  };
  return withOptions(createSpec(id, WORKFLOW_RUN), {
    kind: 'workflow',
    queue: queueOf(members[0] as FullSpec),
    labels,
    unique,
    allowFailure,
    submittedBy,
    tokenId,
    links: { ...links, workflow: contents },
  });
}

/**
 * Normalizes a request for hashing. Inputs are identified by their text, however they were sent.
 */
function toComparable(request: TaskRequest): unknown {
  const { headers: _, run, array, ...options } = request;
  return [
    options,
    run.type === 'handler'
      ? [run.name, identify(acceptValue(run.payload, run.input))]
      : withoutUnreadableStdin(run),
    array && { ...array, inputs: acceptInputs(request)?.map(identify), payloads: null },
  ];
}

/**
 * A hash of requests. The headers do not matter, nor does the order of keys outside of inputs.
 * `previous` chains the hashes of several slices.
 */
export function digestRequests(requests: readonly TaskRequest[], previous = ''): string {
  const text = toCanonicalJson(requests.map(toComparable));
  return createHash('sha256').update(previous).update(text).digest('base64url');
}

const MAX_EXPANSION_WAIT_MS = 3000;

/**
 * Waits for a limited time until the elements of new arrays have been created, so that the caller
 * can find all elements as soon as the submit returns.
 */
export async function untilExpanded(replica: Replica, id: TaskId): Promise<void> {
  const isExpanding = (): boolean => {
    const entry = replica.state.graph.workflows.get(id);
    // Bytes are reserved only while some array has elements left to create.
    if (entry === undefined || replica.state.graph.reservedBytes === 0) return false;
    if (entry.spec?.array !== undefined) return entry.record.unexpanded > 0;
    return [...entry.members].some(({ workflow }) => (workflow?.record.unexpanded ?? 0) > 0);
  };

  const deadline = replica.clusterMs() + MAX_EXPANSION_WAIT_MS;
  const isLeading = (): boolean => replica.isLeader && !replica.isStopping;
  while (isLeading() && isExpanding() && replica.clusterMs() < deadline)
    await replica.waiters.events.wait(MAX_EXPANSION_WAIT_MS / 10, new AbortController().signal);
}
