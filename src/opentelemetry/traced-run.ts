/*
 * Gives each attempt its own span, even if one call of the handler lasts for several attempts
 * (worker/executors/handler/kept-runs.ts). After an `await`, a function is back in the async context
 * in which it began, so its steps would all become children of the first attempt's span.
 *
 * The handler therefore runs in an OpenTelemetry context that forwards to the context of the current
 * attempt. If code outside the steps looks into that context, it may hold on to the span. The run is
 * then tied to its attempt, and is replayed after its next wait.
 */
import { type Context, context, type Span } from '@opentelemetry/api';
import { ATTEMPT } from '../worker/executors/handler/current-attempt.ts';
import type { RunFollower } from '../worker/executors/handler/middleware.ts';
import type { HandlerRun } from '../worker/executors/handler/run.ts';
import type { HandlerContext } from '../worker/index.ts';

/** Returns undefined if a test has called the handler with a context of its own. */
export const findRun = (handlerContext: HandlerContext): HandlerRun | undefined =>
  Reflect.get(handlerContext, ATTEMPT);

/** Calls `body` at once inside a new span, and ends the span when `body` has settled. */
type TraceAttempt = (body: (span: Span) => Promise<never>) => Promise<never>;

interface TracedAttempt {
  readonly span: Span;
  readonly context: Context;
  readonly resolve: (value: never) => void;
  readonly reject: (error: unknown) => void;
}

export class TracedRun implements RunFollower {
  readonly #run: HandlerRun | undefined;
  readonly #traceAttempt: TraceAttempt;
  #attempt!: TracedAttempt;
  /** Settles like the current attempt, once its span has ended. */
  #result!: Promise<never>;
  readonly #forwarding: Context = {
    getValue: (key) => this.#read().context.getValue(key),
    setValue: (key, value) => this.#read().context.setValue(key, value),
    deleteValue: (key) => this.#read().context.deleteValue(key),
  };

  constructor(handlerContext: HandlerContext, traceAttempt: TraceAttempt) {
    this.#run = findRun(handlerContext);
    this.#traceAttempt = traceAttempt;
    this.#beginAttempt();
  }

  /** Calls the handler, and settles like the handler once the last span has ended. */
  async call(handler: () => Promise<never>): Promise<never> {
    await context.with(this.#forwarding, handler).then(
      (value) => this.#attempt.resolve(value),
      (error) => this.#attempt.reject(error),
    );
    return this.#result;
  }

  readSpan(): Span {
    return this.#read().span;
  }

  /** The active context, for a caller that will not hold on to it. */
  peekContext(): Context {
    const active = context.active();
    return active === this.#forwarding ? this.#attempt.context : active;
  }

  onSuspended(error: unknown): void {
    this.#attempt.reject(error);
  }

  onContinued(): void {
    this.#beginAttempt();
  }

  #read(): TracedAttempt {
    this.#run?.readAttempt();
    return this.#attempt;
  }

  #beginAttempt(): void {
    this.#result = this.#traceAttempt(
      (span) =>
        new Promise((resolve, reject) => {
          this.#attempt = { span, context: context.active(), resolve, reject };
        }),
    );
    // Nobody awaits the result of an attempt that has left a kept run behind.
    this.#result.catch(() => {});
  }
}
