import { Worker as Thread } from 'node:worker_threads';
import type { Clock, Timer } from '../../../clock.js';
import type { Logger, LogLevel } from '../../../logger.js';
import type { Assignment } from '../../../protocol/worker-schemas.js';
import { type Given, NOTHING_GIVEN } from '../../resources/attempt-resources.js';
import {
  type AttemptEnding,
  ending,
  type Executor,
  type ExecutorHooks,
  failure,
  type RunningAttempt,
  type StopReason,
  stoppedState,
  stoppedText,
  withOutput,
} from '../executor.js';
import type { OutputStream } from '../exec/launcher.js';

/** The messages to a handler thread and from it (handler-thread.ts). */
export type ThreadOrder =
  | { readonly type: 'start'; readonly assignment: Assignment; readonly given: Given }
  | { readonly type: 'stop'; readonly reason: StopReason };
export type ThreadWord =
  | { readonly type: 'ready'; readonly handlers: readonly string[] }
  | { readonly type: 'progress'; readonly fraction: number | null; readonly message: string | null }
  | { readonly type: 'output'; readonly stream: OutputStream; readonly chunk: Uint8Array }
  | {
      readonly type: 'log';
      readonly level: LogLevel;
      readonly message: string;
      readonly fields: Record<string, unknown> | undefined;
    }
  | { readonly type: 'end'; readonly end: AttemptEnding }
  /**
   * The thread cannot continue. `epoch` is that of the attempt whose code caused it, which may have
   * ended already, or null if unknown.
   */
  | { readonly type: 'broken'; readonly error: string; readonly epoch: number | null };

export interface HandlerThreads extends Executor {
  /** The names of the module's handlers. Rejects if it cannot be loaded. */
  readonly handlers: Promise<readonly string[]>;
  close(): void;
}

/**
 * Runs the handlers of a module in up to `threads` threads, each with one attempt at a time. So a
 * crash of a thread is the fault of one attempt, and an attempt that does not stop can be ended
 * with its thread. Further attempts wait for a free thread.
 */
export function createHandlerThreads(options: {
  readonly module: URL;
  readonly threads: number;
  readonly clock: Clock;
  readonly logger: Logger;
}): HandlerThreads {
  const { module, clock, logger } = options;
  const all = new Set<HandlerThread>();
  const waiting: ThreadAttempt[] = [];
  let closed = false;

  const open = (): HandlerThread => {
    const thread = new HandlerThread(module, logger, {
      free: () => startWaiting(),
      gone: () => {
        all.delete(thread);
        startWaiting();
      },
    });
    all.add(thread);
    return thread;
  };
  const startWaiting = (): void => {
    while (!closed && waiting.length > 0) {
      const thread =
        [...all].find((each) => each.isFree) ?? (all.size < options.threads ? open() : null);
      if (thread === null) return;
      thread.run(waiting.shift() as ThreadAttempt);
    }
  };

  const first = open();
  return {
    handlers: first.handlers,
    start(assignment, hooks, given = NOTHING_GIVEN) {
      const attempt = new ThreadAttempt(assignment, hooks, given, clock, logger, () => {
        const at = waiting.indexOf(attempt);
        if (at >= 0) waiting.splice(at, 1);
      });
      waiting.push(attempt);
      startWaiting();
      return attempt;
    },
    close() {
      closed = true;
      for (const thread of all) thread.end();
    },
  };
}

class HandlerThread {
  readonly handlers: Promise<readonly string[]>;
  readonly #thread: Thread;
  readonly #pool: { readonly free: () => void; readonly gone: () => void };
  #attempt: ThreadAttempt | null = null;
  #broken: Extract<ThreadWord, { readonly type: 'broken' }> | null = null;
  #ending = false;

  constructor(module: URL, logger: Logger, pool: { free(): void; gone(): void }) {
    this.#pool = pool;
    this.#thread = new Thread(new URL('./handler-thread.js', import.meta.url), {
      workerData: module.href,
      name: 'quorate-handlers',
    });
    this.handlers = new Promise((resolve, reject) => {
      this.#thread.on('message', (word: ThreadWord) => {
        switch (word.type) {
          case 'ready':
            resolve(word.handlers);
            return;
          case 'progress':
            this.#attempt?.hooks.progress(word.fraction, word.message);
            return;
          case 'output':
            this.#attempt?.hooks.output.write(word.stream, word.chunk);
            return;
          case 'log':
            logger.log(word.level, word.message, word.fields);
            return;
          case 'end':
            this.#ended(word.end);
            return;
          case 'broken':
            this.#broken ??= word;
            this.end();
        }
      });
      let fatal: string | null = null;
      // Raised when the thread could not report its end itself, for example without memory.
      this.#thread.on('error', (error) => {
        fatal = `the handler's thread ended: ${error.message}`;
      });
      this.#thread.on('exit', (code) => {
        const why =
          this.#broken?.error ?? fatal ?? `the handler's thread ended with exit code ${code}`;
        reject(new Error(why));
        this.#attempt?.died(
          why,
          this.#broken === null || this.#broken.epoch === this.#attempt.assignment.epoch,
        );
        this.#attempt = null;
        pool.gone();
      });
    });
    // Only the promise of the first thread is used.
    this.handlers.catch(() => {});
  }

  get isFree(): boolean {
    return this.#attempt === null && !this.#ending;
  }

  run(attempt: ThreadAttempt): void {
    this.#attempt = attempt;
    attempt.thread = this;
    this.order({ type: 'start', assignment: attempt.assignment, given: attempt.given });
  }

  order(order: ThreadOrder): void {
    this.#thread.postMessage(order);
  }

  end(): void {
    this.#ending = true;
    void this.#thread.terminate();
  }

  #ended(end: AttemptEnding): void {
    const attempt = this.#attempt;
    if (attempt === null || this.#broken !== null) return;
    this.#attempt = null;
    attempt.end(end);
    this.#pool.free();
  }
}

class ThreadAttempt implements RunningAttempt {
  readonly assignment: Assignment;
  readonly hooks: ExecutorHooks;
  readonly given: Given;
  readonly done: Promise<AttemptEnding>;
  thread: HandlerThread | null = null;
  readonly #clock: Clock;
  readonly #logger: Logger;
  readonly #leave: () => void;
  #resolve!: (end: AttemptEnding) => void;
  #over = false;
  #stopped: StopReason | null = null;
  #timer: Timer | null = null;

  /** `leave` removes the attempt from the queue for a thread. */
  constructor(
    assignment: Assignment,
    hooks: ExecutorHooks,
    given: Given,
    clock: Clock,
    logger: Logger,
    leave: () => void,
  ) {
    this.assignment = assignment;
    this.hooks = hooks;
    this.given = given;
    this.#clock = clock;
    this.#logger = logger;
    this.#leave = leave;
    this.done = new Promise((resolve) => {
      this.#resolve = resolve;
    });
  }

  stop(reason: StopReason, graceMs: number): void {
    if (this.#over) return;
    const { thread } = this;
    if (thread === null) {
      this.#leave();
      // The attempt has not run, so the task must not lose a try.
      if (reason === 'timeout')
        this.end(
          ending('returned', {
            error: `no thread was free within its timeout of ${this.assignment.timeoutMs} ms`,
          }),
        );
      else this.end(stoppedEnding(reason, this.assignment, ' before a thread was free'));
      return;
    }
    if (this.#stopped === null) {
      this.#stopped = reason;
      thread.order({ type: 'stop', reason });
    }
    this.#timer?.cancel();
    this.#timer = this.#clock.after(graceMs, () => {
      const { taskId, epoch } = this.assignment;
      this.#logger.log('warn', 'a handler did not stop within its grace: its thread is ended', {
        taskId,
        epoch,
        reason: this.#stopped,
        graceMs,
      });
      thread.end();
    });
  }

  /**
   * The thread ended while the attempt ran. If the attempt is not `guilty`, code that an earlier
   * attempt left in the thread ended it, and the task is tried again.
   */
  died(why: string, guilty: boolean): void {
    if (this.#stopped !== null)
      this.end(stoppedEnding(this.#stopped, this.assignment, ', and its thread was ended'));
    else
      this.end(
        guilty
          ? failure(why)
          : ending('returned', { error: `an earlier task ended the thread: ${why}` }),
      );
  }

  end(end: AttemptEnding): void {
    this.#over = true;
    this.#timer?.cancel();
    this.#resolve(withOutput(end, this.hooks.output));
  }
}

const stoppedEnding = (
  reason: StopReason,
  { timeoutMs }: Assignment,
  more: string,
): AttemptEnding => ending(stoppedState(reason), { error: stoppedText(reason, timeoutMs) + more });
