/**
 * Applies the log of a stopped manager in memory, for a recovery or a salvage. If the replay fails,
 * it is repeated with parts of the log, to find the command that causes the failure.
 */
import { decodeConfiguration } from '../../../raft/codec.ts';
import type { Entry, SnapshotMeta } from '../../../raft/entry.ts';
import { type LogIndex, plus } from '../../../raft/ids.ts';
import type { StateChange, Storage } from '../../../storage/storage.ts';
import { takeChanges } from '../../cluster/state/dirty-set.ts';
import { type ClusterState, createState } from '../../cluster/state/state.ts';
import type { Command, CommandBatch, Outcome } from '../../model/command.ts';
import type { Epoch } from '../../model/ids.ts';
import { VERSIONS } from '../../model/versions.ts';
import { applyEntry, formatCommand, readBatch } from '../replica/apply-entry.ts';
import { requireSupportedVersion, restoreState } from '../replica/load-state.ts';
import { FatalError, toFatalError } from '../shared/fatal-error.ts';

/** The manager's own `--event-retention` is not known here, so no event is deleted. */
const KEEP_EVENTS = { ageMs: Number.POSITIVE_INFINITY, maxBytes: Number.POSITIVE_INFINITY };
const READ_BYTES = 16 << 20;

/** The part of a storage that a replay reads. */
export interface StoredState extends Pick<Storage, 'getState' | 'scanState'> {
  readonly recovered: { readonly applied: SnapshotMeta };
}

/** The stored state of a stopped manager with later entries applied. It exists only in memory. */
export interface Replay {
  readonly state: ClusterState;
  /** The last entry that was applied. */
  readonly applied: SnapshotMeta;
  /** How the state differs from the stored one. */
  readonly changes: readonly StateChange[];
}

/** An entry that a replay has applied. */
export interface AppliedEntry {
  readonly index: LogIndex;
  readonly commands: readonly Command[];
  readonly outcomes: readonly Outcome[];
  /** The highest epoch before the entry. Epochs number the attempts of all tasks. */
  readonly epochBefore: Epoch;
}

/** The first entry that cannot be applied, or after which the state cannot be encoded. */
export interface ReplayFailure {
  readonly index: LogIndex;
  /** The failing command's position, from 1. Null if the entry fails even without its commands. */
  readonly position: number | null;
  readonly error: FatalError;
}

/** Reads the entries after the stored state. Any of them may have been acknowledged. */
export async function readUnapplied(storage: Storage): Promise<Entry[]> {
  const { applied, lastIndex } = storage.recovered;
  const entries: Entry[] = [];
  while (applied.index + entries.length < lastIndex) {
    const from = plus(applied.index, entries.length + 1);
    for (const entry of await storage.readEntries(from, plus(lastIndex, 1), READ_BYTES))
      entries.push(entry);
  }
  return entries;
}

/**
 * Applies `entries`, which follow the stored state, and encodes the result as a manager would. If
 * that fails, returns the failure, and the state before its entry. Writes nothing. Rejects with
 * StorageError or TooOldError.
 */
export async function replayLog(
  storage: StoredState,
  entries: readonly Entry[],
): Promise<Replay & { readonly failure: ReplayFailure | null }> {
  const whole = await tryReplay(storage, entries);
  if (!(whole instanceof FatalError)) return { ...whole, failure: null };
  if (entries.length === 0) throw whole;

  // A record is encoded long after the command that changed it, so only a search finds the command.
  const found = await bisect(entries.length, whole, (count) =>
    tryReplay(storage, entries.slice(0, count)),
  );
  const before = entries.slice(0, found.count - 1);
  const failure = await findFailingCommand(
    storage,
    before,
    entries[before.length] as Entry,
    found.error,
  );
  return { ...(await replay(storage, before)), failure };
}

async function findFailingCommand(
  storage: StoredState,
  before: readonly Entry[],
  entry: Entry,
  entryError: FatalError,
): Promise<ReplayFailure> {
  const { index } = entry;
  const replayFirstCommands = (count: number) =>
    tryReplay(storage, [...before, entry], {
      edit: (batch, at) =>
        at === index ? { ...batch, commands: batch.commands.slice(0, count) } : batch,
    });
  if ((await replayFirstCommands(0)) instanceof FatalError)
    return { index, position: null, error: entryError };

  const { commands } = readBatch(entry);
  const { count: position, error } = await bisect(commands.length, entryError, replayFirstCommands);
  const command = formatCommand(index, commands, position);
  const what =
    error.code === 'applyFailed'
      ? `${command} cannot be applied`
      : `the state cannot be written after ${command}`;
  return { index, position, error: new FatalError(error.code, what, error.cause) };
}

/** Bisects for a count that fails while count - 1 succeeds. 0 must succeed and `max` must fail. */
async function bisect(
  max: number,
  maxError: FatalError,
  attempt: (count: number) => Promise<Replay | FatalError>,
): Promise<{ readonly count: number; readonly error: FatalError }> {
  let good = 0;
  let bad = { count: max, error: maxError };
  while (bad.count - good > 1) {
    const count = Math.floor((good + bad.count) / 2);
    const result = await attempt(count);
    if (result instanceof FatalError) bad = { count, error: result };
    else good = count;
  }
  return bad;
}

const tryReplay = (...args: Parameters<typeof replay>): Promise<Replay | FatalError> =>
  replay(...args).catch((error: unknown) => {
    if (error instanceof FatalError) return error;
    throw error;
  });

/** Like `replayLog`, but rejects with a FatalError too. `edit` changes the batch of an entry. */
export async function replay(
  storage: StoredState,
  entries: readonly Entry[],
  {
    edit = (batch) => batch,
    onApplied,
  }: {
    readonly edit?: (batch: CommandBatch, index: LogIndex) => CommandBatch;
    readonly onApplied?: (entry: AppliedEntry) => void;
  } = {},
): Promise<Replay> {
  const lookup = (key: string) => storage.getState(key);
  const state = await restoreState(storage, createState(KEEP_EVENTS, lookup));

  let { applied } = storage.recovered;
  for (const entry of entries) {
    const { index, term, kind, data } = entry;
    const configuration =
      kind === 'configuration' ? decodeConfiguration(data) : applied.configuration;
    applied = { index, term, configuration };
    if (kind !== 'command') continue;

    const batch = edit(readBatch(entry), index);
    const epochBefore = state.epoch;
    const { outcomes } = applyEntry(state, index, batch, lookup);
    requireSupportedVersion(state, VERSIONS);
    onApplied?.({ index, commands: batch.commands, outcomes, epochBefore });
  }

  try {
    return { state, applied, changes: takeChanges(state).changes };
  } catch (error) {
    const what = `the state cannot be written after log entry ${applied.index}`;
    throw toFatalError('stateEncodingFailed', what, error);
  }
}
