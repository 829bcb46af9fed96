/**
 * These functions are not in stream.ts, because the dashboard imports that file and has no Buffer.
 */
import type { Segment } from './stream.ts';

/** What a chunk and a segment count towards the limits of a history, in addition to their text. */
const CHUNK_OVERHEAD_BYTES = 8;
const SEGMENT_OVERHEAD_BYTES = 40;

export const measureChunk = (json: string): number =>
  Buffer.byteLength(json) + CHUNK_OVERHEAD_BYTES;

export function measureChunks(chunks: readonly string[]): number {
  let bytes = 0;
  for (const chunk of chunks) bytes += measureChunk(chunk);
  return bytes;
}

export function measureSegments(segments: readonly Segment[]): number {
  let bytes = 0;
  for (const { name, chunks } of segments)
    bytes += Buffer.byteLength(name) + SEGMENT_OVERHEAD_BYTES + measureChunks(chunks);
  return bytes;
}
