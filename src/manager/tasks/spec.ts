/** Checks the request for a task, and converts that request into the task that is stored. */

import { toStoredValue } from '../../cluster/codec/payload.ts';
import { findGatedOption } from '../../cluster/commands/cluster-version.ts';
import { specFromRequest } from '../../cluster/commands/tasks/spec.ts';
import { scopeOf } from '../../model/access/scope.ts';
import { getCorrectedMs, toOptionTime } from '../../model/dates.ts';
import type { TaskId } from '../../model/ids.ts';
import { type FullSpec, hasDates, MAX_JSON_DEPTH, type ParameterValues } from '../../model/task.ts';
import { EXPLICIT_LOST_ATTEMPTS } from '../../model/tasks/attempts.ts';
import type { Compression } from '../../model/tasks/payload.ts';
import { compressedBytes } from '../../model/tasks/payload-size.ts';
import { withOptions } from '../../model/tasks/spec.ts';
import { nameRefused } from '../../model/text/refused.ts';
import { stringifyJson } from '../../model/util/json-numbers.ts';
import { hasRule } from '../../model/versions.ts';
import { MAX_WORKFLOW_BYTES } from '../../model/workflow.ts';
import { type ErrorCode, type FieldProblem, formatFieldProblem } from '../../protocol/errors.ts';
import type { SubmitRequest, TaskRequest } from '../../protocol/schemas/task-requests.ts';
import { encodeText, isInline } from '../../shared/payload.ts';
import { limitedBytes } from '../../shared/payload-queries.ts';
import type { Replica } from '../replica/replica.ts';
import { formatTooEarly } from '../shared/errors.ts';
import { largerThan, measureJson, NOT_A_NUMBER, TOO_DEEP } from '../shared/json-size.ts';
import { type Caller, checkRunPermission } from '../shared/roles.ts';
import {
  acceptArchive,
  measureArchive,
  validateArchive,
  validateArchiveUse,
  withArchiveMark,
} from './archives.ts';
import { findGatedZstd } from './compression.ts';
import {
  countOrderedWork,
  hasLinks,
  validateLinks,
  validateOrderedWork,
  withLinks,
} from './dependencies.ts';
import type { TaskIds } from './ids.ts';
import { findMountConflict } from './mount-writers.ts';
import { timeMs, validateTaskOptions } from './options.ts';
import { validateReferences } from './parameters.ts';
import { validateRun } from './validate-run.ts';

/** The nesting levels that a request adds around the task's input. */
const REQUEST_LEVELS = 2;
/** The bytes that the log needs for each payload of an array, in addition to the payload's data. */
const PAYLOAD_HEADER_BYTES = 160;

export interface SubmitDeps {
  readonly replica: Replica;
  readonly ids: TaskIds;
  readonly maxTaskBytes: number;
}

/** PERF: not an Error, because a request can have 10,000 rejected tasks. */
export interface Rejection extends Partial<FieldProblem> {
  readonly code: ErrorCode;
  readonly detail: string;
}

/**
 * Converts a request into the task that is stored. The request must have passed `validateTask`.
 * `compression` applies to an input that its sender has not encoded.
 */
export const toTaskSpec = (
  replica: Replica,
  request: TaskRequest,
  id: TaskId,
  caller: Caller | null,
  compression: Compression = 'br',
): FullSpec => {
  if (request.archive !== undefined) {
    const { archive, ...rest } = request;
    const input = acceptArchive(archive);
    return { ...toTaskSpec(replica, withArchiveMark(rest, input), id, caller), input };
  }

  const { state } = replica;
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
    const input = encodeText(spec.input, compression);
    if (input !== spec.input) spec = { ...spec, input: toStoredValue(input) };
  }

  if (caller?.queues !== undefined) spec = withOptions(spec, { submitterScope: caller.queues });
  if (!hasLinks(request)) return spec;

  // An array is compared by a digest of its request, and each `quorate run` has another `callerId`.
  // Up to cluster version 11, the stored digests include that id.
  const { callerId: _, ...anonymous } = request as SubmitRequest;
  return withLinks(spec, hasRule(state, 'sentArchives') ? anonymous : request, caller);
};

/** Returns the size of the task in bytes, or why it is rejected. */
export function validateTask(
  deps: Pick<SubmitDeps, 'maxTaskBytes' | 'replica'> & {
    /** True for the task of a schedule or service, whose mounts are checked along with its file. */
    readonly isTemplate?: boolean;
  },
  given: TaskRequest,
  id: TaskId,
  caller: Caller | null,
  workflow?: {
    readonly maxDependencies: number;
    readonly parameters: ParameterValues | undefined;
    readonly hasArchive: boolean;
  },
): number | Rejection {
  // An archive has a limit of its own.
  const { archive } = given;
  const request = archive === undefined ? given : { ...given, archive: '' };
  const denied = checkRunPermission(request, caller);
  if (denied !== null) return toRejection(id, { path: [], reason: denied }, 'permissionDenied');

  const { state, members } = deps.replica;
  const refusal = archive === undefined ? null : validateArchive(state, archive, [request]);
  if (refusal !== null) return toRejection(id, refusal, refusal.code);

  // An option is gated until the cluster has been upgraded to the version that introduced it.
  const gatedOption =
    findGatedOption(request, state.version.number, members.versions.own) ??
    findGatedZstd(state, request);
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
  if (largerThan(rest, size, deps.maxTaskBytes - plainBytes)) {
    // A schedule keeps its task in memory for good, so its array gets no more room.
    const excess = deps.isTemplate
      ? describeLargeTask(deps.maxTaskBytes)
      : describeExcess(request, deps.maxTaskBytes);
    if (excess !== null)
      return { code: 'bodyTooLarge', detail: `${nameRefused('task', id)} ${excess}` };
  }

  const invalid =
    validateTaskOptions(request) ??
    validateRun(request) ??
    validateArchiveUse(request, workflow?.hasArchive ?? archive !== undefined) ??
    (request.run.type === 'handler' ? null : validateReferences(request, workflow?.parameters)) ??
    validateConstraints(request.constraints) ??
    (hasLinks(request) ? validateLinks(request, id, workflow?.maxDependencies) : null) ??
    validateOrderedWork(countOrderedWork(deps.replica, request, size + storedBytes), 'array');
  if (invalid !== null) return toRejection(id, invalid);

  const isNewContainerJob =
    request.run.type === 'container' && !deps.isTemplate && !state.tasks.has(id);
  if (isNewContainerJob) {
    const reason = findMountConflict(state, request, scopeOf(caller));
    if (reason !== null)
      return toRejection(id, { path: ['run', 'mounts'], reason }, 'volumeConflict');
  }

  return size + storedBytes + measureArchive(archive);
}

const describeLargeTask = (maxTaskBytes: number): string =>
  `is larger than ${maxTaskBytes} bytes (--max-task-bytes of the managers): put the data elsewhere, and its address into the task`;

/**
 * Says why a request of more than `maxTaskBytes` is too large, or returns null. An array with inputs
 * may be as large as a workflow, as long as each of its elements has the size of a task.
 */
function describeExcess(request: TaskRequest, maxTaskBytes: number): string | null {
  const { array, ...element } = request;
  const { inputs = [], payloads = [] } = array ?? {};
  if (inputs.length + payloads.length === 0) return describeLargeTask(maxTaskBytes);

  const maxBytes = Math.max(maxTaskBytes, MAX_WORKFLOW_BYTES);
  const { rest, plainBytes } = splitPayloads(request);
  if (countJsonBytes(rest) + plainBytes > maxBytes)
    return `is an array of more than ${maxBytes} bytes: split it, or put the data elsewhere`;

  const room = maxTaskBytes - countJsonBytes(element);
  const hasLargeElement =
    inputs.some((input) => countJsonBytes(input) > room) ||
    payloads.some((payload) => limitedBytes(payload) > room);
  return hasLargeElement ? `has an element that ${describeLargeTask(maxTaskBytes)}` : null;
}

const countJsonBytes = (value: unknown): number => Buffer.byteLength(stringifyJson(value));

/** Returns the request without its payloads, and the payloads' stored and expanded sizes. */
function splitPayloads(request: TaskRequest) {
  const { run, array } = request;
  if (run.type !== 'handler' || (run.payload == null && array?.payloads === undefined))
    return { rest: request, storedBytes: 0, plainBytes: 0 };

  const rest = {
    ...request,
    run: { ...run, payload: null },
    ...(array && { array: { ...array, payloads: null } }),
  };

  let storedBytes = compressedBytes(run.payload ?? '');
  let plainBytes = limitedBytes(run.payload ?? '');
  for (const payload of array?.payloads ?? []) {
    const overhead = isInline(payload) ? 1 : PAYLOAD_HEADER_BYTES;
    storedBytes += overhead + compressedBytes(payload);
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
  detail: `${nameRefused('task', id)}: ${formatFieldProblem(field)}`,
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
