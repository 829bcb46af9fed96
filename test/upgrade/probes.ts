/** The handlers of features.ts. Their tasks are deleted afterwards, so they record no effects. */
import { setTimeout as pause } from 'node:timers/promises';
import type { HandlerContext } from '../../src/protocol/handlers.js';

export const PROBE_QUEUE = 'probes';
export const SKIPPED_MS = 3_600_000;

const FAILING_CHILD = { name: 'fails', queue: PROBE_QUEUE, maxAttempts: 1 };

export default {
  readsPriority: (_: unknown, { priority }: HandlerContext) => priority ?? null,

  staysBusy: (_: unknown, { signal }: HandlerContext) => pause(3_600_000, null, { signal }),

  fails(): never {
    throw new Error('out of stock');
  },

  /** Moves the worker's clock ahead, so that only the worker can measure a long run time. */
  skipsTime(): void {
    const readClock = performance.now.bind(performance);
    performance.now = () => readClock() + SKIPPED_MS;
  },

  /** Gives up on its child, and returns the code of the error that it has caught. */
  async refunds(isLate: boolean, { runChildren, step }: HandlerContext) {
    const child = { ...FAILING_CHILD, ...(isLate && { deadline: '2020-01-01T00:00:00Z' }) };
    const code = await runChildren('ship', [child]).catch((error) => error.code);
    await step('refund', () => null);
    return code;
  },
};
