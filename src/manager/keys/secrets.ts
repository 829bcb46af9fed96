/**
 * Keeps a manager's own keys and tokens in files, in the folder `keys` of its data directory.
 * `readChecksummed` returns undefined for a missing file, and null for a damaged file.
 */
import { existsSync, mkdirSync } from 'node:fs';
import { join } from 'node:path';
import {
  readChecksummed,
  removeChecksummed,
  writeChecksummed,
} from '../../../storage/checksummed-file.ts';
import { KEYS } from '../../../storage/directory.ts';

/** Only the manager's user may read the `keys` folder of a data directory. */
const OWNER_ONLY = 0o600;

function keysFolder(directory: string): string {
  const folder = join(directory, KEYS);
  mkdirSync(folder, { recursive: true, mode: 0o700 });
  return folder;
}

export const writeSecret = (directory: string, name: string, value: unknown): void =>
  writeChecksummed(join(keysFolder(directory), name), value, OWNER_ONLY);
/** Returns null if the secret does not exist, or its file is damaged. */
export const readSecret = <Value>(directory: string, name: string): Value | null =>
  (readChecksummed(join(directory, KEYS, name)) ?? null) as Value | null;
export const isSecretDamaged = (directory: string, name: string): boolean =>
  readChecksummed(join(directory, KEYS, name)) === null;
/** Durable when it returns, so that a used secret does not come back after a power cut. */
export function removeSecret(directory: string, name: string): void {
  const path = join(directory, KEYS, name);
  if (existsSync(path)) removeChecksummed(path);
}
