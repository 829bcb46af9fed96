/*
 * Checks what a server has recovered from its disk, and builds the core's state from it. The *tail*
 * is the newest part of the log, which is kept in memory. state.ts describes each field.
 */

import { decodeConfiguration } from './codec.ts';
import type { IndexedConfiguration } from './entry.ts';
import { type LogIndex, maxIndex, NO_INDEX, NO_SERVER, type ServerId } from './ids.ts';
import { RaftLog } from './log.ts';
import { members, validateConfiguration } from './membership.ts';
import { recordConfiguration, validateConfigurationEntry } from './membership-history.ts';
import { NO_FETCH } from './progress.ts';
import { DEFAULT_OPTIONS, type RaftInit, type RaftOptions } from './raft-types.ts';
import { endRepairIfComplete } from './repair.ts';
import {
  CONTEXT_SPACING,
  fetch,
  type RaftState,
  randomBits,
  randomElectionTimeout,
} from './state.ts';
import { validateInitShape } from './validate.ts';
import { createWriteQueue } from './write-queue.ts';

/**
 * The state of a server at its first boot or after a restart. Throws a RangeError if options or
 * recovered state are invalid.
 */
export function createState(init: RaftInit, options: RaftOptions): RaftState {
  const error = validateOptions(options) ?? validateInit(init);
  if (error !== null) throw new RangeError(`raft: ${error}`);

  const { snapshot, hardState } = init;
  const log = new RaftLog(snapshot.index, snapshot.term, init.lastIndex, init.lastTerm, init.tail);
  const commit = maxIndex(maxIndex(hardState.commit, init.applied), snapshot.index);
  const [first, ...later] = recoverConfigurations(init);
  const state: RaftState = {
    id: init.id,
    options,
    configuration: first.configuration,
    configurations: [first],
    term: hardState.term,
    vote: hardState.vote,
    role: { name: 'follower', leader: NO_SERVER, reads: [] },
    log,
    writes: createWriteQueue(init.lastIndex, hardState.commit),
    commit,
    applied: init.applied,
    delivered: init.applied,
    installing: null,
    repair: hardState.repair ?? null,
    removedAt: NO_INDEX,
    tick: 0,
    timerAt: 0,
    timerTicks: 0,
    random: initialRandom(init.seed, init.id),
    proposed: [],
    nextFetchId: 1,
    applyFetch: NO_FETCH,
    applyReady: [],
    gapFetch: NO_FETCH,
    lastRequestId: 0,
    halted: false,
    outbox: [],
    grants: [],
    fetches: [],
    rejected: [],
    snapshots: [],
  };

  // If the server was repairing lost entries, the recovered log may show that the repair is over.
  endRepairIfComplete(state);
  for (const { index, configuration } of later) recordConfiguration(state, index, configuration);
  state.timerTicks = randomElectionTimeout(state);
  // Requests are numbered from a random start, so that no response to an earlier run matches.
  state.lastRequestId = randomBits(state) * CONTEXT_SPACING;

  // The core needs all uncommitted entries in memory, and the term at the commit index.
  const from = maxIndex(commit, (snapshot.index + 1) as LogIndex);
  if (log.first > commit + 1 || log.termAt(commit) === null)
    state.gapFetch = fetch(state, from, log.first, Number.MAX_SAFE_INTEGER);
  return state;
}

/**
 * Returns the snapshot's configuration, followed by the configurations in the log. validateInit has
 * already checked them.
 */
function recoverConfigurations(init: RaftInit): [IndexedConfiguration, ...IndexedConfiguration[]] {
  const { snapshot, tail } = init;
  const tailFirst = init.lastIndex - tail.length + 1;
  const found: [IndexedConfiguration, ...IndexedConfiguration[]] = [
    { index: snapshot.index, configuration: snapshot.configuration },
  ];

  for (const item of init.configurations ?? []) {
    if (item.index > snapshot.index && item.index < tailFirst) found.push(item);
  }
  for (const entry of tail) {
    if (entry.kind === 'configuration')
      found.push({ index: entry.index, configuration: decodeConfiguration(entry.data) });
  }
  return found;
}

function validateConfigurations({
  snapshot,
  tail,
  lastIndex,
  configurations,
}: RaftInit): string | null {
  // An empty configuration (UNKNOWN_CLUSTER) is allowed here, so it is not validated.
  if (members(snapshot.configuration).length > 0) {
    const error = validateConfiguration(snapshot.configuration);
    if (error !== null) return error;
  }

  if (configurations === undefined && tail.length < lastIndex - snapshot.index)
    return 'the tail is not the whole log, so its configurations are needed';
  let index = 0;
  for (const item of configurations ?? []) {
    if (item.index <= index || item.index > lastIndex)
      return `the configuration at ${item.index} is out of place`;
    index = item.index;
    const error = validateConfiguration(item.configuration);
    if (error !== null) return `at ${index}: ${error}`;
  }

  for (const entry of tail) {
    const error = entry.kind === 'configuration' ? validateConfigurationEntry(entry) : null;
    if (error !== null) return `entry ${entry.index}: ${error}`;
  }
  return null;
}

/**
 * The server's id is mixed into the seed, so that servers with the same seed do not campaign at the
 * same time.
 */
const initialRandom = (seed: number, id: ServerId): number =>
  (Math.imul((seed % 0x1_0000_0000) ^ 0x9e3779b9, 0x85ebca6b) ^
    Math.floor(seed / 0x1_0000_0000) ^
    Math.imul(id, 0xc2b2ae35)) |
  0;

function validateOptions(options: RaftOptions): string | null {
  for (const name of Object.keys(DEFAULT_OPTIONS) as (keyof RaftOptions)[]) {
    const value = options[name];
    if (value === undefined)
      return `option ${name} is missing; DEFAULT_OPTIONS has a value for each`;
    if (typeof DEFAULT_OPTIONS[name] === 'boolean') {
      if (typeof value !== 'boolean')
        return `option ${name} must be true or false, got ${String(value)}`;
      continue;
    }
    if (!Number.isSafeInteger(value) || (value as number) < 1)
      return `option ${name} must be a whole number of 1 or more, got ${String(value)}`;
  }

  for (const name of Object.keys(options)) {
    if (!(name in DEFAULT_OPTIONS)) return `there is no option ${name}`;
  }

  if (options.electionTicks < 2)
    return `option electionTicks must be 2 or more, got ${options.electionTicks}`;
  if (options.heartbeatTicks >= options.electionTicks) {
    return `option heartbeatTicks (${options.heartbeatTicks}) must be below electionTicks (${options.electionTicks}), or followers would time out on a healthy leader`;
  }
  return null;
}

function validateInit(init: RaftInit): string | null {
  const malformed = validateInitShape(init);
  if (malformed !== null) return malformed;

  const { hardState, snapshot, lastIndex, lastTerm, applied } = init;
  if (snapshot.index === 0 && snapshot.term !== 0) return 'a snapshot at index 0 has term 0';
  if (lastIndex < snapshot.index)
    return `the log ends at ${lastIndex}, before its snapshot at ${snapshot.index}`;
  if (lastIndex === snapshot.index && lastTerm !== snapshot.term)
    return `lastTerm is ${lastTerm}, but the log ends with the snapshot of term ${snapshot.term}`;
  if (lastTerm < snapshot.term)
    return `the last term ${lastTerm} is older than the snapshot's ${snapshot.term}`;
  if (lastTerm > hardState.term)
    return `the log holds term ${lastTerm}, newer than the hard state's ${hardState.term}: the hard state was lost`;
  if (hardState.commit > lastIndex) {
    return `the log ends at ${lastIndex}, but ${hardState.commit} was committed: its tail is lost (a restored or damaged copy). This server must be rebuilt`;
  }
  if (applied < snapshot.index || applied > lastIndex)
    return `applied is ${applied}, not within ${snapshot.index} to ${lastIndex}`;

  return validateTail(init) ?? validateConfigurations(init);
}

function validateTail({ snapshot, tail, lastIndex, lastTerm }: RaftInit): string | null {
  if (tail.length > lastIndex - snapshot.index) return 'the tail reaches below the snapshot';

  let index = lastIndex - tail.length;
  let newest: number = index === snapshot.index ? snapshot.term : 0;
  for (const entry of tail) {
    index += 1;
    if (entry.index !== index) return `the tail holds entry ${entry.index} where ${index} belongs`;
    if (entry.term < newest) return `the term decreases at entry ${index}`;
    newest = entry.term;
  }
  if (tail.length > 0 && newest !== lastTerm)
    return `lastTerm is ${lastTerm}, but the tail ends with term ${newest}`;
  return null;
}
