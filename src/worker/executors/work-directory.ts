/**
 * A task that brings its files runs in a *working directory* that belongs to one attempt. A program
 * has that directory inside its scratch directory, and a container has it at a fixed path.
 *
 * A file that was sent has the time that it had at home. A program that rewrites such a file changes
 * its time, which is how the worker tells output from input without reading either.
 */

import { STDIN_ENTRY } from '../../model/tasks/archive.ts';
import type { FileStamp } from '../../shared/folder-archive.ts';

/** The name of the working directory in a program's scratch directory. */
export const WORK_DIRECTORY = 'work';
export const CONTAINER_WORK_DIRECTORY = '/quorate-work';

export const MISSING_STDIN = `its archive has no file ${STDIN_ENTRY} for stdin`;

/** The files that were sent, by their paths in the working directory. */
export type SentStamps = ReadonlyMap<string, FileStamp>;

/** Container engines, and some file systems, report a time as the second before or after it. */
export function isUntouched(sent: FileStamp, { size, mtime, ctimeMs }: FileStamp): boolean {
  if (sent.ctimeMs !== undefined && sent.ctimeMs !== ctimeMs) return false;

  const precisionMs = mtime.getUTCMilliseconds() === 0 ? 1000 : 1;
  return sent.size === size && Math.abs(mtime.getTime() - sent.mtime.getTime()) < precisionMs;
}
