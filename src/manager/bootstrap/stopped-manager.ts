import * as fsp from 'node:fs/promises';
import { join } from 'node:path';
import type { Entry } from '../../../raft/entry.ts';
import type { WriteSeq } from '../../../raft/ids.ts';
import { plainConfiguration, UNKNOWN_CLUSTER } from '../../../raft/membership.ts';
import { KEYS, PEERS, START } from '../../../storage/directory.ts';
import { fillDirectory } from '../../../storage/fill-from-snapshot.ts';
import { openLevelStorage } from '../../../storage/level-storage.ts';
import { readIdentity } from '../../../storage/read-identity.ts';
import { SALVAGE_ADVICE } from '../../../storage/record.ts';
import type { Storage } from '../../../storage/storage.ts';
import { syncPath } from '../../../system/sync.ts';
import { ConfigError } from '../shared/config.ts';
import { requireOwner } from './directory-owner.ts';
import { inspectRecoverable, type RecoveryCheck } from './timeline.ts';

/**
 * Opens the data directory of a stopped manager that has the whole state. The caller must close the
 * storage. Rejects with ConfigError, or StorageError (if locked).
 */
export async function openStopped(
  directory: string,
): Promise<{ readonly storage: Storage } & Exclude<RecoveryCheck, { error: string }>> {
  requireOwner(directory);
  const identity = await readIdentity(directory);
  if (identity === null)
    throw new ConfigError(
      `${directory} belongs to no cluster: give the data directory of a stopped manager`,
    );

  const { clusterId, serverId } = identity;
  const storage = await openLevelStorage({
    directory,
    clusterId,
    serverId,
    // No peer will repair a damaged database, so it must be rejected instead of moved aside.
    bootstrap: plainConfiguration([serverId]),
    maxTailBytes: 0,
    // Only a new directory needs an incarnation (the random id of a disk), and this one exists.
    randomIncarnation: () => 'none',
  });

  const inspected = inspectRecoverable(storage);
  if (!('error' in inspected)) return { storage, ...inspected };
  await storage.close();
  throw new ConfigError(
    `${directory} ${inspected.error}: use the directory of another manager if there is one, or ${SALVAGE_ADVICE}`,
  );
}

/**
 * Makes `target` a durable copy of an open data directory: its state, the `unapplied` entries of
 * its log, and its keys. Replaces an earlier copy. If it rejects, no copy is left.
 */
export async function copyStopped(
  directory: string,
  storage: Storage,
  unapplied: readonly Entry[],
  target: string,
): Promise<void> {
  const { identity, hardState, applied } = storage.recovered;
  const { clusterId, serverId, incarnation } = identity;
  const hasState = applied.index > 0;
  const remove = (): Promise<void> => fsp.rm(target, { recursive: true, force: true });
  await remove();

  // The files of an open database change, so it is copied record by record.
  const snapshot = await storage.openSnapshot();
  try {
    await fillDirectory(
      {
        directory: target,
        clusterId,
        serverId,
        // A snapshot brings its own configuration. Without one, the copy begins like the original.
        bootstrap: hasState ? UNKNOWN_CLUSTER : applied.configuration,
        randomIncarnation: () => incarnation,
      },
      {
        meta: applied,
        source: { clusterId, filter: () => true },
        chunks: snapshot.chunks(),
        createWrite: () => ({
          seq: 1 as WriteSeq,
          hardState,
          truncateFrom: null,
          snapshot: hasState ? applied : null,
          entries: unapplied,
        }),
      },
    );

    for (const name of await fsp.readdir(directory)) {
      if ([KEYS, PEERS, START].includes(name))
        await copyDurably(join(directory, name), join(target, name));
    }
    await syncPath(target);
  } catch (error) {
    await remove();
    throw error;
  } finally {
    await snapshot.close();
  }
}

async function copyDurably(from: string, to: string): Promise<void> {
  const stats = await fsp.stat(from);
  if (stats.isDirectory()) {
    await fsp.mkdir(to, { mode: stats.mode });
    for (const name of await fsp.readdir(from)) await copyDurably(join(from, name), join(to, name));
  } else await fsp.copyFile(from, to);
  await syncPath(to);
}
