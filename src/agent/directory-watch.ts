import { statSync } from 'node:fs';
import { StorageError } from '../../storage/storage.ts';
import { atNextPeriod, systemClock } from '../shared/clock.ts';
import { getAgentFolder } from './files.ts';

const CHECK_MS = 1000;

/**
 * Calls `onGone` when the directory is deleted or replaced, for example by `git clean` or `rsync
 * --delete`. Writes to the open files would still succeed, but would be lost. Returns a function
 * that checks immediately, and throws if the directory is gone. The caller must hold a lock in the
 * directory, so that the directory's inode is not reused.
 */
export function watchDirectory(realPath: string, onGone: (error: Error) => void): () => void {
  const readInode = () =>
    statSync(getAgentFolder(realPath), { bigint: true, throwIfNoEntry: false })?.ino;
  const inode = readInode();
  const check = (): void => {
    if (readInode() !== inode)
      throw new StorageError(
        'storageWriteFailed',
        `The data directory ${realPath} was deleted or moved while its agent ran. Put it back or restore a backup, and keep it outside of the folder that you deploy.`,
      );
  };

  const poll = (): void => {
    try {
      check();
    } catch (error) {
      // Other errors are faults of the disk, which the storage reports by itself.
      if (error instanceof StorageError) return void onGone(error);
    }
    atNextPeriod(systemClock, CHECK_MS, poll);
  };

  poll();
  return check;
}
