import type { Clock } from '../shared/clock.ts';
import type { Logger } from '../shared/logger.ts';
import type { Random } from '../shared/random.ts';
import type { Keyring } from './keys/keyring.ts';
import type { FatalCode } from './peers/handshake.ts';
import type { ManagerConfig } from './shared/config.ts';

/** What every stage of a manager's start gets. */
export interface ManagerContext {
  readonly config: ManagerConfig;
  /** Null without TLS. */
  readonly keyring: Keyring | null;
  readonly lifecycle: Lifecycle;
  readonly logger: Logger;
  readonly clock: Clock;
  readonly random: Random;
  /** The release of this build. */
  readonly version: string;
}

/** This disk is no longer a cluster member. Its data is kept, but must not be started as it is. */
export class RetiredError extends Error {
  readonly code: FatalCode;
  constructor(code: RetiredError['code'], text: string) {
    super(text);
    this.name = 'RetiredError';
    this.code = code;
  }
}

type Closer = () => Promise<void> | void;

/**
 * Closes the parts of a manager when it is stopped or fails, in the reverse order of their start.
 */
export class Lifecycle {
  readonly #failed = Promise.withResolvers<Error>();
  /** Resolves with the error of `fail`, when everything is closed. */
  readonly failed = this.#failed.promise;
  readonly #logger: Logger;
  readonly #closers: Closer[] = [];
  #fatal: Error | null = null;
  #stopped: Promise<void> | null = null;

  constructor(logger: Logger) {
    this.#logger = logger;
  }

  /** Why the manager has stopped itself, or null if it has not. */
  get fatal(): Error | null {
    return this.#fatal;
  }

  onStop(...closers: Closer[]): void {
    this.#closers.push(...closers);
  }

  /** Idempotent. Continues after an error, and rejects with the first one. */
  readonly stop = (): Promise<void> => {
    this.#stopped ??= this.#closeAll();
    return this.#stopped;
  };

  /**
   * Stops the manager because of an error, so that open calls end instead of hanging. Whoever
   * started the manager decides whether the process exits.
   */
  readonly fail = (error: Error): void => {
    if (this.#fatal !== null) return;
    this.#fatal = error;
    void this.stop()
      .catch(() => undefined)
      .then(() => this.#failed.resolve(error));
  };

  /** Fails with a RetiredError. */
  readonly retire = (code: FatalCode, text: string): void => {
    if (this.#fatal !== null) return;
    this.#logger.log('error', `this manager stops for good: ${text}`, { code });
    this.fail(new RetiredError(code, text));
  };

  /**
   * Called at the end of the start. If the manager has failed while starting, this closes the parts
   * that were opened after the failure, and throws the error.
   */
  requireAlive(): void {
    if (this.#fatal === null) return;
    this.#stopped = this.#closeAll();
    throw this.#fatal;
  }

  async #closeAll(): Promise<void> {
    const errors: unknown[] = [];
    for (const close of this.#closers.splice(0).reverse()) {
      try {
        await close();
      } catch (error) {
        errors.push(error);
      }
    }
    if (errors.length > 0) throw errors[0];
  }
}
