import * as fs from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { requireRootOwner } from '../../../system/root-directory.js';
import { syncDirectorySync, writeAndSyncSync } from '../../../system/sync.js';
import { VOLUME_NAME_PATTERN } from '../../model/ids.js';
import {
  type DeclaredVolume,
  generationOf,
  toLeftoverName,
  toVolumeRef,
  VOLUME_ID_PATTERN,
  type VolumeRef,
} from '../../model/volume.js';
import type { Clock, Timer } from '../../shared/clock.js';
import type { Logger } from '../../shared/logger.js';
import { withParents } from '../resources/directories.js';
import { PrivateLogs } from '../resources/private-logs.js';
import { SetAsideCopies } from '../resources/set-aside.js';
import { StagedVolumes } from './staged-volumes.js';
import {
  checkListing,
  readGeneration,
  readMark,
  writeGeneration,
  writeMark,
} from './volume-marks.js';
import type { VolumeRemovals } from './volume-removals.js';

/** Where a worker keeps volumes. The methods that change something throw the system's errors. */
export interface VolumeStore {
  /** Sorted by name. A volume that `accepts` rejects is neither listed nor touched. */
  list(accepts?: (name: string) => boolean): DeclaredVolume[];
  /** The volume of this name, or null. */
  read(name: string): DeclaredVolume | null;
  /** Durably stores an existing volume's generation, and its cluster if none is stored yet. */
  mark(volume: DeclaredVolume): void;
  /** The directory with the volume's data, or null if it is not here. */
  find(volume: VolumeRef): string | null;
  /** Creates an empty volume, which is durable when this method returns. */
  create(volume: DeclaredVolume): void;
  delete(volume: VolumeRef): void;
  /** Afterwards the volume is not here any more, but its data is kept. */
  setAside(volume: VolumeRef): void;
  /** Deletes data that was set aside. Does nothing if that data is gone already. */
  deleteCopy(copy: VolumeRef): void;
}

const NAME = new RegExp(VOLUME_NAME_PATTERN);
const ID = new RegExp(VOLUME_ID_PATTERN);
/** Begins the name of a directory that is not a volume yet, or not any more. */
const TEMPORARY = '.tmp-';
/** For this long, another process may be creating a volume in such a directory. */
const IN_USE_MS = 60_000;

/** Files are listed in slices, between which the worker does its other work. */
const FILES_PER_SLICE = 256;
const SLICE_PAUSE_MS = 2;
/**
 * When the worker stops, it continues the unfinished listings for up to this many files, because
 * somebody may be about to copy its volumes.
 */
const FILES_AT_CLOSE = 200_000;

/**
 * Stores each volume in a directory that holds the files `id`, `cluster` and `generation`, and the
 * directory `data`. A volume appears or disappears atomically, through a rename.
 */
export class VolumeDirectory implements VolumeStore {
  readonly copies: SetAsideCopies;
  readonly staging: StagedVolumes;
  readonly logs: PrivateLogs;
  readonly #path: string;
  readonly #logger: Logger;
  readonly #clock: Clock;
  readonly #removals: VolumeRemovals;
  /** The listings that are under way, by the name of the volume. */
  readonly #listings = new Map<string, { steps: Generator<void, void>; timer: Timer }>();

  /** Removes leftovers. Without `isShared`, the caller must hold the directory's lock. */
  constructor(
    path: string,
    logger: Logger,
    clock: Clock,
    removals: VolumeRemovals,
    onMeasured: () => void,
    isShared = false,
  ) {
    this.#removals = removals;
    this.#clock = clock;
    this.#path = resolve(path);
    this.#logger = logger;
    this.staging = new StagedVolumes(this.#path, removals);
    this.logs = new PrivateLogs(this.#path);
    this.copies = new SetAsideCopies(this.#path, onMeasured);

    const mayBeInUse = (name: string): boolean =>
      isShared &&
      (fs.lstatSync(join(path, name), { throwIfNoEntry: false })?.ctimeMs ?? 0) >
        clock.wallMs() - IN_USE_MS;
    for (const name of fs.readdirSync(path))
      if (name.startsWith(TEMPORARY) && !mayBeInUse(name)) removals.begin(join(this.#path, name));
  }

  list(accepts = (_name: string) => true): DeclaredVolume[] {
    const names = fs.existsSync(this.#path) ? fs.readdirSync(this.#path).sort() : [];
    return names.flatMap((name) => {
      if (!NAME.test(name) || this.#readId(name) === '' || !accepts(name)) return [];
      if (!this.#listings.has(name)) this.#continueListing(name);
      return this.read(name) ?? [];
    });
  }

  close(): void {
    const names = [...this.#listings.keys()];
    for (const name of names) {
      this.#continueListing(name, FILES_AT_CLOSE / names.length);
      this.endListing(name);
    }
  }

  read(name: string): DeclaredVolume | null {
    const id = this.#readId(name);
    if (!ID.test(id)) return null;
    const cluster = readMark(join(this.#path, name, 'cluster'));
    const generation = readGeneration(join(this.#path, name));
    return { ...toVolumeRef({ name, id, generation }), ...(cluster && { cluster }) };
  }

  mark(volume: DeclaredVolume): void {
    this.endListing(volume.name);
    writeMarks(join(this.#path, volume.name), volume);
    this.#continueListing(volume.name);
  }

  find({ name, id }: VolumeRef): string | null {
    return this.#readId(name) === id ? join(this.#path, name, 'data') : null;
  }

  create(volume: DeclaredVolume): void {
    const { name, id } = volume;
    const temporary = fs.mkdtempSync(join(this.#path, TEMPORARY));
    try {
      fs.mkdirSync(join(temporary, 'data'));
      fs.chmodSync(join(temporary, 'data'), 0o755);
      writeAndSyncSync(join(temporary, 'id'), `${id}\n`);
      writeMarks(temporary, volume);
      syncDirectorySync(temporary);
      // This fails if a directory with content has the name.
      fs.renameSync(temporary, join(this.#path, name));
    } finally {
      this.#removals.begin(temporary);
    }
    syncDirectorySync(this.#path);
  }

  delete(volume: VolumeRef): void {
    this.#erase(join(this.#path, volume.name), volume);
    this.logs.remove(volume.name);
  }

  setAside(volume: VolumeRef): void {
    const directory = join(this.#path, volume.name);
    // An unused, empty volume is not worth keeping. Such a volume is left over if the worker was so
    // slow to create it that the leader gave up.
    if (readGeneration(directory) === 0 && fs.readdirSync(join(directory, 'data')).length === 0) {
      this.delete(volume);
    } else this.#moveAside(volume);
  }

  #moveAside(volume: VolumeRef): void {
    this.endListing(volume.name);
    const path = this.copies.add(join(this.#path, volume.name), volume);
    this.#logger.log(
      'warn',
      `volume ${volume.name} was replaced, so its old files are set aside in ${path}. They will stay there until you delete them: see quorate volumes`,
    );
  }

  /** Gives a restored directory the name of its volume. Does nothing if there is no such directory. */
  install(volume: VolumeRef): void {
    const staged = this.staging.find(volume);
    if (staged === null) return;

    const directory = join(this.#path, volume.name);
    // The name may be taken by a copy from before a move, or by the remains of a damaged volume.
    if (fs.existsSync(directory))
      this.#moveAside({ name: volume.name, id: this.read(volume.name)?.id ?? 'unknown' });
    fs.renameSync(staged, directory);
    syncDirectorySync(this.#path);
  }

  deleteCopy(copy: VolumeRef): void {
    const path = this.copies.getPath(copy);
    if (fs.existsSync(path)) this.#erase(path, copy);
  }

  #erase(directory: string, volume: VolumeRef): void {
    const temporary = join(this.#path, toLeftoverName(volume));
    fs.renameSync(directory, temporary);
    this.#logger.log(
      'info',
      `the files in ${directory} are being erased, because they were deleted from the cluster`,
    );
    syncDirectorySync(this.#path);
    this.#removals.begin(temporary);
  }

  #continueListing(name: string, maxFiles = FILES_PER_SLICE): void {
    const { steps = checkListing(join(this.#path, name)), timer } = this.#listings.get(name) ?? {};
    timer?.cancel();
    this.#listings.delete(name);

    try {
      for (let files = 0; files < maxFiles; files++) if (steps.next().done) return;
      const next = this.#clock.after(SLICE_PAUSE_MS, () => this.#continueListing(name));
      this.#listings.set(name, { steps, timer: next });
    } catch (error) {
      this.#logger.log('warn', `cannot mark volume ${name}: ${(error as Error).message}`);
    }
  }

  /** Abandons an unfinished listing. The next worker that has the volume will start it again. */
  endListing(name: string): void {
    const listing = this.#listings.get(name);
    listing?.timer.cancel();
    listing?.steps.return();
    this.#listings.delete(name);
  }

  /** Returns the volume's id, or '' if its file `id` or its directory `data` is missing. */
  #readId(name: string): string {
    try {
      fs.statSync(join(this.#path, name, 'data'));
      return fs.readFileSync(join(this.#path, name, 'id'), 'utf8').trim();
    } catch {
      return '';
    }
  }
}

function writeMarks(directory: string, volume: DeclaredVolume): void {
  writeGeneration(directory, generationOf(volume));
  if (volume.cluster && readMark(join(directory, 'cluster')) === '')
    writeMark(directory, 'cluster', volume.cluster);
}

/**
 * Throws if another user could replace this data directory with a link. That user could otherwise
 * make root mount any path, or change its owner.
 */
export function checkOwner(path: string): void {
  requireRootOwner(dirname(path));
  if (fs.lstatSync(path).isSymbolicLink()) requireRootOwner(path);
}

/**
 * Lets the user of programs enter a volume. Until then, the volume is closed to all other users of
 * the machine. Needs root, and throws if a parent directory still keeps the user out.
 */
export function openTo(path: string, user: { name: string; uid: number; gid: number }): void {
  fs.chownSync(dirname(path), 0, user.gid);
  fs.chmodSync(dirname(path), 0o710);

  for (const parent of withParents(dirname(path))) {
    const { uid, gid, mode } = fs.statSync(parent);
    if ((mode & (uid === user.uid ? 0o100 : gid === user.gid ? 0o010 : 0o001)) === 0)
      throw new Error(
        `programs run as ${user.name}, who cannot enter ${parent}: start the worker with --volumes DIRECTORY, and move its volumes there`,
      );
  }
}

const getOwnedMark = (path: string): string => join(dirname(path), 'owned');

/** Records that the volume with this data directory has had a writer. */
export function markOwned(path: string): void {
  if (!hasOwner(path)) fs.writeFileSync(getOwnedMark(path), '');
}

const hasOwner = (path: string): boolean =>
  fs.lstatSync(getOwnedMark(path), { throwIfNoEntry: false }) !== undefined;

/** Gives a volume's data directory to the user of programs, unless it has had a writer. */
export function setOwnerOnce(path: string, { uid, gid }: { uid: number; gid: number }): void {
  if (hasOwner(path)) return;
  try {
    fs.chownSync(path, uid, gid);
  } catch {
    // Only root can change the owner, so make the directory writable for everyone instead. Its
    // parent still keeps the other users of the machine out.
    fs.chmodSync(path, 0o777);
  }
  markOwned(path);
}
