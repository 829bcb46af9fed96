import { pickFields } from '../../../cluster/codec/fields.js';
import { recordBytes, toStoredValue } from '../../../cluster/codec/payload.js';
import { pickHints } from '../../../model/attempts.js';
import type { ReportItem } from '../../../model/command.js';
import { epoch, type TaskId, taskId as toTaskId } from '../../../model/ids.js';
import {
  type AttemptResult,
  MAX_JSON_DEPTH,
  MAX_PROGRESS_BYTES,
  NO_RESULT,
  type Progress,
} from '../../../model/model.js';
import { measureJson } from '../../shared/json-size.js';
import { MAX_BATCH_BYTES } from '../../shared/pack-reads.js';
import { measureValue } from '../../shared/value-size.js';
import type { PreparedItem } from './workflows/history.js';

const ITEM_OVERHEAD = 64;

/** Above this size, `errors` lose their frames and members. Quorate's own workers send less. */
const MAX_ERRORS_BYTES = 128 << 10;

/** Splits a report into commands. Unstorable values (too deep or large, 1e999) become errors. */
export function splitReport(
  items: readonly PreparedItem[],
  maxValueBytes: number,
  allowed: (result: AttemptResult) => AttemptResult,
  weighRead: (id: TaskId) => number = () => 0,
): { items: ReportItem[]; bytes: number }[] {
  const batches: { items: ReportItem[]; bytes: number }[] = [];
  let batch: { items: ReportItem[]; bytes: number } = { items: [], bytes: 0 };
  for (const item of items) {
    let bytes = ITEM_OVERHEAD;
    let stored: ReportItem;
    const id = toTaskId(item.taskId);
    const attemptEpoch = epoch(item.epoch);

    if (item.state === 'running' && item.write !== undefined) {
      const { write } = item;
      stored = { taskId: id, epoch: attemptEpoch, state: item.state, progress: null, write };
      bytes += Buffer.byteLength(JSON.stringify(write));
    } else if (item.state === 'running' && item.stuck !== undefined) {
      const stuck = allowed(withoutValue(item.stuck));
      stored = { taskId: id, epoch: attemptEpoch, state: item.state, progress: null, stuck };
      bytes += measureJson(stuck, MAX_JSON_DEPTH);
    } else if (item.state === 'running' && item.instance !== undefined) {
      const { health, message, host, ports, restarts = 0, imageDigest } = item.instance;
      const instance = {
        health,
        message,
        host,
        ports,
        restarts,
        ...(imageDigest && { imageDigest }),
        ...(item.instance.imageVolumes && { imageVolumes: item.instance.imageVolumes }),
      };
      stored = { taskId: id, epoch: attemptEpoch, state: item.state, progress: null, instance };
      bytes += measureJson(instance, MAX_JSON_DEPTH);
    } else if (item.state === 'running') {
      const progress = item.progress && normalizeProgress(item.progress);
      stored = { taskId: id, epoch: attemptEpoch, state: item.state, progress };
      bytes += measureJson(progress, MAX_JSON_DEPTH + 1);
    } else {
      const result: AttemptResult =
        item.result === undefined
          ? NO_RESULT
          : withValue(allowed(withoutValue(item.result)), item.result, maxValueBytes);
      stored = { taskId: id, epoch: attemptEpoch, state: item.state, result };
      const hints =
        item.suspend === undefined
          ? pickHints(item)
          : { suspend: item.suspend, ...(item.place && { place: item.place }) };
      if (hints !== null) stored = { ...stored, ...hints };

      bytes +=
        weighRead(id) +
        measureJson(result.output, 0) +
        measureJson(result.outputBase64, 0) +
        measureJson(result.error, 0) +
        (typeof result.payload === 'string'
          ? measureJson(result.payload, 0)
          : recordBytes(result.payload));
      if (result.outputTimes !== undefined)
        bytes += measureJson(result.outputTimes, MAX_JSON_DEPTH);
      if (result.errors.length > 0) bytes += measureJson(result.errors, MAX_JSON_DEPTH);
    }

    if (batch.items.length > 0 && batch.bytes + bytes > MAX_BATCH_BYTES)
      batch = { items: [], bytes: 0 };
    if (batch.items.length === 0) batches.push(batch);
    batch.items.push(stored);
    batch.bytes += bytes;
  }

  return batches;
}

/**
 * Drops the data of a progress report if it cannot be stored, and puts the reason in the message.
 * Only third-party workers send such data, because Quorate's own workers check it first.
 */
function normalizeProgress({ fraction, message, data }: Progress): Progress {
  if (data === undefined) return { fraction, message };

  const text = measureJson(data, MAX_JSON_DEPTH) < 0 ? null : JSON.stringify(data);
  // Parsing the text again rounds its numbers, just as the other managers do when they read the
  // log.
  if (text !== null && Buffer.byteLength(text) <= MAX_PROGRESS_BYTES)
    return { fraction, message, data: JSON.parse(text) };
  return {
    fraction,
    message: `the data of this progress was dropped: it must be JSON of at most ${MAX_PROGRESS_BYTES} bytes and ${MAX_JSON_DEPTH} levels`,
  };
}

type ReportedResult = NonNullable<Exclude<PreparedItem, { state: 'running' }>['result']>;

function withoutValue(reported: ReportedResult): AttemptResult {
  const result = pickFields(NO_RESULT, reported as Partial<typeof NO_RESULT>);
  result.value = null;
  const { outputTimes } = reported;
  if (outputTimes !== undefined) Object.assign(result, { outputTimes });

  if (result.errors.length > 0 && measureJson(result.errors, MAX_JSON_DEPTH) > MAX_ERRORS_BYTES)
    result.errors = result.errors.map(({ frames: _, members: _m, ...rest }) => rest);
  return result;
}

/** Adds the reported payload to the result. A value that came as plain JSON becomes a payload. */
function withValue(
  result: AttemptResult,
  { value = null, payload }: ReportedResult,
  maxValueBytes: number,
): AttemptResult {
  if (payload === undefined && value === null) return result;
  const measured = measureValue({ payload, value }, maxValueBytes);
  return measured.code === 'ok'
    ? { ...result, payload: toStoredValue(measured.payload) }
    : dropValue(result, measured.reason);
}

const dropValue = (result: AttemptResult, reason: string): AttemptResult => ({
  ...result,
  error: result.error ?? `the value of this result was dropped: it ${reason}`,
});
