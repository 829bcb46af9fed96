/**
 * All handlers of a worker share one process, so the fault of one handler can hit every task. This
 * file finds the attempt that is to blame (current-attempt.ts) for three such faults:
 *
 * - An error that is thrown outside the handler's promise, as in a timer, fails only that attempt.
 *   Errors of other code have their usual effect. An unhandled rejection belongs to the code that
 *   has rejected the promise, because Node.js does not record who has created it. Recording that
 *   with a promise hook would double the cost of every `await` in the process.
 * - A handler that blocks the event loop for too long is reported, or ends the process.
 * - If a handler calls `process.exit`, the worker's last report names the attempt.
 */

import { inspect } from 'node:util';
import { isMainThread } from 'node:worker_threads';
import { formatErrorChain } from '../../../model/tasks/error-text.ts';
import type { Logger } from '../../../shared/logger.ts';
import { getProcessWide } from '../../../shared/process-wide.ts';
import { isInspectorOpen, LOOP_BLOCKED } from '../../connection/interrupt-main-thread.ts';
import { getLastTick, getSharedMs } from '../../connection/thread.ts';
import { blockLimit, OWNS_PROCESS } from '../../shared/native-hang-limit.ts';
import { describeThrown } from '../describe-thrown.ts';
import { type CodeOwner, getCurrentOwner } from './current-attempt.ts';

export interface ProcessExit {
  /** The attempt that has caused the exit. */
  readonly owner: CodeOwner | null;
  /** The outcome of that attempt. */
  readonly state: 'failed' | 'timedOut';
  readonly cause: Error;
  readonly isShutdown: boolean;
}

/** A worker in this process. */
interface FaultListener {
  /** Must be synchronous. */
  onProcessExit(exit: ProcessExit): void;
  /** Reports a handler that blocks for too long. null if the process may be ended instead. */
  readonly onBlocked: ((owner: CodeOwner, error: Error) => void) | null;
}

const workers = new Set<FaultListener>();
/** Set while a blocked loop is being handled, so that `onExit` can name it as the cause. */
let blockedError: Error | null = null;
let isExiting = false;
/** Identifies the last block that was reported, because several threads may watch the main loop. */
let reportedTick: number | null = null;

/**
 * Installs the fault handlers, and returns a function that uninstalls them. All copies of the
 * package in a process share these handlers. Otherwise each copy would mistake the other's listener
 * for a listener of the application.
 */
export const installFaultHandlers = getProcessWide('installFaultHandlers', install);

function install(worker: FaultListener): () => void {
  if (workers.size === 0) {
    // Our `exit` listener must run before the program's own listeners, because those may throw.
    process.on('uncaughtException', onUncaught).prependListener('exit', onExit);
    // Another thread notices a blocked loop, and calls this global through the inspector.
    Object.defineProperty(globalThis, Symbol.for(LOOP_BLOCKED), {
      value: onLoopBlocked,
      configurable: true,
    });
  }
  workers.add(worker);
  shareOwnership();

  return () => {
    workers.delete(worker);
    shareOwnership();
    if (workers.size === 0) process.off('uncaughtException', onUncaught).off('exit', onExit);
  };
}

/** If an application embeds an agent, or runs its worker in a thread, it keeps its process. */
function shareOwnership(): void {
  const hasAgent = [...workers].some(({ onBlocked }) => onBlocked !== null);
  blockLimit[OWNS_PROCESS] = Number(workers.size > 0 && !hasAgent && isMainThread);
}

/** Gets the rejections that belong to no attempt. While it is null, they end the process. */
const ownerless = getProcessWide('ownerlessRejections', { logger: null as Logger | null });

/**
 * For a process that runs only handlers, and no application. If a handler forgets to await a call
 * of a shared client, that client's connection rejects the promise, outside of every attempt.
 */
export function logOwnerlessRejections(logger: Logger): void {
  ownerless.logger = logger;
}

/** Also gets unhandled rejections, unless the program has a listener for them. */
function onUncaught(error: unknown, origin: NodeJS.UncaughtExceptionOrigin): void {
  const attempt = getCurrentOwner();
  // An `exit` listener threw. Node.js would keep running, but all attempts are already reported.
  if (isExiting) crash(error);

  if (attempt !== null) {
    attempt.onUncaughtError(error);
    return;
  }

  const hasApplicationListener = process.listenerCount('uncaughtException') > 1;
  if (hasApplicationListener) return;
  if (origin !== 'unhandledRejection' || ownerless.logger === null) crash(error);

  logOwnerlessRejection(ownerless.logger, error);
}

export function logOwnerlessRejection(logger: Logger, error: unknown): void {
  logger.log(
    'error',
    'a promise was rejected outside of every task, and nothing has handled it, so no task fails: look for a missing await in the handlers',
    { error: formatErrorChain(describeThrown(error)) },
  );
}

/** Ends the process as Node.js would if nobody listened for uncaught errors. */
function crash(error: unknown): never {
  process.stderr.write(`${inspect(error)}\n`);
  process.exit(1);
}

/**
 * Called in the middle of the code that has been blocking the main loop for `blockedMs`. `tick`
 * identifies the loop's last tick before the block. If the block has lasted too long, this ends the
 * process, or reports the block to the application that embeds the worker.
 */
function onLoopBlocked(blockedMs: number, tick: number): void {
  const owner = getCurrentOwner();
  if (owner === null || isInspectorOpen()) return;
  const isBlockOver = tick !== getLastTick();
  if (isBlockOver || tick === reportedTick) return;

  // A timeout also runs while the process is frozen, but `blockedMs` leaves that time out.
  const excusedMs = owner.timeoutMs > 0 ? ((getSharedMs() - tick) | 0) - blockedMs : 0;
  if (owner.remainingBlockMs(blockedMs) + excusedMs > 0) return;

  reportedTick = tick;
  blockedError = new Error(
    `the handler blocked the worker's main loop for ${(blockedMs / 1000).toFixed(1)} s, longer than allowed: await now and then, or compute in a thread`,
  );
  // The stack then begins with the interrupted code.
  Error.captureStackTrace(blockedError, onLoopBlocked);

  const listeners = [...workers].flatMap(({ onBlocked }) => onBlocked ?? []);
  if (listeners.length === 0) process.exit(1);
  try {
    for (const onBlocked of listeners) onBlocked(owner, blockedError);
  } finally {
    blockedError = null;
  }
}

/** Success, or the conventional code after SIGHUP, SIGINT or SIGTERM. */
const SHUTDOWN_EXIT_CODES = new Set([0, 129, 130, 143]);

function onExit(code: number): void {
  isExiting = true;
  const cause =
    blockedError ??
    new Error(
      `the handler called process.exit(${code}), which ends the worker: return or throw instead`,
    );
  // The stack then begins where the handler made the call.
  if (blockedError === null) Error.captureStackTrace(cause, process.exit);

  const owner = getCurrentOwner();
  const hasTimeout = owner !== null && owner.timeoutMs > 0;
  const state = blockedError !== null && hasTimeout ? 'timedOut' : 'failed';
  const isShutdown = SHUTDOWN_EXIT_CODES.has(code) && owner === null;

  for (const worker of workers) worker.onProcessExit({ owner, state, cause, isShutdown });

  // The service manager must not take this for a planned end.
  if (owner !== null && code === 0) process.exitCode = 1;
}
