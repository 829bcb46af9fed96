/**
 * Where a worker keeps its files. The command line needs these paths to check its flags, so this
 * file must not load the rest of the worker.
 */
import { existsSync, readdirSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { tryParseObject, tryReadFile } from '../shared/try-read.ts';
import { requireUserDirectory } from '../shared/user-directories.ts';
import { findOwnInstance } from './own-instance.ts';

export const KEYS_FILE = 'keys.json';
export const MANAGERS_FILE = 'managers.json';

/** QUORATE_DATA_DIR, else /var/lib/quorate for root and the XDG state directory for others. */
export function getDefaultDataDir(): string {
  const configured = process.env['QUORATE_DATA_DIR'];
  if (configured !== undefined && configured !== '') return configured;
  // A worker that runs as a service's instance needs no lasting identity, because an instance that
  // has ended never comes back. Its temporary directory is removed together with the instance.
  if (findOwnInstance() !== null) return join(tmpdir(), 'quorate');
  if (process.getuid?.() === 0) return '/var/lib/quorate';
  return requireUserDirectory('state');
}

/** Node ids and addresses may contain colons, which Windows and the mounts of Docker reject. */
export const toFolder = (name: string): string => name.replaceAll(':', '_');

/**
 * The directories `workers/CLUSTER/NAME` in which a worker of this name has an identity, one for
 * each cluster. The identity whose managers were stored last comes first.
 */
export function listIdentityDirectories(dataDir: string, name: string): string[] {
  const workers = join(dataDir, 'workers');
  if (!existsSync(workers)) return [];

  const getStoredAt = (directory: string): number =>
    statSync(join(directory, MANAGERS_FILE), { throwIfNoEntry: false })?.mtimeMs ?? 0;
  return readdirSync(workers, { withFileTypes: true })
    .filter((entry) => entry.isDirectory())
    .map((entry) => join(workers, entry.name, toFolder(name)))
    .filter((directory) => existsSync(directory))
    .sort((a, b) => getStoredAt(b) - getStoredAt(a));
}

/** Whether the identity in this directory has joined a cluster with TLS. */
export function holdsCertificate(directory: string): boolean {
  const keys = tryParseObject(tryReadFile(join(directory, KEYS_FILE)));
  return typeof keys?.['certificate'] === 'string';
}
