/* Reads a backup from the store, checks it against its manifest, and decrypts it. */
import { createHash } from 'node:crypto';
import type { BackupName, StoredBackup } from '../model/backups/store.ts';
import { AgeError, decrypt } from './age.ts';
import { backupDamaged } from './errors.ts';
import { findKey, toAgeIdentity } from './keys.ts';
import { toKey } from './layout.ts';
import type { ObjectStore } from './object-store.ts';

/** Like `readEncrypted`, but a refusal of the store comes before the caller begins to read. */
export async function openEncrypted(
  store: ObjectStore,
  backup: BackupName,
): Promise<AsyncIterable<Uint8Array>> {
  const body = await store.get(toKey(backup, 'age'));
  if (body === null) throw backupDamaged(backup, 'its data is missing');
  return body;
}

/** Yields the data of a backup as it is stored. */
export async function* readEncrypted(
  store: ObjectStore,
  backup: BackupName,
): AsyncIterable<Uint8Array> {
  yield* await openEncrypted(store, backup);
}

const MAX_HEADER_BYTES = 16 << 10;
const AGE_HEADER = /^age-encryption\.org\/.*?\n--- \S+\n/s;

/** Reads the age header of a backup. Throws backupDamaged. */
export async function readHeader(store: ObjectStore, backup: StoredBackup): Promise<Buffer> {
  const header = await findAgeHeader(readEncrypted(store, backup));
  if (header === null) throw backupDamaged(backup, 'it does not begin with an age header');
  return header;
}

/** Returns the age header at the start of these bytes, up to the line of its MAC, or else null. */
export async function findAgeHeader(bytes: AsyncIterable<Uint8Array>): Promise<Buffer | null> {
  let start = '';
  for await (const chunk of bytes) {
    start += Buffer.from(chunk).toString('latin1');
    const header = AGE_HEADER.exec(start.slice(0, MAX_HEADER_BYTES))?.[0];
    if (header !== undefined) return Buffer.from(header, 'latin1');
    if (start.length > MAX_HEADER_BYTES) break;
  }
  return null;
}

/**
 * Passes the encrypted data on, and throws backupDamaged at the end unless it matches the manifest.
 */
export async function* checkDigest(
  backup: StoredBackup,
  encrypted: AsyncIterable<Uint8Array>,
): AsyncIterable<Uint8Array> {
  if (backup.damage !== null) throw backupDamaged(backup, backup.damage);

  const sha256 = createHash('sha256');
  for await (const chunk of encrypted) {
    sha256.update(chunk);
    yield chunk;
  }
  if (sha256.digest('hex') !== backup.sha256)
    throw backupDamaged(backup, 'its SHA-256 differs from that in its manifest');
}

/**
 * Yields the decrypted data of a backup. The data must not be used before the iterator has ended.
 * Throws a QuorateError with the code recoveryKeyWrong or backupDamaged, or the error of
 * `encrypted`.
 */
export async function* decryptBackup(
  backup: StoredBackup,
  encrypted: AsyncIterable<Uint8Array>,
  keys: readonly string[],
): AsyncIterable<Uint8Array> {
  const identity = toAgeIdentity(findKey(backup, keys));
  try {
    yield* decrypt(checkDigest(backup, encrypted), identity);
  } catch (error) {
    if (!(error instanceof AgeError)) throw error;
    throw backupDamaged(backup, `it cannot be decrypted (${error.message})`);
  }
}

/** Downloads a backup from the store, and decrypts it as `decryptBackup` does. */
export const readBackup = (
  store: ObjectStore,
  backup: StoredBackup,
  keys: readonly string[],
): AsyncIterable<Uint8Array> => decryptBackup(backup, readEncrypted(store, backup), keys);
