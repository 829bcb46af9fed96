interface QueueHooks {
  readonly onFull: () => void;
  readonly onDrained: () => void;
  /** The reader stopped before the end. */
  readonly onLeft: () => void;
}

/** A queue with one reader and back-pressure. */
export class LineQueue<Line> implements AsyncIterable<Line>, AsyncIterator<Line> {
  readonly #queued: Line[] = [];
  readonly #hooks: QueueHooks;
  #index = 0;
  #full = false;
  #ended = false;
  #waiting: ((result: IteratorResult<Line>) => void) | null = null;

  constructor(hooks: QueueHooks) {
    this.#hooks = hooks;
  }

  push(line: Line): void {
    if (this.#ended) return;
    if (this.#waiting !== null) {
      const resolve = this.#waiting;
      this.#waiting = null;
      resolve({ done: false, value: line });
      return;
    }

    this.#queued.push(line);
    if (!this.#full && this.#queued.length - this.#index >= MAX_QUEUED_LINES) {
      this.#full = true;
      this.#hooks.onFull();
    }
  }

  /** Ends the queue. The reader still gets the queued lines. */
  end(): void {
    this.#ended = true;
    if (this.#waiting === null) return;
    const resolve = this.#waiting;
    this.#waiting = null;
    resolve({ done: true, value: undefined });
  }

  next(): Promise<IteratorResult<Line>> {
    if (this.#index < this.#queued.length) {
      const value = this.#queued[this.#index++] as Line;
      if (this.#index === this.#queued.length) {
        this.#queued.length = 0;
        this.#index = 0;
        if (this.#full) {
          this.#full = false;
          this.#hooks.onDrained();
        }
      }
      return Promise.resolve({ done: false, value });
    }

    if (this.#ended) return Promise.resolve({ done: true, value: undefined });
    return new Promise((resolve) => {
      this.#waiting = resolve;
    });
  }

  return(): Promise<IteratorResult<Line>> {
    this.#queued.length = 0;
    this.#index = 0;
    this.end();
    this.#hooks.onLeft();
    return Promise.resolve({ done: true, value: undefined });
  }

  [Symbol.asyncIterator](): AsyncIterator<Line> {
    return this;
  }
}

const MAX_QUEUED_LINES = 64;
