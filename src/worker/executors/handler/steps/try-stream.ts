/*
 * The stream as one try of a step sees it. Suppose that a loop emits the translation of a page, and
 * then sets a checkpoint. Its retry continues with the next page, so readers must keep the earlier
 * pages. Another handler emits a status, saves a search in a checkpoint, and emits an answer. Its
 * retry emits everything again, so readers must drop the old chunks.
 *
 * Both handlers make the same calls, so the author has to say which is meant, with `keepChunks`. A
 * try that emits both before and after a checkpoint without that option fails its task.
 */
import { describeEmitter } from '../../../../model/steps/stream.js';
import { codedError } from '../../errors.js';
import type { KeptChunks } from './history.js';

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
  /** Throws if the chunk is not valid. */
  encode(chunk: unknown): string;
  append(json: string): void;
  flush(): void;
  write(kept: KeptChunks): void;
}

export class TryStream {
  readonly #step: string;
  readonly #hooks: TryHooks;
  readonly #output: Output;
  #chunks: 'none' | 'kept' | 'unkept' = 'none';
  /** The first checkpoint that has followed unkept chunks, and has not said what becomes of them. */
  #undeclaredCheckpoint: string | null = null;
  #refusal: Error | null = null;
  #hasEnded = false;

  constructor(step: string, hooks: TryHooks, output: Output) {
    this.#step = step;
    this.#hooks = hooks;
    this.#output = output;
  }

  readonly emit = (chunk: unknown): void => {
    if (this.#hasEnded) return;
    if (this.#undeclaredCheckpoint !== null) throw this.#refuse(this.#undeclaredCheckpoint);
    const json = this.#output.encode(chunk);

    if (this.#chunks === 'none') this.#hooks.beforeFirstChunk?.();
    this.#chunks = 'unkept';
    this.#output.append(json);
  };

  /**
   * Call this before a checkpoint is written. Returns the name of the step if that write must keep
   * the step's chunks, and otherwise null.
   */
  onCheckpoint(name: string, keepChunks: boolean | undefined): string | null {
    // If the handler has caught the refusal, its checkpoint would move past the chunks that were lost.
    if (this.#refusal !== null) throw this.#refusal;
    if (this.#chunks !== 'unkept') return null;

    if (keepChunks === undefined && this.#output.needsDeclaration)
      this.#undeclaredCheckpoint ??= name;
    if (!keepChunks) return null;

    this.#output.flush();
    this.#chunks = 'kept';
    return this.#step;
  }

  /** Sends the remaining chunks. Later chunks are ignored, because a new try may have begun. */
  end(): void {
    this.#hasEnded = true;
    this.#output.flush();
  }

  #refuse(checkpoint: string): Error {
    if (this.#refusal !== null) return this.#refusal;
    this.#refusal = codedError(
      'invalidStep',
      `${describeEmitter(this.#step)} emits both before and after the checkpoint '${checkpoint}'. If a retry continues after the earlier chunks, set the checkpoint with { keepChunks: true }, and retry the task. If a retry emits those chunks again, use { keepChunks: false }, and retry the task with --fresh. In Python, the option is keep_chunks`,
    );

    // The checkpoint is stored, so a retry with the corrected code continues after these chunks.
    this.#output.flush();
    this.#output.write({ name: this.#step, checkpoint: null });
    this.#hooks.onRefused(this.#refusal);
    return this.#refusal;
  }
}
