/* Connects an attempt with the batch that takes its item: a stop goes one way, and the result the other. */
import type { HandlerContext } from '../../../../protocol/handlers.ts';
import type { AttemptOfRun } from '../run.ts';
import type { Stopping } from '../stopping.ts';
import type { BatchSettings } from './batched.ts';
import type { Batcher } from './batcher.ts';
import { mustRunAlone } from './isolation.ts';
import type { ItemCall } from './item-call.ts';

interface BatchedAttempt extends AttemptOfRun {
  /** When the attempt times out, or Infinity. */
  readonly timeoutAt: number;
  restartTimeout(): void;
}

interface Joining {
  readonly attempt: BatchedAttempt;
  readonly stopping: Stopping;
  readonly itemCall: ItemCall;
  readonly input: unknown;
  readonly context: HandlerContext;
}

/** Adds the attempt to a batch, and returns the attempt's own result. */
export function joinBatch(
  batcher: Batcher,
  settings: BatchSettings,
  { attempt, stopping, itemCall, input, context }: Joining,
): Promise<unknown> {
  const stopped = attempt.signals.getBatchSignal();
  stopping.beginBatchWait();

  return new Promise((resolve, reject) => {
    const item = {
      input,
      context,
      owner: attempt,
      runsAlone: mustRunAlone(attempt.assignment),
      stopped,
      onCallStarted: (size: number) => {
        itemCall.onStarted(size, attempt.timeoutAt);
        attempt.restartTimeout();
      },
      onCallFailed: () => itemCall.onFailed(),
      onStopNoticed: () => {
        stopping.isNoticed = true;
      },
      onCallStopped: () => stopping.endBatchWait(),
      resolve,
      reject: (error: unknown) => {
        stopping.endBatchWait();
        reject(error);
      },
    };
    batcher.add(settings, item);
  }).finally(() => {
    stopping.endBatchWait();
    attempt.onIdleChanged?.(false);
  });
}
