/*
 * The volumes on a worker's disk:
 *
 *   NAME/data/                     what tasks mount
 *   NAME/id, cluster, generation   the marks, which identify this copy (metadata-files.ts)
 *   .restore-EPOCH-NAME/           a volume that a restore is filling (staged-volumes.ts)
 *   .set-aside/NAME@ID/            a volume that was replaced (replaced-copies.ts)
 *   .tmp-.../                      a volume that is being created or removed
 *
 * A *listing* is a digest of the names and sizes of a volume's files, which shows whether a copy on
 * another node is complete. It is computed in the background after the last writer has ended.
 */
import * as fs from 'node:fs';
import { join, resolve } from 'node:path';
import { syncDirectorySync, writeAndSyncSync } from '../../../system/sync.ts';
import { VOLUME_NAME_PATTERN } from '../../model/ids.ts';
import {
  type DeclaredVolume,
  generationOf,
  toLeftoverName,
  toVolumeRef,
  VOLUME_ID_PATTERN,
  type VolumeRef,
} from '../../model/volume.ts';
import type { Clock, Timer } from '../../shared/clock.ts';
import type { Logger } from '../../shared/logger.ts';
import {
  checkListing,
  readGeneration,
  readMark,
  writeGeneration,
  writeMark,
} from './metadata-files.ts';
import { PrivateLogs } from './private-logs.ts';
import { SetAsideCopies } from './replaced-copies.ts';
import { StagedVolumes } from './staged-volumes.ts';
import type { VolumeRemovals } from './volume-removals.ts';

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
const TEMPORARY_PREFIX = '.tmp-';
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

/** A volume appears or disappears atomically, through a rename. */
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

    const mayBeInUse = (name: string): boolean => {
      if (!isShared) return false;
      const changedAt = fs.lstatSync(join(path, name), { throwIfNoEntry: false })?.ctimeMs ?? 0;
      return changedAt > clock.wallMs() - IN_USE_MS;
    };
    for (const name of fs.readdirSync(path)) {
      if (name.startsWith(TEMPORARY_PREFIX) && !mayBeInUse(name))
        removals.begin(join(this.#path, name));
    }
  }

  /** Also starts to compute or check the listing of each volume that needs it. */
  list(accepts = (_name: string) => true): DeclaredVolume[] {
    const names = fs.existsSync(this.#path) ? fs.readdirSync(this.#path).sort() : [];
    return names.flatMap((name) => {
      const isVolume = NAME.test(name) && this.#readId(name) !== '';
      if (!isVolume || !accepts(name)) return [];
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
    const temporary = fs.mkdtempSync(join(this.#path, TEMPORARY_PREFIX));
    try {
      fs.mkdirSync(join(temporary, 'data'));
      fs.chmodSync(join(temporary, 'data'), 0o755);
      writeAndSyncSync(join(temporary, 'id'), `${id}\n`);
      writeMarks(temporary, volume);
      syncDirectorySync(temporary);
      // This fails if a directory with content has the name.
      fs.renameSync(temporary, join(this.#path, name));
    } finally {
      // After a successful rename, there is nothing left to remove.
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
    const hasHadWriter = readGeneration(directory) !== 0;
    if (!hasHadWriter && fs.readdirSync(join(directory, 'data')).length === 0) this.delete(volume);
    else this.#moveAside(volume);
  }

  #moveAside(volume: VolumeRef): void {
    this.endListing(volume.name);
    const path = this.copies.add(join(this.#path, volume.name), volume);
    this.#logger.log(
      'warn',
      `volume ${volume.name} was replaced, so its old files are set aside in ${path}. They will stay there until you delete them: see quorate volumes`,
    );
  }

  /**
   * Gives a restored directory the name of its volume. Does nothing if there is no such directory.
   */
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

  /** Starts or resumes the listing of a volume, and schedules the next slice if files remain. */
  #continueListing(name: string, maxFiles = FILES_PER_SLICE): void {
    const unfinished = this.#listings.get(name);
    const steps = unfinished?.steps ?? checkListing(join(this.#path, name));
    unfinished?.timer.cancel();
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
