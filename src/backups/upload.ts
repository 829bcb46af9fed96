/* Writes a backup to the store: first its data, in parts if it is large, and then its manifest. */
import { createHash } from 'node:crypto';
import type { BackupManifest, BackupName } from '../model/backups/store.ts';
import { toKey } from './layout.ts';
import type { ObjectStore, Part } from './object-store.ts';

/** S3 allows 10,000 parts, so a backup with parts of this size can have 78 GiB. */
export const PART_BYTES = 8 << 20;

export const toPart = (text: string): Part => ({
  bytes: Buffer.from(text),
  md5: createHash('md5').update(text).digest('base64'),
});

/**
 * Yields parts of exactly `PART_BYTES`, as R2 requires, and then a shorter last part. All parts
 * share one buffer, so the caller must have finished with a part before it asks for the next.
 */
export async function* splitIntoParts(bytes: AsyncIterable<Uint8Array>): AsyncGenerator<Part> {
  const buffer = Buffer.allocUnsafe(PART_BYTES);
  let filled = 0;
  // PERF: hashing each chunk as it arrives avoids one long pause for each part.
  let md5 = createHash('md5');

  for await (const chunk of bytes) {
    for (let offset = 0; offset < chunk.byteLength;) {
      const piece = chunk.subarray(offset, offset + PART_BYTES - filled);
      buffer.set(piece, filled);
      md5.update(piece);
      offset += piece.byteLength;
      filled += piece.byteLength;
      if (filled < PART_BYTES) continue;

      yield { bytes: buffer, md5: md5.digest('base64') };
      filled = 0;
      md5 = createHash('md5');
    }
  }

  if (filled > 0) yield { bytes: buffer.subarray(0, filled), md5: md5.digest('base64') };
}

/**
 * Begins the multipart upload of a backup's data, and returns the upload's id. The parts of an
 * unfinished upload cost money but appear in no listing, so a marker tells `prune` about them.
 */
export async function beginUpload(store: ObjectStore, name: BackupName): Promise<string> {
  await store.put(toKey(name, 'upload'), toPart('An upload of this backup was begun.\n'));
  return store.createUpload(toKey(name, 'age'));
}

/**
 * Streams the encrypted data of a backup to the store, with one part in memory at a time. Returns
 * what the manifest must say about the data. The backup does not exist before `writeManifest`.
 */
export async function uploadData(
  store: ObjectStore,
  name: BackupName,
  encrypted: AsyncIterable<Uint8Array>,
): Promise<Pick<BackupManifest, 'bytes' | 'sha256'>> {
  const key = toKey(name, 'age');
  const sha256 = createHash('sha256');
  let bytes = 0;
  async function* measure(): AsyncIterable<Uint8Array> {
    for await (const chunk of encrypted) {
      sha256.update(chunk);
      bytes += chunk.byteLength;
      yield chunk;
    }
  }

  let uploadId: string | null = null;
  const etags: string[] = [];
  try {
    for await (const part of splitIntoParts(measure())) {
      const isOnlyPart = uploadId === null && part.bytes.byteLength < PART_BYTES;
      if (isOnlyPart) {
        await store.put(key, part);
      } else {
        uploadId ??= await beginUpload(store, name);
        etags.push(await store.uploadPart(key, uploadId, etags.length + 1, part));
      }
    }
    if (uploadId !== null) await store.completeUpload(key, uploadId, etags, bytes);
  } catch (error) {
    // If the store cannot be reached now, `prune` will discard the parts after the next success.
    if (uploadId !== null) await store.abortUploads(key).catch(() => undefined);
    throw error;
  }

  return { bytes, sha256: sha256.digest('hex') };
}

/** Makes the backup exist. Call this only when the store has all of the data. */
export const writeManifest = (store: ObjectStore, manifest: BackupManifest): Promise<void> =>
  store.put(toKey(manifest, 'json'), toPart(`${JSON.stringify(manifest, null, 2)}\n`));
