/** Names, renames and links, as far as Windows treats them differently. */
import * as fs from 'node:fs';
import { hasCode, isWindows } from './platform.js';

const RENAME_WAIT_MS = 1000;
const RETRY_MS = 10;

/** Windows replaces no file that a reader or a virus scanner has open, so this waits up to 1 s. */
export function renameOverSync(from: string, to: string): void {
  for (let waitedMs = 0; ; waitedMs += RETRY_MS) {
    try {
      fs.renameSync(from, to);
      return;
    } catch (error) {
      if (!isWindows || !hasCode(error, 'EPERM', 'EBUSY') || waitedMs >= RENAME_WAIT_MS)
        throw error;
    }
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, RETRY_MS);
  }
}

/**
 * Stores a short text at a new path as a symbolic link, which needs no space on a full disk. On
 * Windows, links need a privilege, so it is a file.
 */
export function writeLinkText(path: string, text: string): void {
  if (isWindows) fs.writeFileSync(path, text, { flag: 'wx' });
  else fs.symlinkSync(text, path);
}

export const readLinkText = (path: string): string =>
  isWindows ? fs.readFileSync(path, 'utf8') : fs.readlinkSync(path);

/** Makes an id usable in a file name. On Windows, a colon would begin the name of a hidden stream. */
export const toFileName = (id: string): string => (isWindows ? id.replaceAll(':', '%3A') : id);

export const fromFileName = (name: string): string => name.replaceAll('%3A', ':');
