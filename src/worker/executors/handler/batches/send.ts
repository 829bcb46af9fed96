/**
 * Passes a batch to the user's `run`, and gives each item its outcome.
 *
 * Suppose that one row among a hundred makes a database reject the whole insert. While the items
 * have attempts left, the error simply costs each item an attempt, because most errors are outages
 * that pass. But if the error would fail an item for good, we first find out whether that item is
 * to blame: we send each half of the batch by itself, and keep halving until the bad row is alone.
 */
import type { HandlerContext } from '../../../../protocol/handlers.js';
import { isError } from '../../describe-thrown.js';
import { asksForDelay, codedError, isNonRetryable, StoppedError } from '../../errors.js';
import { abortAndWatch } from '../abort.js';
import { type CodeOwner, runAs } from '../code-owner.js';
import type { BatchSettings } from './batched.js';

/** One attempt in a batch. */
export interface BatchItem {
  readonly input: unknown;
  readonly context: HandlerContext;
  /** The item's attempt, which is blamed for stray errors and for blocking the event loop. */
  readonly owner: CodeOwner;
  /** Whether the task has `maxAttempts: 1`. */
  readonly runsAtMostOnce: boolean;
  /**
   * Aborts together with the context's signal. We must not watch that signal itself, because the
   * attempt would conclude that the user's code has noticed the stop, and would drop the result.
   */
  readonly stopped: AbortSignal;
  /** Tells the attempt that `run` has noticed the stop, and so may have left its work undone. */
  readonly onStopNoticed: () => void;
  /** Tells the attempt that all items of its call have been stopped, so `run` should return now. */
  readonly onCallStopped: () => void;
  /** Tells the attempt that `run` will get the item again, and so may emit its chunks again. */
  readonly onRepeat: () => void;
  readonly resolve: (result: unknown) => void;
  readonly reject: (error: unknown) => void;
}

type Run = BatchSettings['run'];

/** Resolves when every item has its outcome. If there is no item to send, `run` is not called. */
export async function sendBatch(run: Run, candidates: readonly BatchItem[]): Promise<void> {
  const items: BatchItem[] = [];
  for (const item of candidates) {
    if (item.stopped.aborted) item.reject(item.stopped.reason);
    else items.push(item);
  }
  const [first] = items;
  if (first === undefined) return;

  try {
    deliverResults(items, await callRun(run, first, items));
  } catch (error) {
    await handleError(run, items, error);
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

  let hasEnded = false;
  const call = new Promise((resolve, reject) => {
    const onUncaughtError = (error: unknown) => {
      if (hasEnded) return first.owner.onUncaughtError(error);
      reject(error);
      controller.abort(new StoppedError('superseded', 'the batch has failed'));
    };
    const owner = createOwner(first, items, onUncaughtError);

    // The call's signal aborts only when no item needs the call any more.
    whenAllStopped(items, (reason) => {
      for (const item of items) item.onCallStopped();
      if (!hasEnded) runAs(owner, () => abortAndWatch(controller, reason, () => noticeStop(items)));
    });

    // In a test cluster, the clock waits for this call as it would for the first item's handler.
    first.owner.onIdleChanged?.(false);
    runAs(owner, async () => run(inputs, context)).then(resolve, reject);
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
    // The work has probably been done, so the items are neither halved nor retried.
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

async function handleError(run: Run, items: readonly BatchItem[], error: unknown): Promise<void> {
  const suspects: BatchItem[] = [];
  for (const item of items) {
    if (items.length > 1 && deservesAnotherCall(item, error)) suspects.push(item);
    else item.reject(error);
  }

  for (const item of suspects) {
    if (!item.stopped.aborted) item.onRepeat();
  }

  // The halves are sent in turn, so that the items keep their order and the receiver gets no burst.
  const middle = Math.ceil(suspects.length / 2);
  await sendBatch(run, suspects.slice(0, middle));
  await sendBatch(run, suspects.slice(middle));
}

function deservesAnotherCall({ context, runsAtMostOnce }: BatchItem, error: unknown): boolean {
  if (runsAtMostOnce || asksForDelay(error)) return false;

  const isLastAttempt = context.attempt >= context.maxAttempts;
  return isLastAttempt || isNonRetryable(error);
}
