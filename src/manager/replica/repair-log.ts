import type { Raft } from '../../../raft/index.ts';
import type { Logger } from '../../shared/logger.ts';

const REPAIRING =
  'the data directory may have lost acknowledged entries: this manager will not vote until the others have restored them';

/** Logs when a repair of this manager's log begins and ends (raft/repair.ts). */
export class RepairLog {
  readonly #logger: Logger;
  #repairing = false;

  constructor(logger: Logger) {
    this.#logger = logger;
  }

  /** `damage` is what the storage found when it was opened, or null. */
  start(raft: Raft, damage: string | null): void {
    this.#repairing = raft.isRepairing;
    if (damage === null) return;
    this.#logger.log(
      'error',
      this.#repairing
        ? REPAIRING
        : 'the data directory was damaged; the lost entries are part of the stored state, so nothing is missing',
      { damage, lastIndex: raft.lastIndex, repairUntil: raft.status().repairUntil },
    );
  }

  observe(raft: Raft): void {
    if (raft.isRepairing === this.#repairing) return;
    this.#repairing = raft.isRepairing;

    // A repair that begins after the start was not caused by damage that the storage has found.
    if (this.#repairing) {
      this.#logger.log(
        'error',
        'entries that this manager acknowledged are missing on its disk: was it restored from an old copy?',
        { lastIndex: raft.lastIndex },
      );
      this.#logger.log('error', REPAIRING);
    } else {
      this.#logger.log(
        'info',
        'the other managers have restored the lost entries: this manager votes again',
      );
    }
  }
}
