/*
 * Recognizes the data of cluster versions before OLDEST_VERSION. This build lacks their rules, so
 * it would reach another state than the managers that first applied the same entries.
 *
 * An empty state has version 1, so the beginning of a log shows how old that log is:
 *
 *   setVersion 7, ...                 A supported release has founded the cluster. Its first leader
 *                                     puts the version ahead of all requests.
 *   setVersion 6, ..., setVersion 7   An older release has founded the cluster. Only the records
 *   submit, ..., setVersion 7         from after the upgrade can be used.
 *
 * Reasons: docs/decisions/membership.md#cluster-version.
 */
import type { Entry } from '../../../raft/entry.js';
import { plus } from '../../../raft/ids.js';
import type { Storage } from '../../../storage/storage.js';
import { decodeMeta, META_KEY } from '../../cluster/codec/records.js';
import { applyBatch } from '../../cluster/commands/apply.js';
import { decodeBatch } from '../../cluster/commands/command-batch.js';
import { type ClusterState, createState } from '../../cluster/state/state.js';
import type { CommandBatch } from '../../model/command.js';
import { revision } from '../../model/ids.js';
import { FIRST_VERSION, isBeforeOldest, OLDEST_VERSION } from '../../model/versions.js';
import { DataTooOldError, LogTooOldError } from '../shared/too-old.js';

const READ_BYTES = 64 << 10;

/** Like `applyBatch`, but throws DataTooOldError if the batch may need rules that are gone. */
export const applySupportedBatch: typeof applyBatch = (state, batch, index, lookup, progress) => {
  if (isBeforeOldest(state.version) && !mayBeginLog(batch)) throw new LogTooOldError();
  return applyBatch(state, batch, index, lookup, progress);
};

/** Whether a supported release can have written this batch into a log that has no version yet. */
function mayBeginLog({ commands: [first] }: CommandBatch): boolean {
  if (first?.type === 'setVersion') return first.number >= OLDEST_VERSION.number;
  // A cluster can be recovered before it has ever had a leader.
  return first === undefined || first.type === 'beginTimeline';
}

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
export function refuseOldState({ version, counts, nodes }: ClusterState): void {
  if (!isBeforeOldest(version)) return;

  // A supported release stores no task or node before it has set the first version.
  const isEmpty = nodes.size === 0 && Object.values(counts).every((count) => count === 0);
  if (version.number > FIRST_VERSION.number || !isEmpty) throw new DataTooOldError();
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
