import { isUtf8 } from 'node:buffer';
import type { AttemptResult } from '../model/model.js';

/**
 * The bytes of stdout and stderr as they are in results and logs: see NO_RESULT in
 * model/model.ts.
 */
export type Written = Pick<AttemptResult, 'output' | 'outputSegments' | 'outputBase64'>;

/** `turns` has the lengths in bytes of alternating parts: stdout, stderr, stdout... */
export const writtenOf = (bytes: Buffer, turns: readonly number[]): Written => ({
  output: bytes.toString(),
  outputSegments: turns.length > 1 ? turns : [],
  outputBase64: isUtf8(bytes) ? null : bytes.toString('base64'),
});

export const bytesOf = ({ output, outputBase64 }: Written): Buffer =>
  outputBase64 === null ? Buffer.from(output) : Buffer.from(outputBase64, 'base64');

/** Leaves out the first `skipped` bytes. */
export function writtenBehind(written: Written, skipped: number): Written {
  if (skipped === 0) return written;
  const bytes = bytesOf(written);
  const turns = written.outputSegments.length === 0 ? [bytes.length] : written.outputSegments;
  return writtenOf(bytes.subarray(skipped), turnsBetween(turns, skipped, bytes.length));
}

/** The turns of the bytes between two positions. */
export function turnsBetween(turns: readonly number[], from: number, to: number): number[] {
  const between: number[] = [];
  let position = 0;
  for (const length of turns) {
    if (position >= to) break;
    between.push(Math.max(0, Math.min(to, position + length) - Math.max(from, position)));
    position += length;
    if (between.length === 2 && between[0] === 0 && between[1] === 0) between.length = 0;
  }
  return between;
}

/** Splits the bytes by stream, in the order in which they were written. */
export function piecesOf(
  written: Written,
): { readonly stream: 'stdout' | 'stderr'; readonly bytes: Buffer }[] {
  const bytes = bytesOf(written);
  let from = 0;
  const turns = written.outputSegments.length === 0 ? [bytes.length] : written.outputSegments;
  return turns.flatMap((length, turn) => {
    const piece = bytes.subarray(from, from + length);
    from += length;
    return length === 0
      ? []
      : [{ stream: turn % 2 === 0 ? ('stdout' as const) : ('stderr' as const), bytes: piece }];
  });
}
