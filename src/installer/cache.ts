import { createHash } from 'node:crypto';
import { createReadStream, existsSync, mkdirSync, mkdtempSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { pipeline } from 'node:stream/promises';
import { requireUserDirectory } from '../shared/user-directories.ts';
import { invalidConfig } from '../terminal/exit.ts';

/**
 * Returns the path of a file in the user's cache, and calls `create` if it is missing. `create`
 * gets an empty directory, and returns the path of the file that it has written there.
 */
export async function getCached(
  name: string,
  create: (directory: string) => Promise<string>,
): Promise<string> {
  const cache = requireUserDirectory('cache');
  const path = join(cache, name);
  if (existsSync(path)) return path;

  mkdirSync(cache, { recursive: true, mode: 0o700 });
  const directory = mkdtempSync(join(cache, 'partial-'));
  try {
    renameSync(await create(directory), path);
    return path;
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

/** The SHA-256 of a file that cluster.yaml names under `key`. */
export async function hashFile(path: string, key: string): Promise<string> {
  const hash = createHash('sha256');
  await pipeline(createReadStream(path), hash).catch((error: Error) => {
    throw invalidConfig(`${key}: ${path} cannot be read (${error.message})`);
  });
  return hash.digest('hex');
}
