/**
 * The options of `startAgent` for backups and retention are stored in the data directory. Otherwise
 * a script that omits them would stop the backups and delete results as soon as that script's agent
 * runs the manager.
 */
import { existsSync, readFileSync, statSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { renameOverSync } from '../../system/entries.ts';
import { syncDirectorySync, writeAndSyncSync } from '../../system/sync.ts';
import type { ManagerOptions } from '../manager/options.ts';
import { ConfigError } from '../manager/shared/config.ts';
import { getAgentFolder } from './files.ts';

const STORED_NAMES = [
  ...['backupEvery', 'backupTo', 'backupKeep'],
  ...['taskRetention', 'maxFinishedTasks', 'retryWindow', 'eventRetention'],
];

const getPath = (directory: string): string => join(getAgentFolder(directory), 'options.json');

const filterFlags = (
  flags: ManagerOptions,
  keeps: (name: string, value: unknown) => boolean,
): ManagerOptions => Object.fromEntries(Object.entries(flags).filter((entry) => keeps(...entry)));

const withoutBackups = (flags: ManagerOptions) =>
  filterFlags(flags, (name) => !name.startsWith('backup'));

export class StoredFlags {
  /** The given flags without those that are `false`, which stands for the default. */
  readonly own: ManagerOptions;
  /** The given flags that must be stored. A value of `false` removes the stored flag. */
  readonly #changes: ManagerOptions;

  constructor(flags: ManagerOptions) {
    const given = { ...flags, ...(flags.backupTo && { backupTo: resolve(flags.backupTo) }) };
    this.#changes = filterFlags(
      given,
      (name, value) => STORED_NAMES.includes(name) && value !== undefined,
    );
    this.own = filterFlags(given, (name, value) => !STORED_NAMES.includes(name) || value !== false);
  }

  /** The stored flags, overridden by the given flags. `directory` must be a real path. */
  merge(directory: string): ManagerOptions {
    const flags = filterFlags(
      { ...read(directory).flags, ...this.#changes },
      (_, value) => value !== false,
    );
    const canBackUp = flags.backupEvery && flags.backupTo;
    return canBackUp ? flags : withoutBackups(flags);
  }

  /** Writes only if something has changed, so that an agent can start on a full disk. */
  store(directory: string, nodeNumber: number): void {
    const flags = this.merge(directory);
    const inode = identify(directory);
    if (JSON.stringify({ flags, inode }) === JSON.stringify(read(directory))) return;

    // Processes that start together must not share a temporary file.
    const temporary = `${getPath(directory)}.${nodeNumber}`;
    writeAndSyncSync(temporary, JSON.stringify({ directory, inode, flags }), 0o600);
    renameOverSync(temporary, getPath(directory));
    syncDirectorySync(getAgentFolder(directory));
  }
}

/** Returns an id that is the same wherever the directory is mounted, but differs for a copy. */
function identify(directory: string): string {
  const { dev, ino } = statSync(getAgentFolder(directory), { bigint: true });
  return `${dev}:${ino}`;
}

function read(directory: string): { flags: ManagerOptions; inode?: string } {
  const path = getPath(directory);
  if (!existsSync(path)) return { flags: {}, inode: identify(directory) };
  try {
    const stored = JSON.parse(readFileSync(path, 'utf8'));
    // A copy of the directory gets no backup flags, or its backups would displace the original's.
    const isOriginal = stored.directory === directory || stored.inode === identify(directory);
    return { flags: isOriginal ? stored.flags : withoutBackups(stored.flags), inode: stored.inode };
  } catch (error) {
    throw new ConfigError(
      `${path} cannot be read (${(error as Error).message}): delete it, and give the options for backups and retention again`,
    );
  }
}
