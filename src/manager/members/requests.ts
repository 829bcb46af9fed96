import type { Configuration, Target } from '../../../raft/entry.js';
import { type ServerId, serverId } from '../../../raft/ids.js';
import { majority } from '../../../raft/quorum.js';
import type { ErrorCode } from '../../protocol/errors.js';
import {
  type AddressBook,
  bookOf,
  entryNamed,
  hasJoined,
  type ManagerEntry,
} from './address-book.js';
import { type Presence, targetOf, tooManyWitnesses, VOTERS_MAX } from './reconcile.js';

/**
 * A change of the membership that an operator or a new manager asks for. Takes the newest
 * configuration, and returns the target for the Raft core or a refusal that says what to do first.
 * Pure.
 */
export type MembershipRequest<Facts = ServerFacts> = (
  configuration: Configuration,
  facts: Facts,
) => MembershipDecision;

export interface ServerFacts extends Presence {
  /** Milliseconds since this server was last connected to the leader; 0 while it is connected. */
  silentMs(server: ServerId): number;
  /** Milliseconds since it connected; 0 while it is not connected. */
  connectedMs(server: ServerId): number;
}

export interface ProbedFacts extends ServerFacts {
  /** Whether it can vote, and has just synced and applied a new entry (replica/readiness.ts). */
  isCaughtUp(server: ServerId): boolean;
}

export type MembershipDecision =
  /** `manager` is the changed entry. */
  | { readonly code: 'target'; readonly target: Target; readonly manager: ManagerEntry }
  /** Nothing needs to change. */
  | { readonly code: 'done'; readonly manager: ManagerEntry }
  | Refused;

export interface Refused {
  readonly code: 'refused';
  readonly reason: ErrorCode;
  readonly text: string;
  /** Whether the same request may succeed later by itself. */
  readonly isTemporary: boolean;
}

const refused = (reason: ErrorCode, text: string, isTemporary = false): Refused => ({
  code: 'refused',
  reason,
  text,
  isTemporary,
});
const notFound = (name: string, { managers }: AddressBook): Refused =>
  refused(
    'managerNotFound',
    `no manager has the name ${name}; the cluster has ${managers.map((entry) => entry.name).join(', ')}`,
  );

/** A learner costs the leader as much as a voter. */
const MANAGERS_MAX = 15;

/** What a disk sends when it asks for a place in the cluster. */
export interface JoinRequest {
  readonly name: string;
  readonly key: string;
  readonly peer: string;
  readonly api: string;
  readonly labels: { readonly [label: string]: string };
  readonly witness: boolean;
}

/**
 * Assigns a server id to a new disk. It may take over the name of a manager that has been silent
 * for at least `replaceAfterMs`.
 */
export const join =
  (request: JoinRequest, replaceAfterMs: number): MembershipRequest =>
  (configuration, facts) => {
    const book = bookOf(configuration);
    const again = book.managers.find((entry) => hasJoined(entry) && entry.key === request.key);
    if (again !== undefined) return { code: 'done', manager: again };
    const holder = entryNamed(book, request.name);
    const place = book.managers.find(
      (entry) => entry !== holder && (entry.peer === request.peer || entry.api === request.api),
    );
    if (place !== undefined)
      return refused(
        'addressTaken',
        `${place.name} already uses the address ${place.peer === request.peer ? place.peer : place.api}: give ${request.name} another one`,
      );
    if (holder === null && book.managers.length >= MANAGERS_MAX)
      return refused(
        'tooManyManagers',
        `the cluster has ${book.managers.length} managers already: remove one first (quorate managers remove NAME)`,
      );
    if (holder !== null && hasJoined(holder)) {
      const refusal = refusalToReplace(configuration, book, holder, facts, replaceAfterMs);
      if (refusal !== null) return refusal;
    }
    const expected = holder !== null && !hasJoined(holder);
    const id = expected ? holder.id : book.nextId;
    const manager: ManagerEntry = {
      id,
      ...request,
      votes: holder?.votes ?? true,
      replaces: expected || holder === null ? 0 : holder.id,
    };
    const managers = [...book.managers.filter((entry) => !(expected && entry === holder)), manager];
    const voters = (configuration.next ?? configuration).voters;
    return {
      code: 'target',
      manager,
      target: targetOf(
        { ...book, nextId: expected ? book.nextId : serverId(id + 1), managers },
        voters,
      ),
    };
  };

function refusalToReplace(
  configuration: Configuration,
  book: AddressBook,
  holder: ManagerEntry,
  facts: ServerFacts,
  replaceAfterMs: number,
): Refused | null {
  const { name, id, api } = holder;
  const silentMs = facts.silentMs(id);
  if (silentMs === 0)
    return refused(
      'nameTaken',
      `${name} is alive at ${api}, connected for ${seconds(facts.connectedMs(id))}. Give this manager another --name, or stop the other one for good first`,
    );
  const other = book.managers.find((entry) => entry.replaces !== 0);
  if (other !== undefined && other.name !== name)
    return refused(
      'changeUnderWay',
      `the disk of ${other.name} is being replaced; ${name} must wait until that is done`,
      true,
    );
  if (silentMs < replaceAfterMs) {
    return refused(
      'nameTaken',
      `the manager at ${api} has the name ${name}. It has been silent for ${seconds(silentMs)}; in ${seconds(replaceAfterMs - silentMs + 999)} it can be replaced`,
      true,
    );
  }
  const reachable = configuration.voters.filter(
    (voter) => voter !== id && facts.isReachable(voter),
  ).length;
  if (configuration.voters.includes(id) && reachable < majority(configuration.voters.length))
    return refused(
      'quorumAtRisk',
      `only ${reachable} of the ${configuration.voters.length} voters can be reached, too few to replace ${name}: start more of them first`,
      true,
    );
  return null;
}

/** Removes a manager for good. */
export const remove =
  (name: string): MembershipRequest<ProbedFacts> =>
  (configuration, facts) => {
    const book = bookOf(configuration);
    const manager = entryNamed(book, name);
    if (manager === null) return notFound(name, book);
    const voters = configuration.voters.filter((id) => id !== manager.id);
    if (configuration.voters.includes(manager.id)) {
      const refusal = refusalForQuorum(`${name} cannot be removed`, book, voters, facts);
      if (refusal !== null) return refusal;
    }
    const managers = book.managers.filter(
      ({ id, replaces }) => id !== manager.id && replaces !== manager.id,
    );
    return { code: 'target', manager, target: targetOf({ ...book, managers }, voters) };
  };

/** Promotes a manager to voter, or demotes it to learner until it is promoted again. */
export const setVotes =
  (name: string, votes: boolean): MembershipRequest<ProbedFacts> =>
  (configuration, facts) => {
    const book = bookOf(configuration);
    const entry = entryNamed(book, name);
    if (entry === null) return notFound(name, book);
    if (entry.witness && !votes)
      return refused(
        'invalidRequest',
        `${name} is a witness, which cannot be a learner: remove it instead`,
      );
    const isVoter = configuration.voters.includes(entry.id);
    if (entry.votes === votes && isVoter === votes) return { code: 'done', manager: entry };
    const manager = { ...entry, votes };
    const managers = book.managers.map((each) => (each === entry ? manager : each));
    const others = configuration.voters.filter((id) => id !== entry.id);
    if (votes && !isVoter && configuration.voters.length >= VOTERS_MAX)
      return refused(
        'invalidRequest',
        `there are ${VOTERS_MAX} voters already: demote one first (quorate managers demote NAME)`,
      );
    if (!votes && isVoter) {
      const refusal = refusalForQuorum(`${name} cannot be demoted`, book, others, facts);
      if (refusal !== null) return refusal;
    }
    return {
      code: 'target',
      manager,
      target: targetOf({ ...book, managers }, votes ? [...others, entry.id] : others),
    };
  };

/**
 * Changes the addresses of a manager for an operator. Refused for a connected manager, which
 * reports its own.
 */
export const moveDisconnected =
  (name: string, to: { readonly peer: string; readonly api: string }): MembershipRequest =>
  (configuration, facts) => {
    const book = bookOf(configuration);
    const entry = entryNamed(book, name);
    if (entry === null) return notFound(name, book);
    const ordered = move(entry.id, to)(configuration, facts);
    if (ordered.code !== 'target' || facts.silentMs(entry.id) > 0) return ordered;
    return refused(
      'invalidRequest',
      `${name} is connected and reports its own addresses (${entry.api}, ${entry.peer}): to change them, start it with --advertise and --advertise-peer`,
    );
  };

/** Changes the addresses of a manager. */
export const move =
  (id: ServerId, to: { readonly peer: string; readonly api: string }): MembershipRequest =>
  (configuration) => {
    const book = bookOf(configuration);
    const entry = book.managers.find((each) => each.id === id);
    if (entry === undefined)
      return refused('managerNotFound', `no manager has the server id ${id}`);
    if (entry.peer === to.peer && entry.api === to.api) return { code: 'done', manager: entry };
    const place = book.managers.find(
      (each) => each.name !== entry.name && (each.peer === to.peer || each.api === to.api),
    );
    if (place !== undefined)
      return refused('addressTaken', `${place.name} already uses that address: choose another one`);
    const manager = { ...entry, peer: to.peer, api: to.api };
    const managers = book.managers.map((each) => (each === entry ? manager : each));
    return {
      code: 'target',
      manager,
      target: targetOf({ ...book, managers }, (configuration.next ?? configuration).voters),
    };
  };

const seconds = (ms: number): string => `${Math.floor(ms / 1000)} s`;

function notCaughtUp(
  { managers }: AddressBook,
  voters: readonly ServerId[],
  facts: ProbedFacts,
): string {
  return managers
    .filter(({ id }) => voters.includes(id) && !facts.isCaughtUp(id))
    .map(
      ({ id, name }) =>
        `; ${name} ${facts.isReachable(id) ? 'is under repair, or has not synced a new entry in time' : 'cannot be reached'}`,
    )
    .join('');
}

/**
 * Returns a refusal if these voters could not continue alone: too few have caught up, or too many
 * are witnesses. `what` begins its text.
 */
function refusalForQuorum(
  what: string,
  book: AddressBook,
  voters: readonly ServerId[],
  facts: ProbedFacts,
): Refused | null {
  if (voters.length === 0)
    return refused('quorumAtRisk', `${what}: it is the only voter. Add another manager first`);
  const level = voters.filter((id) => facts.isCaughtUp(id)).length;
  const needed = majority(voters.length);
  if (level < needed)
    return refused(
      'quorumAtRisk',
      `${what}: of the ${voters.length} remaining voters ${level} can be reached and have caught up, but ${needed} are needed${notCaughtUp(book, voters, facts)}. Start or replace the others first`,
    );
  if (tooManyWitnesses(book, voters))
    return refused(
      'quorumAtRisk',
      `${what}: most of the remaining voters would be witnesses, which hold no tasks. Add a full manager first`,
    );
  return null;
}

/**
 * Returns the reason why the cluster cannot continue while this manager is stopped, or null if it
 * can.
 */
export function refusalToStop(
  configuration: Configuration,
  name: string,
  facts: ProbedFacts,
): Refused | null {
  const book = bookOf(configuration);
  const entry = entryNamed(book, name);
  if (entry === null) return notFound(name, book);
  const busy =
    configuration.outgoing !== null ||
    configuration.next !== null ||
    book.managers.some(({ replaces }) => replaces !== 0);
  if (busy)
    return refused(
      'changeUnderWay',
      'the membership is being changed: try again in a few seconds',
      true,
    );
  if (!configuration.voters.includes(entry.id)) return null;
  const left = configuration.voters.filter((id) => id !== entry.id && facts.isCaughtUp(id));
  const needed = majority(configuration.voters.length);
  if (left.length < needed)
    return refused(
      'quorumAtRisk',
      `without ${name} only ${left.length} of ${configuration.voters.length} voters can be reached and have caught up, but ${needed} are needed${notCaughtUp(
        book,
        configuration.voters.filter((id) => id !== entry.id),
        facts,
      )}`,
      true,
    );
  const full = left.some((id) => book.managers.some((each) => each.id === id && !each.witness));
  return full
    ? null
    : refused(
        'quorumAtRisk',
        `without ${name} only witnesses are running, and they hold no tasks`,
        true,
      );
}

/**
 * The address book of a new cluster. The expected managers have their ids in it before they join.
 */
export function initialBook(
  era: AddressBook['era'],
  founder: JoinRequest,
  expected: readonly Pick<ManagerEntry, 'name' | 'peer' | 'api'>[],
): AddressBook {
  const others = expected.filter(({ name }) => name !== founder.name);
  const managers: ManagerEntry[] = [
    { id: serverId(1), ...founder, votes: true, replaces: 0 },
    ...others.map(
      (each, at): ManagerEntry => ({
        id: serverId(at + 2),
        ...each,
        labels: {},
        witness: false,
        votes: true,
        key: '',
        replaces: 0,
      }),
    ),
  ];
  return {
    era,
    nextId: serverId(managers.length + 1),
    votersWanted: expected.length <= 1 ? 0 : Math.min(3, expected.length),
    managers,
  };
}
