import type { LogIndex, ServerId } from '../../../raft/ids.ts';
import type { BootstrapIntent } from '../../../src/manager/bootstrap/bootstrapper.ts';
import type { KnownBook } from '../../../src/manager/membership/known-managers.ts';
import {
  type BootRecord,
  type BootStore,
  nextBoot,
} from '../../../src/manager/peers/copied-disks.ts';

/**
 * The small files next to the database in a data directory: this disk's identity, and the peers it
 * has met.
 */
export class SideFiles implements BootStore {
  /** The `joining` file. Exists only until the disk has joined. */
  intent: BootstrapIntent | null = null;
  /** The `start` file. */
  start: BootRecord = { number: 0, nonce: 'none' };
  /** The `peers` file. */
  seen: ReadonlyMap<ServerId, BootRecord> = new Map();
  known: KnownBook;

  constructor(bookText: string) {
    this.known = { index: 0 as LogIndex, text: bookText };
  }

  save(seen: ReadonlyMap<ServerId, BootRecord>): void {
    this.seen = new Map(seen);
  }

  recordStart(self: ServerId, nonce: string): void {
    this.start = nextBoot(this.start.number === 0 ? null : this.start, this.seen.get(self), nonce);
  }

  copy(): SideFiles {
    return Object.assign(new SideFiles(''), this);
  }
}
