import { join } from 'node:path';
import type { LogIndex, ServerId } from '../raft/ids.ts';
import { formatChecksummed, readChecksummed, writeChecksummed } from './checksummed-file.ts';
import { PEERS, START } from './directory.ts';
import { beginReplacement, getNextPath } from './files.ts';

/** One boot of a disk, with the history that led to it (src/manager/peers/copied-disks.ts). */
export interface BootRecord {
  readonly number: number;
  /** A random value, so that two copies of a disk never produce the same boot record. */
  readonly nonce: string;
  /** The nonces of a bounded selection of earlier boots, by number. Absent at first boot. */
  readonly earlier?: { readonly [number: number]: string };
}

/** Records that a peer has found this disk to be a copy. */
export interface DiskRejection {
  readonly code: 'diskRolledBack' | 'diskCopied';
  readonly text: string;
}

/** Records that the state on this disk differs from the state of a majority of the managers. */
export interface Divergence {
  readonly revision: number;
  /** The kinds of records that differed. A kind is the part of a key up to the first slash. */
  readonly kinds: readonly string[];
}

interface Content {
  /** The last boot that was seen of each other manager, by its server id. */
  readonly seen: { readonly [server: string]: BootRecord };
  /** The addresses of the managers as text, and the log index at which they were committed. */
  readonly book: { readonly index: LogIndex; readonly text: string };
  readonly rejection?: DiskRejection;
  readonly divergence?: Divergence;
}

/**
 * The file `peers` of a data directory: the last boot that was seen of each other manager, and the
 * newest committed address book. It is written when another manager has restarted, or when the
 * membership changes.
 */
export class PeerStore {
  /**
   * The reason why the file could not be read, or null. If it could not be read, the store starts
   * empty. That is tolerable, because this file is only a second line of defence after the log.
   */
  readonly damage: string | null;
  readonly #path: string;
  #content: Content = { seen: {}, book: { index: 0 as LogIndex, text: '' } };
  readonly #onError: (error: Error) => void;
  #syncing = Promise.resolve();

  /** The directory must exist. `onError` receives the errors of syncs that `save` has started. */
  constructor(directory: string, onError: (error: Error) => void = () => {}) {
    this.#onError = onError;
    this.#path = join(directory, PEERS);
    // A crash during `save` leaves the newest content in the temporary file. The result is
    // undefined for a missing file, and null for a damaged file.
    const found = readChecksummed(getNextPath(this.#path)) ?? readChecksummed(this.#path);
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

  /**
   * Saves the boots that this manager has seen. They survive a crash of the process once this
   * method returns, and they survive a power cut after `flush`. The sync runs in the background,
   * because on a slow disk each restart of a peer would otherwise hold up the leader's heartbeats.
   * Throws the error of the file system.
   */
  save(seen: ReadonlyMap<ServerId, BootRecord>): void {
    const content = { ...this.#content, seen: Object.fromEntries(seen) };
    const isNewest = (): boolean => this.#content === content;
    this.#content = content;
    const complete = beginReplacement(this.#path, formatChecksummed(content), isNewest);
    this.#syncing = this.#syncing.then(complete).catch((error: Error) => {
      if (isNewest()) this.#onError(error);
    });
  }

  flush(): Promise<void> {
    return this.#syncing;
  }

  /**
   * Saves the address book. Like the methods below, this method returns only when the change is
   * durable, and throws the error of the file system.
   */
  saveBook(book: Content['book']): void {
    this.#write({ ...this.#content, book });
  }

  get rejection(): DiskRejection | null {
    return this.#content.rejection ?? null;
  }

  saveRejection(rejection: DiskRejection): void {
    this.#write({ ...this.#content, rejection });
  }

  get divergence(): Divergence | null {
    return this.#content.divergence ?? null;
  }

  saveDivergence(divergence: Divergence): void {
    this.#write({ ...this.#content, divergence });
  }

  /** Forgets everything except `book`, because after a recovery this disk defines the cluster. */
  reset(book: Content['book']): void {
    this.#write({ seen: {}, book });
  }

  #write(content: Content): void {
    this.#content = content;
    writeChecksummed(this.#path, content);
  }
}

/**
 * Records the next boot of this disk durably, and returns it. If the file cannot be read, the count
 * starts again at 1, and `damage` says so. The other managers will then reject this disk.
 */
export function recordBoot(
  directory: string,
  createNext: (previous: BootRecord | null) => BootRecord,
): { readonly start: BootRecord; readonly damage: string | null } {
  const path = join(directory, START);
  const before = readChecksummed(path) as BootRecord | null | undefined;
  const start = createNext(before ?? null);
  writeChecksummed(path, start);

  const damage =
    before === null
      ? `${path} was damaged, so the record of this disk's earlier starts is lost`
      : null;
  return { start, damage };
}
