/*
 * The stream of a task: the chunks that its steps have emitted, in the order in which the cluster
 * has stored them. Suppose that the step `answer` emits two chunks, fails, and emits another chunk
 * in its retry, while the step `title` runs in parallel:
 *
 *   position   0         1         2         3         4
 *   step       answer    answer    title     answer    answer
 *              "Hel"     "lo"      "Hi"      (reset)   "Hey"
 *
 * A position never changes its meaning, so a reader only has to remember how far it has read. The
 * reset makes the positions 0 and 1 *obsolete*. Readers skip obsolete positions, and the following
 * writes delete them.
 *
 * A step that continues from a checkpoint can *keep* its chunks so far. Its next reset then
 * withdraws only the later chunks, and is called a *rewind*. Readers can only discard all chunks of
 * a step, so a rewind sends them back to the beginning of the stream.
 *
 * Consecutive chunks of one step form a *segment*, and consecutive segments are stored together in
 * a *part*, which is a row of the task's history. See docs/decisions/tasks.md#streams for the
 * reasons.
 *
 * A retry that continues from a checkpoint needs the earlier chunks, and a retry that emits them
 * again must withdraw them. Both programs make the same calls, so `keepChunks` is required of a try
 * that emits on both sides of a checkpoint. The write that stores the checkpoint also marks the
 * chunks as kept, so no crash can separate the two.
 */

/** The limit for one chunk, as JSON. */
export const MAX_CHUNK_BYTES = 1 << 20;
/**
 * A part whose chunks were deleted remains as an empty row, so the number of parts needs a limit.
 */
export const MAX_STREAM_PARTS = 100_000;

/** The chunks of `context.emit` belong to no step, and have this text in place of a step's name. */
export const HANDLER_STEP = '(handler)';

/** Names the source of a chunk in a message. */
export const describeEmitter = (step: string): string =>
  step === HANDLER_STEP ? 'the handler' : `step '${step}'`;

/** Consecutive chunks of one step, as a worker sends them. */
export interface Segment {
  /** The name of the step. */
  readonly name: string;
  /** The JSON text of each chunk. An empty list is a reset, which withdraws the earlier chunks. */
  readonly chunks: readonly string[];
}

export interface StoredSegment extends Segment {
  /** The position of the first chunk, or of the reset. */
  readonly start: number;
  /** Marks a reset that has left the step's kept chunks. Readers do not get this segment. */
  readonly isRewind?: true;
}

/** The positions from the first number up to, but not including, the second number. */
export type PositionRange = readonly [from: number, to: number];

/**
 * Where the latest try of a step is in the stream, without the part that the step has kept. The
 * step's earlier positions are obsolete, unless they are kept.
 */
export interface StreamedTry {
  /** The first position of the try, and the index of the part that holds that position. */
  readonly start: number;
  readonly firstPart: number;
  /** The size of the try's segments. */
  readonly bytes: number;
  /** The step's segments that begin in these ranges are kept. `bytes` is their size. */
  readonly kept?: { readonly ranges: readonly PositionRange[]; readonly bytes: number };
}

export interface StreamHeader {
  /** The position that the next chunk will get. */
  readonly length: number;
  /** The size of the obsolete segments that have not been deleted yet. */
  readonly obsoleteBytes: number;
  /** No part before this index has an obsolete segment. */
  readonly firstObsoletePart: number;
  /** How many rewinds the stream has had. Missing before the first. */
  readonly rewinds?: number;
}

export const EMPTY_STREAM: StreamHeader = { length: 0, obsoleteBytes: 0, firstObsoletePart: 0 };

export const isReset = ({ chunks }: Segment): boolean => chunks.length === 0;

export const countPositions = (segment: Segment): number =>
  isReset(segment) ? 1 : segment.chunks.length;
