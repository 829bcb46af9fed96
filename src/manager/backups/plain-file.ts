/* A backup that was fetched from the store is still encrypted. It is decrypted only in memory. */
import { createReadStream } from 'node:fs';
import { AgeError, decrypt } from '../../backups/age.ts';
import { findAgeHeader } from '../../backups/download.ts';
import { openFileKey } from '../../backups/file-key.ts';
import { toAgeIdentity } from '../../backups/keys.ts';
import { BackupError } from './header.ts';

export interface PlainFile {
  readonly isEncrypted: boolean;
  /** Reads the file from its start, and decrypts it if necessary. Throws backupDamaged. */
  read(): AsyncIterable<Uint8Array>;
}

/** Throws recoveryKeyWrong if the file is encrypted, and none of the recovery keys opens it. */
export async function openPlainFile(path: string, keys: readonly string[]): Promise<PlainFile> {
  const readRaw = () => createReadStream(path, { highWaterMark: 1 << 20 });
  const header = await findAgeHeader(readRaw());
  if (header === null) return { isEncrypted: false, read: readRaw };

  const identity = findIdentity(path, header, keys);
  async function* read(): AsyncIterable<Uint8Array> {
    try {
      yield* decrypt(readRaw(), identity);
    } catch (error) {
      if (!(error instanceof AgeError)) throw error;
      throw new BackupError(
        'backupDamaged',
        `${path} cannot be decrypted to its end (${error.message}). Nothing was changed; download the file again, or use another backup`,
      );
    }
  }
  return { isEncrypted: true, read };
}

function findIdentity(path: string, header: Uint8Array, keys: readonly string[]): string {
  const key = keys.find((candidate) => openFileKey(header, candidate) !== null);
  if (key !== undefined) return toAgeIdentity(key);

  const problem = keys.length === 0 ? 'is encrypted' : 'is encrypted for another recovery key';
  throw new BackupError(
    'recoveryKeyWrong',
    `${path} ${problem}. Name the file with its recovery key in --recovery-key-file. Nothing was changed`,
  );
}
