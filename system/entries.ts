/** File names, renames and links, in the cases where Windows differs from other systems. */
import * as fs from 'node:fs';
import { hasCode, isWindows } from './platform.ts';

const RENAME_WAIT_MS = 1000;
const RETRY_MS = 10;

/**
 * Renames a file, and replaces `to` if it exists. Windows cannot replace a file while a reader or a
 * virus scanner has it open, so on Windows this retries for up to 1 s.
 */
export function renameOverSync(from: string, to: string): void {
  for (let waitedMs = 0; ; waitedMs += RETRY_MS) {
    try {
      fs.renameSync(from, to);
      return;
    } catch (error) {
      const isInUse = isWindows && hasCode(error, 'EPERM', 'EBUSY');
      if (!isInUse || waitedMs >= RENAME_WAIT_MS) throw error;
    }
    // Nobody notifies this buffer, so the call is a synchronous sleep.
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, RETRY_MS);
  }
}

/**
 * Stores a short text at a new path, as the target of a symbolic link, because a link can be
 * created even on a full disk. On Windows, creating a link needs a privilege, so the text is stored
 * in an ordinary file.
 */
export function writeLinkText(path: string, text: string): void {
  if (isWindows) fs.writeFileSync(path, text, { flag: 'wx' });
  else fs.symlinkSync(text, path);
}

export const readLinkText = (path: string): string =>
  isWindows ? fs.readFileSync(path, 'utf8') : fs.readlinkSync(path);

/**
 * Makes an id usable in a file name. On Windows, a colon would begin the name of a hidden stream.
 */
export const toFileName = (id: string): string => (isWindows ? id.replaceAll(':', '%3A') : id);

export const fromFileName = (name: string): string => name.replaceAll('%3A', ':');
