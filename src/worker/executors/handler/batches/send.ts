/**
 * Passes a batch to the user's `run`, and gives each item its outcome.
 * Nothing here repeats a call: isolation.ts explains how a bad item is found.
 */
import { AsyncResource } from 'node:async_hooks';
import type { HandlerContext } from '../../../../protocol/handlers.ts';
import { isError } from '../../describe-thrown.ts';
import { codedError, StoppedError } from '../../errors.ts';
import { abortAndWatch } from '../abort.ts';
import { type CodeOwner, runAs } from '../current-attempt.ts';
import type { BatchSettings } from './batched.ts';

/** One attempt in a batch. */
export interface BatchItem {
  readonly input: unknown;
  readonly context: HandlerContext;
  /** The item's attempt, which is blamed for stray errors and for blocking the event loop. */
  readonly owner: CodeOwner;
  /** Whether the item must have a call of its own. */
  readonly runsAlone: boolean;
  /**
   * Aborts together with the context's signal. We must not watch that signal itself, because the
   * attempt would conclude that the user's code has noticed the stop, and would drop the result.
   */
  readonly stopped: AbortSignal;
  /** Tells the attempt that its call begins, and with how many items. Its timeout starts again. */
  readonly onCallStarted: (size: number) => void;
  /** Tells the attempt that the error which it is about to get is that of the whole call. */
  readonly onCallFailed: () => void;
  /** Tells the attempt that `run` has noticed the stop, and so may have left its work undone. */
  readonly onStopNoticed: () => void;
  /** Tells the attempt that all items of its call have been stopped, so `run` should return now. */
  readonly onCallStopped: () => void;
  readonly resolve: (result: unknown) => void;
  readonly reject: (error: unknown) => void;
}

type Run = BatchSettings['run'];

/** Resolves when every item has its outcome. If there is no item to send, `run` is not called. */
export async function sendBatch(run: Run, items: readonly BatchItem[]): Promise<void> {
  const [first] = items;
  if (first === undefined) return;

  try {
    deliverResults(items, await callRun(run, first, items));
  } catch (error) {
    for (const item of items) {
      item.onCallFailed();
      item.reject(error);
    }
  }
}

async function callRun(run: Run, first: BatchItem, items: readonly BatchItem[]): Promise<unknown> {
  const controller = new AbortController();
  const inputs = items.map((item) => item.input);
  const context = {
    queue: first.context.queue,
    group: first.context.group,
    signal: controller.signal,
    items: items.map((item) => item.context),
  };

  for (const item of items) item.onCallStarted(items.length);

  // Each call has its own scope, so that an `enterWith` in `run` cannot reach the next call.
  const scope = new AsyncResource('Batch');
  let hasEnded = false;
  const call = new Promise((resolve, reject) => {
    const onUncaughtError = (error: unknown) => {
      if (hasEnded) return first.owner.onUncaughtError(error);
      reject(error);
      controller.abort(new StoppedError('superseded', 'the batch has failed'));
    };
    const owner = createOwner(first, items, onUncaughtError);
    const runInCall = <T>(code: () => T): T => scope.runInAsyncScope(() => runAs(owner, code));

    // The call's signal aborts only when no item needs the call any more.
    whenAllStopped(items, (reason) => {
      for (const item of items) item.onCallStopped();
      if (!hasEnded) runInCall(() => abortAndWatch(controller, reason, () => noticeStop(items)));
    });

    // In a test cluster, the clock waits for this call as it would for the first item's handler.
    first.owner.onIdleChanged?.(false);
    runInCall(async () => run(inputs, context)).then(resolve, reject);
  });

  try {
    return await call;
  } finally {
    hasEnded = true;
    first.owner.onIdleChanged?.(true);
  }
}

/**
 * The code of a call belongs to all of its items. For example, if `run` starts a timer that throws,
 * the whole call fails. Where only one task can be named, as in a log line, the first item is
 * named.
 */
function createOwner(
  first: BatchItem,
  items: readonly BatchItem[],
  onUncaughtError: (error: unknown) => void,
): CodeOwner {
  const { taskId, epoch, timeoutMs } = first.owner;
  const remainingBlockMs = (blockedMs: number): number =>
    items.reduce((longest, { owner }) => Math.max(longest, owner.remainingBlockMs(blockedMs)), 0);
  return { taskId, epoch, timeoutMs, remainingBlockMs, onUncaughtError };
}

function whenAllStopped(items: readonly BatchItem[], listener: (reason: Error) => void): void {
  let running = items.length;
  for (const { stopped } of items)
    stopped.addEventListener('abort', () => {
      running -= 1;
      if (running === 0) listener(stopped.reason);
    });
}

function noticeStop(items: readonly BatchItem[]): void {
  for (const item of items) item.onStopNoticed();
}

function deliverResults(items: readonly BatchItem[], returned: unknown): void {
  const results = returned ?? items.map(() => null);

  if (!Array.isArray(results) || results.length !== items.length) {
    // The work has probably been done, so the items are not retried.
    const found = Array.isArray(results)
      ? `a list of ${results.length}`
      : 'a value that is not a list';
    const error = codedError(
      'invalidBatchResult',
      `run got a batch of ${items.length}, but returned ${found}: return nothing, or a list with a result or an Error for each input`,
    );
    for (const item of items) item.reject(error);
    return;
  }

  for (const [index, item] of items.entries()) {
    const result: unknown = results[index];
    if (isError(result)) item.reject(result);
    else item.resolve(result);
  }
}
