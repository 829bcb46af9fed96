/**
 * Where a worker keeps its files. The command line needs these paths to check its flags, so this
 * file must not load the rest of the worker.
 */
import { existsSync, readFileSync } from 'node:fs';
import { homedir, tmpdir } from 'node:os';
import { join } from 'node:path';
import { findOwnInstance } from './own-instance.js';

export const KEYS_FILE = 'keys.json';

/** QUORATE_DATA_DIR, else /var/lib/quorate for root and the XDG state directory for others. */
export function getDefaultDataDir(): string {
  const configured = process.env['QUORATE_DATA_DIR'];
  if (configured !== undefined && configured !== '') return configured;
  // A worker that runs as a service's instance needs no lasting identity, because an instance that
  // has ended never comes back. Its temporary directory is removed together with the instance.
  if (findOwnInstance() !== null) return join(tmpdir(), 'quorate');
  if (process.getuid?.() === 0) return '/var/lib/quorate';
  return join(process.env['XDG_STATE_HOME'] || join(homedir(), '.local', 'state'), 'quorate');
}

/**
 * The directories in which the workers of this cluster may have their files. A directory is named
 * after one manager's address, as in `workers/10.0.0.1_7101`, so each manager gives a candidate.
 */
export const listClusterPaths = (dataDir: string, managers: readonly string[]): string[] =>
  [...managers]
    .sort()
    .map((address) =>
      join(dataDir, 'workers', new URL(address).host.replace(/[^A-Za-z0-9.-]/g, '_')),
    );

/**
 * Whether the worker of this name has joined these managers before, and has kept its certificate.
 */
export function hasCertificate(
  dataDir: string,
  name: string,
  managers: readonly string[],
): boolean {
  const directory = listClusterPaths(dataDir, managers).find((path) => existsSync(path));
  if (directory === undefined) return false;
  try {
    const file = join(directory, name.replaceAll(':', '_'), KEYS_FILE);
    return typeof JSON.parse(readFileSync(file, 'utf8')).certificate === 'string';
  } catch {
    return false;
  }
}
