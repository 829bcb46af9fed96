interface QueueHooks {
  readonly onFull: () => void;
  readonly onDrained: () => void;
  /** The reader stopped before the end. */
  readonly onLeft: () => void;
}

const MAX_QUEUED_LINES = 64;

/**
 * Passes the lines of a streamed response to one reader, which uses `for await`. If the reader
 * falls behind, `onFull` asks the source to pause. `onDrained` follows when the reader has caught
 * up.
 */
export class LineQueue<Line> implements AsyncIterable<Line>, AsyncIterator<Line> {
  readonly #queued: Line[] = [];
  readonly #hooks: QueueHooks;
  #nextIndex = 0;
  #full = false;
  #ended = false;
  #waitingReader: ((result: IteratorResult<Line>) => void) | null = null;

  constructor(hooks: QueueHooks) {
    this.#hooks = hooks;
  }

  push(line: Line): void {
    if (this.#ended) return;
    if (this.#waitingReader !== null) {
      const resolve = this.#waitingReader;
      this.#waitingReader = null;
      resolve({ done: false, value: line });
      return;
    }

    this.#queued.push(line);
    if (!this.#full && this.#queued.length - this.#nextIndex >= MAX_QUEUED_LINES) {
      this.#full = true;
      this.#hooks.onFull();
    }
  }

  /** Ends the queue. The reader still gets the queued lines. */
  end(): void {
    this.#ended = true;
    if (this.#waitingReader === null) return;
    const resolve = this.#waitingReader;
    this.#waitingReader = null;
    resolve({ done: true, value: undefined });
  }

  next(): Promise<IteratorResult<Line>> {
    if (this.#nextIndex < this.#queued.length) {
      const value = this.#queued[this.#nextIndex++] as Line;
      if (this.#nextIndex === this.#queued.length) {
        this.#queued.length = 0;
        this.#nextIndex = 0;
        if (this.#full) {
          this.#full = false;
          this.#hooks.onDrained();
        }
      }
      return Promise.resolve({ done: false, value });
    }

    if (this.#ended) return Promise.resolve({ done: true, value: undefined });
    return new Promise((resolve) => {
      this.#waitingReader = resolve;
    });
  }

  return(): Promise<IteratorResult<Line>> {
    this.#queued.length = 0;
    this.#nextIndex = 0;
    this.end();
    this.#hooks.onLeft();
    return Promise.resolve({ done: true, value: undefined });
  }

  [Symbol.asyncIterator](): AsyncIterator<Line> {
    return this;
  }
}
