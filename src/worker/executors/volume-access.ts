/*
 * Who may enter and write to a volume. In each function, `path` is the volume's directory `data`,
 * which tasks mount. Its parent belongs to the worker, and keeps the machine's other users out.
 */
import * as fs from 'node:fs';
import { dirname, join } from 'node:path';
import { requireRootOwner } from '../../../system/root-directory.ts';
import { withParents } from '../resources/directories.ts';

/**
 * Throws if another user could replace this data directory with a link. That user could otherwise
 * make root mount any path, or change its owner.
 */
export function checkOwner(path: string): void {
  requireRootOwner(dirname(path));
  if (fs.lstatSync(path).isSymbolicLink()) requireRootOwner(path);
}

/**
 * Lets the user of programs enter a volume. Until then, the volume is closed to all other users of
 * the machine. Needs root, and throws if a parent directory still keeps the user out.
 */
export function openTo(path: string, user: { name: string; uid: number; gid: number }): void {
  fs.chownSync(dirname(path), 0, user.gid);
  fs.chmodSync(dirname(path), 0o710);

  for (const parent of withParents(dirname(path))) {
    if (!canEnter(user, fs.statSync(parent)))
      throw new Error(
        `programs run as ${user.name}, who cannot enter ${parent}: start the worker with --volumes DIRECTORY, and move its volumes there`,
      );
  }
}

function canEnter(user: { uid: number; gid: number }, { uid, gid, mode }: fs.Stats): boolean {
  if (uid === user.uid) return (mode & fs.constants.S_IXUSR) !== 0;
  if (gid === user.gid) return (mode & fs.constants.S_IXGRP) !== 0;
  return (mode & fs.constants.S_IXOTH) !== 0;
}

const getOwnedMark = (path: string): string => join(dirname(path), 'owned');

/** Records that the volume with this data directory has had a writer. */
export function markOwned(path: string): void {
  if (!hasHadWriter(path)) fs.writeFileSync(getOwnedMark(path), '');
}

const hasHadWriter = (path: string): boolean =>
  fs.lstatSync(getOwnedMark(path), { throwIfNoEntry: false }) !== undefined;

/** Gives a volume's data directory to the user of programs, unless it has had a writer. */
export function setOwnerOnce(path: string, { uid, gid }: { uid: number; gid: number }): void {
  if (hasHadWriter(path)) return;
  try {
    fs.chownSync(path, uid, gid);
  } catch {
    // Only root can change the owner, so make the directory writable for everyone instead. Its
    // parent still keeps the other users of the machine out.
    fs.chmodSync(path, 0o777);
  }
  markOwned(path);
}
