import type { Configuration } from '../../../raft/entry.ts';
import type { LogIndex, ServerId } from '../../../raft/ids.ts';
import {
  type AddressBook,
  canFollow,
  findManager,
  type ManagerEntry,
  parseAddressBook,
} from './address-book.ts';
import { KnownVersions } from './versions.ts';

/** A committed address book as JSON, and the log index of its configuration. */
export interface KnownBook {
  readonly index: LogIndex;
  /** Empty while no book is known. */
  readonly text: string;
}

/** Where a manager can be reached. */
export type Addresses = Pick<ManagerEntry, 'peer' | 'api'>;

const areSame = (a: Addresses, b: Addresses): boolean => a.peer === b.peer && a.api === b.api;

/**
 * What this manager knows about all managers: the newest committed address book, which comes from
 * its own log or from another manager, and any newer addresses that managers have reported
 * themselves. This is used only to reach the managers. The Raft core knows who votes.
 */
export class Members {
  #known: KnownBook;
  #book: AddressBook;
  /** The addresses that managers have reported of themselves, where they differ from the book. */
  readonly #moved = new Map<ServerId, Addresses>();
  /** Moved managers whose next connection attempt uses the address in the book. */
  readonly #tryingBookAddress = new Set<ServerId>();
  readonly #save: (known: KnownBook) => void;
  readonly #overrides: ReadonlyMap<string, string>;
  readonly #listeners: (() => void)[] = [];
  readonly versions: KnownVersions;

  /** `save` must persist a newer book. `overrides` maps manager names to peer addresses. */
  constructor(
    known: KnownBook | null,
    save: (known: KnownBook) => void,
    overrides: ReadonlyMap<string, string> = new Map(),
    versions = new KnownVersions(),
  ) {
    this.versions = versions;
    this.#overrides = overrides;
    this.#known = known ?? { index: 0 as LogIndex, text: '' };
    this.#book = parseAddressBook({ book: this.#known.text });
    this.#save = save;
  }

  get book(): AddressBook {
    return this.#book;
  }

  get known(): KnownBook {
    return this.#known;
  }

  get managers(): readonly ManagerEntry[] {
    return this.#book.managers;
  }

  entry(id: ServerId): ManagerEntry | null {
    return findManager(this.#book, id);
  }

  hasName(name: string): boolean {
    return this.managers.some((entry) => entry.name === name);
  }

  /** Messages use names, because server id 3 is easily mistaken for manager m3. */
  getName(id: ServerId): string {
    return this.entry(id)?.name ?? `(unknown, server id ${id})`;
  }

  /** Returns null if this manager is not known. */
  getAddresses(id: ServerId): Addresses | null {
    const entry = this.entry(id);
    const reported = this.#tryingBookAddress.has(id) ? undefined : this.#moved.get(id);
    if (entry === null) return reported ?? null;

    const addresses = reported ?? entry;
    const peerOverride = this.#overrides.get(entry.name);
    return peerOverride === undefined ? addresses : { ...addresses, peer: peerOverride };
  }

  /** `listener` runs after each change of the book. */
  onChange(listener: () => void): void {
    this.#listeners.push(listener);
  }

  /**
   * Adopts the address book of a configuration that was committed here. This book even replaces a
   * known book with a higher index if the two contradict each other, because a peer can claim any
   * index.
   */
  learnCommitted(index: LogIndex, { book }: Configuration): void {
    if (book === '') return;
    if (index > this.#known.index || !canFollow(this.#book, parseAddressBook({ book })))
      this.#replace({ index, text: book });
  }

  /** Takes a committed book from another manager, if it is newer and undoes no removal. */
  learn(known: KnownBook): void {
    const isNewer = known.index > this.#known.index;
    if (isNewer && canFollow(parseAddressBook({ book: known.text }), this.#book))
      this.#replace(known);
  }

  #replace(known: KnownBook): void {
    if (known.text === this.#known.text) return;

    this.#known = known;
    this.#book = parseAddressBook({ book: known.text });
    for (const [id, addresses] of this.#moved) {
      const entry = this.entry(id);
      if (entry === null || areSame(entry, addresses)) this.#moved.delete(id);
    }

    this.#save(known);
    for (const listener of this.#listeners) listener();
  }

  /** Takes the addresses that a manager reports of itself, which may be newer than the book. */
  learnAddresses(id: ServerId, addresses: Addresses): void {
    const entry = this.entry(id);
    this.#tryingBookAddress.delete(id);
    if (entry === null) return;
    if (areSame(entry, addresses)) this.#moved.delete(id);
    else this.#moved.set(id, addresses);
  }

  /** After each failed dial, alternates between the reported address and the one in the book. */
  noteUnreachable(id: ServerId): void {
    if (this.#tryingBookAddress.has(id)) this.#tryingBookAddress.delete(id);
    else this.#tryingBookAddress.add(id);
  }

  /** Reported addresses that differ from the book. */
  get moved(): ReadonlyMap<ServerId, Addresses> {
    return this.#moved;
  }
}
