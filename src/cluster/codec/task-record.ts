/*
 * Encodes one task as a line of a record. The line is a JSON array, followed by the input of a
 * handler (packing.ts). The array has the task's spec, the number of a form, and the fields of that
 * form. The most common cases have shorter forms:
 *
 * - UNTOUCHED: Nothing has happened to the task since its submit.
 * - FIRST_TRY: The task has succeeded in its first attempt.
 * - SHARED_ERRORS: Like ANY, but the last attempt leaves out its `errors`, because the result has
 *   the same. Their stack is most of the line of a failed task.
 * - ANY: Every other task.
 */

import type { Epoch, NodeId, Revision } from '../../model/ids.ts';
import {
  type Attempt,
  type AttemptResult,
  type FullSpec,
  type FullTask,
  NEW_ATTEMPT,
  NEW_STATUS,
} from '../../model/task.ts';
import { createTask, withStatus } from '../../model/tasks/spec.ts';
import type { ClusterTime } from '../../model/time.ts';
import { asBuffer, CodecError } from './bytes.ts';
import { hasDefaults, type PackedFields, packFields, pickFields, sameFields } from './fields.ts';
import {
  jsonWithTexts,
  packOptions,
  packResult,
  packRun,
  SPEC_WIDTH,
  TAB,
  tabbedInput,
  unpackResult,
  unpackSpec,
} from './packing.ts';

const UNTOUCHED = 0;
const FIRST_TRY = 1;
const ANY = 2;
const SHARED_ERRORS = 3;

type UntouchedTask = readonly [submittedAt: number, submittedRevision: Revision, queuedSeq: number];

/** The durations count from `submittedAt`. */
type FirstTryTask = readonly [
  epoch: Epoch,
  nodeId: NodeId | null,
  submittedAt: number,
  assignedAfterMs: number,
  startedAfterMs: number | null,
  finishedAfterMs: number,
  submittedRevision: Revision,
  revision: Revision,
  queuedSeq: number,
  finishedSeq: number,
  result: unknown,
];

type AnyTask = readonly [
  submittedAt: number,
  submittedRevision: Revision,
  queuedSeq: number,
  revision: Revision,
  status: PackedFields,
  attempts: readonly PackedFields[],
  result: unknown,
];

/**
 * A task as one line of its pack: JSON, then the input of a handler. `mayShareErrors` needs the rule
 * `sharedErrors`.
 */
export function encodeTask(task: FullTask, mayShareErrors = false): string {
  const packed: unknown[] = [task.id, packRun(task.run), packOptions(task)];
  if (isUntouched(task))
    packed.push(UNTOUCHED, task.submitted.at, task.submitted.revision, task.queuedSeq);
  else if (isFirstTry(task)) packed.push(FIRST_TRY, ...packFirstTry(task));
  else if (mayShareErrors && repeatsErrors(task.status))
    packed.push(SHARED_ERRORS, ...packAny(withLastErrors(task, NEW_ATTEMPT.errors)));
  else packed.push(ANY, ...packAny(task));
  return jsonWithTexts(packed, tabbedInput(task));
}

/** Whether the task is exactly as it was submitted. */
export const isUntouched = (task: FullTask): boolean => task.status === NEW_STATUS;

function isFirstTry({ status }: FullTask): boolean {
  const first = status.attempts[0];
  const hasOneAttempt = first !== undefined && status.attempts.length === 1 && status.attempt === 1;
  if (status.state !== 'succeeded' || !hasOneAttempt) return false;

  const attemptMatchesTask =
    first.attempt === 1 &&
    first.epoch === status.epoch &&
    first.nodeId === status.nodeId &&
    first.finishedAt === status.finishedAt &&
    first.outcome === 'succeeded';
  return (
    attemptMatchesTask && hasDefaults(OTHER_ATTEMPT, first) && hasDefaults(OTHER_STATUS, status)
  );
}

function repeatsErrors({ attempts, result }: FullTask['status']): boolean {
  const last = attempts.at(-1);
  if (last === undefined || result === null || result.errors.length === 0) return false;
  return sameFields(ERRORS_FIELD, last, result);
}

const ERRORS_FIELD: Pick<Attempt, 'errors'> = { errors: NEW_ATTEMPT.errors };

/** A copy of the task, in which the last attempt has these errors. */
function withLastErrors(task: FullTask, errors: Attempt['errors']): FullTask {
  const { attempts } = task.status;
  const last = { ...(attempts.at(-1) as Attempt), errors };
  return withStatus(task, { attempts: attempts.with(-1, last) });
}

/** PERF: the result is copied, because the copy gets V8's fast layout. */
function omitFields<Table extends object, Name extends keyof Table>(
  table: Table,
  names: readonly Name[],
): Omit<Table, Name> {
  const kept = Object.entries(table).filter(([name]) => !names.includes(name as Name));
  return { ...Object.fromEntries(kept) } as Omit<Table, Name>;
}

/**
 * The fields that the form FIRST_TRY cannot express, and that must therefore have their defaults.
 */
const OTHER_ATTEMPT = omitFields(NEW_ATTEMPT, [
  'attempt',
  'epoch',
  'nodeId',
  'assignedAt',
  'startedAt',
  'finishedAt',
  'outcome',
]);
const OTHER_STATUS = omitFields(NEW_STATUS, [
  'state',
  'attempt',
  'epoch',
  'nodeId',
  'finishedAt',
  'finishedSeq',
  'attempts',
  'result',
  'revision',
]);

function packFirstTry({ status, submitted, queuedSeq }: FullTask): FirstTryTask {
  const { epoch, nodeId, revision, finishedSeq } = status;
  const { at: submittedAt, revision: submittedRevision } = submitted;
  const { assignedAt, startedAt } = status.attempts[0] as Attempt;
  const assignedAfterMs = assignedAt - submittedAt;
  const startedAfterMs = startedAt === null ? null : startedAt - submittedAt;
  const finishedAfterMs = (status.finishedAt as ClusterTime) - submittedAt;

  return [
    epoch,
    nodeId,
    submittedAt,
    assignedAfterMs,
    startedAfterMs,
    finishedAfterMs,
    submittedRevision,
    revision,
    queuedSeq,
    finishedSeq,
    packResult(status.result),
  ];
}

function packAny({ status, submitted, queuedSeq }: FullTask): AnyTask {
  const attempts = status.attempts.map((attempt) => packFields(NEW_ATTEMPT, attempt));
  return [
    submitted.at,
    submitted.revision,
    queuedSeq,
    status.revision,
    packFields(STATUS_FIELDS, status),
    attempts,
    packResult(status.result),
  ];
}

/** Without the fields that have a place of their own in AnyTask. */
const STATUS_FIELDS = omitFields(NEW_STATUS, ['revision', 'attempts', 'result']);

function unpackTask(packed: readonly unknown[], readInput: () => string): FullTask {
  const spec = unpackSpec(packed, 0, readInput);
  const rest: unknown = packed.slice(SPEC_WIDTH + 1);
  switch (packed[SPEC_WIDTH]) {
    case UNTOUCHED:
      return unpackUntouched(spec, rest as UntouchedTask);
    case FIRST_TRY:
      return unpackFirstTry(spec, rest as FirstTryTask);
    case ANY:
      return unpackAny(spec, rest as AnyTask);
    case SHARED_ERRORS: {
      const task = unpackAny(spec, rest as AnyTask);
      return withLastErrors(task, (task.status.result as AttemptResult).errors);
    }
    default:
      throw new RangeError('unknown form of a task');
  }
}

const unpackUntouched = (spec: FullSpec, [at, revision, queuedSeq]: UntouchedTask): FullTask =>
  createTask(spec, { at, revision }, queuedSeq);

function unpackFirstTry(spec: FullSpec, packed: FirstTryTask): FullTask {
  const [
    epoch,
    nodeId,
    submittedAt,
    assignedAfterMs,
    startedAfterMs,
    finishedAfterMs,
    submittedRevision,
    revision,
    queuedSeq,
    finishedSeq,
    result,
  ] = packed;

  const finishedAt = submittedAt + finishedAfterMs;
  const attempt: Attempt = {
    ...NEW_ATTEMPT,
    attempt: 1,
    epoch,
    nodeId: nodeId as NodeId,
    assignedAt: submittedAt + assignedAfterMs,
    startedAt: startedAfterMs === null ? null : submittedAt + startedAfterMs,
    finishedAt,
    outcome: 'succeeded',
  };

  return createTask(spec, { at: submittedAt, revision: submittedRevision }, queuedSeq, {
    ...NEW_STATUS,
    state: 'succeeded',
    attempt: 1,
    epoch,
    nodeId,
    finishedAt,
    revision,
    finishedSeq,
    attempts: [attempt],
    result: result === null ? null : unpackResult(result),
  });
}

function unpackAny(
  spec: FullSpec,
  [submittedAt, submittedRevision, queuedSeq, revision, status, attempts, result]: AnyTask,
): FullTask {
  return createTask(spec, { at: submittedAt, revision: submittedRevision }, queuedSeq, {
    ...NEW_STATUS,
    ...(status === 0 ? null : status),
    revision,
    attempts: attempts.map((attempt) => pickFields(NEW_ATTEMPT, attempt === 0 ? {} : attempt)),
    result: result === null ? null : unpackResult(result),
  });
}

/** Reads the task on the line at from <= offset < end. Throws CodecError. */
export function decodeTask(value: Uint8Array, from: number, end: number): FullTask {
  const line = asBuffer(value).subarray(from, end);
  const tab = line.indexOf(TAB);
  const readInput = (): string => {
    const last = line.length - 1;
    const isBetweenTabs = tab >= 0 && tab < last && line[last] === TAB;
    if (!isBetweenTabs) throw new RangeError('the input of a handler is cut off');
    return line.toString('utf8', tab + 1, last);
  };

  try {
    const json = line.toString('utf8', 0, tab < 0 ? line.length : tab);
    return unpackTask(JSON.parse(json) as readonly unknown[], readInput);
  } catch (error) {
    throw new CodecError(
      'damaged',
      `A task in a record of ${value.length} bytes is not JSON: the data is damaged`,
      { cause: error },
    );
  }
}
