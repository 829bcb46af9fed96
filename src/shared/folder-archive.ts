/**
 * A folder as a tar archive, in which tasks get their files and return their output.
 *
 * Such an archive has files, folders and symbolic links. It keeps the executable bit, but no owner.
 * Sent files keep their times to the millisecond, because `make` must see that a source was edited
 * in the same second as it was built.
 *
 * An archive may come from anybody, and root may unpack it. Three rules keep everything inside the
 * target folder:
 *
 * 1. A path is relative, and has no `..`.
 * 2. An entry never replaces another, and its parents are folders that this unpacking has created.
 *    So nothing is written through a link.
 * 3. The target of a link is relative, and has `..` only at its beginning, and at most as often as
 *    the link has parents. `a/../b` is refused, because `a` may be a link to the top.
 *
 * PERF: a folder has thousands of small files, for which asynchronous calls cost several times as
 * much CPU (bench/files.ts). So the calls are synchronous, and `pace` lets other work run between them.
 */
import {
  closeSync,
  constants,
  fchownSync,
  fstatSync,
  futimesSync,
  lchownSync,
  lstatSync,
  lutimesSync,
  mkdirSync,
  openSync,
  readlinkSync,
  readSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { join, posix } from 'node:path';
import type { Readable } from 'node:stream';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { systemClock } from './clock.ts';
import { createArchive, type Header, type NewEntry, readEntries } from './tar.ts';

/** An entry breaks a rule of the format. Trying again does not help. */
export class InvalidEntryError extends Error {}

/** `path` is relative, and separated by slashes. */
export type FolderEntry = { readonly path: string; readonly mtime?: Date } & (
  | { readonly type: 'directory' }
  | { readonly type: 'symlink'; readonly target: string }
  | {
      readonly type: 'file';
      readonly size: number;
      readonly isExecutable: boolean;
      /** Added to the usual mode. */
      readonly modeBits?: number;
      /** Valid until the next entry is requested. */
      readonly content: Uint8Array | AsyncIterable<Uint8Array>;
    }
);
export type FolderEntries = AsyncIterable<FolderEntry> | Iterable<FolderEntry>;

/** What tells whether a file has been rewritten. */
export interface FileStamp {
  readonly size: number;
  readonly mtime: Date;
  /** Changes even if a tool such as `tar` or `cp -p` restores `mtime`. An archive does not have it. */
  readonly ctimeMs?: number;
  readonly sha256?: string;
}

/** Replaces a time that is earlier, missing or invalid. Zip refuses files from before 1980. */
const EARLIEST_TIME = new Date('2000-01-01T00:00:00Z');

export const getEntryTime = ({ mtime = EARLIEST_TIME }: FolderEntry): Date =>
  mtime > EARLIEST_TIME ? mtime : EARLIEST_TIME;

/** The most that one call reads or writes. */
const CHUNK_BYTES = 256 << 10;
const TURN_MS = 2;

let turnEndsAt = 0;

/** Gives the event loop its turn, if synchronous calls have held it up for a while. */
export function pace(): Promise<void> | undefined {
  if (systemClock.nowMs() < turnEndsAt) return undefined;
  return nextTurn().then(() => {
    turnEndsAt = systemClock.nowMs() + TURN_MS;
  });
}

/** Applies the rules 1 and 3. */
function checkEntry(entry: FolderEntry): FolderEntry {
  const { path } = entry;
  const names = path.split(process.platform === 'win32' ? /[/\\]/ : '/');
  if (path.includes('\0') || names.some((name) => name === '' || name === '..'))
    throw new InvalidEntryError(`the path ${JSON.stringify(path)} leads out of the folder`);

  if (entry.type === 'symlink' && !staysInside(entry.target, names.length - 1))
    throw new InvalidEntryError(`${path} is a link to ${entry.target}, which may leave the folder`);
  return entry;
}

/** Applies rule 3 to the target of a link. */
export function staysInside(target: string, parents: number): boolean {
  if (target === '' || target.startsWith('/') || target.includes('\0')) return false;
  const names = target.split('/').filter((name) => name !== '.' && name !== '');
  const upward = names.lastIndexOf('..') + 1;
  return upward <= parents && names.slice(0, upward).every((name) => name === '..');
}

/** Yields the one entry of what lies at `source`: a file, a link, or a folder without its content. */
export async function* readEntry(source: string, path: string): AsyncGenerator<FolderEntry> {
  const stats = lstatSync(source);
  if (stats.isDirectory()) yield { path, type: 'directory' };
  else if (stats.isSymbolicLink()) yield { path, type: 'symlink', target: readlinkSync(source) };
  else if (stats.isFile()) yield* readFile(source, path);
  else throw new InvalidEntryError(`${path} is neither a file, a folder nor a link`);
}

/**
 * Yields the one entry of a regular file, and closes the file afterwards. With `uid`, the file must
 * belong to that user.
 */
export async function* readFile(
  source: string,
  path: string,
  uid?: number,
): AsyncGenerator<FolderEntry> {
  // Somebody may have replaced the file with a link or a pipe by now.
  const file = openSync(source, constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK);
  try {
    const stats = fstatSync(file);
    if (!stats.isFile()) throw new InvalidEntryError(`${path} is not a regular file`);
    if (uid !== undefined && stats.uid !== uid)
      throw new InvalidEntryError(`${path} belongs to another user`);

    const { size, mode } = stats;
    const readChunk = (offset: number): Buffer => {
      const chunk = Buffer.allocUnsafe(Math.min(size - offset, CHUNK_BYTES));
      for (let filled = 0; filled < chunk.length;) {
        const bytesRead = readSync(file, chunk, filled, chunk.length - filled, offset + filled);
        if (bytesRead === 0) throw new Error(`${path} has changed while it was read`);
        filled += bytesRead;
      }
      return chunk;
    };
    async function* readChunks(): AsyncGenerator<Uint8Array> {
      for (let offset = 0; offset < size; offset += CHUNK_BYTES) {
        await pace();
        yield readChunk(offset);
      }
    }

    const content = size > CHUNK_BYTES ? readChunks() : readChunk(0);
    yield { path, type: 'file', size, isExecutable: (mode & 0o100) !== 0, content };
  } finally {
    closeSync(file);
  }
}

/** The user and group that unpacked entries belong to. */
export interface Owner {
  readonly uid: number;
  readonly gid: number;
}

/** Returns the archive of these entries. The stream fails with the first error. */
export async function packFolder(
  entries: FolderEntries,
  { uid, gid }: Owner = { uid: 0, gid: 0 },
): Promise<Readable> {
  const { stream, add, end } = await createArchive();
  const fill = async (): Promise<void> => {
    for await (const entry of entries) {
      await pace();
      await add({ ...toTarEntry(checkEntry(entry)), uid, gid });
    }
    end();
  };
  // The reader gets the error, even if it begins to read only afterwards.
  stream.on('error', () => {});
  fill().catch((error: Error) => stream.destroy(error));
  return stream;
}

function toTarEntry(entry: FolderEntry): NewEntry {
  const mtime = getEntryTime(entry);
  // Tar's own field has whole seconds.
  const pax = mtime.getUTCMilliseconds() === 0 ? null : { mtime: String(mtime.getTime() / 1000) };
  const common = { name: entry.path, type: entry.type, mtime, pax, mode: toMode(entry) };
  if (entry.type === 'file') return { ...common, size: entry.size, content: entry.content };
  return entry.type === 'symlink' ? { ...common, linkname: entry.target } : common;
}

function toMode(entry: FolderEntry): number {
  if (entry.type !== 'file') return 0o755;
  return (entry.isExecutable ? 0o755 : 0o644) | (entry.modeBits ?? 0);
}

/** Yields the entries of an archive that is not compressed, such as one from `tar -c .`. */
export async function* readFolder(archive: Readable): AsyncGenerator<FolderEntry> {
  for await (const { header, content } of readEntries(archive)) {
    const path = header.name.replace(/(?<=^|\/)\.(\/|$)/g, '').replace(/(?<=.)\/$/, '');
    const isTop = path === '' && header.type === 'directory';
    if (!isTop) yield checkEntry(toFolderEntry(path, header, content));
  }
}

function toFolderEntry(
  path: string,
  { type, size, mode, linkname, pax, mtime: wholeSeconds }: Header,
  content: AsyncIterable<Uint8Array>,
): FolderEntry {
  const seconds = (pax as { mtime?: string } | null)?.mtime;
  const mtime = seconds === undefined ? wholeSeconds : new Date(Math.round(Number(seconds) * 1000));

  if (type === 'directory') return { path, mtime, type };
  if (type === 'symlink') return { path, mtime, type, target: linkname ?? '' };
  if (type === 'file')
    return { path, mtime, type, size, isExecutable: (mode & 0o100) !== 0, content };
  const kind = type === 'link' ? 'hard link' : type;
  throw new InvalidEntryError(`${path} is a ${kind}, and not a file, a folder or a symbolic link`);
}

/** Applies rule 2. Yields each folder once, before its content, even if `entries` leaves it out. */
export async function* withParents(entries: FolderEntries): AsyncGenerator<FolderEntry> {
  const types = new Map<string, FolderEntry['type']>([['.', 'directory']]);

  function* add(entry: FolderEntry): Generator<FolderEntry> {
    const known = types.get(entry.path);
    if (known === 'directory' && entry.type === 'directory') return;
    if (known !== undefined)
      throw new InvalidEntryError(`${entry.path} is in the archive twice, or as a folder too`);

    const parent = posix.dirname(entry.path);
    if (types.get(parent) !== 'directory') yield* add({ path: parent, type: 'directory' });
    types.set(entry.path, entry.type);
    yield entry;
  }

  for await (const entry of entries) yield* add(checkEntry(entry));
}

export interface UnpackOptions {
  /** Default: this process's user. */
  readonly owner?: Owner | null;
  /** By default, the entries get the current time. */
  readonly keepsTimes?: boolean;
}

/**
 * Writes the entries into `directory`, which must be empty, and which nobody else may change
 * meanwhile. Returns the stamp of each file by its path. After an error, the caller must clean up.
 */
export async function unpackFolder(
  entries: FolderEntries,
  directory: string,
  { owner, keepsTimes = false }: UnpackOptions = {},
): Promise<Map<string, FileStamp>> {
  const stamps = new Map<string, FileStamp>();
  const laterTimes = new Map<string, Date>();

  for await (const entry of withParents(entries)) {
    await pace();
    const path = join(directory, entry.path);
    const mtime = getEntryTime(entry);
    if (entry.type !== 'file') {
      if (entry.type === 'directory') mkdirSync(path, toMode(entry));
      else symlinkSync(entry.target, path);
      if (owner) lchownSync(path, owner.uid, owner.gid);
      if (keepsTimes) laterTimes.set(path, mtime);
      continue;
    }

    const file = openSync(path, 'wx', toMode(entry));
    try {
      const { content } = entry;
      for await (const chunk of content instanceof Uint8Array ? [content] : content) {
        for (let offset = 0; offset < chunk.length; offset += CHUNK_BYTES) {
          writeFileSync(file, chunk.subarray(offset, offset + CHUNK_BYTES));
          await pace();
        }
      }
      if (owner) fchownSync(file, owner.uid, owner.gid);
      if (keepsTimes) futimesSync(file, mtime, mtime);
      stamps.set(entry.path, { size: entry.size, mtime, ctimeMs: fstatSync(file).ctimeMs });
    } finally {
      closeSync(file);
    }
  }

  // Writing into a folder changes its time, so this comes last.
  for (const [path, mtime] of laterTimes) {
    await pace();
    lutimesSync(path, mtime, mtime);
  }
  return stamps;
}
