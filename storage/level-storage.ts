/*
 * The storage on a real disk: LevelDB, with the position file beside it (position.ts). LevelDB
 * changes its files when it opens them, and hides damage. So an existing directory is opened in
 * these steps:
 *
 * 1. Check in the position file that the directory belongs to this server.
 * 2. Verify LevelDB's files (leveldb-files.ts), and cut off a *torn tail*, which is a last write
 *    that a crash has left unfinished. Some tables may be left for later (deferred-tables.ts).
 * 3. Open LevelDB. If it is damaged, move it aside and begin an empty database, which the other
 *    managers will fill.
 * 4. Hand the result to engine.ts as a device.
 */

import * as fsp from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { Level } from 'level';
import type { ServerId } from '../raft/ids.ts';
import { isOpenExclusively } from '../system/folder-lock.ts';
import { pinAddon } from './addon.ts';
import { type Compactable, Compactor } from './compactor.ts';
import { DeferredTables } from './deferred-tables.ts';
import type { Device, DeviceRecord, DroppedTail, ReadView, ScanRange } from './device.ts';
import {
  DATABASE,
  type DataDirectory,
  dropLock,
  dropQuarantine,
  finishCreation,
  markDamaged,
  openDirectory,
  openFailed,
  prepareLockDirectory,
  quarantineDatabase,
  toOpenError,
  unmarkDamaged,
} from './directory.ts';
import { openStorage } from './engine.ts';
import { type Erasable, LevelEraser } from './erase.ts';
import type { Head } from './head.ts';
import { createBatches } from './level-batch.ts';
import { inspectFiles, type TornTail } from './leveldb-files.ts';
import { hasAllEntries, newestPosition } from './position.ts';
import { PositionFile, readBootId } from './position-file.ts';
import { formatErrorChain } from './read.ts';
import { damaged, describeDamage } from './record.ts';
import { type EngineOptions, verifyIdentity } from './recover.ts';
import { checkCanRebuild } from './repair.ts';
import { type Storage, StorageError } from './storage.ts';
import { correctTails, dropTails } from './torn-tails.ts';
import { getDiskSize, tableFileBytes, writeBufferBytes } from './write-buffer.ts';

// Pin the addon immediately, because a deployment may replace the addon's file before a database is
// opened.
pinAddon();

export interface LevelStorageOptions extends EngineOptions {
  /**
   * The data directory, which is created if it is missing. If it exists, it must be empty or belong
   * to this server.
   */
  readonly directory: string;
  /**
   * True if the manager cannot get any peers while it runs. Such a manager uses a small write
   * buffer.
   */
  readonly isAlone?: boolean;
  /** Called after each synced batch, for metrics. */
  readonly onSynced?: () => void;
}

export interface LevelStorage extends Storage {
  readonly compactor: Compactor;
  readonly eraser: Erasable;
  /** The torn write that was dropped while opening the storage, or null if there was none. */
  readonly droppedTail: DroppedTail | null;
}

/**
 * Opens the data directory of a manager, or creates it at first boot. Rejects with a StorageError
 * whose text says what to do.
 */
export async function openLevelStorage(options: LevelStorageOptions): Promise<LevelStorage> {
  const directory = await openDirectory(options.directory);
  const device = await openLevelDevice(directory, options);
  try {
    const storage = await openStorage(device, options);
    // A damaged database that was moved aside is kept until its data has been restored.
    if (!storage.isUnderRepair) await dropQuarantine(directory);

    const { compactor, deferral, droppedTail } = device;
    const eraser = new LevelEraser(directory, compactor, deferral, storage);
    return Object.assign(storage, { compactor, eraser, droppedTail });
  } catch (error) {
    await device.close().catch(() => undefined);
    throw toOpenError(directory.path, error);
  }
}

const isDamageError = (error: unknown): error is StorageError =>
  error instanceof StorageError && error.code === 'storageDamaged';

const lockedError = (path: string, options?: ErrorOptions): StorageError =>
  new StorageError(
    'storageLocked',
    `The data directory ${path} is in use by another process. Stop that one first; two managers never share a directory.`,
    options,
  );

/**
 * Rejects with `storageLocked` while another process is using the directory, even if the directory
 * is damaged.
 */
export const requireUnlocked = (path: string): Promise<void> =>
  withLock(
    { path, databasePath: join(path, DATABASE), isNew: false, damage: null },
    async () => {},
  );

/** Like `requireUnlocked`, but writes nothing in the directory, whose disk may be read-only. */
export async function probeLock(path: string): Promise<void> {
  if (isOpenExclusively(join(path, DATABASE, 'LOCK'))) throw lockedError(path);

  // Open an empty database elsewhere, whose lock file is a link to the real one. Any error other
  // than a held lock is ignored, because it says nothing about other processes.
  let databasePath: string | undefined;
  try {
    const lockFile = await fsp.realpath(resolve(path, DATABASE, 'LOCK'));
    databasePath = await fsp.mkdtemp(join(tmpdir(), 'quorate-lock-'));
    await fsp.symlink(lockFile, join(databasePath, 'LOCK'));
    const directory = { path, databasePath, isNew: false, damage: null };
    const database = await openDatabase(directory, LOCK_HOLDER, { createIfMissing: true });
    await database.close();
  } catch (error) {
    if (error instanceof StorageError && error.code === 'storageLocked') throw error;
  } finally {
    if (databasePath !== undefined) await fsp.rm(databasePath, { recursive: true });
  }
}

/** Holds the lock of the database without opening it. Rejects with a StorageError. */
async function withLock<Result>(
  directory: DataDirectory,
  work: () => Promise<Result>,
): Promise<Result> {
  if (isOpenExclusively(join(directory.databasePath, 'LOCK'))) throw lockedError(directory.path);

  let lock: Database | null = null;
  try {
    const databasePath = await prepareLockDirectory(directory);
    if (databasePath !== null)
      lock = await openDatabase({ ...directory, databasePath }, LOCK_HOLDER, {
        createIfMissing: true,
      });
    return await work();
  } catch (error) {
    throw toOpenError(directory.path, error);
  } finally {
    await lock?.close();
    await dropLock(directory);
  }
}

type Database = Level<Buffer, Buffer>;

/** The options on which the sizes of a database's buffers depend. */
type Owner = Pick<LevelStorageOptions, 'serverId' | 'isAlone'>;
/** For an empty database that is opened only to take a lock. Its sizes do not matter. */
const LOCK_HOLDER: Owner = { serverId: 1 as ServerId };

const OPEN_OPTIONS = {
  keyEncoding: 'buffer',
  valueEncoding: 'buffer',
  // PERF: tasks resemble each other, so Snappy shrinks tables to a fifth of their size. That saves
  // time, because checksums and disk writes take time for every byte.
  compression: true,
  // The operating system caches the files, so this cache saves only the decompression of a block.
  cacheSize: 2 << 20,
} as const;

async function openLevelDevice(
  directory: DataDirectory,
  options: LevelStorageOptions,
): Promise<LevelDevice> {
  const onSynced = options.onSynced ?? null;
  if (directory.isNew) {
    const database = await createDatabase(directory, options);
    return new LevelDevice({ directory, database, positionFile: null, onSynced });
  }

  const positionFile = await PositionFile.open(directory).catch((error: unknown) => {
    throw toOpenError(directory.path, error);
  });
  try {
    // The identity is checked first, because LevelDB changes its files as soon as it is opened.
    verifyIdentity(positionFile.identityBytes, options);
    const opened = await openChecked(directory, positionFile, options).catch(
      async (error: unknown) => {
        if (!isDamageError(error)) throw error;
        const database = await replaceDatabase(directory, positionFile, options, error);
        return { database, damage: describeDamage(error) };
      },
    );
    return new LevelDevice({ directory, positionFile, onSynced, ...opened });
  } catch (error) {
    positionFile.close();
    throw error;
  }
}

/** Opens the database after checking its files. Rejects with `storageDamaged`. */
async function openChecked(
  directory: DataDirectory,
  positionFile: PositionFile,
  options: LevelStorageOptions,
): Promise<Pick<LevelDeviceParts, 'database' | 'droppedTail' | 'deferral'>> {
  if (directory.damage !== null) throw damaged(directory.damage);

  const deferral = new DeferredTables(directory.databasePath, options.deferrable ?? null);
  const newest = newestPosition(positionFile);
  const slots = { slots: positionFile.slots, note: positionFile.note, boot: readBootId() };
  const hasAcknowledgedEntries = (head: Head) =>
    newest !== null && hasAllEntries(head, newest, slots);
  // Without a readable position, any batch may have been acknowledged.
  const acknowledged = newest?.acknowledged.sequence ?? Number.POSITIVE_INFINITY;
  const findTails = () => findTornTails(directory, acknowledged, deferral);

  // Tails are dropped only while holding the lock. Without the lock, what looks like a torn tail
  // may be a write that another process is making.
  const repairTails = async () => {
    const uncorrected = await correctTails(directory, await findTails());
    return dropTails(directory, uncorrected, hasAcknowledgedEntries);
  };

  // Even without tails, `dropTails` reports what an earlier, interrupted start has dropped.
  const hasTails = (await findTails()).length > 0;
  const droppedTail = hasTails
    ? await withLock(directory, repairTails)
    : await dropTails(directory, [], hasAcknowledgedEntries);

  await deferral.begin();
  try {
    const database = await openDatabase(directory, options, { createIfMissing: false });
    deferral.removeOldLinks();
    return { database, droppedTail, deferral };
  } catch (error) {
    // Otherwise, a process that keeps trying the lock would use up the quick starts.
    if (error instanceof StorageError && error.code === 'storageLocked') deferral.cancel();
    throw error;
  }
}

/**
 * Replaces a damaged database with an empty database, because LevelDB does not report which records
 * it has lost. Rejects if the slots do not hold enough information for a repair.
 */
async function replaceDatabase(
  directory: DataDirectory,
  positionFile: PositionFile,
  options: LevelStorageOptions,
  cause: StorageError,
): Promise<Database> {
  const failure = checkCanRebuild(positionFile, cause, options);
  if (failure !== null) throw failure;

  return withLock(directory, async () => {
    if (directory.damage === null) await markDamaged(directory, describeDamage(cause));
    await quarantineDatabase(directory);
    return openDatabase(directory, options, { createIfMissing: true });
  });
}

/**
 * Creates the database. If an interrupted first boot has left a corrupt database, that database is
 * replaced, which is safe because nothing was acknowledged yet.
 */
async function createDatabase(directory: DataDirectory, owner: Owner): Promise<Database> {
  try {
    return await openDatabase(directory, owner, { createIfMissing: true });
  } catch (error) {
    if (!isDamageError(error)) throw error;
    await fsp.rm(directory.databasePath, { recursive: true, force: true });
    return openDatabase(directory, owner, { createIfMissing: true });
  }
}

async function openDatabase(
  directory: DataDirectory,
  owner: Owner,
  { createIfMissing }: { readonly createIfMissing: boolean },
): Promise<Database> {
  const diskBytes = getDiskSize(directory.path);
  const sizes = {
    writeBufferSize: writeBufferBytes(owner.serverId, diskBytes, owner.isAlone),
    maxFileSize: tableFileBytes(diskBytes),
  };
  const database: Database = new Level(directory.databasePath, {
    ...OPEN_OPTIONS,
    ...sizes,
    createIfMissing,
  });

  try {
    await database.open();
    return database;
  } catch (error) {
    const cause = error instanceof Error && error.cause instanceof Error ? error.cause : error;
    const code = cause instanceof Error && 'code' in cause ? cause.code : null;
    if (code === 'LEVEL_LOCKED') throw lockedError(directory.path, { cause: error });
    // The text contains the user's path, so only its end can be trusted.
    const text = formatErrorChain(error);
    if (code === 'LEVEL_CORRUPTION' || text.endsWith('does not exist (create_if_missing is false)'))
      throw damaged(`The database in ${directory.path} does not open: ${text}`, error);
    throw openFailed(directory.path, cause);
  }
}

/**
 * Verifies LevelDB's files, and rejects with `storageDamaged` for anything worse than torn tails.
 * `acknowledged` is the number of the last batch that is known to be acknowledged.
 */
async function findTornTails(
  directory: DataDirectory,
  acknowledged: number,
  { defer }: DeferredTables,
): Promise<TornTail[]> {
  let before = await readManifestVersion(directory);
  for (;;) {
    const found = await inspectFiles(directory.databasePath, acknowledged, defer).catch(
      (error: NodeJS.ErrnoException) => {
        if (error.code === 'ENOENT') return `${error.path ?? 'a file'} is missing`;
        throw toOpenError(directory.path, error);
      },
    );
    // A string describes damage.
    if (typeof found !== 'string') return found;

    // This process does not hold the lock yet. If another process has changed the files meanwhile,
    // check them again. Opening the database will then fail with storageLocked.
    const after = await readManifestVersion(directory);
    if (after === before) throw damaged(`The database in ${directory.path} is damaged: ${found}`);
    before = after;
  }
}

/** A text that changes whenever a table is added or deleted. */
async function readManifestVersion(directory: DataDirectory): Promise<string> {
  const names = (await fsp.readdir(directory.databasePath).catch(() => []))
    .filter((name) => name.startsWith('MANIFEST'))
    .sort();
  const sizes = await Promise.all(
    names.map((name) =>
      fsp.stat(join(directory.databasePath, name)).then(
        (stat) => stat.size,
        () => -1,
      ),
    ),
  );
  return names.map((name, index) => `${name} ${sizes[index]}`).join(', ');
}

interface LevelDeviceParts {
  readonly directory: DataDirectory;
  readonly database: Database;
  /** This is null at first boot, when `initialize` creates the file. */
  readonly positionFile: PositionFile | null;
  readonly onSynced: (() => void) | null;
  readonly damage?: string | null;
  readonly droppedTail?: DroppedTail | null;
  /** A new database has nothing to defer. */
  readonly deferral?: DeferredTables;
}

/** `release` skips smaller values. They are collected soon anyway, because their objects fill the young generation. */
const MIN_RELEASED_BYTES = 4 << 10;

/** LevelDB and the position file beside it, as one device. */
class LevelDevice implements Device {
  readonly #directory: DataDirectory;
  readonly #database: Database;
  readonly #onSynced: (() => void) | null;
  readonly damage: string | null;
  readonly droppedTail: DroppedTail | null;
  readonly deferral: DeferredTables;
  readonly boot = readBootId();
  #positionFile: PositionFile | null;
  readonly compactor: Compactor;

  constructor(parts: LevelDeviceParts) {
    const { directory, database } = parts;
    this.droppedTail = parts.droppedTail ?? null;
    this.deferral = parts.deferral ?? new DeferredTables(directory.databasePath, null);
    this.#directory = directory;
    this.#database = database;
    this.compactor = new Compactor(database as Database & Compactable, directory.isNew);
    this.#positionFile = parts.positionFile;
    this.#onSynced = parts.onSynced;
    this.damage = parts.damage ?? null;
  }

  get identityBytes(): Uint8Array | null {
    return this.#positionFile?.identityBytes ?? null;
  }
  get slots(): readonly [Uint8Array | null, Uint8Array | null] {
    return this.#positionFile?.slots ?? [null, null];
  }
  get note(): Uint8Array | null {
    return this.#positionFile?.note ?? null;
  }

  async initialize(identityBytes: Uint8Array): Promise<void> {
    this.#positionFile = await PositionFile.create(this.#directory, identityBytes);
  }

  initialized(): Promise<void> {
    return finishCreation(this.#directory);
  }

  repaired(): Promise<void> {
    return unmarkDamaged(this.#directory);
  }

  // `level` copies the values immediately, unless the database is still opening. A device is
  // therefore given a database that is already open, and must never reopen it.
  readonly batch = createBatches((operations, sync) => {
    const deleted = operations.filter(({ type }) => type === 'del');
    const countdownKey = this.compactor.takeCountdownKey();
    if (countdownKey !== null) operations.push({ type: 'del', key: countdownKey });

    let written = this.#database.batch(operations, { sync });
    if (deleted.length > 0)
      written = written.then(() => {
        for (const { key } of deleted) this.compactor.recordDeletion(key);
      });
    return sync && this.#onSynced !== null ? written.then(this.#onSynced) : written;
  });

  writeSlot(slotIndex: 0 | 1, bytes: Uint8Array): Promise<void> {
    if (this.#positionFile === null)
      throw new Error('storage: initialize comes before the first slot or note');
    return this.#positionFile.writeSlot(slotIndex, bytes);
  }

  writeNote(bytes: Uint8Array): Promise<void> {
    if (this.#positionFile === null)
      throw new Error('storage: initialize comes before the first slot or note');
    return this.#positionFile.writeNote(bytes);
  }

  get(key: Uint8Array, view: ReadView | null): Uint8Array | undefined {
    this.deferral.verifyKey(key);
    return view === null
      ? this.#database.getSync(key as Buffer)
      : this.#database.getSync(key as Buffer, { snapshot: (view as LevelReadView).snapshot });
  }

  pages(range: ScanRange, view: ReadView | null): AsyncIterable<readonly DeviceRecord[]> {
    // The iterator is created here and not at the first page, because an iterator sees the content
    // as it was when the iterator was created.
    const iterator = this.#database.iterator({
      gte: range.gte as Buffer,
      lt: range.lt as Buffer,
      reverse: range.reverse,
      limit: Number.isFinite(range.limit) ? range.limit : -1,
      values: !range.keysOnly,
      highWaterMarkBytes: range.pageBytes,
      fillCache: false,
      ...(view === null ? {} : { snapshot: (view as LevelReadView).snapshot }),
    });
    return readIterator(iterator, range.keysOnly, this.compactor.openIterators);
  }

  /**
   * PERF: each value that LevelDB returns has a buffer of its own, and V8 lets dead buffers pile up
   * to 64 MiB. After a start had read a large state, glibc kept that memory for good. A transfer to
   * the length 0 frees the buffer at once.
   */
  release(value: Uint8Array): void {
    if (value.length >= MIN_RELEASED_BYTES) (value.buffer as ArrayBuffer).transfer(0);
  }

  readView(): ReadView {
    this.compactor.openViews++;
    return new LevelReadView(this.#database, () => this.compactor.openViews--);
  }

  async close(): Promise<void> {
    try {
      await this.#database.close();
    } finally {
      this.#positionFile?.close();
    }
  }
}

class LevelReadView implements ReadView {
  readonly snapshot: ReturnType<Database['snapshot']>;
  readonly #onClosed: () => void;

  constructor(database: Database, onClosed: () => void) {
    this.#onClosed = onClosed;
    this.snapshot = database.snapshot();
  }

  close(): Promise<void> {
    return this.snapshot.close().finally(this.#onClosed);
  }
}

/**
 * PERF: the maximum number of records that one native call returns. Usually highWaterMarkBytes ends
 * a page earlier.
 */
const PAGE_RECORDS = 1000;
const NO_VALUE: Uint8Array = new Uint8Array(0);

interface PageSource {
  nextv(size: number): Promise<[Uint8Array, Uint8Array][]>;
  close(): Promise<void>;
}

async function* readIterator(
  iterator: PageSource,
  keysOnly: boolean,
  open: Set<object>,
): AsyncGenerator<readonly DeviceRecord[]> {
  open.add(iterator);
  try {
    for (;;) {
      const page = await iterator.nextv(PAGE_RECORDS);
      if (page.length === 0) return;
      // PERF: the records are changed in place. If pairs that come from an array literal outlive a
      // few scavenges, as they do while a snapshot is loading, V8 allocates all later pairs in the
      // old generation. There they kept 50 MiB of dead keys alive until the next major collection.
      if (keysOnly) {
        for (const record of page) record[1] = NO_VALUE;
      }
      yield page;
    }
  } finally {
    await iterator.close().finally(() => open.delete(iterator));
  }
}
