import { AsyncLocalStorage } from 'node:async_hooks';
import { getProcessWide } from '../../../shared/process-wide.ts';

/** An attempt whose code runs in this process, alongside the code of other attempts. */
export interface CodeOwner {
  readonly taskId: string;
  readonly epoch: number;
  /** 0 if the attempt has no timeout. */
  readonly timeoutMs: number;
  /**
   * How much longer the attempt may block the main loop, after it has blocked the loop for
   * `blockedMs`. The result is 0 or less once the limit is reached.
   */
  remainingBlockMs(blockedMs: number): number;
  /**
   * Called when the attempt's code throws outside the handler's promise: in a timer, a listener or
   * an unhandled rejection.
   */
  onUncaughtError(error: unknown): void;
  /** Whether the attempt's run has ended, and its steps have thrown a SuspendedError. */
  readonly hasRejectedSteps?: boolean;
  /**
   * Set by a test cluster, whose clock must move while the attempt only waits for a backoff or a
   * batch.
   */
  onIdleChanged?: ((isIdle: boolean) => void) | undefined;
}

const owner = getProcessWide('codeOwner', new AsyncLocalStorage<CodeOwner>());

/**
 * Calls `code` on behalf of an attempt, which also owns all asynchronous work that `code` starts.
 */
export const runAs = <T>(attempt: CodeOwner, code: () => T): T => owner.run(attempt, code);

/** Returns the attempt whose code is running, or null if there is none or the context is lost. */
export const getCurrentOwner = (): CodeOwner | null => owner.getStore() ?? null;

/**
 * The key under which a handler's context holds its run (run.ts). The symbol is global, because the
 * `quorate` command and a handler module each have a copy of this code.
 */
export const ATTEMPT = Symbol.for('quorate.attempt');
