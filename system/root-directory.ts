/**
 * A process that runs as root follows links and deletes files in its directories. If another user
 * could prepare such a directory, that user could make root change any file. These functions check
 * that no other user has done so.
 */
import * as fs from 'node:fs';
import { dirname, join, resolve } from 'node:path';

const WRITABLE_BY_ALL = 0o002;
const WRITABLE_BY_OTHERS = 0o022;
const STICKY = 0o1000;

const isRoot = (): boolean => process.getuid?.() === 0;

const foreignError = (path: string, problem: string): Error =>
  Object.assign(
    new Error(
      `${path} ${problem}, and root uses only directories of its own: choose another directory, or check this one for links and give it to root`,
    ),
    { code: 'invalidConfig' },
  );

/** If this process is root, throws `invalidConfig` unless root owns `path`. Follows no link. */
export function requireRootOwner(path: string): void {
  const { uid } = fs.lstatSync(path);
  if (isRoot() && uid !== 0) throw foreignError(path, `belongs to user ${uid}`);
}

/**
 * Checks the components of an absolute path, as far as they exist. Another user may own a directory
 * along the path, such as a home directory. But root must own every link, and every parent
 * directory that anybody could have created, such as a directory in /tmp.
 */
function checkComponents(path: string, role: 'target' | 'ancestor'): void {
  const parent = dirname(path);
  if (parent === path) return;
  checkComponents(parent, 'ancestor');

  const stats = fs.lstatSync(path, { throwIfNoEntry: false });
  if (stats === undefined) return;
  if (stats.isSymbolicLink()) {
    requireRootOwner(path);
    // This throws for a loop of links.
    fs.statSync(path);
    checkComponents(resolve(fs.realpathSync(parent), fs.readlinkSync(path)), role);
  } else if (role === 'ancestor') {
    const couldAnybodyCreateIt = (fs.statSync(parent).mode & WRITABLE_BY_ALL) !== 0;
    if (couldAnybodyCreateIt) requireRootOwner(path);
  }
}

/**
 * Creates a directory and its parents with `mode`. If this process is root, only root can write to
 * the directory afterwards. If other users could write to the directory before, as with a new
 * mount, root takes it over, provided that they have put nothing there. If they have, this throws
 * `invalidConfig`. It may also throw the system's error.
 */
export function createOwnDirectory(location: string, mode: number): void {
  const path = resolve(location);
  if (isRoot()) checkComponents(path, 'target');
  fs.mkdirSync(path, { recursive: true, mode });
  if (!isRoot()) return;

  const real = fs.realpathSync(path);
  // Each check is repeated after the change that it guards, because another user may have been
  // faster.
  checkComponents(path, 'target');
  const descriptor = fs.openSync(real, fs.constants.O_DIRECTORY | fs.constants.O_NOFOLLOW);
  try {
    const stats = fs.fstatSync(descriptor);
    const canOnlyRootWrite = stats.uid === 0 && (stats.mode & WRITABLE_BY_OTHERS) === 0;
    if (canOnlyRootWrite) return;

    const names = fs.readdirSync(real);
    if ((stats.mode & STICKY) !== 0 && names.length > 0)
      throw foreignError(path, 'is shared by all users');
    for (const name of names) requireRootOwner(join(real, name));

    fs.fchownSync(descriptor, 0, stats.gid);
    fs.fchmodSync(descriptor, stats.mode & ~(WRITABLE_BY_OTHERS | STICKY));
    // Another user may have added an entry just before losing the right to do so.
    for (const name of fs.readdirSync(real)) requireRootOwner(join(real, name));
  } finally {
    fs.closeSync(descriptor);
  }
}
