import { setTimeout as pause } from 'node:timers/promises';
import { defineHandlers, RetryAfterError } from '../../../../../src/worker/index.ts';

/** The module that threads.slow.test.ts runs in threads. */
export default defineHandlers({
  tell: async (input: unknown, { taskId, epoch, attempt, progress, log, signal }) => {
    progress(0.5, 'half way');
    log('grüße');
    return { input, taskId, epoch, attempt, aborted: signal.aborted };
  },
  throws: () => {
    throw new TypeError('wrong input');
  },
  busy: (_input: unknown, { progress, submittedAt, queue, group, labels, secrets }) => {
    progress({ submittedAt, queue, group, labels, secrets });
    throw new RetryAfterError('busy', '1s', { group: true });
  },
  given: (_input: unknown, { devices, secrets }) => ({ devices, secrets }),
  /** Blocks its thread forever. */
  block: () => {
    for (;;);
  },
  holds: (_input: unknown, { signal }) => pause(3_600_000, undefined, { signal }),
  exit: () => void process.exit(3),
  /** Returns, and ends its thread afterwards. */
  exitsLater: () => void setTimeout(() => process.exit(3), 20),
  microtask: () => {
    queueMicrotask(() => {
      throw new Error('out of place');
    });
    return new Promise(() => {});
  },
});
