/**
 * Recognizes the data of cluster versions before OLDEST_VERSION, which this build must not apply,
 * because it lacks their rules for attempts.
 *
 * The version's number alone does not show that data is old. Every log begins at version 1, and
 * the first leader raises the version. Requests that were waiting for that leader can get into the
 * log before the raise, but an assignment cannot. So data at version 1 is old only if a task was
 * assigned at that version (docs/decisions/membership.md).
 */
import type { Entry } from '../../../raft/entry.js';
import { type LogIndex, plus } from '../../../raft/ids.js';
import type { Storage } from '../../../storage/storage.js';
import { decodeMeta, META_KEY } from '../../cluster/codec/records.js';
import { decodeBatch } from '../../cluster/commands/command-batch.js';
import type { ClusterState } from '../../cluster/state/state.js';
import type { Command } from '../../model/command.js';
import { FIRST_VERSION, isBeforeOldest, OLDEST_VERSION } from '../../model/versions.js';
import { DataTooOldError } from '../shared/too-old.js';

/** What the commands that follow version 1 show. Most commands leave the question `open`. */
type LogAge = 'supported' | 'tooOld' | 'open';

const READ_BYTES = 64 << 10;

function getAgeOfCommands(commands: readonly Command[]): LogAge {
  for (const command of commands) {
    if (command.type === 'assign') return 'tooOld';
    if (command.type === 'setVersion')
      return command.number < OLDEST_VERSION.number ? 'tooOld' : 'supported';
  }
  return 'open';
}

/** `entries` must follow a state at version 1. */
export function getAgeOfEntries(entries: Iterable<Entry>): LogAge {
  for (const { kind, data } of entries) {
    if (kind !== 'command') continue;
    const age = getAgeOfCommands(tryDecodeCommands(data));
    if (age !== 'open') return age;
  }
  return 'open';
}

function tryDecodeCommands(data: Uint8Array): readonly Command[] {
  try {
    return decodeBatch(data).commands;
  } catch {
    // The code that applies this entry will report the error.
    return [];
  }
}

async function readAgeOfLog(storage: Storage, after: LogIndex): Promise<LogAge> {
  const end = plus(storage.recovered.lastIndex, 1);
  let from = plus(after, 1);
  while (from < end) {
    const entries = await storage.readEntries(from, end, READ_BYTES);
    const age = getAgeOfEntries(entries);
    if (age !== 'open') return age;
    from = plus(from, entries.length);
  }
  return 'open';
}

/** Throws DataTooOldError unless this build can apply the commands as their leader did. */
export function refuseOldCommands(state: ClusterState, commands: readonly Command[]): void {
  if (isBeforeOldest(state.version) && getAgeOfCommands(commands) === 'tooOld')
    throw new DataTooOldError();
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
  const { applied, base } = storage.recovered;
  const meta = storage.getState(META_KEY);
  const version = meta === undefined ? FIRST_VERSION : decodeMeta(meta).version;
  if (isBeforeOldest(version) && (await readAgeOfLog(storage, applied.index)) === 'tooOld')
    throw new DataTooOldError();

  const wasNeverCompacted = base.index === 0;
  return {
    beginsWithOldEntries:
      wasNeverCompacted && (await readAgeOfLog(storage, base.index)) === 'tooOld',
  };
}
