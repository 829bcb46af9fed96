/*
 * The volumes of a worker. When a worker registers, it *declares* the volumes on its disk. The
 * leader compares them with the cluster's state, and sends changes, such as a volume to create. The
 * worker makes those changes and scans its directory. Whenever a scan finds a difference, the
 * worker registers again, which is how the leader learns that a change was made.
 *
 * The directory is closed, deferred or open. It is deferred if it does not exist yet, and is then
 * opened as soon as it appears or a volume must be created (`openOnDemand`).
 *
 * A worker normally locks the whole directory. The processes of an embedded agent share one
 * directory instead, and each process locks and declares only its *share* of the volumes
 * (`setShare`).
 */
import { existsSync, realpathSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { type FolderLock, lockFolder } from '../../../system/folder-lock.ts';
import { createOwnDirectory } from '../../../system/root-directory.ts';
import { toLocalName } from '../../model/application.ts';
import type { SetAsideCopy } from '../../model/node.ts';
import {
  type DeclaredVolume,
  generationOf,
  type VolumeChanges,
  type VolumeRef,
} from '../../model/volume.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import { type Clock, pause, type Timer } from '../../shared/clock.ts';
import type { Logger } from '../../shared/logger.ts';
import type { ExecUser } from '../executors/exec/exec-user.ts';
import type { Executor } from '../executors/executor.ts';
import { checkOwner } from '../executors/volume-access.ts';
import { NO_ATTEMPT_RESOURCES } from '../resources/attempt-resources.ts';
import { DirectoryLocks } from '../resources/directory-locks.ts';
import { findOrphanedVariables } from '../resources/processes.ts';
import { Generations } from './generations.ts';
import { type LocatedVolumes, startWithVolumes, type VolumeAttemptHost } from './volume-attempt.ts';
import { hasLockedVolume, isUnreleased, VolumeLocks, type VolumeShare } from './volume-locks.ts';
import { VolumeRemovals, type VolumeRemovalsOptions } from './volume-removals.ts';
import { VolumeDirectory, type VolumeStore } from './volume-store.ts';

/** How often the worker looks for volumes that were copied here, or have disappeared. */
const SCAN_MS = 5000;
const ORPHAN_POLL_MS = 200;
/** By then the reaper has killed the programs of a killed worker (executors/exec/reaper.ts). */
const REAPED_MS = 6000;

export class VolumesLockedError extends Error {
  constructor() {
    super('another worker uses it');
  }
}

const toRealPath = (path: string): string =>
  existsSync(path) ? realpathSync(path) : resolve(path);

export interface VolumesOptions extends Pick<VolumeRemovalsOptions, 'removeAsEngine'> {
  /** Whether the other processes of an embedded agent may have some volumes of the directory. */
  readonly isShared?: boolean;
  readonly execUser: ExecUser | null;
  readonly clock: Clock;
  readonly logger: Logger;
  /** Called when the worker must declare its volumes again. */
  readonly onChange: () => void;
}

/** How `setShare` talks to the worker. */
interface SharingWorker {
  /** Resolves when the cluster has stored the declared volumes. */
  register(): Promise<void>;
  /** The names of the volumes that attempts are using. */
  listUsed(): string[];
}

export class Volumes {
  /** What the next registration will declare. Null if this worker keeps no volumes. */
  declared: readonly DeclaredVolume[] | null = null;
  /** The data of replaced volumes, which stays on the disk until somebody deletes it. */
  setAsideCopies: readonly SetAsideCopy[] = [];
  /**
   * The id of the cluster that is stored with each volume, by which another cluster's volumes are
   * recognized. Null before the first registration.
   */
  originId: string | null = null;
  /** The counters that rise with each writer of a volume, and so reveal an outdated copy. */
  readonly generations = new Generations((volume, expected) =>
    this.#storeGeneration(volume, expected),
  );
  readonly removals: VolumeRemovals;
  readonly #options: VolumesOptions;
  readonly #writers = new DirectoryLocks();
  /** Null unless the directory is open. */
  #store: VolumeStore | null = null;
  #directoryLock: FolderLock | null = null;
  /** Null unless a shared directory is open. */
  #volumeLocks: VolumeLocks | null = null;
  /** The directory that is open, or that `openOnDemand` waits for. */
  #path: string | null = null;
  /**
   * `keeps` says by name whether to take or to free a volume. The *owner* locks the directory, and
   * takes all other volumes. A worker that shares nothing is always the owner.
   */
  #share: VolumeShare = { isOwner: true, keeps: new Map(), deleted: [] };
  #lockingQueue: Promise<unknown> = Promise.resolve();
  #scanTimer: Timer | null = null;
  /**
   * After a failed change, the next periodic scan makes the worker register. The leader answers with
   * the outstanding changes, so the change is tried again without a busy loop.
   */
  #hasFailedChange = false;
  /** The function that opens a deferred directory. Null unless the directory is deferred. */
  #openDeferred: (() => Promise<void>) | null = null;
  /** Set while a deferred directory is being opened. */
  #opening: Promise<void> | null = null;
  /**
   * Until this time, a killed worker's programs may still be running. This is only needed if
   * programs have no supervisors by which they could be found.
   */
  #reapedAt = Number.NEGATIVE_INFINITY;

  constructor(options: VolumesOptions) {
    this.#options = options;
    this.removals = new VolumeRemovals(options);
  }

  /**
   * Rejects if the directory cannot be used, or another worker uses it. `isSupervised` says whether
   * the programs of this machine have supervisors.
   */
  async open(source: string | VolumeStore, isSupervised: boolean): Promise<void> {
    // A ready-made store, such as a simulated one, has no directory to lock.
    if (typeof source !== 'string') {
      this.#store = source;
      this.#scan();
      return;
    }

    const { logger, clock, isShared } = this.#options;
    const { isOwner } = this.#share;
    const onHolderKilled = (): void => {
      if (!isSupervised) this.#reapedAt = clock.nowMs() + REAPED_MS;
    };
    if (isOwner && isUnreleased(join(source, '.lock'))) onHolderKilled();

    if (!isShared && (await hasLockedVolume(source))) throw new VolumesLockedError();
    if (isOwner) {
      const hasLock = await this.#lockDirectory(source);
      if (!hasLock) throw new VolumesLockedError();
    } else {
      createOwnDirectory(source, 0o711);
    }

    this.#path = resolve(source);
    const onMeasured = () => this.#scanIfOpen();
    this.#store = new VolumeDirectory(source, logger, clock, this.removals, onMeasured, isShared);
    if (isShared) this.#volumeLocks = new VolumeLocks(this.#path, onHolderKilled);

    await this.#lockVolumes(this.#list().namesToLock);
    this.#scan();
  }

  async #lockDirectory(path: string): Promise<boolean> {
    this.#directoryLock ??= await lockFolder(join(path, '.lock'));
    return this.#directoryLock !== null;
  }

  /**
   * Changes which volumes of a shared directory belong to this worker. The worker takes the volumes
   * in its share that are free, and frees the other volumes unless they are in use. If a different
   * directory than `path` is open, that directory is closed once all its volumes have been freed.
   */
  async setShare(path: string, share: VolumeShare, worker: SharingWorker): Promise<void> {
    const isMoving = this.#path !== null && toRealPath(this.#path) !== toRealPath(path);
    if (isMoving) await this.#leaveDirectory(path, share, worker);
    else await this.#adoptShare(path, share, worker);
  }

  async #adoptShare(path: string, share: VolumeShare, worker: SharingWorker): Promise<void> {
    this.#share = { ...share };
    if (existsSync(path)) await this.#openDeferred?.();
    if (this.#volumeLocks !== null) await this.#applyShare(path, share, worker);
  }

  /** Frees the idle volumes of the open directory, and closes it if no volume remains. */
  async #leaveDirectory(path: string, share: VolumeShare, worker: SharingWorker): Promise<void> {
    const locks = this.#volumeLocks;
    const keepsNothing = new Map(locks?.names.map((name) => [name, false]));
    this.#share = { ...share, keeps: keepsNothing, isOwner: false };

    if (locks !== null) {
      await this.#applyShare(path, this.#share, worker);
      if (locks.names.length > 0) return;
    }
    await this.close();
    this.#share = share;
  }

  /** Deletes the share's deleted volumes, and frees the idle volumes that it does not keep. */
  async #applyShare(path: string, share: VolumeShare, worker: SharingWorker): Promise<void> {
    const locks = this.#volumeLocks;
    const store = this.#store;
    if (locks === null || !(store instanceof VolumeDirectory)) return;

    if (this.#share.isOwner) await this.#queueLocking(() => this.#lockDirectory(path));
    // The scan at the end of `change` takes the volumes that the share has gained.
    this.change({ create: [], delete: share.deleted });

    const isIdle = (name: string) =>
      !worker.listUsed().includes(name) && !this.generations.hasWriter(name);
    const mustFree = (name: string) => share.keeps.get(name) === false;
    const leaving = locks.names.filter(mustFree).filter(isIdle);
    // Register before unlocking. Until the cluster knows that these volumes are leaving, it may
    // assign further tasks that use them.
    if (leaving.length > 0) await worker.register();
    // Check again, because such a task may have arrived during the registration.
    for (const name of leaving.filter(isIdle)) {
      store.endListing(name);
      await locks.release(name);
    }
  }

  /**
   * Returns the volumes that this worker may declare, and the names of those it has yet to lock.
   */
  #list() {
    const { keeps, isOwner } = this.#share;
    const namesToLock: string[] = [];
    // Filter inside the store, because it may write to the marks of each volume that it lists.
    const declared = this.#store?.list((name) => {
      const mustFree = keeps.get(name) === false;
      if (this.#holdsLock(name)) return !mustFree;

      const isInShare = keeps.get(name) ?? isOwner;
      if (isInShare) namesToLock.push(name);
      return false;
    });
    return { declared: declared ?? null, namesToLock };
  }

  /** Unless the directory is shared, the directory's lock covers all volumes. */
  #holdsLock(name: string): boolean {
    return this.#volumeLocks === null || this.#volumeLocks.has(name);
  }

  /** Tries to lock these volumes, and resolves to whether any of the locks was free. */
  #lockVolumes(names: readonly string[]): Promise<boolean> {
    return this.#queueLocking(async (locks) => {
      let hasTaken = false;
      for (const name of names) {
        try {
          if (await locks.take(name)) hasTaken = true;
        } catch (error) {
          this.#options.logger.log(
            'warn',
            `cannot lock volume ${name}: ${(error as Error).message}`,
          );
        }
      }
      return hasTaken;
    });
  }

  /** Takes locks in a shared directory one call at a time, so that `close` can wait for them. */
  #queueLocking(take: (locks: VolumeLocks) => Promise<boolean>): Promise<boolean> {
    const result = this.#lockingQueue.then(
      () => this.#volumeLocks !== null && take(this.#volumeLocks),
    );
    this.#lockingQueue = result.catch(() => {});
    return result;
  }

  /** Calls `open` as soon as the directory `path` exists, or a volume must be created in it. */
  async openOnDemand(path: string, open: () => Promise<void>): Promise<void> {
    if (existsSync(path)) return open();

    const { clock, logger, onChange } = this.#options;
    this.declared = [];
    this.#path = resolve(path);

    const onFailure = ({ message }: Error): void => {
      logger.log('error', `the directory for volumes ${path} cannot be used: ${message}`);
      this.declared = null;
      onChange();
    };
    const onSettled = (): void => {
      this.#opening = null;
      this.#openDeferred = null;
    };
    this.#openDeferred = () => {
      this.#opening ??= open().catch(onFailure).finally(onSettled);
      return this.#opening;
    };

    const poll = (): void => {
      if (existsSync(path)) void this.#openDeferred?.();
      else this.#scanTimer = clock.after(SCAN_MS, poll);
    };
    poll();
  }

  async close(): Promise<void> {
    this.#openDeferred = null;
    if (this.#opening !== null) await this.#opening;

    if (this.#store instanceof VolumeDirectory) this.#store.close();
    this.#store = null;
    this.#scanTimer?.cancel();
    this.declared = null;
    this.#path = null;

    const locks = this.#volumeLocks;
    this.#volumeLocks = null;
    if (locks !== null) {
      await this.#lockingQueue;
      for (const name of locks.names) await locks.release(name);
    }
    const lock = this.#directoryLock;
    this.#directoryLock = null;
    await lock?.release();
  }

  /** Makes the changes that the leader has sent. A change that was made already does nothing. */
  change(changes: VolumeChanges): void {
    const { create, install = [], deleteCopies = [] } = changes;
    const directoryExists = () => this.#path !== null && existsSync(this.#path);
    // A deferred directory has no store yet, so the changes are made once it has been opened.
    if (create.length > 0 || directoryExists())
      void this.#openDeferred?.().then(() => this.change(changes));

    const store = this.#store;
    if (store === null) return;

    // In a shared directory, a new volume belongs to the process that has made it.
    if (this.#volumeLocks !== null) {
      for (const { name } of [...create, ...install]) this.#share.keeps.set(name, true);
    }

    for (const copy of deleteCopies) this.#deleteCopy(store, copy);

    // The old volumes go first, because a new volume may need the same name.
    const results = [
      ...changes.delete.map((volume) => this.#tryChange(store, 'delete', volume)),
      ...(changes.setAside ?? []).map((volume) => this.#tryChange(store, 'setAside', volume)),
      ...create.map((volume) => this.#tryChange(store, 'create', volume)),
      ...install.map((volume) => this.#tryInstall(store, volume)),
    ];
    if (results.includes('failed')) this.#hasFailedChange = true;
    this.#scan();
  }

  #deleteCopy(store: VolumeStore, copy: VolumeRef): void {
    try {
      store.deleteCopy(copy);
    } catch (error) {
      this.#logError(`cannot delete a copy of volume ${copy.name}`, error);
    }
  }

  #tryChange(
    store: VolumeStore,
    action: 'delete' | 'setAside' | 'create',
    volume: VolumeRef,
  ): 'done' | 'failed' {
    // A node that returns may still be stopping its old instance, which must not lose its files.
    if (action === 'setAside' && this.generations.hasWriter(volume.name)) return 'failed';

    try {
      const isAlreadyDone = action === 'create' ? this.has(volume) : !this.has(volume);
      if (!isAlreadyDone) store[action](this.#withCluster(volume));

      const isNameFree = store.read(volume.name) === null;
      if (isNameFree) void this.#volumeLocks?.release(volume.name);
      return 'done';
    } catch (error) {
      this.#logError(`cannot ${action} volume ${volume.name}`, error);
      return 'failed';
    }
  }

  /** Gives the directory that a restore has filled the name of its volume. */
  #tryInstall(store: VolumeStore, volume: VolumeRef): 'done' | 'failed' {
    if (this.generations.hasWriter(volume.name)) return 'failed';

    try {
      if (store instanceof VolumeDirectory) store.install(volume);
      return 'done';
    } catch (error) {
      this.#logError(`cannot put the restored volume ${volume.name} in its place`, error);
      return 'failed';
    }
  }

  #logError(summary: string, error: unknown): void {
    this.#options.logger.log('error', `${summary}: ${(error as Error).message}`);
  }

  /** What backups and restores need. Rejects if this worker has no directory for volumes. */
  async openDirectory(): Promise<Pick<VolumeDirectory, 'staging' | 'logs'>> {
    await this.#openDeferred?.();
    if (this.#store instanceof VolumeDirectory) return this.#store;
    throw new Error('this worker keeps no volumes');
  }

  /**
   * Removes the directories that interrupted restores have left behind. Call this when a complete
   * set of assignments has arrived. `epochs` returns the epochs of all current attempts, and
   * `install` lists the volumes whose restores have finished. The directories of both are kept.
   */
  removeAbandoned(epochs: () => readonly number[], install: readonly VolumeRef[] = []): void {
    if (!(this.#store instanceof VolumeDirectory)) return;
    const { staging } = this.#store;
    // In a shared directory, another process may be restoring a volume.
    const isOwn = (epoch: number) => this.#volumeLocks === null || staging.ownEpochs.has(epoch);
    try {
      staging.remove((epoch) => isOwn(epoch) && !epochs().includes(epoch), install);
    } catch (error) {
      this.#options.logger.log(
        'warn',
        `cannot remove an unfinished restore: ${(error as Error).message}`,
      );
    }
  }

  get execUser(): ExecUser | null {
    return this.#options.execUser;
  }

  has(volume: VolumeRef): boolean {
    return this.#findOwn(volume) !== null;
  }

  /** The directory with the volume's data, or null if the volume is not here. */
  findPath(volume: VolumeRef): string | null {
    return this.has(volume) ? (this.#store?.find(volume) ?? null) : null;
  }

  /** What the disk has of this volume. null if it is not here, or belongs to another cluster. */
  #findOwn({ name, id }: VolumeRef): DeclaredVolume | null {
    const found = this.#store?.read(name);
    if (found?.id !== id) return null;
    const isForeign = found.cluster && this.originId && found.cluster !== this.originId;
    return isForeign ? null : found;
  }

  #withCluster(volume: VolumeRef): DeclaredVolume {
    return this.originId === null ? volume : { ...volume, cluster: this.originId };
  }

  /**
   * Stores a new generation if the disk still has the `expected` generation, and returns whether it
   * did. A failure does not keep the writer from running, because that writer may be about to free
   * space on a full disk.
   */
  #storeGeneration(volume: VolumeRef, expected: VolumeRef): boolean {
    const found = this.#findOwn(volume);
    if (found === null || generationOf(found) !== generationOf(expected)) return false;

    try {
      this.#store?.mark(this.#withCluster(volume));
    } catch (error) {
      const message = `cannot mark volume ${volume.name}, so its older copies pass for current ones`;
      this.#options.logger.log('error', message, { error: (error as Error).message });
      return false;
    }

    // Update `declared` now, so that the next scan sees no change. The new generation travels with
    // a report, and needs no registration.
    const marked = this.#findOwn(volume) ?? found;
    this.declared &&= this.declared.map((other) => (other.name === marked.name ? marked : other));
    return true;
  }

  /** Reads the directory, makes the worker register if necessary, and schedules the next scan. */
  #scan({ isPeriodic } = { isPeriodic: false }): void {
    const { clock, logger, onChange } = this.#options;
    const serialize = (): string => JSON.stringify([this.declared, this.setAsideCopies]);
    const before = serialize();

    this.removals.review();
    try {
      const { declared, namesToLock } = this.#list();
      this.declared = declared;
      if (this.#store instanceof VolumeDirectory)
        this.setAsideCopies = this.#share.isOwner ? this.#store.copies.list() : [];
      if (namesToLock.length > 0)
        void this.#lockVolumes(namesToLock).then((hasTaken) => {
          if (hasTaken) this.#scanIfOpen();
        });
    } catch (error) {
      logger.log('warn', `the volumes cannot be listed: ${(error as Error).message}`);
    }

    this.#scanTimer?.cancel();
    this.#scanTimer = clock.after(SCAN_MS, () => this.#scan({ isPeriodic: true }));

    const mustRetry = isPeriodic && this.#hasFailedChange;
    if (mustRetry) this.#hasFailedChange = false;
    if (mustRetry || serialize() !== before) {
      this.generations.forget();
      onChange();
    }
  }

  #scanIfOpen(): void {
    if (this.#store !== null) this.#scan();
  }

  /**
   * Returns an executor for one attempt with volumes (volume-attempt.ts). With `isAdopted`, an
   * earlier worker has begun the attempt's first run.
   */
  wrap(executor: Executor, isAdopted: boolean): Executor {
    const host: VolumeAttemptHost = {
      writers: this.#writers,
      execUser: this.execUser,
      waitForOrphans: (volumes, signal, onWaiting) =>
        this.#waitForOrphans(volumes, signal, onWaiting),
      locate: (assignment) => this.#locate(assignment),
      openGeneration: (volume, epoch) =>
        this.generations.open(this.#findOwn(volume) ?? volume, epoch),
    };

    let isFirstRun = true;
    return {
      start: (assignment, hooks, resources = NO_ATTEMPT_RESOURCES) => {
        // Later runs, such as restarts in place, are started by this worker.
        const isRunning = isAdopted && isFirstRun;
        isFirstRun = false;
        return startWithVolumes(host, executor, { assignment, hooks, resources, isRunning });
      },
    };
  }

  /** Waits until no program of a killed worker uses these volumes, which can take a few seconds. */
  async #waitForOrphans(
    written: readonly VolumeRef[],
    signal: AbortSignal,
    onWaiting: (reason: string) => void,
  ): Promise<void> {
    if (this.#path === null || written.length === 0) return;

    // The process name of a program's supervisor has a variable with the path of each volume. That
    // name is split at spaces, so compare each path only up to its first space.
    const endings = written.map((volume) => `=${this.#store?.find(volume)?.split(' ')[0]}`);
    const namesVolume = (variable: string) => endings.some((ending) => variable.endsWith(ending));
    const { clock } = this.#options;
    const mayRun = () =>
      clock.nowMs() < this.#reapedAt || findOrphanedVariables().some(namesVolume);

    while (!signal.aborted && mayRun()) {
      onWaiting('it waits for a program of a killed worker, which has its volume');
      await pause(clock, ORPHAN_POLL_MS, signal);
    }
  }

  /** Finds the directories of an attempt's volumes. An outdated copy counts as missing. */
  #locate({ volumes = [], application }: Assignment): LocatedVolumes {
    const found = [];
    for (const volume of volumes) {
      const path = this.#store?.find(volume) ?? null;
      const onDisk = this.#holdsLock(volume.name) ? this.#findOwn(volume) : null;
      const isCurrent = onDisk !== null && generationOf(onDisk) >= generationOf(volume);
      if (path === null || !isCurrent) {
        // The scan tells the leader what is really on the disk.
        this.#scanIfOpen();
        const problem =
          onDisk === null ? 'is not on this node any more' : 'was replaced by an outdated copy';
        return { kind: 'missing', reason: `volume ${volume.name} ${problem}` };
      }

      if (this.#store instanceof VolumeDirectory) checkOwner(path);
      found.push({ ...volume, path, localName: toLocalName(application, volume.name) });
    }
    return { kind: 'found', volumes: found };
  }
}
