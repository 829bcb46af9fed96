/*
 * The stream as one try of a step sees it. Suppose that a loop emits the translation of a page, and
 * then sets a checkpoint. Its retry continues with the next page, so readers must keep the earlier
 * pages. Another handler emits a status, saves a search in a checkpoint, and emits an answer. Its
 * retry emits everything again, so readers must drop the old chunks.
 *
 * Both handlers make the same calls, so the author has to say which is meant, with `keepChunks`. A
 * try that emits both before and after a checkpoint without that option fails its task.
 *
 * A try may also throw right after such a checkpoint, which then has a mark (chunk-marks.ts). If the
 * retry emits nothing, the earlier chunks stay. Otherwise the retry replaces them, and fails its task
 * unless it has emitted the marked chunks again. If that retry throws too, the mark records that its
 * chunks are gone, so that the next try cannot rely on them.
 */
import type { ChunkMark } from '../../model/steps/history.ts';
import { describeEmitter } from '../../model/steps/stream.ts';
import { codedError } from '../executors/errors.ts';
import { ChunkDigest, hashEmitter } from './chunk-marks.ts';
import type { KeptChunks } from './history.ts';

export interface TryHooks {
  /** Can reset other steps, whose text stays until this try has something to show instead. */
  beforeFirstChunk?(): void;
  /** Must fail the task, even if the handler catches the error. */
  onRefused(error: Error): void;
}

/** What a try needs of the StreamWriter. */
interface Output {
  /** False for a task that has begun before `keepChunks` was required. */
  readonly needsDeclaration: boolean;
  /** False for a task that has begun before checkpoints had marks. */
  readonly usesMarks: boolean;
  /** The mark that an earlier try of this step has left. */
  readonly earlierMark: ChunkMark | undefined;
  /** Replaces all marks of this step, or removes them. */
  changeMarks(mark: ChunkMark | null): void;
  /** Withdraws the unkept chunks of earlier tries. */
  reset(): void;
  /** Throws if the chunk is not valid. */
  encode(chunk: unknown): string;
  append(json: string): void;
  flush(): void;
  write(kept: KeptChunks): void;
}

/** What the write of a checkpoint must store about the stream. */
interface CheckpointEffect {
  /** The step whose chunks the write must keep. */
  readonly keptStep?: string;
  readonly chunkMark?: ChunkMark | undefined;
}

export class TryStream {
  readonly #step: string;
  readonly #hooks: TryHooks;
  readonly #output: Output;
  #chunks: 'none' | 'kept' | 'unkept' = 'none';
  /** The first checkpoint that has followed unkept chunks, and has not said what becomes of them. */
  #undeclaredCheckpoint: string | null = null;
  /** The mark whose chunks this try must emit again if it emits anything. */
  #dueMark: ChunkMark | undefined;
  /** The chunks since the first read of a checkpoint: all of them, and as many as `#dueMark` has. */
  #sinceRead: { readonly all: ChunkDigest; readonly repeated: ChunkDigest } | null = null;
  #hasReadFirst = false;
  #refusal: Error | null = null;
  #hasEnded = false;

  constructor(step: string, hooks: TryHooks, output: Output) {
    this.#step = step;
    this.#hooks = hooks;
    this.#output = output;
    this.#dueMark = output.earlierMark;
    if (this.#dueMark === undefined || this.#dueMark.isReplaced) output.reset();
  }

  readonly emit = (chunk: unknown): void => {
    if (this.#hasEnded) return;
    if (this.#undeclaredCheckpoint !== null) throw this.#refuseEmit(this.#undeclaredCheckpoint);
    const json = this.#output.encode(chunk);

    if (this.#chunks === 'none') {
      this.#replaceMarkedChunks();
      this.#hooks.beforeFirstChunk?.();
    }
    this.#chunks = 'unkept';
    this.#sinceRead?.all.add(json);
    this.#sinceRead?.repeated.add(json);
    this.#output.append(json);
  };

  #replaceMarkedChunks(): void {
    if (this.#dueMark === undefined || this.#dueMark.isReplaced) return;
    this.#dueMark = { ...this.#dueMark, isReplaced: true };
    this.#output.changeMarks(this.#dueMark);
    this.#output.reset();
  }

  onCheckpointRead(): void {
    if (this.#sinceRead !== null) return;
    this.#hasReadFirst = this.#chunks === 'none';
    this.#sinceRead = {
      all: new ChunkDigest(),
      repeated: new ChunkDigest(this.#dueMark?.length ?? 0),
    };
  }

  /** Call this before a checkpoint is written. */
  onCheckpoint(name: string, keepChunks: boolean | undefined): CheckpointEffect {
    if (keepChunks !== false && this.#chunks !== 'none') this.checkRepeated();
    // If the handler has caught the refusal, its checkpoint would move past the chunks that were lost.
    if (this.#refusal !== null) throw this.#refusal;
    // The new value may replace the value that has the mark.
    if (this.#chunks !== 'unkept') return { chunkMark: this.#dueMark };

    const hasOutdatedMarks = this.#dueMark !== undefined;
    this.#dueMark = undefined;
    if (keepChunks === undefined) return this.#onUndeclaredCheckpoint(name, hasOutdatedMarks);

    this.#output.changeMarks(null);
    if (!keepChunks) return {};
    this.#output.flush();
    this.#chunks = 'kept';
    if (this.#sinceRead !== null) this.#sinceRead = { ...this.#sinceRead, all: new ChunkDigest() };
    return { keptStep: this.#step };
  }

  #onUndeclaredCheckpoint(name: string, hasOutdatedMarks: boolean): CheckpointEffect {
    if (this.#output.needsDeclaration) this.#undeclaredCheckpoint ??= name;
    if (!this.#output.usesMarks) return {};

    // A retry may rely on the chunks, so they must be stored before the mark is.
    this.#output.flush();
    const emitter = hashEmitter(this.#step);
    const chunkMark = { emitter, length: 0, ...this.#sinceRead?.all.read() };
    if (hasOutdatedMarks) this.#output.changeMarks(chunkMark);
    return { chunkMark };
  }

  /** Fails the task if the marked chunks are gone, and this try lacks them. Call this when it returns. */
  checkRepeated(): void {
    const mark = this.#dueMark;
    if (!mark?.isReplaced || this.#hasRepeated(mark)) return;

    this.#refuse(
      `${describeEmitter(this.#step)} has set a checkpoint after its chunks, and its retry has not emitted those chunks again. If a retry continues after the earlier chunks, set the checkpoint with { keepChunks: true }. If a retry replaces them, use { keepChunks: false }. Then retry the task with --fresh`,
    );
  }

  #hasRepeated({ length, digest }: ChunkMark): boolean {
    // The earlier try began without reading a checkpoint, so a try that reads one first is resuming.
    if (digest === undefined) return !this.#hasReadFirst;
    return length === 0 || this.#sinceRead?.repeated.read().digest === digest;
  }

  /** Sends the remaining chunks. Later chunks are ignored, because a new try may have begun. */
  end(): void {
    this.#hasEnded = true;
    this.#output.flush();
  }

  #refuseEmit(checkpoint: string): Error {
    if (this.#refusal !== null) return this.#refusal;

    // The checkpoint is stored, so a retry with the corrected code continues after these chunks.
    this.#output.flush();
    this.#output.write({ name: this.#step, checkpoint: null });
    this.#output.changeMarks(null);
    return this.#refuse(
      `${describeEmitter(this.#step)} emits both before and after the checkpoint '${checkpoint}'. If a retry continues after the earlier chunks, set the checkpoint with { keepChunks: true }, and retry the task. If a retry emits those chunks again, use { keepChunks: false }, and retry the task with --fresh`,
    );
  }

  #refuse(reason: string): Error {
    if (this.#refusal !== null) return this.#refusal;
    this.#refusal = codedError('invalidStep', `${reason}. In Python, the option is keep_chunks`);
    this.#hooks.onRefused(this.#refusal);
    return this.#refusal;
  }
}
