/*
 * This file defines the quorums of a configuration, validates configurations, and computes the
 * steps of a membership change (paper section 6). In a joint configuration, a quorum needs both a
 * majority of `voters` and a majority of `outgoing`. membership-change.ts carries out the steps.
 *
 * A change *waits* while its new voters catch up with the log as learners. Meanwhile, the field
 * `next` holds the membership that the change will lead to.
 */

import type { Configuration, TargetMembership } from './entry.ts';
import type { ServerId } from './ids.ts';
import { majority, majorityAmong, reachedByMajority } from './quorum.ts';

/** A configuration with only these voters. */
export const plainConfiguration = (voters: readonly ServerId[]): Configuration => ({
  voters,
  outgoing: null,
  learners: [],
  next: null,
  book: '',
});

/**
 * The initial configuration of a server that is waiting to be added to a cluster. Such a server
 * never campaigns.
 */
export const UNKNOWN_CLUSTER: Configuration = Object.freeze(plainConfiguration([]));

export const isVoter = (configuration: Configuration, server: ServerId): boolean =>
  configuration.voters.includes(server) || (configuration.outgoing?.includes(server) ?? false);

/** All voters, outgoing voters and learners, sorted by id. */
export function members(configuration: Configuration): ServerId[] {
  return sortedUnion(configuration.voters, configuration.outgoing ?? [], configuration.learners);
}

/** Returns the reason why the configuration is invalid, or null if it is valid. */
export function validateConfiguration(configuration: Configuration): string | null {
  const { voters, outgoing, learners, next } = configuration;
  if (voters.length === 0) return 'a configuration needs at least one voter';
  if (outgoing !== null && outgoing.length === 0)
    return 'a joint configuration needs at least one outgoing voter';

  for (const list of [voters, outgoing ?? [], learners, next?.voters ?? [], next?.learners ?? []]) {
    if (new Set(list).size !== list.length) return 'a configuration names a server twice';
    for (const server of list) {
      if (!Number.isInteger(server) || server < 1 || server > 0x7fffffff)
        return `a configuration names ${server}, which is not a server id`;
    }
  }
  if (learners.some((server) => voters.includes(server)))
    return 'a server is both voter and learner';

  // The remaining rules concern a waiting change.
  if (next === null) return null;
  if (outgoing !== null) return 'a joint configuration cannot have a waiting change';
  if (next.voters.length === 0) return 'a waiting change needs at least one voter';
  if (next.learners.some((server) => next.voters.includes(server)))
    return 'a server would be both voter and learner';
  const all = members(configuration);
  if (!next.voters.every((server) => all.includes(server)))
    return 'a waiting change names a voter that is not a member yet';
  return null;
}

/** Returns the reason why the requested membership is invalid, or null if it is valid. */
export const validateTarget = ({ voters, learners }: TargetMembership): string | null =>
  validateConfiguration({ ...plainConfiguration(voters), learners });

/** Whether the configuration already is the target, or is changing to it. */
export function matchesTarget(current: Configuration, target: TargetMembership): boolean {
  return (
    hasTargetMembers(current, target) && (target.book === undefined || target.book === current.book)
  );
}

function hasTargetMembers(current: Configuration, target: TargetMembership): boolean {
  const { voters, learners } = current.next ?? current;
  return sameServers(voters, target.voters) && sameServers(learners, target.learners);
}

/**
 * Returns the first configuration on the way from `current` to the target. That is either the
 * target itself, a joint configuration, or a configuration that waits for new voters to catch up.
 * `current` must not be a joint configuration.
 */
export function firstStep(
  current: Configuration,
  target: TargetMembership,
  caughtUp: (server: ServerId) => boolean,
): Configuration {
  const book = target.book ?? current.book;
  // Only the address book changes. If a change is waiting for new voters, it keeps waiting.
  if (hasTargetMembers(current, target)) return { ...current, book };

  // If the voters stay the same, so do the quorums, and the target is reached in one step.
  const next = { voters: sortedUnion(target.voters), learners: sortedUnion(target.learners) };
  if (sameServers(current.voters, target.voters))
    return { ...current, book, learners: next.learners, next: null };

  // If no new voter needs to catch up, the joint configuration can begin at once.
  const isNonVoter = (server: ServerId): boolean => !current.voters.includes(server);
  const newVoters = next.voters.filter(isNonVoter);
  if (newVoters.every(caughtUp)) return toJoint({ ...current, book, next });

  // Otherwise the change waits. A voter that will become a learner remains a voter for now.
  const learners = sortedUnion(next.learners, newVoters).filter(isNonVoter);
  return { ...current, book, learners, next };
}

/** The joint configuration for a waiting change (C-old,new in paper section 6). */
export function toJoint(waiting: Configuration): Configuration {
  const { voters, learners } = waiting.next as NonNullable<Configuration['next']>;
  return { ...waiting, voters, outgoing: waiting.voters, learners, next: null };
}

/** Returns the final configuration (C-new), which follows a joint configuration. */
export const leaveJoint = (joint: Configuration): Configuration => ({
  ...joint,
  outgoing: null,
  next: null,
});

/** Returns whether two configurations have the same lists in the same order. */
export function sameConfiguration(a: Configuration, b: Configuration): boolean {
  if (a === b) return true;
  return (
    sameList(a.voters, b.voters) &&
    sameList(a.outgoing, b.outgoing) &&
    a.book === b.book &&
    sameList(a.learners, b.learners) &&
    sameList(a.next?.voters, b.next?.voters) &&
    sameList(a.next?.learners, b.next?.learners)
  );
}

/** An absent list equals only another absent list. */
function sameList(a?: readonly ServerId[] | null, b?: readonly ServerId[] | null): boolean {
  if (a == null || b == null) return a === b;
  return a.length === b.length && a.every((server, i) => server === b[i]);
}

const sameServers = (a: readonly ServerId[], b: readonly ServerId[]): boolean =>
  a.length === b.length && a.every((server) => b.includes(server));
const sortedUnion = (...lists: readonly (readonly ServerId[])[]): ServerId[] =>
  [...new Set(lists.flat())].sort((a, b) => a - b);

/** The largest value that a quorum has reached, for example of the match index. */
export function reachedByQuorum<Context>(
  configuration: Configuration,
  context: Context,
  read: (context: Context, server: ServerId) => number,
): number {
  const incoming = reachedByMajority(configuration.voters, context, read);
  if (configuration.outgoing === null) return incoming;
  return Math.min(incoming, reachedByMajority(configuration.outgoing, context, read));
}

/** Whether the servers that voted yes are a quorum. */
export const isQuorum = (configuration: Configuration, yes: readonly ServerId[]): boolean =>
  majorityAmong(configuration.voters, yes) &&
  (configuration.outgoing === null || majorityAmong(configuration.outgoing, yes));

/** Returns whether so many servers have voted no that the rest can no longer form a quorum. */
export const isElectionLost = (configuration: Configuration, no: readonly ServerId[]): boolean =>
  lostAmong(configuration.voters, no) ||
  (configuration.outgoing !== null && lostAmong(configuration.outgoing, no));

function lostAmong(servers: readonly ServerId[], no: readonly ServerId[]): boolean {
  let left = 0;
  for (const server of servers) {
    if (!no.includes(server)) left += 1;
  }
  return left < majority(servers.length);
}
