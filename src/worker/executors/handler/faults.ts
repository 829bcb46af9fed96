import { inspect } from 'node:util';
import { type CodeOwner, responsible } from './code-owner.js';
import { LOOP_HELD } from '../../connection/inspect-main.js';
import { turnsNow } from '../../connection/thread.js';

/**
 * An error that a handler throws outside of its promise would end the whole process, with every
 * task in it. This file finds the attempt whose code threw, so that only that attempt fails. Errors
 * of other code have their usual effect.
 */
interface GuardedWorker {
  /**
   * The process ends now, and nothing asynchronous runs any more. `by` is the attempt that caused
   * it, or null, and `state` how that attempt ends.
   */
  processEnds(by: CodeOwner | null, state: 'failed' | 'timedOut', how: Error): void;
}
const workers = new Set<GuardedWorker>();

/** Returns a function that ends the guard. */
export function guardProcess(worker: GuardedWorker): () => void {
  if (workers.size === 0) {
    // Before the program's own listeners, because those may throw.
    process.on('uncaughtException', onUncaught).prependListener('exit', onExit);
    Object.defineProperty(globalThis, Symbol.for(LOOP_HELD), {
      value: onLoopHeld,
      configurable: true,
    });
  }
  workers.add(worker);
  return () => {
    workers.delete(worker);
    if (workers.size === 0) process.off('uncaughtException', onUncaught).off('exit', onExit);
  };
}

/** Also gets unhandled rejections, unless the program has a listener for them. */
function onUncaught(error: unknown): void {
  const attempt = responsible();
  // A listener of `exit` threw. Node.js would run on, but everything is reported already.
  if (exiting) {
    process.stderr.write(`${inspect(error)}\n`);
    process.exit(1);
  }
  if (attempt !== null) {
    attempt.threwAside(error);
    return;
  }
  // A program with its own listener decides what happens. Otherwise the process ends as it would
  // without this listener.
  if (process.listenerCount('uncaughtException') > 1) return;
  process.stderr.write(`${inspect(error)}\n`);
  process.exit(1);
}

let held: Error | null = null;
let exiting = false;

/**
 * Called in the middle of the code that has blocked the main loop for `heldMs`, since its turn
 * number `turn`. Ends the process if that is too long. Otherwise returns after how many
 * milliseconds to call again, or 0 for never.
 */
function onLoopHeld(heldMs: number, turn: number): number {
  const by = responsible();
  if (by === null || turn !== turnsNow()) return 0;
  const leftMs = by.mayHoldMs(heldMs);
  if (leftMs > 0) return leftMs;
  held = new Error(
    `the handler blocked the worker's main loop for ${(heldMs / 1000).toFixed(1)} s, longer than allowed: await now and then, or compute in a thread`,
  );
  // The stack then begins with the interrupted code.
  Error.captureStackTrace(held, onLoopHeld);
  process.exit(1);
}

function onExit(code: number): void {
  exiting = true;
  const how =
    held ??
    new Error(
      `the handler called process.exit(${code}), which ends the worker: return or throw instead`,
    );
  // The stack then begins where the handler made the call.
  if (held === null) Error.captureStackTrace(how, process.exit);
  const by = responsible();
  const state = held !== null && by !== null && by.timeoutMs > 0 ? 'timedOut' : 'failed';
  for (const worker of workers) worker.processEnds(by, state, how);
  // systemd and its like must not take this for a planned end.
  if (by !== null && code === 0) process.exitCode = 1;
}
