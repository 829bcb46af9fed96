import { Level } from 'level';

/** Exclusive use of a folder until `release` or the end of the process. */
export interface FolderLock {
  release(): Promise<void>;
}

/**
 * Locks a folder, which is created if missing, by opening an empty LevelDB in it. The kernel
 * releases the lock with the process, so a kill leaves nothing to clean up. Resolves to null if the
 * folder is already locked, also by this process. Rejects if the folder cannot be used.
 */
export async function lockFolder(path: string): Promise<FolderLock | null> {
  const database = new Level(path, { cacheSize: 0, writeBufferSize: 64 << 10 });
  try {
    await database.open();
    return { release: () => database.close() };
  } catch (error) {
    const { cause } = error as { readonly cause?: { readonly code?: unknown } };
    if (cause?.code === 'LEVEL_LOCKED') return null;
    throw cause ?? error;
  }
}
