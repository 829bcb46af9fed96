import type { Configuration, TargetMembership } from '../../../raft/entry.ts';
import type { ServerId } from '../../../raft/ids.ts';
import { matchesTarget } from '../../../raft/membership.ts';
import {
  type AddressBook,
  encodeAddressBook,
  hasJoined,
  isReplacement,
  listPromoted,
  parseAddressBook,
} from './address-book.ts';

/** More voters only make every write slower. */
export const MAX_VOTERS = 5;

export interface Reachability {
  /** Whether the leader is connected to this server. True for the leader itself. */
  isReachable(server: ServerId): boolean;
}

/**
 * Returns the membership that the cluster should have, or null if nothing needs to change. The
 * function is pure, so a new leader comes to the same result. The Raft core carries out the change:
 * new voters are learners until they have caught up, and then one joint change makes them voters
 * (raft/membership-change.ts).
 *
 * 1. A disk that takes over a name also takes over the vote of the disk before it.
 * 2. A learner that an operator has promoted becomes a voter. If the learner goes down before it
 *    has caught up, the change is withdrawn, so that it blocks nothing, and resumes on its return.
 * 3. Otherwise the number of voters stays odd: the second manager is a learner until there is a third.
 */
export function reconcile(
  configuration: Configuration,
  reachability: Reachability,
): TargetMembership | null {
  const isInJointChange = configuration.outgoing !== null;
  if (isInJointChange) return null;
  const book = parseAddressBook(configuration);
  if (book.managers.length === 0) return null;

  const keptVoters = withReplacements(configuration, book, reachability);
  const voters = withNewVoters(book, withPromoted(book, keptVoters, reachability), reachability);
  const managers = withoutReplaced(configuration, book);
  // A new cluster accepts no writes until it has `minVoters` voters. Then that limit is cleared.
  const minVoters = configuration.voters.length >= book.minVoters ? 0 : book.minVoters;
  const target = toTarget({ ...book, minVoters, managers }, voters);
  return matchesTarget(configuration, target) ? null : target;
}

/** The current voters, each swapped for its replacement if that is reachable. */
function withReplacements(
  { voters }: Configuration,
  { managers }: AddressBook,
  reachability: Reachability,
): ServerId[] {
  return voters.map((voter) => {
    const replacement = managers.find(
      ({ id, replaces, votes }) => replaces === voter && votes && reachability.isReachable(id),
    );
    return replacement?.id ?? voter;
  });
}

function withPromoted(
  book: AddressBook,
  voters: readonly ServerId[],
  reachability: Reachability,
): ServerId[] {
  const promoted = listPromoted(book, voters).filter((id) => reachability.isReachable(id));
  return [...voters, ...promoted.slice(0, Math.max(0, MAX_VOTERS - voters.length))];
}

/** Adds as many learners to the voters as possible, while making the number of voters odd. */
function withNewVoters(
  book: AddressBook,
  voters: readonly ServerId[],
  reachability: Reachability,
): ServerId[] {
  const willing = book.managers.filter(
    (entry) => hasJoined(entry) && entry.votes && !isReplacement(entry),
  );
  const candidates = willing
    .map(({ id }) => id)
    .filter((id) => !voters.includes(id) && reachability.isReachable(id))
    .sort((a, b) => a - b);

  const result = [...voters];
  for (;;) {
    const toNextOdd = result.length % 2 === 0 ? 1 : 2;
    if (candidates.length < toNextOdd || result.length + toNextOdd > MAX_VOTERS) return result;
    const promoted = candidates.splice(0, toNextOdd);
    result.push(...promoted);
  }
}

/** Removes replaced servers, and turns their replacements into ordinary entries. */
function withoutReplaced(
  { voters, next }: Configuration,
  { managers }: AddressBook,
): AddressBook['managers'] {
  // `next` is the goal of a change in progress. The old server stays until that change is over.
  const isReplaced = (id: ServerId): boolean =>
    next === null && !voters.includes(id) && managers.some(({ replaces }) => replaces === id);
  const remaining = managers.filter(({ id }) => !isReplaced(id));
  // `replaces` is 0 in an entry that replaces no other disk.
  return remaining.map((entry) =>
    entry.replaces !== 0 && isReplaced(entry.replaces) ? { ...entry, replaces: 0 } : entry,
  );
}

/** The membership with these voters. Other joined managers are learners. */
export function toTarget(book: AddressBook, voters: readonly ServerId[]): TargetMembership {
  const learners = book.managers
    .filter((entry) => hasJoined(entry) && !voters.includes(entry.id))
    .map(({ id }) => id);
  return { voters, learners, book: encodeAddressBook(book) };
}
