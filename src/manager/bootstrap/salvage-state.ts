/**
 * The *remains* of a damaged database are its readable records, its log entries, and its latest
 * *batches* of writes. Each batch has a *head* with a sequence number, which shows whether a batch
 * is missing. `salvageState` merges the batches into the records, makes the records consistent, and
 * replays the later log entries. If the revocation of a token may have been lost, it revokes all
 * tokens.
 */
import { decodeConfiguration } from '../../../raft/codec.ts';
import type { Entry, SnapshotMeta } from '../../../raft/entry.ts';
import { logIndex, NO_TERM } from '../../../raft/ids.ts';
import { UNKNOWN_CLUSTER } from '../../../raft/membership.ts';
import type { Remains } from '../../../storage/salvage.ts';
import {
  ACCESS_KEY,
  ALL_EVENTS_PREFIX,
  decodeAccess,
  decodeMeta,
  EVENT_LOG_KEY,
  encodeAccess,
  META_KEY,
  USER_EVENTS_PREFIX,
} from '../../cluster/codec/records.ts';
import { raiseVersion } from '../../cluster/commands/cluster-version.ts';
import { decodeBatch, encodeBatch } from '../../cluster/commands/command-batch.ts';
import { listMissingSecrets } from '../../cluster/queries/services/secrets.ts';
import {
  encodeDefaultMeta,
  type Reconciliation,
  reconcile,
} from '../../cluster/salvage/reconcile.ts';
import { Records } from '../../cluster/salvage/records.ts';
import { hasIncompleteTask } from '../../cluster/salvage/tasks.ts';
import { NODE_OWNERS } from '../../cluster/state/entities.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import type { CommandBatch } from '../../model/command.ts';
import { revision } from '../../model/ids.ts';
import { describeUnset } from '../../model/secret.ts';
import {
  type ClusterVersion,
  findRelease,
  OLDEST_DATA_VERSION,
  VERSIONS,
} from '../../model/versions.ts';
import { parseAddressBook } from '../membership/address-book.ts';
import { replay, replayLog, type StoredState } from './replay.ts';

export interface SalvagedState extends Reconciliation {
  readonly records: Records;
  readonly state: ClusterState;
  /** The last log entry that the records can reflect. */
  readonly lastIndex: number;
  /** Whether the state is known to be what it was before the damage. */
  readonly isComplete: boolean;
  /** Whether all tokens were revoked, because a revocation may be lost. */
  readonly hasRevokedTokens: boolean;
}

/** The stored state, as far as it can be read or rebuilt from the log. */
interface Merged {
  readonly records: Records;
  /** The last log entry that the records include. */
  readonly appliedIndex: number;
  /** Whether records may be missing, so that the others may contradict each other. */
  readonly needsReconciling: boolean;
  /** Whether the records are known to be what they were before the damage. */
  readonly isExact: boolean;
  /** The same for the record that holds the tokens. */
  readonly hasExactAccess: boolean;
  /** Sentences for the operator about what may be lost. */
  readonly findings: string[];
}

/** Builds the newest valid state that the remains allow: docs/decisions/cluster.md#salvage. */
export async function salvageState(remains: Remains): Promise<SalvagedState> {
  const merged = await mergeBatches(remains);
  const { records, appliedIndex, findings } = merged;
  const lastIndex = Math.max(remains.lastIndex, appliedIndex);
  const { entries, gaps } = readEntries(remains, appliedIndex, lastIndex);

  const hasMeta = records.get(META_KEY) !== undefined;
  const assumedVersion = hasMeta ? undefined : inferVersion(remains, appliedIndex);
  const reconciled = merged.needsReconciling
    ? reconcile(records, revision(appliedIndex), assumedVersion)
    : { losses: [], returned: [], findings: [] };

  // The meta record holds the cluster's version, which decides the rules of the replay.
  if (records.get(META_KEY) === undefined && mayHaveLostInitialVersion(entries, gaps[0]?.from))
    records.set(META_KEY, encodeDefaultMeta(assumedVersion ?? OLDEST_DATA_VERSION));

  const { state, changes, failure } = await replayLog(
    toStoredState(records, appliedIndex),
    restoreLostUpgrades(records, entries),
  );
  records.write(changes);

  const lostCommands = gaps.map(
    ({ from, to }) => `the commands of log entries ${from} to ${to} are lost`,
  );
  if (failure !== null)
    lostCommands.push(
      `the log from entry ${failure.index} on is lost, because ${failure.error.message}`,
    );
  if (remains.hasUnknownEnd) lostCommands.push(`log entries after ${lastIndex} may be lost`);

  const hasRevokedTokens = !merged.hasExactAccess || lostCommands.length > 0;
  if (hasRevokedTokens) revokeTokens(records);

  // A worker that owns a node's name is admitted by its certificate, even without a token. So the
  // records of these owners are deleted too, unless they can be trusted.
  const hasLostOwners = !merged.isExact && remains.hasLostRecords(NODE_OWNERS.range);
  if (hasRevokedTokens || hasLostOwners) {
    for (const key of records.keys(NODE_OWNERS.range)) records.set(key, null);
  }

  return {
    records,
    state,
    lastIndex,
    isComplete: merged.isExact && lostCommands.length === 0 && reconciled.losses.length === 0,
    hasRevokedTokens,
    losses: reconciled.losses,
    // These tasks had finished, but are unfinished again. The replay may have finished some anew.
    returned: reconciled.returned.filter((id) => state.tasks.has(id)),
    findings: [
      ...remains.findings,
      ...findings,
      ...reconciled.findings,
      ...lostCommands,
      ...listMissingSecrets(state).map(describeUnset),
    ],
  };
}

function revokeTokens(records: Records): void {
  const access = records.get(ACCESS_KEY);
  if (access !== undefined)
    records.set(ACCESS_KEY, encodeAccess({ ...decodeAccess(access), tokens: [] }));
}

/**
 * One of the first entries of a log sets the cluster's version.
 * Returns whether that entry may be in the log's first gap.
 */
function mayHaveLostInitialVersion(
  entries: readonly Entry[],
  gapIndex: number | undefined,
): boolean {
  if (gapIndex === undefined) return false;
  return findLastVersion(entries.filter(({ index }) => index < gapIndex)) === null;
}

/** The cluster version at `appliedIndex`, as far as the surviving log shows it. */
function inferVersion(remains: Remains, appliedIndex: number): ClusterVersion {
  return findLastVersion(readEntries(remains, 0, appliedIndex).entries) ?? OLDEST_DATA_VERSION;
}

/**
 * If an entry names a higher version than the replay would have reached, the command or record with
 * that version is lost. The entry then gets a command that raises the version first.
 */
function restoreLostUpgrades(records: Records, entries: readonly Entry[]): Entry[] {
  const meta = records.get(META_KEY);
  let reached = meta === undefined ? 0 : decodeMeta(meta).version.number;

  return entries.map((entry) => {
    const batch = tryReadBatch(entry);
    if (batch === null) return entry;

    const { version = 0 } = batch;
    const hasLostUpgrade = version > reached;
    reached = Math.max(reached, version, findUpgrade(batch)?.number ?? 0);
    if (!hasLostUpgrade) return entry;

    const commands = [raiseVersion(version, VERSIONS), ...batch.commands];
    return { ...entry, data: encodeBatch({ ...batch, commands }) };
  });
}

/** The last version that these entries set or name, or null. */
function findLastVersion(entries: readonly Entry[]): ClusterVersion | null {
  for (const entry of entries.toReversed()) {
    const batch = tryReadBatch(entry);
    const upgrade = findUpgrade(batch);
    const number = upgrade?.number ?? batch?.version;
    if (number !== undefined) return toVersion(number, upgrade?.release);
  }
  return null;
}

const toVersion = (
  number: number,
  release = findRelease(number, VERSIONS) ?? 'unknown',
): ClusterVersion => ({ number, release, next: null });

const findUpgrade = (batch: CommandBatch | null) =>
  batch?.commands.findLast((command) => command.type === 'setVersion');

function tryReadBatch({ kind, data }: Entry): CommandBatch | null {
  try {
    return kind === 'command' ? decodeBatch(data) : null;
  } catch {
    // The replay will report an entry that it needs and cannot decode.
    return null;
  }
}

/**
 * Writes the batches over the records, in order, and redoes missing batches from the log. If
 * anything is lost but the log is whole, returns no records, so that the whole log is replayed.
 */
async function mergeBatches(remains: Remains): Promise<Merged> {
  const { batches } = remains;
  const needsReconciling =
    hasMissingBatch(remains) || remains.hasLostRecords() || hasMissingPayload(remains);
  if (needsReconciling && canRebuildFromLog(remains))
    return {
      records: new Records(),
      appliedIndex: 0,
      needsReconciling: false,
      isExact: true,
      hasExactAccess: true,
      findings: [],
    };

  const lostWrites: Gap[] = [];
  const records = new Records(remains.records);
  let appliedIndex = findAppliedIndex(remains, records);
  let sequence = remains.head?.sequence ?? 0;
  const onlyAccessKey = { gte: ACCESS_KEY, lt: `${ACCESS_KEY}\0` };
  let hasExactAccess = !remains.hasLostRecords(onlyAccessKey);
  for (const { head, changes } of batches) {
    const { index } = head.applied;
    const followsMissingBatch = head.sequence !== sequence + 1;
    if (followsMissingBatch && index > appliedIndex) {
      const reached = await redoWrites(remains, records, appliedIndex, index);
      if (reached < index) lostWrites.push({ from: reached + 1, to: index });
    }
    records.write(changes);
    if (changes.some(({ key }) => key === ACCESS_KEY)) hasExactAccess = true;
    sequence = head.sequence;
    appliedIndex = index;
  }

  const hasAllWrites = lostWrites.length === 0;
  return {
    records,
    appliedIndex,
    needsReconciling,
    isExact: hasAllWrites && !remains.hasLostRecords(),
    hasExactAccess: hasAllWrites && hasExactAccess,
    findings: lostWrites.map(
      ({ from, to }) => `changes by log entries ${from} to ${to} may be lost`,
    ),
  };
}

function hasMissingBatch({ head, batches }: Remains): boolean {
  const firstSequence = (head?.sequence ?? 0) + 1;
  return batches.some((batch, offset) => batch.head.sequence !== firstSequence + offset);
}

/**
 * If LevelDB compacts a damaged table, it can drop a record without an error. All files are intact
 * afterwards, and only the task that refers to the record shows that something is missing.
 */
function hasMissingPayload({ records, batches }: Remains): boolean {
  const copy = new Records(new Map(records));
  for (const { changes } of batches) copy.write(changes);
  return hasIncompleteTask(copy);
}

/** The last log entry that the records include, before any batch is added to them. */
function findAppliedIndex({ head, batches, lastIndex }: Remains, records: Records): number {
  const meta = records.get(META_KEY);
  const indexByMeta = meta === undefined ? 0 : decodeMeta(meta).revision;
  const index = Math.max(head?.applied.index ?? 0, indexByMeta);
  const hasNoRecords = records.readers.size === 0;
  if (index > 0 || hasNoRecords) return index;

  // If neither the head nor the meta record has survived, we cannot tell which log entries the
  // records already include, so those entries must not be applied again.
  return batches[0]?.head.applied.index ?? lastIndex;
}

/**
 * Whether the log alone leads to the state. That is not so after a recovery, even if the entries
 * that the recovery has compacted are still on disk. Those entries lack the new counters
 * (timeline-counters.ts), so every later report of a worker would be rejected, and they still
 * contain any voided command.
 */
function canRebuildFromLog(remains: Remains): boolean {
  const { entries, lastIndex } = remains;
  const isWhole = entries.has(1) && findGaps(remains, 0, lastIndex).length === 0;
  if (!isWhole) return false;

  return ![...entries.values()].some((read) => namesLaterTimeline(read()));
}

/** Whether the entry shows that a recovery or restore has happened. Each begins a new timeline. */
const namesLaterTimeline = ({ kind, data }: Entry): boolean =>
  kind === 'configuration' && parseAddressBook(decodeConfiguration(data)).timeline.number > 1;

/** Makes lost writes of the state again from the log. Returns the index that it has reached. */
async function redoWrites(
  remains: Remains,
  records: Records,
  after: number,
  to: number,
): Promise<number> {
  // Stop at the first gap. Beyond it, tasks would be numbered differently than in later records.
  const [firstGap] = findGaps(remains, after, to);
  const end = firstGap === undefined ? to : firstGap.from - 1;

  try {
    const { changes } = await replay(
      toStoredState(records, after),
      readEntries(remains, after, end).entries,
    );

    // Leave out events, because the rebuilt packs would not line up with the later, stored packs.
    const isEvents = (key: string) =>
      key === EVENT_LOG_KEY ||
      key.startsWith(ALL_EVENTS_PREFIX) ||
      key.startsWith(USER_EVENTS_PREFIX);
    records.write(changes.filter(({ key }) => !isEvents(key)));
    return end;
  } catch {
    // Other damage has left the records inconsistent, and the caller reports the loss.
    return after;
  }
}

/** A run of missing log entries, including both ends. */
interface Gap {
  readonly from: number;
  readonly to: number;
}

/** The gaps among the entries with after < index <= to. */
function findGaps({ entries }: Remains, after: number, to: number): Gap[] {
  const indexes = [...entries.keys()]
    .filter((index) => index > after && index <= to)
    .sort((a, b) => a - b);

  const gaps: Gap[] = [];
  let expected = after + 1;
  for (const index of indexes) {
    if (expected < index) gaps.push({ from: expected, to: index - 1 });
    expected = index + 1;
  }
  if (expected <= to) gaps.push({ from: expected, to });
  return gaps;
}

function readEntries(remains: Remains, after: number, to: number) {
  const entries: Entry[] = [...remains.entries]
    .filter(([index]) => index > after && index <= to)
    .sort(([a], [b]) => a - b)
    .map(([, read]) => read());
  return { entries, gaps: findGaps(remains, after, to) };
}

/** Presents the records as a storage that has applied the log up to `index`, for a replay. */
export function toStoredState(records: Records, index: number): StoredState {
  const applied: SnapshotMeta = {
    index: logIndex(index),
    term: NO_TERM,
    configuration: UNKNOWN_CLUSTER,
  };
  return {
    recovered: { applied },
    getState: records.get,
    async *scanState(range) {
      yield* records.scan(range);
    },
  };
}
