import { isUtf8 } from 'node:buffer';
import type { AttemptResult } from '../model/model.js';

/** stdout and stderr as stored in results and logs: see NO_RESULT in model/model.ts. */
export type EncodedOutput = Pick<AttemptResult, 'output' | 'outputSegments' | 'outputBase64'>;

/** `segments` has the lengths in bytes of alternating parts: stdout, stderr, stdout... */
export const encodeOutput = (bytes: Buffer, segments: readonly number[]): EncodedOutput => ({
  output: bytes.toString(),
  outputSegments: segments.length > 1 ? segments : [],
  outputBase64: isUtf8(bytes) ? null : bytes.toString('base64'),
});

export const decodeOutput = ({ output, outputBase64 }: EncodedOutput): Buffer =>
  outputBase64 === null ? Buffer.from(output) : Buffer.from(outputBase64, 'base64');

/** Leaves out the first `skipped` bytes. */
export function skipOutput(encoded: EncodedOutput, skipped: number): EncodedOutput {
  if (skipped === 0) return encoded;
  const bytes = decodeOutput(encoded);
  const segments = encoded.outputSegments.length === 0 ? [bytes.length] : encoded.outputSegments;
  return encodeOutput(bytes.subarray(skipped), sliceSegments(segments, skipped, bytes.length));
}

/** The segments of the bytes between two positions. */
export function sliceSegments(segments: readonly number[], from: number, to: number): number[] {
  const between: number[] = [];
  let position = 0;
  for (const length of segments) {
    if (position >= to) break;
    between.push(Math.max(0, Math.min(to, position + length) - Math.max(from, position)));
    position += length;
    if (between.length === 2 && between[0] === 0 && between[1] === 0) between.length = 0;
  }
  return between;
}

/** Splits the bytes by stream, in the order in which they were written. */
export function splitByStream(
  encoded: EncodedOutput,
): { readonly stream: 'stdout' | 'stderr'; readonly bytes: Buffer }[] {
  const bytes = decodeOutput(encoded);
  let from = 0;
  const segments = encoded.outputSegments.length === 0 ? [bytes.length] : encoded.outputSegments;
  return segments.flatMap((length, index) => {
    const piece = bytes.subarray(from, from + length);
    from += length;
    return length === 0
      ? []
      : [{ stream: index % 2 === 0 ? ('stdout' as const) : ('stderr' as const), bytes: piece }];
  });
}
