import { statSync } from 'node:fs';
import { StorageError } from '../../storage/storage.js';
import { atNextPeriod, systemClock } from '../shared/clock.js';
import { getAgentFolder } from './files.js';

const CHECK_MS = 1000;

/**
 * Calls `onGone` when the directory was deleted or replaced, as by `git clean` or `rsync --delete`.
 * Writes to its open files would still succeed, and be lost. Returns a function that checks at once,
 * and throws. The caller must hold a lock in the directory, so that its inode is not used again.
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
      // The storage reports the faults of a disk.
      if (error instanceof StorageError) return void onGone(error);
    }
    atNextPeriod(systemClock, CHECK_MS, poll);
  };
  poll();
  return check;
}
