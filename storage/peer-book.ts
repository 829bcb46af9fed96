import { join } from 'node:path';
import type { LogIndex, ServerId } from '../raft/ids.js';
import { PEERS, START } from './directory.js';
import { readChecksummed, writeChecksummed } from './checksummed-file.js';

/** One boot of a disk, with the history that led to it (src/manager/peers/starts.ts). */
export interface BootRecord {
  readonly number: number;
  /** Random, so that two copies of a disk never make the same boot record. */
  readonly nonce: string;
  /** The nonces of a bounded selection of earlier boots, by number. Absent at first boot. */
  readonly earlier?: { readonly [number: number]: string };
}

/** A peer's finding that this disk is a copy. */
export interface DiskRejection {
  readonly code: 'diskRolledBack' | 'diskCopied';
  readonly text: string;
}

interface Content {
  readonly seen: { readonly [server: string]: BootRecord };
  readonly book: { readonly index: LogIndex; readonly text: string };
  readonly rejection?: DiskRejection;
}

/**
 * The file `peers` of a data directory: the last boot that was seen of each other manager, and the
 * newest committed address book. It is written when another manager has restarted, or when the
 * membership changes.
 */
export class PeerStore {
  /**
   * Why the file could not be read, or null. The book then starts empty: it is a second line of
   * defence, the log is the first.
   */
  readonly damage: string | null;
  readonly #path: string;
  #content: Content = { seen: {}, book: { index: 0 as LogIndex, text: '' } };

  /** The directory must exist. */
  constructor(directory: string) {
    this.#path = join(directory, PEERS);
    const found = readChecksummed(this.#path);
    if (found != null) this.#content = found as Content;
    this.damage =
      found === null
        ? `${this.#path} cannot be read: the last known starts of the other managers are lost`
        : null;
  }

  get seen(): ReadonlyMap<ServerId, BootRecord> {
    return new Map(
      Object.entries(this.#content.seen).map(([server, start]) => [
        Number(server) as ServerId,
        start,
      ]),
    );
  }

  get book(): Content['book'] {
    return this.#content.book;
  }

  /** Durable when it returns. Throws the error of the file system. */
  save(seen: ReadonlyMap<ServerId, BootRecord>): void {
    this.#write({ ...this.#content, seen: Object.fromEntries(seen) });
  }

  saveBook(book: Content['book']): void {
    this.#write({ ...this.#content, book });
  }

  get rejection(): DiskRejection | null {
    return this.#content.rejection ?? null;
  }

  saveRejection(rejection: DiskRejection): void {
    this.#write({ ...this.#content, rejection });
  }

  /** Keeps only `book`: after a recovery this disk defines the cluster. */
  reset(book: Content['book']): void {
    this.#write({ seen: {}, book });
  }

  #write(content: Content): void {
    this.#content = content;
    writeChecksummed(this.#path, content);
  }
}

/**
 * Returns the next boot of this disk, which is durable by then. If the file cannot be read, the
 * count starts again at 1, and the other managers reject this disk with advice for the operator.
 */
export function recordBoot(
  directory: string,
  after: (previous: BootRecord | null) => BootRecord,
): BootRecord {
  const path = join(directory, START);
  const before = readChecksummed(path) as BootRecord | null | undefined;
  const start = after(before ?? null);
  writeChecksummed(path, start);
  return start;
}
