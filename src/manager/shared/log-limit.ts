import type { Clock } from '../../shared/clock.ts';
import type { Logger, LogLevel } from '../../shared/logger.ts';

/** Logs at most one line per key in `everyMs`. The next line counts the suppressed ones. */
export class LimitedLog {
  readonly #logger: Logger;
  readonly #clock: Clock;
  readonly #everyMs: number;
  readonly #maxKeys = 1000;
  readonly #last = new Map<string, { at: number; suppressed: number }>();

  constructor(logger: Logger, clock: Clock, everyMs = 10_000) {
    this.#logger = logger;
    this.#clock = clock;
    this.#everyMs = everyMs;
  }

  log(key: string, level: LogLevel, message: string, fields: Record<string, unknown> = {}): void {
    const nowMs = this.#clock.nowMs();
    const known = this.#last.get(key);
    if (known !== undefined && nowMs - known.at < this.#everyMs) {
      known.suppressed += 1;
      return;
    }

    if (known === undefined && this.#last.size >= this.#maxKeys) this.#last.clear();
    const suppressed = known?.suppressed ?? 0;
    this.#logger.log(level, message, suppressed > 0 ? { ...fields, suppressed } : fields);
    this.#last.set(key, { at: nowMs, suppressed: 0 });
  }
}
