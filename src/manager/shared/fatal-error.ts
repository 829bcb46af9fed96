import { StorageError } from '../../../storage/storage.ts';
import { TooOldError } from './too-old-error.ts';

/** The section of docs/operations/alerts.md that explains the recovery, by error code. */
const RUNBOOK_SECTIONS = {
  applyFailed: 'a-command-cannot-be-applied',
  stateEncodingFailed: 'the-state-cannot-be-written',
  controllerFailed: 'a-controller-fails',
} as const;

/** A bug that stops this manager. If the log or the state triggers it, it stops the others too. */
export class FatalError extends Error {
  readonly code: keyof typeof RUNBOOK_SECTIONS;

  /** `what` says what failed. It is logged, so it must not contain the data of a command. */
  constructor(code: FatalError['code'], what: string, cause: unknown) {
    super(`${what}: ${String(cause)}. See docs/operations/alerts.md#${RUNBOOK_SECTIONS[code]}`, {
      cause,
    });
    this.name = 'FatalError';
    this.code = code;
    if (cause instanceof Error) this.stack = `${this.message}\n${cause.stack}`;
  }
}

/**
 * Wraps `cause` in a FatalError that says what failed. An error that already tells the operator
 * what to do is returned unchanged.
 */
export const toFatalError = (code: FatalError['code'], what: string, cause: unknown): Error =>
  cause instanceof StorageError || cause instanceof TooOldError || cause instanceof FatalError
    ? cause
    : new FatalError(code, what, cause);
