/** The entry point of a handler thread (threads.ts). Runs one attempt at a time. */

import { parentPort, workerData } from 'node:worker_threads';
import type { Assignment } from '../../../protocol/schemas/workers.ts';
import { sleep, systemClock } from '../../../shared/clock.ts';
import type { Logger } from '../../../shared/logger.ts';
import { adoptTrustedCas } from '../../../shared/trusted-cas.ts';
import { describeThrown } from '../describe-thrown.ts';
import { codedError } from '../errors.ts';
import type { OutputStream } from '../exec/launcher.ts';
import type { Executor, ExecutorHooks, HistoryPort, RunningAttempt } from '../executor.ts';
import { AttemptOutput } from '../output.ts';
import { refuseBatchesInThreads } from './batches/slots.ts';
import { getCurrentOwner } from './current-attempt.ts';
import { describeHandlers } from './describe.ts';
import { logOwnerlessRejection } from './faults.ts';
import { createHandlerExecutor } from './handler.ts';
import { KeptRuns } from './kept-runs.ts';
import { loadHandlers } from './load-handlers.ts';
import { listNodeFlags, registerTsxInThread } from './register-tsx.ts';
import { ATTEMPT_TAG, readOwnThreadId } from './thread-programs.ts';
import type { CalledHook, HandlerThreadData, ThreadCommand, ThreadEvent } from './threads.ts';

/** The longest timer in Node.js. The main thread enforces limits by terminating this thread. */
const NO_LIMIT_MS = 2 ** 31 - 1;

const emit = (event: ThreadEvent): void => parentPort?.postMessage(event);
const logger: Logger = {
  log: (level, message, fields) => emit({ type: 'log', level, message, fields }),
  child: () => logger,
};
/** Sends output to the main thread, which keeps it. */
class ForwardedOutput extends AttemptOutput {
  override write(stream: OutputStream, chunk: Uint8Array): void {
    // Copied, because a small Buffer is a view of a larger one, and all of that would be sent.
    emit({ type: 'output', stream, chunk: new Uint8Array(chunk) });
  }
}
/** Set before `running`, because a handler can exit the thread synchronously. */
let assignment: Assignment | null = null;
let running: RunningAttempt | null = null;

/** The calls of hooks that wait for the main thread's response, by their number. */
const requests = new Map<
  number,
  (response: { value?: unknown; error?: string; isPurged?: boolean }) => void
>();
let lastRequest = 0;
/** The announced length of the running attempt's history, and who is told of it. */
let historyWatch: { length: number; listener?: (length: number) => void } = { length: 0 };
/** Whether the worker has begun to close, and who is told of it. */
const closing: { hasBegun: boolean; listener?: (() => void) | undefined } = { hasBegun: false };

/**
 * Calls a hook in the main thread. This works only during the attempt `owner`, because code that
 * outlives its attempt must not call the next attempt's hooks.
 */
function callHook(owner: Assignment, hook: CalledHook, args: unknown[]): Promise<never> {
  return new Promise<never>((resolve, reject) => {
    if (owner !== assignment) throw new Error('the attempt has ended');
    const request = ++lastRequest;
    requests.set(request, ({ value, error, isPurged }) => {
      if (error === undefined) resolve(value as never);
      else reject(isPurged ? codedError('resultPurged', error) : new Error(error));
    });
    emit({ type: 'call', request, hook, args });
  });
}

const forwardHistory = (owner: Assignment): HistoryPort => ({
  write: (...args) => callHook(owner, 'write', args),
  read: (...args) => callHook(owner, 'read', args),
  readChildren: (...args) => callHook(owner, 'readChildren', args),
  readFailedChildren: (...args) => callHook(owner, 'readFailedChildren', args),
  admitRetry: (...args) => callHook(owner, 'admitRetry', args),
  pauseTimeout: (...args) => callHook(owner, 'pauseTimeout', args),
  restartTimeout: (...args) => callHook(owner, 'restartTimeout', args),
  suspendAfterStop: (...args) => callHook(owner, 'suspendAfterStop', args),
  watch(listener) {
    if (owner !== assignment) return;
    historyWatch.listener = listener;
    listener(historyWatch.length);
  },
  watchClosing(listener) {
    if (owner !== assignment) return;
    closing.listener = listener;
    if (closing.hasBegun) listener();
  },
});

/**
 * The modules of `--import` are written for the main thread. Their listeners for errors would hide
 * the failure of a task, or would exit this thread while it runs another task.
 *
 * Such a module also learns that its port is taken only after it has looked up its host. That error
 * must end this thread before the thread is ready, so that the pool can skip the module.
 */
async function settleImports(): Promise<void> {
  process.removeAllListeners('unhandledRejection');
  process.removeAllListeners('uncaughtException');

  do await sleep(systemClock, 1);
  while (process.getActiveResourcesInfo().includes('GetAddrInfoReqWrap'));
}

async function serve(): Promise<void> {
  if (listNodeFlags().includes('--import')) await settleImports();

  const { module, cas } = workerData as HandlerThreadData;
  adoptTrustedCas(cas);
  await registerTsxInThread(module);
  const handlers = await loadHandlers(new URL(module));
  const executor = createHandlerExecutor({
    handlers,
    clock: systemClock,
    logger,
    maxBlockMs: NO_LIMIT_MS,
    keptRuns: new KeptRuns(),
  });

  parentPort?.on('message', (command: ThreadCommand) => onCommand(executor, command));

  const info = describeHandlers(handlers);
  refuseBatchesInThreads(info);
  emit({ type: 'ready', handlers: info, threadId: readOwnThreadId() });
}

function onCommand(executor: Executor, command: ThreadCommand): void {
  switch (command.type) {
    case 'start':
      startAttempt(executor, command);
      return;
    case 'stop':
      running?.stop(command.reason, NO_LIMIT_MS, command.isWorkerClosing);
      return;
    case 'response':
      requests.get(command.request)?.(command);
      requests.delete(command.request);
      return;
    case 'historyGrown':
      historyWatch.length = command.length;
      historyWatch.listener?.(command.length);
      return;
    case 'workerClosing':
      closing.hasBegun = true;
      closing.listener?.();
      return;
    default:
      command satisfies never;
  }
}

function startAttempt(
  executor: Executor,
  command: Extract<ThreadCommand, { type: 'start' }>,
): void {
  // Each thread has its own copy of the environment.
  process.env[ATTEMPT_TAG] = command.tag;
  assignment = command.assignment;
  historyWatch = { length: 0 };
  const hooks: ExecutorHooks = {
    progress: (...values) => emit({ type: 'progress', values }),
    output: new ForwardedOutput(),
    readResults: assignment.hasResults
      ? (...args) => callHook(command.assignment, 'readResults', args)
      : undefined,
    resume: (...values) => emit({ type: 'resume', values }),
    openHistory: () => forwardHistory(command.assignment),
  };

  running = executor.start(assignment, hooks, command.resources);
  void running.done.then((outcome) => {
    assignment = null;
    running = null;
    closing.listener = undefined;
    emit({ type: 'end', end: outcome });
  });
}

function reportFaults(): void {
  process.on('uncaughtException', (error, origin) => {
    const attempt = getCurrentOwner();
    if (attempt !== null) attempt.onUncaughtError(error);
    // The promise may be from an earlier task, which has forgotten to await a shared client.
    else if (origin === 'unhandledRejection') logOwnerlessRejection(logger, error);
    // Node.js lost track of the async context, but only one attempt runs here.
    else emit({ type: 'broken', ...describeThrown(error), epoch: assignment?.epoch ?? null });
  });

  process.prependListener('exit', (code) => {
    const cause = new Error(
      `the handler called process.exit(${code}), which ends its thread: return or throw instead`,
    );
    // The stack then begins where the handler made the call.
    Error.captureStackTrace(cause, process.exit);
    emit({
      type: 'broken',
      ...describeThrown(cause),
      epoch: (getCurrentOwner() ?? assignment)?.epoch ?? null,
    });
  });
}

void serve()
  .catch((error: Error) => emit({ type: 'broken', error: error.message, errors: [], epoch: null }))
  .then(reportFaults);
