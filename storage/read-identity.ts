import { existsSync } from 'node:fs';
import * as fsp from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { CREATING, isIgnored, openDirectory, POSITION, toOpenError } from './directory.ts';
import { PositionFile } from './position-file.ts';
import { decodeIdentity } from './recover.ts';
import type { StorageIdentity } from './storage.ts';

/**
 * Reads the identity of a data directory without opening its database. Resolves to null if the
 * directory belongs to no cluster yet. Rejects with a StorageError if Quorate may not use it.
 * Changes nothing.
 */
export async function readIdentity(location: string): Promise<StorageIdentity | null> {
  const path = resolve(location);
  if (!existsSync(path)) return null;
  try {
    const names = (await fsp.readdir(path)).filter((name) => !isIgnored(name));
    if (names.length === 0 || names.includes(CREATING)) return null;
    // Rejects for anything that is not a data directory.
    const directory = await openDirectory(path);
    if (!existsSync(join(path, POSITION))) return null;
    const position = await PositionFile.open(directory);
    try {
      return decodeIdentity(position.identityBytes);
    } finally {
      position.close();
    }
  } catch (error) {
    throw toOpenError(path, error);
  }
}
