import { AsyncLocalStorage } from 'node:async_hooks';

/** An attempt whose code runs in this process, together with that of others. */
export interface CodeOwner {
  readonly taskId: string;
  readonly epoch: number;
  /** 0 if it has no timeout. */
  readonly timeoutMs: number;
  /**
   * How much longer its code may run without an `await` after it has blocked the main loop for
   * `blockedMs`. 0 or less if the limit is reached.
   */
  remainingBlockMs(blockedMs: number): number;
  /** Its code threw outside the handler's promise: in a timer, listener or unhandled rejection. */
  onUncaughtError(error: unknown): void;
}

const owner = new AsyncLocalStorage<CodeOwner>();

/** Calls `code`. The attempt is responsible foreverything that this starts, also later. */
export const runAs = <T>(attempt: CodeOwner, code: () => T): T => owner.run(attempt, code);

/** Returns the attempt whose code is running, or null if there is none or the context is lost. */
export const getCurrentOwner = (): CodeOwner | null => owner.getStore() ?? null;
