import { join } from 'node:path';
import { listRetired, POSITION } from '../../../storage/directory.ts';
import { tryReadOwner } from '../../shared/try-read.ts';
import { ConfigError } from '../shared/config.ts';

const ROOT_UID = 0;

/**
 * Throws a ConfigError if root is about to write into the data of another user's manager, which
 * could not open the new files. A directory without data may be a new mount, so it passes.
 */
export function requireOwner(directory: string): void {
  // Every directory with data has the file POSITION, so that file's owner stands for the data.
  if (process.geteuid?.() === ROOT_UID)
    requireOwnedByRoot(directory, tryReadOwner(join(directory, POSITION)));
}

/**
 * Throws a ConfigError if root is about to prepare another user's directory for a manager that is
 * started later. The check passes if a manager has run as root in that directory before.
 */
export function requireOwnerOfEmpty(directory: string): void {
  if (process.geteuid?.() !== ROOT_UID) return;
  const hasRunAsRoot = listRetired(directory).some((path) => tryReadOwner(path) === ROOT_UID);
  if (!hasRunAsRoot) requireOwnedByRoot(directory, tryReadOwner(directory));
}

/** `uid` is null if the path does not exist, or if opening it later will report the problem. */
function requireOwnedByRoot(directory: string, uid: number | null): void {
  if (uid === null || uid === ROOT_UID) return;
  throw new ConfigError(
    `${directory} belongs to user ${uid}, whose manager could not open the files that root writes: run this with sudo -u '#${uid}'. If the manager runs as root, chown -R root the directory first`,
  );
}
