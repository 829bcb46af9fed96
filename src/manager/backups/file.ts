import { createHash } from 'node:crypto';
import { pipeline, Readable } from 'node:stream';
import { createGunzip, createGzip } from 'node:zlib';
import { replaceFile } from '../../../storage/files.ts';
import { ChecksumVerifier, encodeTrailer, TRAILER_BYTES } from './checksum.ts';
import { BACKUP_FORMAT, BackupError, type BackupHeader } from './header.ts';
import { openPlainFile } from './plain-file.ts';

/**
 * A backup file is gzip, so `gzip -t` and `zcat` read it. It holds
 *
 *   a line of JSON            the header (header.ts)
 *   length(4) chunk, repeated the state, in snapshot chunks (storage/snapshots.ts)
 *   sha256 DIGEST             of all bytes before it, in a gzip member of its own (checksum.ts)
 */

/** Fast rather than small: the records are compressed already, and the manager has other work. */
const GZIP_LEVEL = 1;
const LENGTH_BYTES = 4;
const LINE_FEED = 10;

/** Yields the file's bytes. Stopping early ends `chunks`. PERF: compresses in the thread pool. */
export async function* packBackup(
  header: BackupHeader,
  chunks: AsyncIterable<Uint8Array>,
): AsyncGenerator<Uint8Array> {
  const gzip = createGzip({ level: GZIP_LEVEL, chunkSize: 64 << 10 });
  // An error of the source destroys gzip with that error, which the loop below throws.
  pipeline(Readable.from(frames(header, chunks), { highWaterMark: 1 }), gzip, () => {});

  const hash = createHash('sha256');
  for await (const bytes of gzip as AsyncIterable<Buffer>) {
    hash.update(bytes);
    yield bytes;
  }
  yield encodeTrailer(hash);
}

async function* frames(
  header: BackupHeader,
  chunks: AsyncIterable<Uint8Array>,
): AsyncGenerator<Uint8Array> {
  yield Buffer.from(`${JSON.stringify(header)}\n`);
  for await (const chunk of chunks) {
    const length = Buffer.alloc(LENGTH_BYTES);
    length.writeUInt32BE(chunk.byteLength);
    yield length;
    yield chunk;
  }
}

/**
 * Writes a backup under a temporary name, checks and syncs it, and renames it: a file with the
 * final name is complete. `onProgress` gets the bytes written so far. Rejects with a BackupError if
 * the backup is incomplete, or with the error of the source or the disk; then no file is left.
 */
export async function saveBackup(
  path: string,
  bytes: AsyncIterable<Uint8Array>,
  onProgress: (bytes: number) => void = () => {},
): Promise<number> {
  let size = 0;
  async function* verify(): AsyncIterable<Uint8Array> {
    const check = new ChecksumVerifier();
    for await (const chunk of bytes) {
      check.add(chunk);
      yield chunk;
      size += chunk.byteLength;
      onProgress(size);
    }
    if (!check.isValid())
      throw new BackupError(
        'backupDamaged',
        `${path} was not written: the backup arrived incomplete. Make it again`,
      );
  }

  // Only the owner may read the file, because tasks contain the values of environment variables.
  await replaceFile(path, verify(), { temporary: `${path}${PART_SUFFIX}`, mode: 0o600 });
  return size;
}

/** Added to the name of a backup that is being written. */
export const PART_SUFFIX = '.part';

export interface Backup {
  readonly header: BackupHeader;
  readonly bytes: number;
  /** The state, in the chunks that `stageSnapshot` of the storage takes. */
  chunks(): AsyncIterable<Uint8Array>;
}

/**
 * Verifies the whole file before any of it is used. `recoveryKeys` are needed only for an encrypted
 * file from the store. Rejects with a BackupError or I/O error.
 */
export async function openBackup(
  path: string,
  onProgress: (bytes: number) => void = () => {},
  recoveryKeys: readonly string[] = [],
): Promise<Backup> {
  const file = await openPlainFile(path, recoveryKeys);

  const check = new ChecksumVerifier();
  let bytes = 0;
  for await (const chunk of file.read()) {
    check.add(chunk);
    bytes += chunk.length;
    onProgress(bytes);
  }

  const isValid = check.isValid();
  // Decryption has authenticated every byte, so a wrong checksum cannot mean damage here.
  if (!isValid && file.isEncrypted)
    throw new BackupError(
      'backupFormat',
      `${path} is intact, but it is not a backup of a cluster. If it is the backup of a volume, use quorate volumes restore`,
    );
  if (!isValid)
    throw new BackupError(
      'backupDamaged',
      `${path} is not a complete backup: it was truncated or changed, or is another kind of file. Nothing was changed; use another backup`,
    );

  const openContent = (): ByteReader => {
    const gunzip = createGunzip({ chunkSize: 256 << 10 });
    pipeline(takeBytes(file.read(), bytes - TRAILER_BYTES), gunzip, () => {});
    return new ByteReader(gunzip as AsyncIterable<Buffer>);
  };

  const reader = openContent();
  const header = parseHeader(path, await reader.line());
  await reader.close();

  return { header, bytes, chunks: () => readChunks(path, openContent) };
}

async function* readChunks(path: string, openContent: () => ByteReader): AsyncIterable<Uint8Array> {
  const reader = openContent();
  try {
    // Skip the header.
    await reader.line();

    for (;;) {
      const length = await reader.take(LENGTH_BYTES);
      if (length === null) return;

      const chunk = await reader.take(length.readUInt32BE());
      if (chunk === null)
        throw new BackupError(
          'backupDamaged',
          `${path} ends within a chunk, although its checksum is right: it was written by a faulty program. Use another backup`,
        );
      yield chunk;
    }
  } finally {
    await reader.close();
  }
}

async function* takeBytes(
  chunks: AsyncIterable<Uint8Array>,
  count: number,
): AsyncIterable<Uint8Array> {
  let left = count;
  for await (const chunk of chunks) {
    yield chunk.subarray(0, left);
    left -= chunk.byteLength;
    if (left <= 0) return;
  }
}

/**
 * Reads only the header from the bytes of a backup, and does not check the rest. `name` is for
 * errors.
 */
export async function readBackupHeader(
  name: string,
  bytes: AsyncIterable<Uint8Array>,
): Promise<BackupHeader> {
  const gunzip = createGunzip();
  pipeline(Readable.from(bytes), gunzip, () => {});
  const reader = new ByteReader(gunzip as AsyncIterable<Buffer>);
  try {
    return parseHeader(name, await reader.line());
  } finally {
    await reader.close();
  }
}

function parseHeader(path: string, line: string): BackupHeader {
  const header = JSON.parse(line) as BackupHeader;
  if (header.format < BACKUP_FORMAT)
    throw new BackupError(
      'dataTooOld',
      `${path} was made by Quorate ${header.version}, and this release cannot read it. Nothing was changed. Restore a backup of 0.11.0 with Quorate 0.12.0, and then upgrade to this release. See docs/operations/upgrade.md#from-a-clone-of-0110`,
    );
  if (header.format !== BACKUP_FORMAT)
    throw new BackupError(
      'backupFormat',
      `${path} has format ${header.format}, but this version reads only format ${BACKUP_FORMAT}: restore it with the build of Quorate ${header.version} that created it`,
    );
  return header;
}

/** Reads lines and blocks of bytes from a stream. */
class ByteReader {
  readonly #source: AsyncIterator<Buffer>;
  /** The unread part of the current chunk. */
  #rest: Buffer = Buffer.alloc(0);

  constructor(source: AsyncIterable<Buffer>) {
    this.#source = source[Symbol.asyncIterator]();
  }

  async line(): Promise<string> {
    const parts: Buffer[] = [];
    for (;;) {
      const end = this.#rest.indexOf(LINE_FEED);
      if (end >= 0) {
        parts.push(this.#rest.subarray(0, end));
        this.#rest = this.#rest.subarray(end + 1);
        return Buffer.concat(parts).toString();
      }
      parts.push(this.#rest);
      if (!(await this.#fill())) return Buffer.concat(parts).toString();
    }
  }

  /** Returns null if fewer bytes are left. */
  async take(length: number): Promise<Buffer | null> {
    const bytes = Buffer.alloc(length);
    for (let index = 0; index < length;) {
      if (this.#rest.length === 0 && !(await this.#fill())) return null;
      const taken = this.#rest.copy(bytes, index);
      this.#rest = this.#rest.subarray(taken);
      index += taken;
    }
    return bytes;
  }

  async close(): Promise<void> {
    await this.#source.return?.();
  }

  /** Replaces `#rest` by the source's next chunk. Returns false at the end of the source. */
  async #fill(): Promise<boolean> {
    const { done, value } = await this.#source.next();
    this.#rest = done === true ? Buffer.alloc(0) : value;
    return done !== true;
  }
}
