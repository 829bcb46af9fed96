/** The recovery keys on the user's computer. No machine of a cluster keeps such a key. */
import { existsSync, mkdirSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { syncPath } from '../../system/sync.ts';
import { parseRecoveryKeys } from '../backups/keys.ts';
import { clusterDigest } from '../client/access/fetch-ca.ts';
import { createRecoveryKey } from '../manager/keys/recovery-key.ts';
import { randomString, systemRandom } from '../shared/random.ts';
import { readTextFile } from '../shared/text-file.ts';
import { requireUserDirectory } from '../shared/user-directories.ts';
import { UsageError } from '../terminal/exit.ts';
import { createTokenFile } from '../terminal/token-file.ts';

export const getKeyFolder = (): string => join(requireUserDirectory('config'), 'recovery-keys');

/**
 * Returns the keys in these files. Without files, it returns the keys that earlier runs have saved.
 */
export function readGivenOrSavedKeys(files: readonly string[]): string[] {
  if (files.length > 0) return files.flatMap(readKeyFile);
  const folder = getKeyFolder();
  return (existsSync(folder) ? readdirSync(folder) : []).flatMap((name) => {
    try {
      return readKeyFile(join(folder, name));
    } catch {
      // The user has not named this file, and it may have nothing to do with this cluster.
      return [];
    }
  });
}

function readKeyFile(path: string): string[] {
  try {
    return parseRecoveryKeys(readTextFile(path));
  } catch (error) {
    throw new UsageError(`--recovery-key-file ${path}: ${(error as Error).message}`);
  }
}

/**
 * Writes a new key to `file`, or else into the folder of keys. Returns a message that tells the
 * user where the key is.
 */
export async function saveRecoveryKey(
  key: string,
  file: string | undefined,
  name: string,
): Promise<string> {
  if (file === undefined) mkdirSync(getKeyFolder(), { recursive: true, mode: 0o700 });
  const path = file ?? join(getKeyFolder(), name);
  createTokenFile(path).write(key);
  await syncPath(path);
  return `the recovery key is in ${path} on this computer. Keep a copy in a safe place, apart from the backups`;
}

/** Creates and saves a key for a cluster that exists already. `advice` says where the key is. */
export async function addRecoveryKey(clusterId: string, file?: string) {
  const { text, publicKey } = createRecoveryKey();
  // The folder may already have an earlier key of this cluster, which older backups need.
  const name = `${clusterDigest(clusterId)}-${randomString(systemRandom, 4)}`;
  return { publicKey, advice: await saveRecoveryKey(text, file, name) };
}
