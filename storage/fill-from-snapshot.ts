import * as fsp from 'node:fs/promises';
import { join } from 'node:path';
import type { WriteRequest } from '../raft/effects.ts';
import type { SnapshotMeta } from '../raft/entry.ts';
import { syncPath } from '../system/sync.ts';
import { DATABASE, finishCreation, openDirectory, POSITION } from './directory.ts';
import { type LevelStorageOptions, openLevelStorage } from './level-storage.ts';
import { type SnapshotSource, type Storage, StorageError } from './storage.ts';

/** The folder that holds the data until the data is complete. */
const UNFINISHED = 'filling';

export interface InitialState {
  readonly meta: SnapshotMeta;
  readonly source: SnapshotSource;
  readonly chunks: AsyncIterable<Uint8Array>;
  readonly createWrite: () => WriteRequest;
}

/**
 * Fills an empty directory from the chunks of a snapshot, followed by the write that makes the
 * snapshot live. `createWrite` is called after the last chunk. If this function rejects or is
 * interrupted, the directory still counts as empty. The state at index 0 is empty, so the write for
 * that index must not name a snapshot.
 */
export async function fillDirectory(
  options: Omit<LevelStorageOptions, 'maxTailBytes'>,
  state: InitialState,
): Promise<void> {
  const directory = await openDirectory(options.directory);
  if (!directory.isNew)
    throw new StorageError(
      'storageOpenFailed',
      `${directory.path} holds the data of a manager already. Nothing was changed: choose an empty directory`,
    );

  const filling = join(directory.path, UNFINISHED);
  const names = [DATABASE, POSITION];
  for (const name of [UNFINISHED, ...names])
    await fsp.rm(join(directory.path, name), { recursive: true, force: true });

  try {
    const storage = await openLevelStorage({ ...options, directory: filling, maxTailBytes: 0 });
    try {
      await fillStorage(storage, state);
    } finally {
      await storage.close();
    }
    for (const name of names) await fsp.rename(join(filling, name), join(directory.path, name));
  } finally {
    await fsp.rm(filling, { recursive: true, force: true });
  }

  await syncPath(directory.path);
  await finishCreation(directory);
}

/** The part of `fillDirectory` that needs no file system. The storage must be empty. */
export async function fillStorage(storage: Storage, state: InitialState): Promise<void> {
  if (state.meta.index > 0) {
    const stage = await storage.stageSnapshot(state.meta, state.source);
    for await (const chunk of state.chunks) await stage.add(chunk);
    await stage.finish();
  }

  await storage.write({ writes: [state.createWrite()], state: [], applied: null, compact: null });
}
