import type { Epoch, NodeId, Revision } from '../../model/ids.js';
import {
  type Attempt,
  type FullSpec,
  type FullTask,
  NEW_ATTEMPT,
  NEW_STATUS,
} from '../../model/model.js';
import { createTask } from '../../model/spec.js';
import type { ClusterTime } from '../../model/time.js';
import { asBuffer, CodecError } from './bytes.js';
import { hasDefaults, type PackedFields, packFields, pickFields } from './fields.js';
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
} from './packing.js';

/** The encodings of a task: as submitted, succeeded at the first attempt, or any other. */
const UNTOUCHED = 0;
const FIRST_TRY = 1;
const ANY = 2;

/** A task as one line of its pack: JSON, then the input of a handler. */
export function encodeTask(task: FullTask): string {
  const packed: unknown[] = [task.id, packRun(task.run), packOptions(task)];
  if (isUntouched(task))
    packed.push(UNTOUCHED, task.submitted.at, task.submitted.revision, task.queuedSeq);
  else if (isFirstTry(task)) packed.push(FIRST_TRY, ...packFirstTry(task));
  else packed.push(ANY, ...packAny(task));
  return jsonWithTexts(packed, tabbedInput(task));
}

/** Whether the task is exactly as it was submitted. */
export const isUntouched = (task: FullTask): boolean => task.status === NEW_STATUS;

function isFirstTry({ status }: FullTask): boolean {
  const first = status.attempts[0];
  return (
    status.state === 'succeeded' &&
    status.attempts.length === 1 &&
    first !== undefined &&
    first.attempt === 1 &&
    first.epoch === status.epoch &&
    first.nodeId === status.nodeId &&
    first.finishedAt === status.finishedAt &&
    first.outcome === 'succeeded' &&
    status.attempt === 1 &&
    hasDefaults(OTHER_ATTEMPT, first) &&
    hasDefaults(OTHER_STATUS, status)
  );
}

/** The fields that packFirstTry leaves out, because they have their defaults. */
const {
  attempt: _a,
  epoch: _b,
  nodeId: _c,
  assignedAt: _d,
  startedAt: _1,
  finishedAt: _2,
  outcome: _3,
  ...OTHER_ATTEMPT
} = NEW_ATTEMPT;
const {
  state: _4,
  attempt: _5,
  epoch: _6,
  nodeId: _7,
  finishedAt: _8,
  finishedSeq: _9,
  attempts: _10,
  result: _11,
  revision: _12,
  ...OTHER_STATUS
} = NEW_STATUS;

function packFirstTry({ status, submitted, queuedSeq }: FullTask): FirstTryTask {
  const { epoch, nodeId, revision, finishedSeq } = status;
  const { at: submittedAt, revision: submittedRevision } = submitted;
  const { assignedAt, startedAt } = status.attempts[0] as Attempt;
  const assigned = assignedAt - submittedAt;
  const started = startedAt === null ? null : startedAt - submittedAt;
  const finished = (status.finishedAt as ClusterTime) - submittedAt;

  return [
    epoch,
    nodeId,
    submittedAt,
    assigned,
    started,
    finished,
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
const { revision: _13, attempts: _14, result: _15, ...STATUS_FIELDS } = NEW_STATUS;

function unpackTask(packed: readonly unknown[], readInput: () => string): FullTask {
  const spec = unpackSpec(packed, 0, readInput);
  const rest: unknown = packed.slice(SPEC_WIDTH + 1);
  switch (packed[SPEC_WIDTH]) {
    case UNTOUCHED:
      return untouchedTask(spec, rest as UntouchedTask);
    case FIRST_TRY:
      return firstTryTask(spec, rest as FirstTryTask);
    case ANY:
      return anyTask(spec, rest as AnyTask);
    default:
      throw new RangeError('unknown form of a task');
  }
}

/** submittedAt, submittedRevision, queuedSeq. */
type UntouchedTask = readonly [number, Revision, number];
/**
 * epoch, nodeId, submittedAt; assigned, started and finished as milliseconds after it;
 * submittedRevision, revision, queuedSeq, finishedSeq, result.
 */
type FirstTryTask = readonly [
  Epoch,
  NodeId | null,
  number,
  number,
  number | null,
  number,
  Revision,
  Revision,
  number,
  number,
  unknown,
];

/** submittedAt, submittedRevision, queuedSeq, revision, other fields, attempts, result. */
type AnyTask = readonly [
  number,
  Revision,
  number,
  Revision,
  PackedFields,
  readonly PackedFields[],
  unknown,
];

const untouchedTask = (spec: FullSpec, [at, revision, queuedSeq]: UntouchedTask): FullTask =>
  createTask(spec, { at, revision }, queuedSeq);

function firstTryTask(spec: FullSpec, packed: FirstTryTask): FullTask {
  const [
    epoch,
    nodeId,
    submittedAt,
    assigned,
    started,
    finished,
    submittedRevision,
    revision,
    queuedSeq,
    finishedSeq,
    result,
  ] = packed;

  const finishedAt = submittedAt + finished;
  const attempt: Attempt = {
    ...NEW_ATTEMPT,
    attempt: 1,
    epoch,
    nodeId: nodeId as NodeId,
    assignedAt: submittedAt + assigned,
    startedAt: started === null ? null : submittedAt + started,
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

function anyTask(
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
  try {
    return unpackTask(
      JSON.parse(line.toString('utf8', 0, tab < 0 ? line.length : tab)) as readonly unknown[],
      () => {
        const last = line.length - 1;
        if (tab < 0 || tab === last || line[last] !== TAB)
          throw new RangeError('the input of a handler is cut off');
        return line.toString('utf8', tab + 1, last);
      },
    );
  } catch (error) {
    throw new CodecError(
      'damaged',
      `A task in a record of ${value.length} bytes is not JSON: the data is damaged`,
      { cause: error },
    );
  }
}
