/** Reads the files that a task has collected, page by page, and checks them against their checksum. */

import { createHash } from 'node:crypto';
import { existsSync } from 'node:fs';
import { mkdir, readdir, rename, rm } from 'node:fs/promises';
import { join, resolve, sep } from 'node:path';
import { Readable } from 'node:stream';
import { createRandomName, hasCode } from '../../../system/platform.ts';
import { shell } from '../../model/text/shell.ts';
import { QuorateError } from '../../protocol/errors.ts';
import { PAGE_BYTES } from '../../protocol/log-frames.ts';
import type { FilesPage } from '../../protocol/schemas/files.ts';
import { type Clock, sleep } from '../../shared/clock.ts';
import { type FolderEntry, readFolder, unpackFolder } from '../../shared/folder-archive.ts';
import { chooseNextBytes } from './logs.ts';

/**
 * The options of `readFiles` and `saveFiles`.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export interface FilesOptions {
  /** Also returns the files of a task that has failed, which may be incomplete. Default: false. */
  readonly allowFailed?: boolean;
  /** When the signal aborts, the call throws its reason. */
  readonly signal?: AbortSignal;
}

/** A busy worker can miss one request, which must not end a long download. */
const MAX_TRIES = 3;
const RETRY_MS = 500;

export type FetchFilesPage = (from: number, maxLogBytes: number | undefined) => Promise<FilesPage>;

const damaged = (id: string, cause?: unknown): QuorateError =>
  new QuorateError(
    'filesGone',
    `the files of task ${id} are damaged on their node: run it again with '${shell`quorate rerun ${id}`}'`,
    null,
    { cause },
  );

/** Yields the tar archive. The last page is held back until the checksum has been confirmed. */
export async function* readArchive(
  id: string,
  fetchPage: FetchFilesPage,
  clock: Clock,
): AsyncGenerator<Buffer, void, undefined> {
  const hash = createHash('sha256');
  let maxBytes: number | undefined = 2 * PAGE_BYTES;

  for (let from: number | null = 0; from !== null;) {
    const askedAt = clock.nowMs();
    const page: FilesPage = await fetchPatiently(fetchPage.bind(null, from, maxBytes), clock);
    const bytes = page.outputBytes
      ? Buffer.from(page.outputBytes)
      : Buffer.from(page.data, 'base64');
    maxBytes = chooseNextBytes(bytes.length, clock.nowMs() - askedAt);

    hash.update(bytes);
    if (page.next === null && hash.digest('hex') !== page.sha256) throw damaged(id);
    yield bytes;
    from = page.next;
  }
}

async function fetchPatiently(fetchPage: () => Promise<FilesPage>, clock: Clock) {
  for (let tries = 1; ; tries++) {
    try {
      return await fetchPage();
    } catch (error) {
      if (!hasCode(error, 'filesUnavailable') || tries === MAX_TRIES) throw error;
    }
    await sleep(clock, RETRY_MS);
  }
}

/**
 * Writes the files of an archive into a new directory, and returns their paths in it. After an
 * error, the caller must remove that directory.
 */
export async function unpackArchive(
  id: string,
  archive: AsyncIterable<Buffer>,
  directory: string,
): Promise<string[]> {
  await mkdir(directory);
  try {
    const entries = readFolder(Readable.from(archive, { objectMode: false }));
    return [...(await unpackFolder(onlyFiles(entries), directory)).keys()];
  } catch (error) {
    // The errors of the cluster, of this disk and of a signal have a code. Damage can break the
    // archive's format before the checksum is due.
    const hasOtherCause = !(error instanceof Error) || 'code' in error;
    throw hasOtherCause ? error : damaged(id, error);
  }
}

/** Our workers collect only regular files, and a reader does not rely on that. */
async function* onlyFiles(entries: AsyncIterable<FolderEntry>): AsyncGenerator<FolderEntry> {
  for await (const entry of entries) {
    if (entry.type !== 'file') throw new Error(`${entry.path} is not a regular file`);
    yield entry;
  }
}

/** See Client.saveFiles. */
export async function saveArchive(
  id: string,
  archive: AsyncIterable<Buffer>,
  directory: string,
): Promise<string[]> {
  const target = resolve(directory);
  // A folder that exists must stay: it may be a mount point, a link, private, or our current one.
  const exists = existsSync(target);
  const partial = `${exists ? target + sep : target}.partial-${createRandomName(8)}`;
  const notEmpty = () =>
    new QuorateError('invalidRequest', `${directory} is not empty: name a new folder`);

  try {
    if (!exists) await mkdir(resolve(target, '..'), { recursive: true });
    else if ((await readdir(target)).length > 0) throw notEmpty();
    const paths = await unpackArchive(id, archive, partial);

    if (!exists) await rename(partial, target);
    else if ((await readdir(target)).length > 1) throw notEmpty();
    else await moveContent(partial, target);
    return paths;
  } catch (error) {
    throw hasCode(error, 'ENOTEMPTY', 'EEXIST', 'ENOTDIR') ? notEmpty() : error;
  } finally {
    if (existsSync(partial)) await rm(partial, { recursive: true, force: true });
  }
}

async function moveContent(source: string, target: string): Promise<void> {
  for (const name of await readdir(source)) await rename(join(source, name), join(target, name));
}
