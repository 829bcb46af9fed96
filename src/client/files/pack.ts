/** Packs files into the archive that a submit brings (model/tasks/archive.ts). */
import { resolve } from 'node:path';
import { pipeline } from 'node:stream/promises';
import { createGzip } from 'node:zlib';
import {
  MAX_ARCHIVE_BYTES,
  MAX_ARCHIVE_ENTRIES,
  MAX_UNPACKED_BYTES,
  STDIN_ENTRY,
} from '../../model/tasks/archive.ts';
import { formatBytes } from '../../model/text/bytes.ts';
import { formatCount } from '../../model/text/counts.ts';
import { addToSum } from '../../model/util/multimap.ts';
import { QuorateError } from '../../protocol/errors.ts';
import {
  type FolderEntry,
  InvalidEntryError,
  packFolder,
  readEntry,
  withParents,
} from '../../shared/folder-archive.ts';
import { type Selection, selectFiles } from './select.ts';

export interface ArchiveRequest {
  readonly paths: readonly string[];
  readonly cwd: string;
  /** Paths that are left out without a word. */
  readonly omitted?: readonly string[];
  readonly stdin?: Uint8Array | undefined;
}

const MAX_NAMED_FOLDERS = 5;
const BLOCK_BYTES = 1 << 20;

/** Returns the archive in base64. Throws QuorateError `invalidRequest` or `bodyTooLarge`. */
export async function buildArchive({
  paths,
  cwd,
  omitted = [],
  stdin,
}: ArchiveRequest): Promise<{ archive: string; leftOut: string[] }> {
  try {
    const { files, leftOut } = await selectFiles(paths, resolve(cwd), omitted);
    if (paths.length > 0 && files.size === 0) {
      const reason =
        leftOut.length === 0 ? 'is empty' : 'has only files that are left out: name them';
      throw new Error(`${paths.join(', ')} ${reason}`);
    }

    if (stdin !== undefined)
      files.set(STDIN_ENTRY, { source: '', size: stdin.length, mtime: new Date(0) });
    checkUnpackedSize(files);
    return { archive: (await compress(files, stdin)).toString('base64'), leftOut };
  } catch (error) {
    if (error instanceof QuorateError) throw error;
    const advice = error instanceof InvalidEntryError ? '. Name it too, or let git ignore it' : '';
    throw new QuorateError('invalidRequest', `cannot send: ${(error as Error).message}${advice}`);
  }
}

function checkUnpackedSize(files: Selection['files']): void {
  if (files.size > MAX_ARCHIVE_ENTRIES)
    throw tooLarge(files, `are more than ${formatCount(MAX_ARCHIVE_ENTRIES)}`);
  if (files.values().reduce((sum, { size }) => sum + size, 0) > MAX_UNPACKED_BYTES)
    throw tooLarge(files, `have more than ${formatBytes(MAX_UNPACKED_BYTES)}`);
}

async function compress(files: Selection['files'], stdin: Uint8Array | undefined): Promise<Buffer> {
  async function* listEntries(): AsyncGenerator<FolderEntry> {
    for (const [path, { source, size, mtime }] of [...files].sort(([a], [b]) => (a < b ? -1 : 1))) {
      if (path === STDIN_ENTRY && stdin !== undefined)
        yield { path, type: 'file', size, isExecutable: false, content: stdin };
      else for await (const entry of readEntry(source, path)) yield { ...entry, mtime };
    }
  }

  const chunks: Buffer[] = [];
  let bytes = 0;
  const tar = await packFolder(withParents(listEntries()));
  await pipeline(tar, toBlocks, createGzip(), async (packed: AsyncIterable<Buffer>) => {
    for await (const chunk of packed) {
      chunks.push(chunk);
      bytes += chunk.length;
      if (bytes > MAX_ARCHIVE_BYTES) break;
    }
  }).catch((error: unknown) => {
    // Leaving the loop aborts the pipeline.
    if (bytes <= MAX_ARCHIVE_BYTES) throw error;
  });

  if (bytes > MAX_ARCHIVE_BYTES)
    throw tooLarge(files, `have more than ${formatBytes(MAX_ARCHIVE_BYTES)} when packed`);
  return Buffer.concat(chunks);
}

/** The bytes of gzip may depend on how its input is cut, and equal files must give equal bytes. */
async function* toBlocks(chunks: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  let pending: Buffer[] = [];
  let bytes = 0;
  for await (const chunk of chunks) {
    pending.push(chunk);
    for (bytes += chunk.length; bytes >= BLOCK_BYTES; bytes -= BLOCK_BYTES) {
      const joined = pending.length === 1 ? (pending[0] as Buffer) : Buffer.concat(pending);
      yield joined.subarray(0, BLOCK_BYTES);
      pending = [joined.subarray(BLOCK_BYTES)];
    }
  }
  yield Buffer.concat(pending);
}

function tooLarge(files: Selection['files'], problem: string): QuorateError {
  const sizes = new Map<string, number>();
  for (const [path, { size }] of files)
    addToSum(sizes, path === STDIN_ENTRY ? 'stdin' : path.replace(/\/.*/s, '/'), size);

  const largest = [...sizes]
    .sort(([, a], [, b]) => b - a)
    .slice(0, MAX_NAMED_FOLDERS)
    .map(([name, bytes]) => `${name} (${formatBytes(bytes)})`);
  return new QuorateError(
    'bodyTooLarge',
    `the files to send ${problem}. The largest are ${largest.join(', ')}. Send fewer paths or let git ignore some, and keep large data in a volume or a store`,
  );
}
