import { spawnSync } from 'node:child_process';
import { closeSync, constants, openSync } from 'node:fs';
import { isLinux } from './platform.ts';

export interface CleanerLock {
  /** May be called more than once. */
  release(): void;
}

/**
 * Keeps systemd-tmpfiles from deleting the old files of a temporary directory, until `release` or
 * the end of the process. That cleaner skips a directory that has a flock(2) (tmpfiles.d(5)).
 *
 * Node.js cannot make that system call, so the program `flock` makes it on an inherited descriptor.
 * The lock belongs to the open directory, and therefore outlasts the program. Work must go on even
 * without a lock, so this function never throws.
 */
export function lockAgainstCleaner(path: string): CleanerLock {
  let directory = isLinux ? openDirectory(path) : null;
  if (directory !== null)
    spawnSync('flock', ['-s', '-n', '0'], { stdio: [directory, 'ignore', 'ignore'] });

  return {
    release() {
      if (directory !== null) closeSync(directory);
      directory = null;
    },
  };
}

function openDirectory(path: string): number | null {
  try {
    return openSync(path, constants.O_RDONLY | constants.O_DIRECTORY);
  } catch {
    return null;
  }
}
