/**
 * Runs handlers in worker threads. This is the main thread's side, and handler-thread.ts is the
 * other side. `HandlerThreads` hands out threads, `HandlerThread` exchanges messages with one
 * thread, and `ThreadAttempt` is one attempt in a thread.
 */

import type { Worker as Thread } from 'node:worker_threads';
import type { ErrorReport } from '../../../model/tasks/error-text.ts';
import type { Assignment } from '../../../protocol/schemas/workers.ts';
import type { Clock, Timer } from '../../../shared/clock.ts';
import type { Logger, LogLevel } from '../../../shared/logger.ts';
import { randomString, systemRandom } from '../../../shared/random.ts';
import { listTrustedCas, type TrustedCas } from '../../../shared/trusted-cas.ts';
import { type AttemptResources, NO_ATTEMPT_RESOURCES } from '../../resources/attempt-resources.ts';
import { startThread } from '../../shared/assets.ts';
import type { OutputStream } from '../exec/launcher.ts';
import {
  asUnstarted,
  createOutcome,
  type ExecutionOutcome,
  type Executor,
  type ExecutorHooks,
  failure,
  finishedAttempt,
  type HistoryPort,
  type Reservation,
  type RunningAttempt,
  type StopReason,
  safeString,
  stoppedOutcome,
  withOutput,
} from '../executor.ts';
import { isResultPurged } from '../results.ts';
import type { HandlerInfo } from './describe.ts';
import { GracePeriod } from './grace-period.ts';
import { listNodeFlags } from './register-tsx.ts';
import { killPrograms, listChildren } from './thread-programs.ts';

export interface HandlerThreadData {
  /** The URL of the module with the handlers. */
  readonly module: string;
  readonly cas: TrustedCas;
}

/** The messages to a handler thread and from it (handler-thread.ts). */
export type ThreadCommand =
  | {
      readonly type: 'start';
      readonly assignment: Assignment;
      readonly resources: AttemptResources;
      /** Marks the programs that the attempt starts (thread-programs.ts). */
      readonly tag: string;
    }
  | { readonly type: 'stop'; readonly reason: StopReason; readonly isWorkerClosing: boolean }
  | { readonly type: 'historyGrown'; readonly length: number }
  | { readonly type: 'workerClosing' }
  /** The response to a `call`: a value, or the message of an error. */
  | {
      readonly type: 'response';
      readonly request: number;
      readonly value?: unknown;
      readonly error?: string;
      /** The error has the code `resultPurged`, which the thread must pass on to the handler. */
      readonly isPurged?: boolean;
    };
/** The hook, and the methods of the history, that have a response. */
export type CalledHook =
  'readResults' | Exclude<keyof HistoryPort, 'watch' | 'watchClosing' | 'sendsChunksAtOnce'>;
export type ThreadEvent =
  | { readonly type: 'ready'; readonly handlers: HandlerInfo; readonly threadId: string | null }
  | { readonly type: 'progress'; readonly values: Parameters<ExecutorHooks['progress']> }
  | { readonly type: 'resume'; readonly values: Parameters<Required<ExecutorHooks>['resume']> }
  | { readonly type: 'output'; readonly stream: OutputStream; readonly chunk: Uint8Array }
  | {
      readonly type: 'log';
      readonly level: LogLevel;
      readonly message: string;
      readonly fields: Record<string, unknown> | undefined;
    }
  | {
      readonly type: 'call';
      readonly request: number;
      readonly hook: CalledHook;
      readonly args: unknown[];
    }
  | { readonly type: 'end'; readonly end: ExecutionOutcome }
  /**
   * The thread cannot continue. `epoch` names the attempt at fault, which may already have
   * finished. It is null if that attempt is unknown.
   */
  | ({ readonly type: 'broken'; readonly epoch: number | null } & ErrorReport);

/**
 * The pause before starting another thread, after a thread has failed to load a module that other
 * threads have loaded.
 */
const RELOAD_PAUSE_MS = 5000;
/**
 * A further thread may load for ten times as long as the first thread did, and at least this long.
 */
const MIN_LOAD_LIMIT_MS = 60_000;
const LOAD_LIMIT_FACTOR = 10;

interface ThreadOptions {
  readonly module: URL;
  readonly threads: number;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** Gets a thread that is ready, or the error that keeps every thread from loading the module. */
type Grant = (thread: HandlerThread | Error) => void;

/**
 * Runs the handlers of a module in up to `threads` threads, each with one attempt at a time. So a
 * crash of a thread is the fault of one attempt, and an attempt that does not stop can be ended
 * with its thread. An attempt begins only when it has reserved a thread that has loaded the module,
 * so the loading takes nothing from its timeout.
 */
export class HandlerThreads implements Executor {
  /** The module's handlers. Rejects if it cannot be loaded. */
  readonly handlers: Promise<HandlerInfo>;
  readonly #options: ThreadOptions;
  readonly #threads = new Set<HandlerThread>();
  /** The reservations that have no thread yet, oldest first. */
  readonly #waiting = new Set<Grant>();
  /** null until the first thread is ready, which may take as long as it needs. */
  #loadLimitMs: number | null = null;
  #reloadPause: Timer | null = null;
  #isClosed = false;
  /** Whether the process has modules of `--import`, which new threads should load too. */
  #loadsImports = listNodeFlags().includes('--import');

  constructor(options: ThreadOptions) {
    this.#options = options;
    this.handlers = this.#loadFirstThread();
  }

  /** A module of `--import` may work only in the main thread, as when it opens a port. */
  async #loadFirstThread(): Promise<HandlerInfo> {
    try {
      return await this.#addThread().handlers;
    } catch (error) {
      if (!this.#loadsImports || this.#isClosed) throw error;

      this.#loadsImports = false;
      const first = (error as Error).message;
      const handlers = await this.#addThread().handlers.catch(({ message }: Error) => {
        throw message === first ? error : new Error(`${first} (and without --import: ${message})`);
      });

      this.#skipImports(first);
      return handlers;
    }
  }

  #skipImports(error: string | null): void {
    this.#loadsImports = false;
    this.#options.logger.log(
      'warn',
      'a module of --import has failed in a thread, so the threads skip all such modules except tsx: let that module check isMainThread',
      { error },
    );
  }

  /** `Executor` requires this method, but attempts are started through their reservations. */
  readonly start = () => finishedAttempt(failure('an attempt in a thread needs a reservation'));

  reserve({ timeout }: Assignment): Reservation {
    const { clock, logger } = this.#options;
    // This is null while the reservation waits, and again after its release.
    let granted: HandlerThread | Error | null = null;
    let timer: Timer | null = null;
    const { promise: ready, resolve } = Promise.withResolvers<string | null>();

    const stopWaiting = (): void => {
      this.#waiting.delete(grant);
      timer?.cancel();
    };
    const grant: Grant = (thread) => {
      stopWaiting();
      granted = thread;
      if (thread instanceof HandlerThread) thread.isReserved = true;
      // Even a load error is no refusal: `start` turns it into a failed attempt.
      resolve(null);
    };

    // While other attempts keep all threads busy, another worker may be able to run this one.
    const limitWait = (): void => {
      timer = clock.after(timeout, () => {
        const isThreadComing = this.#count('ready') < this.#threads.size;
        if (isThreadComing) return limitWait();
        stopWaiting();
        resolve(`no thread was free within its timeout of ${timeout} ms`);
      });
    };

    this.#waiting.add(grant);
    this.#reconcile();
    if (timeout > 0 && granted === null) limitWait();

    return {
      ready,
      start: (assignment, hooks, resources = NO_ATTEMPT_RESOURCES) => {
        if (granted instanceof Error)
          return finishedAttempt(failure(`the handler module ${granted.message}`));
        if (granted?.phase !== 'ready') {
          const error = 'its thread ended before the attempt began';
          return finishedAttempt(asUnstarted(createOutcome('released', { error })));
        }

        const attempt = new ThreadAttempt(granted, assignment, hooks, clock, logger);
        granted.run(attempt, resources);
        return attempt;
      },
      release: () => {
        stopWaiting();
        if (granted instanceof HandlerThread) granted.isReserved = false;
        granted = null;
        this.#reconcile();
      },
    };
  }

  /** Ends the threads that run nothing. Later attempts start new ones. */
  endIdle(): void {
    if (this.#waiting.size > 0) return;
    for (const thread of this.#threads) {
      if (!thread.isReserved) thread.end();
    }
  }

  close(): void {
    this.#isClosed = true;
    this.#reloadPause?.cancel();
    for (const thread of this.#threads) thread.end();
  }

  #count(phase: HandlerThread['phase']): number {
    return [...this.#threads].filter((thread) => thread.phase === phase).length;
  }

  /** Hands out the free threads, and starts a thread for each reservation that is left. */
  #reconcile(): void {
    if (this.#isClosed) return;
    for (const thread of this.#threads) {
      const [grantOldest] = this.#waiting;
      if (grantOldest === undefined) return;
      if (thread.phase === 'ready' && !thread.isReserved) grantOldest(thread);
    }

    // After a failed load, make do with the ready threads for a while.
    if (this.#reloadPause !== null && this.#count('ready') > 0) return;
    while (
      this.#threads.size < this.#options.threads &&
      this.#count('loading') < this.#waiting.size
    )
      this.#addThread();
  }

  #addThread(): HandlerThread {
    const { module, clock, logger } = this.#options;
    const openedAt = clock.nowMs();
    const limitMs = this.#loadLimitMs;

    // No timeout of a task covers the loading, so an import that hangs would hold its tasks for
    // ever.
    const limit =
      limitMs === null
        ? null
        : clock.after(limitMs, () => thread.giveUp(`could not be loaded within ${limitMs} ms`));

    const thread = new HandlerThread(module, this.#loadsImports, logger, {
      onReady: () => {
        limit?.cancel();
        const neededMs = Math.ceil(clock.nowMs() - openedAt);
        this.#loadLimitMs ??= Math.max(MIN_LOAD_LIMIT_MS, LOAD_LIMIT_FACTOR * neededMs);
        this.#reconcile();
      },
      onPortInUse: (error) => {
        if (this.#loadsImports) this.#skipImports(error);
      },
      onExit: (loadError) => {
        limit?.cancel();
        this.#threads.delete(thread);
        if (loadError !== null && !this.#isClosed) this.#onLoadFailed(loadError);
        this.#reconcile();
      },
    });

    this.#threads.add(thread);
    return thread;
  }

  /** Fails one waiting attempt, unless a thread that has the module can still run it. */
  #onLoadFailed(error: Error): void {
    const { module, clock, logger } = this.#options;
    if (this.#count('ready') === 0) {
      const [grantOldest] = this.#waiting;
      grantOldest?.(error);
    } else if (this.#reloadPause === null) {
      logger.log(
        'warn',
        'a further thread could not load the handler module: tasks wait for the other threads',
        { module: module.href, error: error.message },
      );
      this.#reloadPause = clock.after(RELOAD_PAUSE_MS, () => {
        this.#reloadPause = null;
        this.#reconcile();
      });
    }
  }
}

interface ThreadListener {
  onReady(): void;
  /** Code outside the attempts has failed to open a port, after the thread had become ready. */
  onPortInUse(error: string | null): void;
  /** `loadError` is set if the thread has failed before it had loaded the module. */
  onExit(loadError: Error | null): void;
}

class HandlerThread {
  readonly #load = Promise.withResolvers<HandlerInfo>();
  readonly handlers = this.#load.promise;
  phase: 'loading' | 'ready' | 'ending' = 'loading';
  /** An attempt has this thread, from before its start until after its end. */
  isReserved = false;
  readonly #thread: Thread;
  readonly #logger: Logger;
  readonly #listener: ThreadListener;
  /** Keeps the tags apart from those of another cluster's workers on this machine. */
  readonly #tagPrefix = randomString(systemRandom, 16);
  /** The id by which Linux knows the thread. */
  #threadId: string | null = null;
  /** Whether the phase has ever been `ready`. A thread can also end while it is loading. */
  #hasLoaded = false;
  #attempt: ThreadAttempt | null = null;
  /** Why the thread has died, if it could not report that itself, for example without memory. */
  #crash: string | null = null;
  /** The first report that the thread cannot continue. */
  #broken: Extract<ThreadEvent, { readonly type: 'broken' }> | null = null;
  /** Kept apart from `#attempt`, because this hook is called after the attempt has ended. */
  #resume: ExecutorHooks['resume'];

  constructor(module: URL, loadsImports: boolean, logger: Logger, listener: ThreadListener) {
    this.#logger = logger;
    this.#listener = listener;
    this.#thread = startThread('executors/handler/handler-thread.ts', {
      workerData: { module: module.href, cas: listTrustedCas() } satisfies HandlerThreadData,
      name: 'quorate-handlers',
      loadsImports,
    });

    // Only the promise of the first thread is used.
    this.handlers.catch(() => {});

    this.#thread.on('message', (event: ThreadEvent) => this.#onEvent(event));
    this.#thread.on('error', (error: Error) => {
      this.#crash = `the handler's thread ended: ${error.message}`;
    });
    this.#thread.on('exit', (code) => this.#onExit(code));
  }

  #onEvent(event: ThreadEvent): void {
    switch (event.type) {
      case 'ready':
        if (this.phase !== 'loading') return;
        this.phase = 'ready';
        this.#hasLoaded = true;
        this.#threadId = event.threadId;
        this.#load.resolve(event.handlers);
        this.#listener.onReady();
        return;
      case 'progress':
        this.#attempt?.hooks.progress(...event.values);
        return;
      case 'resume':
        this.#resume?.(...event.values);
        return;
      case 'output':
        this.#attempt?.hooks.output.write(event.stream, event.chunk);
        return;
      case 'log':
        this.#logger.log(event.level, event.message, event.fields);
        return;
      case 'call':
        void this.#callHook(event);
        return;
      case 'end':
        this.#onFinished(event.end);
        return;
      case 'broken':
        if (event.errors[0]?.code === 'EADDRINUSE') this.#listener.onPortInUse(event.error);
        this.#broken ??= event;
        this.end();
    }
  }

  #onExit(code: number): void {
    const broken = this.#broken;
    const reason =
      broken?.error ?? this.#crash ?? `the handler's thread ended with exit code ${code}`;
    const wasUnneeded = this.phase === 'ending' && broken === null;
    this.phase = 'ending';
    this.#load.reject(new Error(reason));

    if (this.#attempt !== null) {
      // A thread that has run out of memory ends without a call of `end`.
      killPrograms(this.#getTag(this.#attempt), []);
      const causedExit = broken === null || broken.epoch === this.#attempt.assignment.epoch;
      this.#attempt.onThreadExit({ error: reason, errors: broken?.errors ?? [] }, causedExit);
      this.#attempt = null;
    }

    const hasFailedToLoad = !this.#hasLoaded && !wasUnneeded;
    const loadError = broken?.error ?? `could not be loaded: ${reason}`;
    this.#listener.onExit(hasFailedToLoad ? new Error(loadError) : null);
  }

  run(attempt: ThreadAttempt, resources: AttemptResources): void {
    this.#attempt = attempt;
    this.#resume = attempt.hooks.resume;
    const tag = this.#getTag(attempt);
    this.send({ type: 'start', assignment: attempt.assignment, resources, tag });

    const history = attempt.hooks.openHistory?.();
    history?.watch((length) => {
      if (length > 0 && this.#attempt === attempt) this.send({ type: 'historyGrown', length });
    });
    history?.watchClosing(() => this.send({ type: 'workerClosing' }));
  }

  /** Ends a thread that is still loading the module. */
  giveUp(error: string): void {
    this.#broken ??= { type: 'broken', error, errors: [], epoch: null };
    this.end();
  }

  send(command: ThreadCommand): void {
    this.#thread.postMessage(command);
  }

  end(): void {
    this.phase = 'ending';
    // List the children first, because another thread inherits them when this thread has ended.
    const children = this.#threadId === null ? [] : listChildren('self', this.#threadId);
    void this.#thread.terminate();
    // A thread that is inside `execSync` cannot end before its program has ended.
    if (this.#attempt !== null) killPrograms(this.#getTag(this.#attempt), children);
  }

  #getTag({ assignment }: ThreadAttempt): string {
    return `${this.#tagPrefix}-${assignment.epoch}`;
  }

  async #callHook({ request, hook, args }: Extract<ThreadEvent, { type: 'call' }>): Promise<void> {
    try {
      const hooks = this.#attempt?.hooks;
      const history = hooks?.openHistory?.();
      const call = hook === 'readResults' ? hooks?.readResults : history?.[hook];
      if (call === undefined) throw new Error('the attempt has ended');
      this.send({ type: 'response', request, value: await Reflect.apply(call, history, args) });
    } catch (error) {
      const isPurged = isResultPurged(error);
      const text = isPurged ? (error as Error).message : safeString(error);
      this.send({ type: 'response', request, error: text, isPurged });
    }
  }

  #onFinished(outcome: ExecutionOutcome): void {
    const attempt = this.#attempt;
    // If the thread is broken, `#onExit` decides the outcome.
    if (attempt === null || this.#broken !== null) return;
    this.#attempt = null;
    attempt.end(outcome);
  }
}

class ThreadAttempt implements RunningAttempt {
  readonly assignment: Assignment;
  readonly hooks: ExecutorHooks;
  readonly #done = Promise.withResolvers<ExecutionOutcome>();
  readonly done = this.#done.promise;
  readonly #thread: HandlerThread;
  readonly #grace: GracePeriod;
  readonly #logger: Logger;
  #finished = false;
  #stopReason: StopReason | null = null;

  constructor(
    thread: HandlerThread,
    assignment: Assignment,
    hooks: ExecutorHooks,
    clock: Clock,
    logger: Logger,
  ) {
    this.#thread = thread;
    this.assignment = assignment;
    this.hooks = hooks;
    this.#grace = new GracePeriod(clock);
    this.#logger = logger;
  }

  stop(reason: StopReason, graceMs: number, isWorkerClosing = false): void {
    if (this.#finished) return;

    const thread = this.#thread;
    const { taskId, epoch } = this.assignment;
    if (this.#stopReason === null) {
      this.#stopReason = reason;
      thread.send({ type: 'stop', reason, isWorkerClosing });
    }

    this.#grace.endWithin(graceMs, () => {
      this.#logger.log(
        'warn',
        'a handler did not stop within its stop timeout: terminating its thread',
        {
          taskId,
          epoch,
          reason: this.#stopReason,
          graceMs,
        },
      );
      thread.end();
    });
  }

  /** Ends the attempt. It fails if its own code ended the thread, and is released otherwise. */
  onThreadExit(cause: ErrorReport, causedExit: boolean): void {
    const { timeout } = this.assignment;
    if (this.#stopReason !== null)
      this.end(stoppedOutcome(this.#stopReason, timeout, {}, ', and its thread was ended'));
    else if (causedExit) this.end(createOutcome('failed', cause));
    else
      this.end(
        createOutcome('released', { error: `an earlier task ended the thread: ${cause.error}` }),
      );
  }

  end(outcome: ExecutionOutcome): void {
    this.#finished = true;
    this.#grace.cancel();
    this.#done.resolve(withOutput(outcome, this.hooks.output));
  }
}
