import type { Clock } from '../../../../shared/clock.ts';
import { type LogLine, readFrames } from './frames.ts';
import { MAX_COMPARED_BYTES } from './reader.ts';

/**
 * The live output of a running container, with the time at which each frame arrived. Frames are
 * held back until `read` is called, so that continuation.ts can first compare them with the
 * engine's log.
 */
export class Attachment {
  readonly heldFrames: LogLine[] = [];
  readonly #frames: ReturnType<typeof readFrames>;
  readonly #clock: Clock;
  readonly #holding: Promise<void>;
  #heldBytes = 0;
  #isBeingRead = false;

  constructor(source: AsyncIterable<Buffer>, clock: Clock) {
    this.#frames = readFrames(source);
    this.#clock = clock;
    this.#holding = this.#hold();
    // `read` reports the error, unless the attachment is given up before.
    this.#holding.catch(() => {});
  }

  get isFull(): boolean {
    return this.#heldBytes > MAX_COMPARED_BYTES;
  }

  /** Yields all frames, beginning with those that were held back. */
  async *read(): AsyncGenerator<LogLine> {
    this.#isBeingRead = true;
    yield* this.heldFrames.splice(0);
    // `#hold` may already be waiting for one more frame.
    await this.#holding;
    yield* this.heldFrames.splice(0);
    for await (const frame of this.#frames) yield { ...frame, loggedAt: this.#clock.wallMs() };
  }

  async #hold(): Promise<void> {
    while (!this.#isBeingRead && !this.isFull) {
      const { done, value } = await this.#frames.next();
      if (done) return;
      this.heldFrames.push({ ...value, loggedAt: this.#clock.wallMs() });
      this.#heldBytes += value.bytes.length;
    }
  }
}
