/*
 * Recognizes the data of cluster versions before OLDEST_VERSION. This build lacks their rules, so
 * it would reach another state than the managers that first applied the same entries.
 *
 * An empty state has version 1, so the beginning of a log shows how old that log is:
 *
 *   setVersion 7, ...                    This release has founded the cluster.
 *   submit, registerNode, setVersion 6   Release 0.9.0 has founded it. Requests that were waiting
 *                                        for the first leader got into the log early.
 *   setVersion 5, ..., setVersion 6      An older release has founded it. Only the records from
 *                                        after the upgrade can be used.
 *
 * The rule `afterFirstVersion` gives the early requests of 0.9.0 their original effect. Where that
 * rule might not suffice, the log counts as too old (docs/decisions/membership.md#cluster-version).
 */
import type { Entry } from '../../../raft/entry.js';
import { plus } from '../../../raft/ids.js';
import type { Storage } from '../../../storage/storage.js';
import { decodeMeta, META_KEY } from '../../cluster/codec/records.js';
import { applyBatch } from '../../cluster/commands/apply.js';
import { decodeBatch } from '../../cluster/commands/command-batch.js';
import { type ClusterState, createState } from '../../cluster/state/state.js';
import type { Command, Outcome } from '../../model/command.js';
import { revision } from '../../model/ids.js';
import { FIRST_VERSION, isBeforeOldest, OLDEST_VERSION } from '../../model/versions.js';
import { DataTooOldError, LogTooOldError } from '../shared/too-old.js';

const READ_BYTES = 64 << 10;

/** Version 1 had other rules for these commands, or for what follows from them. */
const CHANGED_COMMANDS: ReadonlySet<Command['type']> = new Set([
  'assign',
  'catchUpSchedule',
  'deleteTask',
  'loseNode',
  'reconcileService',
  'retry',
  'runSchedule',
]);

/** Like `applyBatch`, but throws DataTooOldError if the batch may need rules that are gone. */
export const applySupportedBatch: typeof applyBatch = (state, batch, index, lookup, progress) => {
  if (!isBeforeOldest(state.version)) return applyBatch(state, batch, index, lookup, progress);

  const { commands } = batch;
  const raise = commands.find((command) => command.type === 'setVersion');
  const early = raise === undefined ? commands : commands.slice(0, commands.indexOf(raise));
  const setsOldVersion = raise !== undefined && raise.number < OLDEST_VERSION.number;
  if (setsOldVersion || early.some(({ type }) => CHANGED_COMMANDS.has(type)))
    throw new LogTooOldError();

  // Version 1 counted fewer bytes. So it may have accepted a command that has no room now, and may
  // have created more elements of an array of containers at the end of each batch.
  const result = applyBatch(state, batch, index, lookup, progress);
  const hasReachedLimit = result.outcomes.slice(0, early.length).some(lacksRoom);
  if (hasReachedLimit || (raise === undefined && hasContainerArray(state)))
    throw new LogTooOldError();
  return result;
};

const lacksRoom = (outcome: Outcome): boolean =>
  ('rejection' in outcome ? outcome.rejection : outcome).code === 'stateFull';

const hasContainerArray = ({ graph }: ClusterState): boolean =>
  [...graph.workflows.values()].some(({ spec }) => spec?.template?.run.type === 'container');

/** Tries out the first entries of a log, up to the entry that sets the first version. */
export async function isLogTooOld(
  entries: Iterable<Entry> | AsyncIterable<Entry>,
): Promise<boolean> {
  const state = createState();
  for await (const { index, kind, data } of entries) {
    if (kind !== 'command') continue;

    try {
      applySupportedBatch(state, decodeBatch(data), revision(index), () => undefined);
    } catch (error) {
      // Any other error will be reported if the entry is really applied.
      return error instanceof DataTooOldError;
    }
    if (!isBeforeOldest(state.version)) break;
  }
  return false;
}

async function* readLog(storage: Storage): AsyncIterable<Entry> {
  const { base, lastIndex } = storage.recovered;
  let from = plus(base.index, 1);
  while (from <= lastIndex) {
    const entries = await storage.readEntries(from, plus(lastIndex, 1), READ_BYTES);
    yield* entries;
    from = plus(from, entries.length);
  }
}

/** Throws DataTooOldError if the state, which was just loaded from its records, is too old. */
export function refuseOldState({ version, epoch, counts, nodes }: ClusterState): void {
  if (!isBeforeOldest(version)) return;

  // Each assignment raises the epoch, but so does the recovery of an empty cluster.
  const isEmpty = nodes.size === 0 && Object.values(counts).every((count) => count === 0);
  const hasAssigned = epoch > 0 && !isEmpty;
  if (version.number > FIRST_VERSION.number || hasAssigned) throw new DataTooOldError();
}

/**
 * Checks the log of a starting manager, before the manager votes or writes. Rejects with
 * DataTooOldError if the manager would have to apply old entries.
 *
 * `beginsWithOldEntries` means that the records are new enough, but that the log reaches back to
 * the founding of the cluster by an old release. A joining manager could not apply that log.
 */
export async function checkLogAge(storage: Storage): Promise<{ beginsWithOldEntries: boolean }> {
  const meta = storage.getState(META_KEY);
  const version = meta === undefined ? FIRST_VERSION : decodeMeta(meta).version;
  const hasSupportedRecords = !isBeforeOldest(version);
  const wasCompacted = storage.recovered.base.index > 0;
  if (hasSupportedRecords && wasCompacted) return { beginsWithOldEntries: false };

  const beginsWithOldEntries = await isLogTooOld(readLog(storage));
  if (beginsWithOldEntries && !hasSupportedRecords) throw new LogTooOldError();
  return { beginsWithOldEntries };
}
