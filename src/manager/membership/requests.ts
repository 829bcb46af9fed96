/**
 * The changes of membership that an operator or a new manager can ask for: to join, remove,
 * promote, demote or move a manager. A request may have to wait for another change, so each is a
 * function, which replica/leader/membership.ts calls with the newest configuration when its turn
 * has come.
 *
 * A configuration has the current `voters`, and the *address book*, with an entry for the disk of
 * each manager. During a change, `next` is the membership that the change aims at, and `outgoing`
 * has the old voters while Raft needs a majority of both sets.
 */
import type { Configuration, TargetMembership } from '../../../raft/entry.ts';
import { type ServerId, serverId } from '../../../raft/ids.ts';
import { majority } from '../../../raft/quorum.ts';
import { shell } from '../../model/text/shell.ts';
import type { ErrorCode } from '../../protocol/errors.ts';
import {
  type AddressBook,
  findManager,
  findManagerByName,
  hasJoined,
  isReplacement,
  listPromoted,
  type ManagerEntry,
  parseAddressBook,
} from './address-book.ts';
import {
  type Connectivity,
  canHaveLeader,
  formatBrokenLinks,
  listBrokenLinks,
} from './connectivity.ts';
import type { Addresses } from './known-managers.ts';
import { MAX_VOTERS, type Reachability, toTarget } from './reconcile.ts';

/** A pure function from the newest configuration to a target membership, or a rejection. */
export type MemberChangeRequest<Health = PeerHealth> = (
  configuration: Configuration,
  health: Health,
) => MembershipDecision;

export interface PeerHealth extends Reachability {
  /** Milliseconds since this server was last connected to the leader; 0 while it is connected. */
  silentMs(server: ServerId): number;
  /** Milliseconds since this server connected; 0 while it is not connected. */
  connectedMs(server: ServerId): number;
}

export interface ProbedHealth extends PeerHealth, Connectivity {
  /**
   * Whether the server can vote, and has just synced and applied a new entry
   * (replica/readiness.ts).
   */
  isCaughtUp(server: ServerId): boolean;
}

export type MembershipDecision =
  /** `manager` is the changed entry. */
  | { readonly code: 'target'; readonly target: TargetMembership; readonly manager: ManagerEntry }
  /** Nothing needs to change. */
  | { readonly code: 'done'; readonly manager: ManagerEntry }
  | MembershipRejection;

export interface MembershipRejection {
  readonly code: 'rejected';
  readonly reason: ErrorCode;
  readonly text: string;
  /** Whether the same request may succeed later by itself. */
  readonly isTemporary: boolean;
}

const TEMPORARY = true;

const rejected = (reason: ErrorCode, text: string, isTemporary = false): MembershipRejection => ({
  code: 'rejected',
  reason,
  text,
  isTemporary,
});
const notFound = (name: string, { managers }: AddressBook): MembershipRejection =>
  rejected(
    'managerNotFound',
    `no manager has the name ${name}; the cluster has ${managers.map((entry) => entry.name).join(', ')}`,
  );

/** A learner costs the leader as much as a voter. */
const MAX_MANAGERS = 15;

/** What a disk sends when it asks for a cluster identity. */
export type JoinRequest = Pick<ManagerEntry, 'name' | 'key' | 'peer' | 'api' | 'labels'>;

/**
 * Assigns an id to a new disk. It may replace a manager of the same name that has been silent for
 * `replaceAfterMs`.
 */
export const join =
  (request: JoinRequest, replaceAfterMs: number): MemberChangeRequest =>
  (configuration, health) => {
    const book = parseAddressBook(configuration);
    const existing = book.managers.find((entry) => hasJoined(entry) && entry.key === request.key);
    if (existing !== undefined) return { code: 'done', manager: existing };

    const namesake = findManagerByName(book, request.name);
    const conflict = checkAddresses(book, request, namesake);
    if (conflict !== null) return conflict;
    if (namesake === null && book.managers.length >= MAX_MANAGERS)
      return rejected(
        'tooManyManagers',
        `the cluster has ${book.managers.length} managers already: remove one first (quorate managers remove NAME)`,
      );
    if (namesake !== null && hasJoined(namesake)) {
      const rejection = checkReplace(configuration, book, namesake, health, replaceAfterMs);
      if (rejection !== null) return rejection;
    }

    const { manager, newBook } = addManager(book, request, namesake);
    const { voters } = configuration.next ?? configuration;
    return { code: 'target', manager, target: toTarget(newBook, voters) };
  };

/** A new disk may use the addresses of the manager with the same name, but of no other manager. */
function checkAddresses(
  { managers }: AddressBook,
  { name, peer, api }: JoinRequest,
  namesake: ManagerEntry | null,
): MembershipRejection | null {
  // The book may also list a dead manager at these addresses: see `move`.
  if (namesake?.peer === peer && namesake.api === api) return null;

  const conflicting = managers.find(
    (entry) => entry !== namesake && (entry.peer === peer || entry.api === api),
  );
  if (conflicting === undefined) return null;

  const address = conflicting.peer === peer ? peer : api;
  return rejected(
    'addressConflict',
    `${conflicting.name} already uses the address ${address}: give ${name} another one`,
  );
}

/**
 * `namesake` is the entry with the requested name, if any. Either the bootstrap has reserved that
 * entry for this manager, or the entry belongs to an older disk, which the new disk will replace.
 */
function addManager(
  book: AddressBook,
  request: JoinRequest,
  namesake: ManagerEntry | null,
): { manager: ManagerEntry; newBook: AddressBook } {
  const votes = namesake?.votes ?? true;
  const isReserved = namesake !== null && !hasJoined(namesake);
  if (isReserved) {
    const manager: ManagerEntry = { id: namesake.id, ...request, votes, replaces: 0 };
    const others = book.managers.filter((entry) => entry !== namesake);
    return { manager, newBook: { ...book, managers: [...others, manager] } };
  }

  const manager: ManagerEntry = { id: book.nextId, ...request, votes, replaces: namesake?.id ?? 0 };
  const nextId = serverId(book.nextId + 1);
  return { manager, newBook: { ...book, nextId, managers: [...book.managers, manager] } };
}

/** Returns why a new disk may not take the place of `namesake` now, or null if it may. */
function checkReplace(
  configuration: Configuration,
  book: AddressBook,
  namesake: ManagerEntry,
  health: PeerHealth,
  replaceAfterMs: number,
): MembershipRejection | null {
  const { name, id, api } = namesake;
  const silentMs = health.silentMs(id);
  const isConnected = silentMs === 0;
  if (isConnected)
    return rejected(
      'nameConflict',
      `${name} is alive at ${api}, connected for ${formatSeconds(health.connectedMs(id))}. Give this manager another --name, or stop the other one permanently first`,
    );

  const other = book.managers.find(isReplacement);
  if (other !== undefined && other.name !== name)
    return rejected(
      'membershipChangeInProgress',
      `the disk of ${other.name} is being replaced; ${name} must wait until that is done`,
      TEMPORARY,
    );

  if (silentMs < replaceAfterMs) {
    const waitSeconds = Math.ceil(Math.floor(replaceAfterMs - silentMs) / 1000);
    return rejected(
      'nameConflict',
      `the manager at ${api} has the name ${name}. It has been unreachable for ${formatSeconds(silentMs)}; in ${waitSeconds} s it can be replaced`,
      TEMPORARY,
    );
  }

  const reachable = configuration.voters.filter(
    (voter) => voter !== id && health.isReachable(voter),
  ).length;
  if (configuration.voters.includes(id) && reachable < majority(configuration.voters.length))
    return rejected(
      'quorumAtRisk',
      `only ${reachable} of the ${configuration.voters.length} voters can be reached, too few to replace ${name}: start more of them first`,
      TEMPORARY,
    );
  return null;
}

/** Removes a manager permanently. */
export const remove =
  (name: string): MemberChangeRequest<ProbedHealth> =>
  (configuration, health) => {
    const book = parseAddressBook(configuration);
    const manager = findManagerByName(book, name);
    if (manager === null) return notFound(name, book);

    const voters = configuration.voters.filter((id) => id !== manager.id);
    if (configuration.voters.includes(manager.id)) {
      const rejection = checkQuorum(name, 'be removed', book, voters, health);
      if (rejection !== null) return rejection;
    }

    const managers = book.managers.filter(
      ({ id, replaces }) => id !== manager.id && replaces !== manager.id,
    );
    return { code: 'target', manager, target: toTarget({ ...book, managers }, voters) };
  };

/** Promotes a manager to voter, or demotes it to learner until it is promoted again. */
export const setVotes =
  (name: string, votes: boolean): MemberChangeRequest<ProbedHealth> =>
  (configuration, health) => {
    const book = parseAddressBook(configuration);
    const entry = findManagerByName(book, name);
    if (entry === null) return notFound(name, book);
    const isVoter = configuration.voters.includes(entry.id);
    const promoted = listPromoted(book, configuration.voters);
    const willVote = isVoter || promoted.includes(entry.id);
    if (entry.votes === votes && willVote === votes) return { code: 'done', manager: entry };

    const manager = { ...entry, votes, isPromoted: votes };
    const managers = book.managers.map((other) => (other === entry ? manager : other));
    const others = configuration.voters.filter((id) => id !== entry.id);

    if (votes && !isVoter && configuration.voters.length + promoted.length >= MAX_VOTERS)
      return rejected(
        'invalidRequest',
        `there are ${MAX_VOTERS} voters already, counting unfinished promotions: demote one first (quorate managers demote NAME)`,
      );
    if (votes && !isVoter && !health.isReachable(entry.id))
      return rejected(
        'quorumAtRisk',
        `${name} cannot be promoted, because the leader cannot reach it: start it, or check its network`,
        TEMPORARY,
      );
    if (!votes && isVoter) {
      const rejection = checkQuorum(name, 'be demoted', book, others, health);
      if (rejection !== null) return rejection;
    }

    return {
      code: 'target',
      manager,
      target: toTarget({ ...book, managers }, votes ? [...others, entry.id] : others),
    };
  };

/** Sets a manager's addresses. Rejected for a connected manager, which reports them itself. */
export const moveDisconnected =
  (name: string, to: Addresses): MemberChangeRequest =>
  (configuration, health) => {
    const book = parseAddressBook(configuration);
    const entry = findManagerByName(book, name);
    if (entry === null) return notFound(name, book);

    const decision = move(entry.id, to)(configuration, health);
    if (decision.code !== 'target') return decision;

    const isDisconnected = health.silentMs(entry.id) > 0;
    if (isDisconnected) return decision;
    return rejected(
      'invalidRequest',
      `${name} is connected and reports its own addresses (${entry.api}, ${entry.peer}): to change them, start it with --advertise and --advertise-peer`,
    );
  };

/**
 * Gives a manager new addresses, unless another manager is still connected at one of them. `moved`
 * has the managers that have reported other addresses than those in the book. After two managers
 * have swapped their addresses, the book briefly lists both managers at the same address.
 */
export const move =
  (
    id: ServerId,
    to: Addresses,
    moved: ReadonlyMap<ServerId, Addresses> = new Map(),
  ): MemberChangeRequest =>
  (configuration, health) => {
    const book = parseAddressBook(configuration);
    const entry = findManager(book, id);
    if (entry === null) return rejected('managerNotFound', `no manager has the server id ${id}`);
    if (entry.peer === to.peer && entry.api === to.api) return { code: 'done', manager: entry };

    const conflicting = book.managers.find((other) => {
      const { peer, api } = moved.get(other.id) ?? other;
      const isConnected = health.silentMs(other.id) === 0;
      return other.name !== entry.name && isConnected && (peer === to.peer || api === to.api);
    });
    if (conflicting !== undefined)
      return rejected(
        'addressConflict',
        `${conflicting.name} already uses that address: choose another one`,
      );

    const manager = { ...entry, peer: to.peer, api: to.api };
    const managers = book.managers.map((other) => (other === entry ? manager : other));
    return {
      code: 'target',
      manager,
      target: toTarget({ ...book, managers }, (configuration.next ?? configuration).voters),
    };
  };

const formatSeconds = (ms: number): string => `${Math.floor(ms / 1000)} s`;

function formatLagging(
  { managers }: AddressBook,
  voters: readonly ServerId[],
  health: ProbedHealth,
): string {
  return managers
    .filter(({ id }) => voters.includes(id) && !health.isCaughtUp(id))
    .map(({ id, name }) =>
      health.isReachable(id)
        ? `; ${name} is out of disk space, is under repair, or has not synced a new entry in time`
        : `; ${name} cannot be reached`,
    )
    .join('');
}

/** `prefix` says what is refused. `voters` are the remaining voters that have caught up. */
function checkElection(
  prefix: string,
  book: AddressBook,
  voters: readonly ServerId[],
  needed: number,
  health: ProbedHealth,
): MembershipRejection | null {
  if (canHaveLeader(voters, needed, health)) return null;

  const links = formatBrokenLinks(book, listBrokenLinks(voters, health));
  return rejected(
    'quorumAtRisk',
    `${prefix}: the other voters could not elect a leader, because ${links}. Check the network and the firewall between their peer ports`,
    TEMPORARY,
  );
}

/**
 * Rejects if too few voters have caught up and reach each other. `voters` are those that remain
 * without `name`.
 */
function checkQuorum(
  name: string,
  verb: string,
  book: AddressBook,
  voters: readonly ServerId[],
  health: ProbedHealth,
): MembershipRejection | null {
  const prefix = `${name} cannot ${verb}`;
  if (voters.length === 0) {
    const learner = book.managers.find(
      (entry) => entry.name !== name && hasJoined(entry) && !isReplacement(entry),
    );
    const advice =
      learner === undefined
        ? 'Add another manager and promote it first'
        : shell`Let another manager vote first: quorate managers promote ${learner.name}`;
    return rejected('quorumAtRisk', `${prefix}: it is the only voter. ${advice}`);
  }

  const caughtUp = voters.filter((id) => health.isCaughtUp(id));
  const needed = majority(voters.length);
  if (caughtUp.length < needed)
    return rejected(
      'quorumAtRisk',
      `${prefix}: of the ${voters.length} remaining voters ${caughtUp.length} can be reached and have caught up, but ${needed} are needed${formatLagging(book, voters, health)}. Start or replace the others first`,
    );
  return (
    checkElection(prefix, book, caughtUp, needed, health) ??
    checkSuccessors(prefix, book, voters, health)
  );
}

/**
 * A leader that leaves the voters hands over to any follower that has its log (raft/transfer.ts).
 * If that follower cannot win, the old leader is elected again, and can repeat this for ever.
 */
function checkSuccessors(
  prefix: string,
  book: AddressBook,
  voters: readonly ServerId[],
  health: ProbedHealth,
): MembershipRejection | null {
  if (voters.includes(health.leader)) return null;

  const successors = voters.filter((id) => health.isReachable(id));
  const countVotes = (candidate: ServerId): number =>
    successors.filter((id) => id === candidate || health.areLinked(candidate, id)).length;
  if (successors.every((id) => countVotes(id) >= majority(voters.length))) return null;

  const links = formatBrokenLinks(book, listBrokenLinks(successors, health));
  return rejected(
    'quorumAtRisk',
    `${prefix}: its successor might not be elected, because ${links}. Repair the network, or choose the successor first (quorate managers transfer NAME)`,
    TEMPORARY,
  );
}

/** Returns why stopping this manager would halt the cluster, or null if it is safe. */
export function checkOkToStop(
  configuration: Configuration,
  name: string,
  health: ProbedHealth,
): MembershipRejection | null {
  const book = parseAddressBook(configuration);
  const entry = findManagerByName(book, name);
  if (entry === null) return notFound(name, book);

  const isChanging =
    configuration.outgoing !== null ||
    configuration.next !== null ||
    book.managers.some(isReplacement);
  if (isChanging)
    return rejected(
      'membershipChangeInProgress',
      'the membership is being changed: try again in a few seconds',
      TEMPORARY,
    );

  if (!configuration.voters.includes(entry.id)) return null;
  const others = configuration.voters.filter((id) => id !== entry.id);
  const remaining = others.filter((id) => health.isCaughtUp(id));
  const needed = majority(configuration.voters.length);
  if (remaining.length < needed)
    return rejected(
      'quorumAtRisk',
      `without ${name} only ${remaining.length} of ${configuration.voters.length} voters can be reached and have caught up, but ${needed} are needed${formatLagging(book, others, health)}`,
      TEMPORARY,
    );
  return checkElection(`${name} must not stop`, book, remaining, needed, health);
}

/** The address book of a new cluster, with ids reserved for the expected managers. */
export function createAddressBook(
  timeline: AddressBook['timeline'],
  seed: JoinRequest,
  expected: readonly Pick<ManagerEntry, 'name' | 'peer' | 'api'>[],
): AddressBook {
  const others = expected.filter(({ name }) => name !== seed.name);
  const managers: ManagerEntry[] = [
    { id: serverId(1), ...seed, votes: true, replaces: 0 },
    ...others.map(
      (other, index): ManagerEntry => ({
        id: serverId(index + 2),
        ...other,
        labels: {},
        votes: true,
        // An empty key marks the entry as reserved for a manager that has not joined yet.
        key: '',
        replaces: 0,
      }),
    ),
  ];
  return {
    timeline,
    nextId: serverId(managers.length + 1),
    // Writes are rejected until this many managers vote, so that no data lives on one disk only.
    minVoters: expected.length <= 1 ? 0 : Math.min(3, expected.length),
    managers,
  };
}
