/*
 * Encodes and decodes the output of a task. stdout and stderr are stored as one sequence of bytes,
 * together with *segments*. For example, the segments [5, 2, 3] stand for 5 bytes of stdout, 2 of
 * stderr, and 3 more of stdout. *Marks* record when the lines arrived.
 */

import { isUtf8 } from 'node:buffer';
import type { AttemptResult } from '../../model/task.ts';
import {
  decodeTimes,
  encodeTimes,
  type OutputPiece,
  sliceMarks,
  splitOutput,
  type TimeMark,
} from '../../model/tasks/output-times.ts';
import type { RawOutput } from '../../protocol/log-frames.ts';

/** stdout and stderr as stored in results and logs: see NO_RESULT in model/task.ts. */
export type EncodedOutput = Pick<
  AttemptResult,
  'output' | 'outputSegments' | 'outputBase64' | 'outputTimes'
> &
  RawOutput;

/**
 * `segments` has the lengths in bytes of alternating parts: stdout, stderr, stdout... They are
 * stored as an empty list if everything is stdout. `outputBase64` is set only if the bytes are not
 * valid UTF-8, because `output` then loses some of them.
 */
export const encodeOutput = (
  bytes: Buffer,
  segments: readonly number[],
  marks: readonly TimeMark[] = [],
): EncodedOutput => ({
  output: bytes.toString(),
  outputSegments: segments.length > 1 ? segments : [],
  outputBase64: isUtf8(bytes) ? null : bytes.toString('base64'),
  ...encodeTimes(marks),
});

/** Like `encodeOutput`, for a large page of a log (protocol/log-frames.ts). */
export const toRawOutput = (
  bytes: Buffer,
  segments: readonly number[],
  marks: readonly TimeMark[],
): EncodedOutput => ({ ...encodeOutput(Buffer.alloc(0), segments, marks), outputBytes: bytes });

export function decodeOutput({ output, outputBase64, outputBytes }: EncodedOutput): Buffer {
  if (outputBytes !== undefined)
    return Buffer.from(outputBytes.buffer, outputBytes.byteOffset, outputBytes.length);
  return outputBase64 === null ? Buffer.from(output) : Buffer.from(outputBase64, 'base64');
}

/** Leaves out the first `skipped` bytes. */
export function skipOutput(encoded: EncodedOutput, skipped: number): EncodedOutput {
  if (skipped === 0) return encoded;
  const bytes = decodeOutput(encoded);
  const segments = encoded.outputSegments.length === 0 ? [bytes.length] : encoded.outputSegments;
  return encodeOutput(
    bytes.subarray(skipped),
    sliceSegments(segments, skipped, bytes.length),
    sliceMarks(decodeTimes(encoded.outputTimes), skipped, bytes.length),
  );
}

/** The segments of the bytes between two positions. */
export function sliceSegments(segments: readonly number[], from: number, to: number): number[] {
  const between: number[] = [];
  let position = 0;
  for (const length of segments) {
    if (position >= to) break;
    between.push(Math.max(0, Math.min(to, position + length) - Math.max(from, position)));
    position += length;

    // Empty segments can only be dropped in pairs, because the list must begin with stdout.
    const isEmptyPair = between.length === 2 && between[0] === 0 && between[1] === 0;
    if (isEmptyPair) between.length = 0;
  }
  return between;
}

/** Splits the bytes by stream, in the order in which they were written. */
export const splitByStream = (
  encoded: EncodedOutput,
): { readonly stream: 'stdout' | 'stderr'; readonly bytes: Buffer }[] =>
  splitOutput(decodeOutput(encoded), encoded.outputSegments, []).map(({ stream, bytes }) => ({
    stream,
    bytes,
  }));

/** Splits the bytes by stream, and also wherever the time changes. */
export const splitByTime = (encoded: EncodedOutput): OutputPiece<Buffer>[] =>
  splitOutput(decodeOutput(encoded), encoded.outputSegments, decodeTimes(encoded.outputTimes));
