/**
 * Converts the items of a worker's report to their stored form, and divides them among commands of
 * limited size. Each item is about one attempt, which is either still running or has ended. A value
 * that cannot be stored, for example because it is too large, is replaced with an error message.
 */

import { pickFields } from '../../../../cluster/codec/fields.ts';
import { recordBytes, toStoredValue } from '../../../../cluster/codec/payload.ts';
import type { ReportItem } from '../../../../model/command.ts';
import { type TaskId, epoch as toEpoch, taskId as toTaskId } from '../../../../model/ids.ts';
import {
  type AttemptResult,
  MAX_JSON_DEPTH,
  MAX_PROGRESS_BYTES,
  NO_RESULT,
  type Progress,
} from '../../../../model/task.ts';
import { pickHints } from '../../../../model/tasks/attempts.ts';
import { measureJson } from '../../../shared/json-size.ts';
import { MAX_BATCH_BYTES } from '../../../shared/pack-reads.ts';
import { measureValue } from '../../../shared/value-size.ts';
import type { PreparedItem } from '../steps/writes.ts';

const ITEM_OVERHEAD = 64;

/** Above this size, `errors` lose their frames and members. Quorate's own workers send less. */
const MAX_ERRORS_BYTES = 128 << 10;

type RunningItem = Extract<PreparedItem, { state: 'running' }>;
type EndedItem = Exclude<PreparedItem, RunningItem>;
type StoredRunningItem = Extract<ReportItem, { state: 'running' }>;
/** Removes the fields of a result that the cluster's version does not allow yet. */
type ResultFilter = (result: AttemptResult) => AttemptResult;

/** The items of one command, and their estimated size. */
interface Batch {
  readonly items: ReportItem[];
  bytes: number;
}

/**
 * `weighRead` gives the cost, in bytes, of what `apply` must read from disk to finish a task.
 */
export function splitReport(
  items: readonly PreparedItem[],
  maxValueBytes: number,
  filterResult: ResultFilter,
  weighRead: (id: TaskId) => number = () => 0,
): Batch[] {
  const batches: Batch[] = [];
  for (const item of items) {
    if (item.state === 'running') {
      const stored = toStoredRunning(item, filterResult);
      addToBatches(batches, stored, measureRunning(stored));
    } else {
      const result =
        item.result === undefined
          ? NO_RESULT
          : filterResult(withValue(withoutValue(item.result), item.result, maxValueBytes));
      const stored = toStoredEnded(item, result);
      addToBatches(batches, stored, weighRead(stored.taskId) + measureResult(result));
    }
  }
  return batches;
}

function addToBatches(batches: Batch[], item: ReportItem, contentBytes: number): void {
  const bytes = ITEM_OVERHEAD + contentBytes;
  const last = batches.at(-1);
  if (last === undefined || last.bytes + bytes > MAX_BATCH_BYTES) {
    batches.push({ items: [item], bytes });
  } else {
    last.items.push(item);
    last.bytes += bytes;
  }
}

/**
 * A stored item reports only one thing: a `write` to a handler's history, the output of code that
 * is `stuck` beyond its stop timeout, the status of a service's `instance`, or `progress`.
 */
function toStoredRunning(item: RunningItem, filterResult: ResultFilter): StoredRunningItem {
  const { state, write, stuck, instance, progress } = item;
  const taskId = toTaskId(item.taskId);
  const epoch = toEpoch(item.epoch);

  if (write !== undefined) return { taskId, epoch, state, progress: null, write };
  if (stuck !== undefined)
    return { taskId, epoch, state, progress: null, stuck: filterResult(withoutValue(stuck)) };
  if (instance !== undefined)
    return { taskId, epoch, state, progress: null, instance: toInstanceStatus(instance) };
  return { taskId, epoch, state, progress: progress && normalizeProgress(progress) };
}

function toInstanceStatus(reported: NonNullable<RunningItem['instance']>) {
  const { health, message, host, ports, restarts = 0, imageDigest, imageVolumes } = reported;
  return {
    health,
    message,
    host,
    ports,
    restarts,
    ...(imageDigest && { imageDigest }),
    ...(imageVolumes && { imageVolumes }),
  };
}

function measureRunning({ write, stuck, instance, progress }: StoredRunningItem): number {
  if (write !== undefined) return Buffer.byteLength(JSON.stringify(write));
  if (stuck !== undefined) return measureJson(stuck, MAX_JSON_DEPTH);
  if (instance !== undefined) return measureJson(instance, MAX_JSON_DEPTH);
  return measureJson(progress, MAX_JSON_DEPTH + 1);
}

function toStoredEnded(item: EndedItem, result: AttemptResult): ReportItem {
  const { state, suspend, place, ranMs } = item;
  const stored = {
    taskId: toTaskId(item.taskId),
    epoch: toEpoch(item.epoch),
    state,
    result,
    ranMs,
  };
  // A suspended task gets its next `place` in the queue. Other endings may have hints for a retry.
  const hints = suspend === undefined ? pickHints(item) : { suspend, ...(place && { place }) };
  return hints === null ? stored : { ...stored, ...hints };
}

const measureText = (text: string | null): number => measureJson(text, 0);

function measureResult(result: AttemptResult): number {
  const { output, outputBase64, outputTimes, error, errors, payload, dateRuns } = result;
  let bytes = measureText(output) + measureText(outputBase64) + measureText(error);
  bytes += typeof payload === 'string' ? measureText(payload) : recordBytes(payload);
  if (dateRuns !== undefined) bytes += dateRuns.length;
  if (outputTimes !== undefined) bytes += measureJson(outputTimes, MAX_JSON_DEPTH);
  if (errors.length > 0) bytes += measureJson(errors, MAX_JSON_DEPTH);
  return bytes;
}

/**
 * Drops the data of a progress report if it cannot be stored, and puts the reason in the message.
 * Only third-party workers send such data, because Quorate's own workers check it first.
 */
function normalizeProgress({ fraction, message, data }: Progress): Progress {
  if (data === undefined) return { fraction, message };

  const isValidJson = measureJson(data, MAX_JSON_DEPTH) >= 0;
  const text = isValidJson ? JSON.stringify(data) : null;
  // Parsing the text again rounds its numbers, just as the other managers do when they read the
  // log.
  if (text !== null && Buffer.byteLength(text) <= MAX_PROGRESS_BYTES)
    return { fraction, message, data: JSON.parse(text) };
  return {
    fraction,
    message: `the data of this progress was dropped: it must be JSON of at most ${MAX_PROGRESS_BYTES} bytes and ${MAX_JSON_DEPTH} levels`,
  };
}

type ReportedResult = NonNullable<EndedItem['result']>;

/**
 * The known fields of a result, with oversized errors trimmed. `withValue` adds the value later.
 */
function withoutValue(reported: ReportedResult): AttemptResult {
  const result = pickFields(NO_RESULT, reported as Partial<typeof NO_RESULT>);
  result.value = null;
  const { outputTimes, files } = reported;
  if (outputTimes !== undefined) Object.assign(result, { outputTimes });
  if (files !== undefined) {
    const { count, bytes, sha256 } = files;
    Object.assign(result, { files: { count, bytes, sha256 } });
  }

  if (result.errors.length > 0 && measureJson(result.errors, MAX_JSON_DEPTH) > MAX_ERRORS_BYTES)
    result.errors = result.errors.map(({ frames: _, members: _m, ...rest }) => rest);
  return result;
}

/** Adds the reported payload to the result. A value that came as plain JSON becomes a payload. */
function withValue(
  result: AttemptResult,
  { value = null, payload, dateRuns }: ReportedResult,
  maxValueBytes: number,
): AttemptResult {
  if (payload === undefined && value === null) return result;
  const measured = measureValue({ payload, value }, maxValueBytes);
  if (measured.code === 'ok') {
    const stored = { ...result, payload: toStoredValue(measured.payload) };
    return dateRuns === undefined ? stored : { ...stored, dateRuns };
  }

  const error = result.error ?? `the value of this result was dropped: it ${measured.reason}`;
  return { ...result, error };
}
