/*
 * The chunks that a handler without steps passes to `context.emit`. The whole attempt counts as one
 * try of a step with the name HANDLER_STEP, so managers and readers need no rule of their own.
 *
 * A handler with steps runs again from its first line after every wait, and would emit its chunks
 * again each time. So a handler may use either steps or `context.emit`. Whichever comes second
 * fails the task, which shows the mistake in the first test instead of after the first crash.
 */
import { HANDLER_STEP } from '../../model/steps/stream.ts';
import { codedError } from '../executors/errors.ts';
import type { StreamWriter } from './stream-writer.ts';
import type { TryHooks, TryStream } from './try-stream.ts';

export const createMixedEmitError = (): Error =>
  codedError(
    'invalidStep',
    "a handler with steps, waits or children cannot use context.emit, because a replay would repeat the chunks. Use the emit of a step instead: step('name', ({ emit }) => ...)",
  );

export class HandlerStream {
  readonly #writer: StreamWriter;
  readonly #hooks: TryHooks;
  #try: TryStream | null = null;
  #isUsed = false;
  #hasReadCheckpoint = false;
  #hasEnded = false;

  constructor(writer: StreamWriter, hooks: TryHooks) {
    this.#writer = writer;
    this.#hooks = hooks;
  }

  get currentTry(): TryStream | null {
    return this.#try;
  }

  /** Whether the handler has called `context.emit` in this run. */
  get isUsed(): boolean {
    return this.#isUsed;
  }

  /** Withdraws what earlier attempts have emitted. Call this before the handler runs. */
  restart(): void {
    this.#try = this.#writer.beginTry(HANDLER_STEP, this.#hooks);
  }

  onCheckpointRead(): void {
    this.#hasReadCheckpoint = true;
    this.#try?.onCheckpointRead();
  }

  emit(chunk: unknown): void {
    if (this.#hasEnded) return;
    this.#isUsed = true;
    this.#try ??= this.#writer.beginTry(HANDLER_STEP, this.#hooks);
    if (this.#hasReadCheckpoint) this.#try.onCheckpointRead();
    this.#try.emit(chunk);
  }

  /** Sends the buffered chunks now, so that they are stored before the attempt's outcome. */
  flush(): void {
    this.#writer.flush(HANDLER_STEP);
  }

  /** Later chunks are ignored, such as those of a timer that has outlived the handler. */
  end(): void {
    this.#hasEnded = true;
    this.flush();
  }
}
