import type { ReportItem } from '../../../model/command.js';
import { epoch, taskId as toTaskId } from '../../../model/ids.js';
import { type AttemptResult, NO_RESULT } from '../../../model/model.js';
import { pickFields } from '../../../cluster/codec/fields.js';
import type { RequestInput } from '../../../protocol/http.js';
import { MAX_JSON_DEPTH } from '../../../protocol/schemas.js';
import { largerThan, measureJson } from '../../shared/json-size.js';

/** A report is split into commands of about this size. */
const PIECE_BYTES_MAX = 1 << 20;
const ITEM_OVERHEAD = 64;

type Reported = RequestInput<'reportNode'>['body']['items'][number];

/**
 * Splits a report into commands. A value that cannot be stored (too deep, too large, 1e999) is
 * dropped, and the error of the result says so.
 */
export function reportPieces(
  items: readonly Reported[],
  valueBytesMax: number,
  allowed: (result: AttemptResult) => AttemptResult,
): { items: ReportItem[]; bytes: number }[] {
  const pieces: { items: ReportItem[]; bytes: number }[] = [];
  let piece: { items: ReportItem[]; bytes: number } = { items: [], bytes: 0 };
  pieces.push(piece);
  for (const item of items) {
    let bytes = ITEM_OVERHEAD;
    let kept: ReportItem;
    const id = toTaskId(item.taskId);
    const ofEpoch = epoch(item.epoch);
    if (item.state === 'running')
      kept = { taskId: id, epoch: ofEpoch, state: item.state, progress: item.progress };
    else {
      const valueBytes = measureJson(item.result?.value ?? null, MAX_JSON_DEPTH);
      const result =
        item.result === undefined
          ? NO_RESULT
          : allowed(wholeResult(item.result, valueBytes, valueBytesMax));
      kept = { taskId: id, epoch: ofEpoch, state: item.state, result };
      bytes +=
        result.output.length +
        (result.error?.length ?? 0) +
        (result.value === null ? 0 : valueBytes);
      for (const { message } of result.errors) bytes += ITEM_OVERHEAD + message.length;
    }
    if (piece.items.length > 0 && piece.bytes + bytes > PIECE_BYTES_MAX) {
      piece = { items: [], bytes: 0 };
      pieces.push(piece);
    }
    piece.items.push(kept);
    piece.bytes += bytes;
  }
  return pieces;
}

function wholeResult(
  said: NonNullable<Exclude<Reported, { state: 'running' }>['result']>,
  valueBytes: number,
  valueBytesMax: number,
): AttemptResult {
  const result: AttemptResult = pickFields<AttemptResult>(NO_RESULT, said as Partial<AttemptResult>);
  if (valueBytes >= 0 && !largerThan(result.value, valueBytes, valueBytesMax)) return result;
  const why =
    valueBytes < 0
      ? `nests deeper than ${MAX_JSON_DEPTH} levels or holds a number too large for JSON`
      : `is larger than ${valueBytesMax} bytes`;
  return {
    ...result,
    value: null,
    error: result.error ?? `the value of this result was dropped: it ${why}`,
  };
}
