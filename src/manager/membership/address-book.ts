/*
 * In the address book, server ids are assigned in order, so an earlier id that is not in the book
 * was removed. Managers use this instead of the core's `removedAt`, because the book also shows
 * which server has the name now.
 *
 * An operator's promotion is recorded in the address book. If the promotion existed only as a
 * waiting change in Raft, a learner that died would either block `ok-to-stop` or lose its
 * promotion.
 */

import type { Configuration } from '../../../raft/entry.ts';
import { type ServerId, serverId } from '../../../raft/ids.ts';
import type { Timeline } from '../../protocol/cluster-timeline.ts';

/**
 * The address book of the managers. It is part of the Raft configuration, so it changes through the
 * log, and every manager and every snapshot has it
 * (docs/decisions/cluster.md#membership).
 */
export interface AddressBook {
  readonly timeline: Timeline;
  /** Ids are never reused: a smaller id that is not in `managers` was removed permanently. */
  readonly nextId: ServerId;
  /** Writes are rejected until this many managers vote. 0 once the cluster is bootstrapped. */
  readonly minVoters: number;
  /** In order of their ids. */
  readonly managers: readonly ManagerEntry[];
}

/** One manager with one disk. A replaced disk gets a new entry. */
export interface ManagerEntry {
  readonly id: ServerId;
  readonly name: string;
  /** host:port of its peer port. */
  readonly peer: string;
  /** Base URL of its API, such as http://10.0.0.1:7101 */
  readonly api: string;
  readonly labels: { readonly [label: string]: string };
  /** False if an operator wants this manager to stay a learner. */
  readonly votes: boolean;
  /** Set if an operator has promoted this manager, which then votes even among an even number. */
  readonly isPromoted?: boolean;
  /** Identifies its disk in repeated join requests. Empty until the manager has joined. */
  readonly key: string;
  /** The server whose name and vote this manager takes over, until that is removed; otherwise 0. */
  readonly replaces: ServerId | 0;
}

const NO_TIMELINE: Timeline = { number: 0, nonce: '' };
const EMPTY_BOOK: AddressBook = {
  timeline: NO_TIMELINE,
  nextId: serverId(1),
  minVoters: 0,
  managers: [],
};

let latest: { readonly text: string; readonly book: AddressBook } = { text: '', book: EMPTY_BOOK };

/** PERF: caches the last book, because most calls have the same text. */
export function parseAddressBook({ book: text }: Pick<Configuration, 'book'>): AddressBook {
  if (latest.text !== text)
    latest = { text, book: text === '' ? EMPTY_BOOK : (JSON.parse(text) as AddressBook) };
  return latest.book;
}

export const encodeAddressBook = (book: AddressBook): string =>
  JSON.stringify({ ...book, managers: [...book.managers].sort((a, b) => a.id - b.id) });

export const hasJoined = ({ key }: ManagerEntry): boolean => key !== '';

/** The learners that an operator has promoted, and that neither vote yet nor are being replaced. */
export const listPromoted = ({ managers }: AddressBook, voters: readonly ServerId[]): ServerId[] =>
  managers
    // In a book that 0.12.0 has stored, a demoted manager can still have `isPromoted`.
    .filter(({ id, votes, isPromoted }) => votes && isPromoted === true && !voters.includes(id))
    .map(({ id }) => id)
    .filter((id) => !managers.some(({ replaces }) => replaces === id));

/** Whether this disk is still taking over from an older disk of the same manager. */
export const isReplacement = ({ replaces }: ManagerEntry): boolean => replaces !== 0;

export const findManager = ({ managers }: AddressBook, id: ServerId | 0): ManagerEntry | null =>
  managers.find((entry) => entry.id === id) ?? null;

/** The newest entry with this name: while a disk is being replaced, two entries have it. */
export const findManagerByName = ({ managers }: AddressBook, name: string): ManagerEntry | null =>
  managers.findLast((entry) => entry.name === name) ?? null;

/** Whether this server was once in the cluster and is not any more. */
export const wasRemoved = (book: AddressBook, id: ServerId): boolean =>
  id < book.nextId && findManager(book, id) === null;

/** Whether `later` can come after `earlier`: timelines, ids and removals are never undone. */
export const canFollow = (later: AddressBook, earlier: AddressBook): boolean =>
  later.timeline.number >= earlier.timeline.number &&
  later.nextId >= earlier.nextId &&
  !later.managers.some(({ id }) => wasRemoved(earlier, id));
