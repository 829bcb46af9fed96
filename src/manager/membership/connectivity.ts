/**
 * Whether some managers would have a leader if they were left to themselves. Suppose that a
 * firewall separates the followers m2 and m3, which both reach the leader m1. The cluster works,
 * and it can spare either follower. But if m1 stops, neither follower can get the other's vote.
 *
 * An election needs a majority in which every manager reaches every other. It is not enough that
 * one manager reaches a majority, because a manager with a longer log will not vote for it.
 */
import type { ServerId } from '../../../raft/ids.ts';
import { type AddressBook, findManager } from './address-book.ts';

/** The ends of the connections between two managers. */
export type Link = readonly [ServerId, ServerId];

export interface Connectivity {
  readonly leader: ServerId;
  /** False if either manager has reported that it has no contact with the other. */
  areLinked(a: ServerId, b: ServerId): boolean;
}

/** `voters` are the working voters that the leader reaches, and `needed` is the size of a quorum. */
export function canHaveLeader(
  voters: readonly ServerId[],
  needed: number,
  connectivity: Connectivity,
): boolean {
  const needsElection = !voters.includes(connectivity.leader);
  return needsElection ? hasLinkedGroup(voters, needed, connectivity) : voters.length >= needed;
}

/** Whether `size` of these servers all reach each other. */
function hasLinkedGroup(
  servers: readonly ServerId[],
  size: number,
  connectivity: Connectivity,
): boolean {
  if (size === 0) return true;
  return servers.some((first, index) => {
    const linked = servers.slice(index + 1).filter((id) => connectivity.areLinked(first, id));
    return hasLinkedGroup(linked, size - 1, connectivity);
  });
}

export const listBrokenLinks = (
  servers: readonly ServerId[],
  connectivity: Pick<Connectivity, 'areLinked'>,
): Link[] =>
  servers
    .flatMap((a, index) => servers.slice(index + 1).map((b): Link => [a, b]))
    .filter(([a, b]) => !connectivity.areLinked(a, b));

export function formatBrokenLinks(book: AddressBook, links: readonly Link[]): string {
  const pairs = links.map((link) => link.map((id) => findManager(book, id)?.name).join(' and '));
  return `the connection is broken between ${pairs.join(', and between ')}`;
}
