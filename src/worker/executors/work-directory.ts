/**
 * A task that brings its files runs in a *working directory* that belongs to one attempt. A program
 * has that directory inside its scratch directory, and a container has it at a fixed path.
 *
 * A sent file is output only if the command has rewritten it. Its size and time do not always show
 * that, because `tar x` and `cp -p` restore times. So the worker also compares a program's ctime.
 * An engine reports no ctime, so there the worker compares the content and the mode.
 */

import { createHash } from 'node:crypto';
import { STDIN_ENTRY } from '../../model/tasks/archive.ts';
import type { FileStamp } from '../../shared/folder-archive.ts';

/** The name of the working directory in a program's scratch directory. */
export const WORK_DIRECTORY = 'work';
export const CONTAINER_WORK_DIRECTORY = '/quorate-work';

/**
 * In a container, the sent files that may be collected have these harmless bits. `tar x` clears the
 * sticky bit, and `cp -p` the group's right to write.
 */
export const SENT_MODE_BITS = 0o1020;

export const MISSING_STDIN = `its archive has no file ${STDIN_ENTRY} for stdin`;

/** The files that were sent, by their paths in the working directory. */
export type SentStamps = ReadonlyMap<string, FileStamp>;

/** Container engines, and some file systems, report a time as the second before or after it. */
export function isUntouched(sent: FileStamp, { size, mtime, ctimeMs }: FileStamp): boolean {
  if (sent.ctimeMs !== undefined && sent.ctimeMs !== ctimeMs) return false;

  const precisionMs = mtime.getUTCMilliseconds() === 0 ? 1000 : 1;
  return sent.size === size && Math.abs(mtime.getTime() - sent.mtime.getTime()) < precisionMs;
}

export async function hashContent(content: Uint8Array | AsyncIterable<Uint8Array>) {
  const hash = createHash('sha256');
  for await (const chunk of content instanceof Uint8Array ? [content] : content) hash.update(chunk);
  return hash.digest('base64');
}
