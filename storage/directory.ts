/*
 * A data directory can contain these files and folders:
 *
 *   db/        LevelDB
 *   position   the term, vote and last batch of this server (position-file.ts)
 *   peers      the addresses and last known starts of the other managers (peer-book.ts)
 *   start      the history of this disk's starts (peer-book.ts)
 *   joining    how this disk joins a cluster; exists until it has joined (src/manager/bootstrap/)
 *   reserve    space that is freed when the disk is full (src/manager/shared/reserve-file.ts)
 *   keys/      private keys
 *   agent/     the token and the worker of an agent (src/agent/files.ts)
 *   volumes/   an agent's volumes, if they cannot be kept beside the data directory
 *              (src/agent/volumes-dir.ts)
 *   .gitignore keeps all of this out of Git (src/shared/git-ignore.ts)
 *   retired.N  the data that this disk had as server N, before it joined again
 *   creating   exists until first boot is finished; until then nothing was acknowledged
 *   damaged    says why the database is damaged; exists while the database is being replaced
 *   db.tails/  the torn ends that were dropped from LevelDB's files (torn-tails.ts)
 *   in-doubt   means that a dropped end may have been acknowledged; exists until the head has
 *              recorded that doubt
 *   last-write what a start found wrong with the last write, for an alert (torn-tails.ts)
 *   no-leader  the notifications that this manager has sent while it saw no leader
 *              (src/manager/notify/leaderless.ts)
 *   db.damaged the damaged database, kept until the other managers have restored its data
 *   db.lock    exists while db/ is being moved (prepareLockDirectory)
 */

import { readdirSync } from 'node:fs';
import * as fsp from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import { isRestricted } from '../system/platform.ts';
import { syncPath } from '../system/sync.ts';
import { getNextPath, writeFileDurably } from './files.ts';
import { damaged, HARD_STATE_UNKNOWN, unrepairable } from './record.ts';
import { StorageError } from './storage.ts';

export const POSITION = 'position';
export const DATABASE = 'db';
export const CREATING = 'creating';
const DAMAGED = 'damaged';
const QUARANTINE = 'db.damaged';
export const TAILS = 'db.tails';
export const IN_DOUBT = 'in-doubt';
export const LAST_WRITE = 'last-write';
const LOCK = 'db.lock';
const STORAGE_FILES: readonly string[] = [
  POSITION,
  DATABASE,
  CREATING,
  DAMAGED,
  QUARANTINE,
  LOCK,
  TAILS,
  IN_DOUBT,
  LAST_WRITE,
];
export const PEERS = 'peers';
export const START = 'start';
export const JOINING = 'joining';
export const RESERVE = 'reserve';
/** A folder with private keys. */
export const KEYS = 'keys';
export const VOLUMES = 'volumes';
export const RETIRED = 'retired.';
/** These entries are ignored when deciding whether a directory is already in use. */
const IGNORED: readonly string[] = [
  'lost+found',
  'agent',
  '.gitignore',
  '.gitkeep',
  '.keep',
  '.DS_Store',
  VOLUMES,
  KEYS,
  RESERVE,
  ...[PEERS, START, JOINING].flatMap((name) => [name, getNextPath(name)]),
];
export const isIgnored = (name: string): boolean =>
  IGNORED.includes(name) || name.startsWith(RETIRED);

/** The paths of the folders `retired.*` in a data directory. */
export const listRetired = (directory: string): string[] =>
  readdirSync(directory)
    .filter((name) => name.startsWith(RETIRED))
    .map((name) => join(directory, name));

export interface DataDirectory {
  readonly path: string;
  readonly databasePath: string;
  /** First boot is not finished, so the database may be deleted. */
  readonly isNew: boolean;
  /** The reason why the database must not be opened, or null if it may be opened. */
  readonly damage: string | null;
}

/**
 * Examines the directory without opening the database, and creates the directory if it is missing.
 * Rejects with a StorageError if the path is not a data directory.
 */
export async function openDirectory(location: string): Promise<DataDirectory> {
  const path = resolve(location);
  try {
    await createDirectory(path);
    const names = (await fsp.readdir(path)).filter((name) => !isIgnored(name));
    const directory = { path, databasePath: join(path, DATABASE), damage: null };

    if (names.includes(CREATING)) return { ...directory, isNew: true };
    if (names.includes(POSITION))
      return { ...directory, isNew: false, damage: await findKnownDamage(path, names) };
    if (names.length > 0) throw createUnusableError(path, names);

    // An operator may have created the directory with wider permissions. If it is a volume that
    // belongs to another user, it keeps its permissions.
    await fsp.chmod(path, 0o700).catch(() => {});
    await writeFileDurably(
      join(path, CREATING),
      'First boot is not finished. Nothing in this directory was acknowledged.\n',
    );
    return { ...directory, isNew: true };
  } catch (error) {
    throw toOpenError(path, error);
  }
}

async function findKnownDamage(path: string, names: readonly string[]): Promise<string | null> {
  if (names.includes(DAMAGED)) {
    const reason = await fsp.readFile(join(path, DAMAGED), 'utf8');
    return `${path} was found damaged before: ${reason.trim()}`;
  }
  if (!names.includes(DATABASE))
    return `${path} holds a position file but no database folder ${DATABASE}/`;
  return null;
}

const MAX_LISTED_NAMES = 5;

/** The error for a directory that is not empty, but has no position file. */
function createUnusableError(path: string, names: readonly string[]): StorageError {
  if (names.every((name) => STORAGE_FILES.includes(name)))
    return unrepairable(
      damaged(`${path} holds a database but no position file`),
      HARD_STATE_UNKNOWN,
    );

  const description = names.includes('CURRENT')
    ? "holds another program's LevelDB"
    : 'is not empty and is not a data directory of Quorate';
  const listed = names.slice(0, MAX_LISTED_NAMES);
  if (names.length > MAX_LISTED_NAMES) listed.push('...');
  return new StorageError(
    'storageOpenFailed',
    `${path} ${description} (it holds ${listed.join(', ')}). Nothing was changed: give the manager an empty directory of its own.`,
  );
}

export const openFailed = (path: string, error: unknown): StorageError =>
  new StorageError(
    'storageOpenFailed',
    `The data directory ${path} cannot be opened: ${error instanceof Error ? error.message : error}. Check that it exists, that this user may write it, and that the disk is healthy and has free space.`,
    { cause: error },
  );

export const toOpenError = (path: string, error: unknown): StorageError =>
  error instanceof StorageError ? error : openFailed(path, error);

/** Stores the reason why the database is damaged, in case its replacement is interrupted. */
export const markDamaged = (directory: DataDirectory, text: string): Promise<void> =>
  writeFileDurably(join(directory.path, DAMAGED), `${text}\n`);

/** Removes the files that mark damage. Called once the database itself records what was lost. */
export async function unmarkDamaged(directory: DataDirectory): Promise<void> {
  for (const name of [DAMAGED, IN_DOUBT]) await fsp.rm(join(directory.path, name), { force: true });
  await syncPath(directory.path);
}

/**
 * Prepares a folder in which an empty LevelDB can be opened in order to take the lock of db/,
 * without opening the damaged database itself. This works because the folder's LOCK file is a hard
 * link to db/LOCK, and an fcntl lock belongs to the file and not to its name. Resolves to null if
 * db/ has no lock file.
 */
export async function prepareLockDirectory(directory: DataDirectory): Promise<string | null> {
  const path = join(directory.path, LOCK);
  await fsp.rm(path, { recursive: true, force: true });
  await fsp.mkdir(path);

  const linked = await fsp.link(join(directory.databasePath, 'LOCK'), join(path, 'LOCK')).then(
    () => true,
    (error: NodeJS.ErrnoException) => {
      if (error.code === 'ENOENT') return false;
      throw error;
    },
  );
  return linked ? path : null;
}

/**
 * Moves the database to db.damaged. If an interrupted repair has already moved a database there,
 * the earlier database is kept and the current database is deleted. The caller must hold the lock.
 */
export async function quarantineDatabase(directory: DataDirectory): Promise<void> {
  const kept = join(directory.path, QUARANTINE);
  const hasEarlierDatabase = await fsp.stat(kept).then(
    () => true,
    () => false,
  );
  if (hasEarlierDatabase) await fsp.rm(directory.databasePath, { recursive: true, force: true });
  else
    await fsp.rename(directory.databasePath, kept).catch((error: NodeJS.ErrnoException) => {
      if (error.code !== 'ENOENT') throw error;
    });
  await syncPath(directory.path);
}

export const dropLock = (directory: DataDirectory): Promise<void> =>
  fsp.rm(join(directory.path, LOCK), { recursive: true, force: true });

/** Deletes the quarantined database. Called when all lost data has been restored. */
export const dropQuarantine = (directory: DataDirectory): Promise<void> =>
  fsp.rm(join(directory.path, QUARANTINE), { recursive: true, force: true });

export async function finishCreation(directory: DataDirectory): Promise<void> {
  await syncPath(directory.databasePath);
  await fsp.rm(join(directory.path, CREATING));
  await syncPath(directory.path);
}

/**
 * Creates the directory and its missing parents durably. It does not use Node's recursive mkdir,
 * which never returns on a file system that returns ENOENT although the parent exists, as /proc
 * does.
 */
export async function createDirectory(path: string): Promise<void> {
  if (isRestricted)
    throw new Error(
      'node --permission forbids fsync, which a manager needs: start it without that flag',
    );

  const missing: string[] = [];
  for (let level = path; !(await exists(level)); level = dirname(level)) missing.push(level);

  for (const level of missing.reverse()) {
    // Programs on this machine must not read the data, which includes the variables of other tasks.
    await fsp.mkdir(level, level === path ? 0o700 : 0o777).catch((error: NodeJS.ErrnoException) => {
      // Another process created it meanwhile.
      if (error.code !== 'EEXIST') throw error;
    });
    // The entry of a new directory is stored in its parent.
    await syncPath(dirname(level));
  }
}

const exists = (path: string): Promise<boolean> =>
  fsp.stat(path).then(
    () => true,
    (error: NodeJS.ErrnoException) => {
      if (error.code === 'ENOENT') return false;
      throw error;
    },
  );
