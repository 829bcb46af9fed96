import {
  type Configuration,
  type ConfigurationAt,
  type Entry,
  ENTRY_KINDS,
  type HardState,
  type Repair,
  type SnapshotMeta,
  type Target,
} from './entry.js';
import type { Message } from './message.js';
import type { RaftInit } from './raft-types.js';

/**
 * Checks the types of values from outside before the core reads them. Accepts any value. Whether a
 * well-formed value is valid is decided where it is used.
 */

type Test = (value: unknown) => boolean;
type Tests<Of> = { readonly [Name in keyof Of]-?: Test };

/** Limited, because comparing longer lists could keep a server busy for minutes. */
const SERVERS_MAX = 1000;

const isNatural: Test = (value) => Number.isSafeInteger(value) && (value as number) >= 0;
const isPositive: Test = (value) => Number.isSafeInteger(value) && (value as number) > 0;
const isServer: Test = (value) => isPositive(value) && (value as number) <= 0x7fffffff;
const isBoolean: Test = (value) => typeof value === 'boolean';
const isServers: Test = (value) =>
  Array.isArray(value) && value.length <= SERVERS_MAX && every(value, isServer);
const isText: Test = (value) => typeof value === 'string';
const isNull: Test = (value) => value === null;
const isAbsent: Test = (value) => value === undefined;
const either =
  (one: Test, other: Test): Test =>
  (value) =>
    one(value) || other(value);

/** Unlike Array.every it also tests holes. */
function every(list: readonly unknown[], test: Test): boolean {
  for (let at = 0; at < list.length; at += 1) if (!test(list[at])) return false;
  return true;
}

function fields<Of>(tests: Tests<Of>): Test {
  const list = Object.entries(tests) as [string, Test][];
  return (value) =>
    typeof value === 'object' &&
    value !== null &&
    list.every(([name, test]) => test((value as Record<string, unknown>)[name]));
}

const isEntry: Test = (value) => {
  // PERF: written out, because an append may have hundreds of entries.
  const { index, term, kind, data } = (value ?? {}) as { readonly [Name in keyof Entry]?: unknown };
  return (
    isPositive(index) &&
    isPositive(term) &&
    ENTRY_KINDS.includes(kind as Entry['kind']) &&
    data instanceof Uint8Array
  );
};
const isEntries: Test = (value) => Array.isArray(value) && every(value, isEntry);

const isConfiguration = fields<Configuration>({
  voters: isServers,
  outgoing: either(isNull, isServers),
  learners: isServers,
  witnesses: isServers,
  next: either(
    isNull,
    fields<NonNullable<Configuration['next']>>({ voters: isServers, learners: isServers }),
  ),
  book: isText,
});
const isSnapshotMeta = fields<SnapshotMeta>({
  index: isNatural,
  term: isNatural,
  configuration: isConfiguration,
});

type Envelope = 'type' | 'from' | 'to' | 'term';
const BODIES: {
  readonly [Type in Message['type']]: Tests<Omit<Extract<Message, { type: Type }>, Envelope>>;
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
    refusedIndex: isNatural,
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
const MESSAGES = new Map<unknown, readonly (readonly [string, Test])[]>(
  Object.entries(BODIES).map(([type, body]) => [
    type,
    Object.entries({ from: isServer, to: isServer, term: isNatural, ...body }),
  ]),
);

/** Why a message is malformed, or null. PERF: called for every message, so it allocates nothing. */
export function messageFault(message: unknown): string | null {
  if (typeof message !== 'object' || message === null) return 'it is not a message';
  const tests = MESSAGES.get((message as Message).type);
  if (tests === undefined) return 'its type is unknown';
  for (const [name, test] of tests)
    if (!test((message as unknown as Record<string, unknown>)[name]))
      return `its field ${name} is missing or malformed`;
  return null;
}

const RECOVERED = Object.entries({
  id: isServer,
  hardState: fields<HardState>({
    term: isNatural,
    vote: either(isServer, (value) => value === 0),
    commit: isNatural,
    repair: either((value) => value == null, fields<Repair>({ index: isNatural, term: isNatural })),
  }),
  snapshot: isSnapshotMeta,
  lastIndex: isNatural,
  lastTerm: isNatural,
  tail: isEntries,
  configurations: either(
    isAbsent,
    (value) =>
      Array.isArray(value) &&
      every(value, fields<ConfigurationAt>({ index: isNatural, configuration: isConfiguration })),
  ),
  witness: either(isAbsent, isBoolean),
  applied: isNatural,
  seed: isNatural,
} satisfies Tests<RaftInit>);

/** Why a RaftInit is malformed, or null. Checks each field on its own. */
export function recoveredFault(init: unknown): string | null {
  if (typeof init !== 'object' || init === null)
    return 'there is no state to start from: see RaftInit';
  for (const [name, test] of RECOVERED) {
    const value = (init as Record<string, unknown>)[name];
    if (!test(value))
      return `${name} is missing or malformed${typeof value === 'number' ? ` (${value})` : ''}: see RaftInit`;
  }
  return null;
}

export const isTarget = fields<Target>({
  voters: isServers,
  learners: isServers,
  witnesses: isServers,
  book: either(isAbsent, isText),
});
