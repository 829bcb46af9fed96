/*
 * This file checks the types of values that come from outside, before the core reads them. The
 * checks can be given any value. Whether a well-formed value is also valid is decided by the code
 * that uses the value.
 */

import {
  type Configuration,
  ENTRY_KINDS,
  type Entry,
  type HardState,
  type IndexedConfiguration,
  type RepairMark,
  type SnapshotMeta,
  type TargetMembership,
} from './entry.ts';
import type { Message } from './message.ts';
import type { RaftInit } from './raft-types.ts';

type Predicate = (value: unknown) => boolean;
type FieldPredicates<Shape> = { readonly [Name in keyof Shape]-?: Predicate };

/**
 * Lists of servers are limited, because comparing longer lists could keep a server busy for
 * minutes.
 */
const MAX_SERVERS = 1000;

const isNatural: Predicate = (value) => Number.isSafeInteger(value) && (value as number) >= 0;
const isPositive: Predicate = (value) => Number.isSafeInteger(value) && (value as number) > 0;
const isServer: Predicate = (value) => isPositive(value) && (value as number) <= 0x7fffffff;
const isBoolean: Predicate = (value) => typeof value === 'boolean';
const isServers: Predicate = (value) =>
  Array.isArray(value) && value.length <= MAX_SERVERS && every(value, isServer);
const isString: Predicate = (value) => typeof value === 'string';
const isNull: Predicate = (value) => value === null;
const isAbsent: Predicate = (value) => value === undefined;
const either =
  (first: Predicate, second: Predicate): Predicate =>
  (value) =>
    first(value) || second(value);

/** Works like Array.every, but also tests the holes of a sparse array. */
function every(list: readonly unknown[], test: Predicate): boolean {
  for (let i = 0; i < list.length; i += 1) {
    if (!test(list[i])) return false;
  }
  return true;
}

/** Returns a test of whether a value is an object whose fields all pass their tests. */
function fields<Shape>(tests: FieldPredicates<Shape>): Predicate {
  const list = Object.entries(tests) as [string, Predicate][];
  return (value) =>
    typeof value === 'object' &&
    value !== null &&
    list.every(([name, test]) => test((value as Record<string, unknown>)[name]));
}

const isEntry: Predicate = (value) => {
  // PERF: these checks are written out by hand, because an append may have hundreds of entries.
  const { index, term, kind, data } = (value ?? {}) as { readonly [Name in keyof Entry]?: unknown };
  return (
    isPositive(index) &&
    isPositive(term) &&
    ENTRY_KINDS.includes(kind as Entry['kind']) &&
    data instanceof Uint8Array
  );
};
const isEntries: Predicate = (value) => Array.isArray(value) && every(value, isEntry);

const isConfiguration = fields<Configuration>({
  voters: isServers,
  outgoing: either(isNull, isServers),
  learners: isServers,
  next: either(
    isNull,
    fields<NonNullable<Configuration['next']>>({ voters: isServers, learners: isServers }),
  ),
  book: isString,
});
const isSnapshotMeta = fields<SnapshotMeta>({
  index: isNatural,
  term: isNatural,
  configuration: isConfiguration,
});

type Envelope = 'type' | 'from' | 'to' | 'term';
const BODIES: {
  readonly [Type in Message['type']]: FieldPredicates<
    Omit<Extract<Message, { type: Type }>, Envelope>
  >;
} = {
  preVoteRequest: { lastIndex: isNatural, lastTerm: isNatural },
  preVoteResponse: { granted: isBoolean },
  voteRequest: { lastIndex: isNatural, lastTerm: isNatural, transfer: isBoolean },
  voteResponse: { granted: isBoolean },
  appendRequest: {
    prevIndex: isNatural,
    prevTerm: isNatural,
    commit: isNatural,
    entries: isEntries,
  },
  appendResponse: {
    accepted: isBoolean,
    matchIndex: isNatural,
    rejectedIndex: isNatural,
    hintIndex: isNatural,
    hintTerm: isNatural,
  },
  heartbeat: { commit: isNatural, commitTerm: isNatural, round: isNatural },
  heartbeatResponse: { round: isNatural },
  installSnapshot: { snapshot: isSnapshotMeta },
  timeoutNow: {},
  readIndexRequest: { context: isNatural },
  readIndexResponse: { context: isNatural, granted: isBoolean, index: isNatural },
  tailLost: { lastIndex: isNatural },
  repairRequest: { context: isNatural },
  repairResponse: { context: isNatural, lastIndex: isNatural },
  membershipRequest: {},
  removed: { index: isNatural, indexTerm: isNatural },
};
const MESSAGES = new Map<unknown, readonly (readonly [string, Predicate])[]>(
  Object.entries(BODIES).map(([type, body]) => [
    type,
    Object.entries({ from: isServer, to: isServer, term: isNatural, ...body }),
  ]),
);

/**
 * Returns the reason why a message is malformed, or null if it is well formed. PERF: this is called
 * for every message, so it allocates nothing.
 */
export function validateMessage(message: unknown): string | null {
  if (typeof message !== 'object' || message === null) return 'it is not a message';
  const tests = MESSAGES.get((message as Message).type);
  if (tests === undefined) return 'its type is unknown';
  for (const [name, test] of tests) {
    if (!test((message as unknown as Record<string, unknown>)[name]))
      return `its field ${name} is missing or malformed`;
  }
  return null;
}

const RECOVERED = Object.entries({
  id: isServer,
  hardState: fields<HardState>({
    term: isNatural,
    vote: either(isServer, (value) => value === 0),
    commit: isNatural,
    repair: either(
      (value) => value == null,
      fields<RepairMark>({ index: isNatural, term: isNatural }),
    ),
  }),
  snapshot: isSnapshotMeta,
  lastIndex: isNatural,
  lastTerm: isNatural,
  tail: isEntries,
  configurations: either(
    isAbsent,
    (value) =>
      Array.isArray(value) &&
      every(
        value,
        fields<IndexedConfiguration>({ index: isNatural, configuration: isConfiguration }),
      ),
  ),
  applied: isNatural,
  seed: isNatural,
} satisfies FieldPredicates<RaftInit>);

/** Returns the reason why a RaftInit is malformed, or null. Each field is checked on its own. */
export function validateInitShape(init: unknown): string | null {
  if (typeof init !== 'object' || init === null)
    return 'there is no state to start from: see RaftInit';
  for (const [name, test] of RECOVERED) {
    const value = (init as Record<string, unknown>)[name];
    if (test(value)) continue;
    const shown = typeof value === 'number' ? ` (${value})` : '';
    return `${name} is missing or malformed${shown}: see RaftInit`;
  }
  return null;
}

export const isTarget = fields<TargetMembership>({
  voters: isServers,
  learners: isServers,
  book: either(isAbsent, isString),
});
