import { existsSync, realpathSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { type FolderLock, lockFolder } from '../../../system/folder-lock.js';
import { createOwnDirectory } from '../../../system/root-directory.js';
import { toLocalName } from '../../model/application.js';
import type { SetAsideCopy } from '../../model/model.js';
import {
  type DeclaredVolume,
  generationOf,
  type VolumeChanges,
  type VolumeRef,
} from '../../model/volume.js';
import type { Assignment } from '../../protocol/schemas/workers.js';
import { type Clock, type Timer, pause } from '../../shared/clock.js';
import type { Logger } from '../../shared/logger.js';
import type { ExecUser } from '../executors/exec/exec-user.js';
import {
  codedFailure,
  type ExecutionOutcome,
  type Executor,
  type ExecutorHooks,
  type RunningAttempt,
  stoppedBeforeStart,
  stoppedOutcome,
} from '../executors/executor.js';
import { type AttemptResources, NO_ATTEMPT_RESOURCES } from '../resources/attempt-resources.js';
import { DirectoryLocks } from '../resources/directory-locks.js';
import { findOrphanedVariables } from '../resources/processes.js';
import { VolumeRemovals, type VolumeRemovalsOptions } from './volume-removals.js';
import {
  checkOwner,
  openTo,
  setOwnerOnce,
  VolumeDirectory,
  type VolumeStore,
} from './volume-store.js';
import { Generations } from './generations.js';
import { hasLockedVolume, isUnreleased, VolumeLocks, type VolumeShare } from './volume-locks.js';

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

/**
 * The volumes of a worker. This class has three jobs:
 *
 * - It scans the directory for volumes, and makes the worker register again if `declared` changes.
 * - It carries out the leader's orders, such as creating or deleting a volume (`change`).
 * - It delays an attempt until no conflicting writer uses the attempt's volumes (`wrap`).
 *
 * A worker normally locks the whole directory. The processes of an embedded agent share one
 * directory instead, and each process locks and declares only some volumes (`setShare`).
 */
export class Volumes {
  /** null if this worker keeps no volumes. */
  declared: readonly DeclaredVolume[] | null = null;
  setAsideCopies: readonly SetAsideCopy[] = [];
  /** The mark of this worker's cluster, or null before its first registration. */
  originId: string | null = null;
  readonly generations = new Generations((volume, expected) => this.#mark(volume, expected));
  readonly removals: VolumeRemovals;
  readonly #options: VolumesOptions;
  readonly #writers = new DirectoryLocks();
  #store: VolumeStore | null = null;
  #lock: FolderLock | null = null;
  /** Null unless a shared directory is open. */
  #locks: VolumeLocks | null = null;
  /** The directory that is open, or that `openOnDemand` waits for. */
  #path: string | null = null;
  #share: VolumeShare = { isOwner: true, keeps: new Map(), deleted: [] };
  #taking: Promise<unknown> = Promise.resolve();
  #timer: Timer | null = null;
  /** Opens the directory, or null unless `openOnDemand` is waiting for that. */
  #openDeferred: (() => Promise<void>) | null = null;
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
    if (typeof source === 'string') {
      const { logger, clock, isShared } = this.#options;
      const { isOwner } = this.#share;
      const onKilled = (): void => {
        if (!isSupervised) this.#reapedAt = clock.nowMs() + REAPED_MS;
      };
      if (isOwner && isUnreleased(join(source, '.lock'))) onKilled();

      if (!isShared && (await hasLockedVolume(source))) throw new VolumesLockedError();
      if (!isOwner) createOwnDirectory(source, 0o711);
      else if (!(await this.#lockDirectory(source))) throw new VolumesLockedError();

      this.#path = resolve(source);
      const onMeasured = () => this.#store && this.#scan(false);
      this.#store = new VolumeDirectory(source, logger, clock, this.removals, onMeasured, isShared);
      if (isShared) this.#locks = new VolumeLocks(this.#path, onKilled);
      await this.#take(this.#list().lacking);
    } else this.#store = source;
    this.#scan(false);
  }

  async #lockDirectory(path: string): Promise<boolean> {
    this.#lock ??= await lockFolder(join(path, '.lock'));
    return this.#lock !== null;
  }

  /**
   * Changes which volumes of a shared directory belong to this worker. The worker takes the volumes
   * in its share that are free, and frees the other volumes unless they are in use. If a different
   * directory than `path` is open, that directory is closed once all its volumes have been freed.
   *
   * `worker.register` must resolve when the cluster has stored the declared volumes.
   * `worker.listUsed` returns the names of the volumes that attempts are using.
   */
  async setShare(
    path: string,
    share: VolumeShare,
    worker: { register(): Promise<void>; listUsed(): string[] },
  ): Promise<void> {
    const isMoving = this.#path !== null && toRealPath(this.#path) !== toRealPath(path);
    const keeps = isMoving ? new Map(this.#locks?.names.map((name) => [name, false])) : share.keeps;
    this.#share = { ...share, keeps, isOwner: share.isOwner && !isMoving };
    if (!isMoving && existsSync(path)) await this.#openDeferred?.();

    const [locks, store] = [this.#locks, this.#store];
    if (locks !== null && store instanceof VolumeDirectory) {
      if (this.#share.isOwner) await this.#inTurn(() => this.#lockDirectory(path));
      this.change({ create: [], delete: share.deleted });

      const isIdle = (name: string) =>
        !worker.listUsed().includes(name) && !this.generations.hasWriter(name);
      const leaving = locks.names.filter((name) => keeps.get(name) === false && isIdle(name));
      // Register before unlocking. Until the cluster knows that these volumes are leaving, it may
      // assign further tasks that use them.
      if (leaving.length > 0) await worker.register();
      for (const name of leaving.filter(isIdle)) {
        store.endListing(name);
        await locks.release(name);
      }
    }

    if (!isMoving || locks?.names.length) return;
    await this.close();
    this.#share = share;
  }

  /**
   * Returns the volumes that this worker may declare, and the names of those it has yet to lock.
   */
  #list() {
    const { keeps, isOwner } = this.#share;
    const lacking: string[] = [];
    const declared = this.#store?.list((name) => {
      if (this.#locks?.has(name) ?? true) return keeps.get(name) !== false;
      if (keeps.get(name) ?? isOwner) lacking.push(name);
      return false;
    });
    return { declared: declared ?? null, lacking };
  }

  /** Resolves to whether it has locked any of these volumes. */
  #take(names: readonly string[]): Promise<boolean> {
    return this.#inTurn(async (locks) => {
      let hasTaken = false;
      for (const name of names)
        try {
          if (await locks.take(name)) hasTaken = true;
        } catch (error) {
          this.#options.logger.log(
            'warn',
            `cannot lock volume ${name}: ${(error as Error).message}`,
          );
        }
      return hasTaken;
    });
  }

  /** Takes locks in a shared directory one call at a time, so that `close` can wait for them. */
  #inTurn(take: (locks: VolumeLocks) => Promise<boolean>): Promise<boolean> {
    const result = this.#taking.then(() => this.#locks !== null && take(this.#locks));
    this.#taking = result.catch(() => {});
    return result;
  }

  /** Calls `open` as soon as the directory `path` exists, or a volume must be created in it. */
  async openOnDemand(path: string, open: () => Promise<void>): Promise<void> {
    if (existsSync(path)) return open();

    const { clock, logger, onChange } = this.#options;
    this.declared = [];
    this.#path = resolve(path);
    this.#openDeferred = () =>
      (this.#opening ??= open()
        .catch(({ message }: Error) => {
          logger.log('error', `the directory for volumes ${path} cannot be used: ${message}`);
          this.declared = null;
          onChange();
        })
        .finally(() => {
          this.#opening = null;
          this.#openDeferred = null;
        }));

    const poll = (): void => {
      if (existsSync(path)) void this.#openDeferred?.();
      else this.#timer = clock.after(SCAN_MS, poll);
    };
    poll();
  }

  async close(): Promise<void> {
    this.#openDeferred = null;
    if (this.#opening !== null) await this.#opening;

    if (this.#store instanceof VolumeDirectory) this.#store.close();
    this.#store = null;
    this.#timer?.cancel();
    this.declared = null;
    this.#path = null;

    const locks = this.#locks;
    this.#locks = null;
    if (locks !== null) {
      await this.#taking;
      for (const name of locks.names) await locks.release(name);
    }
    const lock = this.#lock;
    this.#lock = null;
    await lock?.release();
  }

  change(changes: VolumeChanges): void {
    if (changes.create.length > 0 || (this.#path !== null && existsSync(this.#path)))
      void this.#openDeferred?.().then(() => this.change(changes));

    const store = this.#store;
    if (store === null) return;
    for (const { name } of this.#locks === null
      ? []
      : [...changes.create, ...(changes.install ?? [])])
      this.#share.keeps.set(name, true);

    let hasFailed = false;
    for (const copy of changes.deleteCopies ?? [])
      try {
        store.deleteCopy(copy);
      } catch (error) {
        const { message } = error as Error;
        this.#options.logger.log(
          'error',
          `cannot delete a copy of volume ${copy.name}: ${message}`,
        );
      }

    for (const action of ['delete', 'setAside', 'create'] as const)
      for (const volume of changes[action] ?? [])
        try {
          // A node that returns may still be stopping its old instance, which must not lose its files.
          if (action === 'setAside' && this.generations.hasWriter(volume.name)) {
            hasFailed = true;
            continue;
          }
          if ((this.#findOwn(volume) === null) === (action === 'create'))
            store[action](this.#withCluster(volume));
          if (store.read(volume.name) === null) void this.#locks?.release(volume.name);
        } catch (error) {
          hasFailed = true;
          const { message } = error as Error;
          this.#options.logger.log('error', `cannot ${action} volume ${volume.name}: ${message}`);
        }

    for (const volume of changes.install ?? [])
      try {
        if (this.generations.hasWriter(volume.name)) hasFailed = true;
        else if (store instanceof VolumeDirectory) store.install(volume);
      } catch (error) {
        hasFailed = true;
        const { message } = error as Error;
        this.#options.logger.log(
          'error',
          `cannot put the restored volume ${volume.name} in its place: ${message}`,
        );
      }

    // After a failure, register again at the next scan. The leader then sends the same changes
    // again, which retries them without a busy loop.
    this.#scan(hasFailed);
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
    const isOwn = (epoch: number) => this.#locks === null || staging.ownEpochs.has(epoch);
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
    return found.cluster && this.originId && found.cluster !== this.originId ? null : found;
  }

  #withCluster(volume: VolumeRef): DeclaredVolume {
    return this.originId === null ? volume : { ...volume, cluster: this.originId };
  }

  /**
   * Stores a new generation if the disk still has the `expected` generation, and returns whether it
   * did. A failure does not keep the writer from running, because that writer may be about to free
   * space on a full disk.
   */
  #mark(volume: VolumeRef, expected: VolumeRef): boolean {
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
    this.declared &&= this.declared.map((each) => (each.name === marked.name ? marked : each));
    return true;
  }

  #scan(registersNext: boolean, registers = false): void {
    const { clock, logger, onChange } = this.#options;
    const describe = (): string => JSON.stringify([this.declared, this.setAsideCopies]);
    const before = describe();

    this.removals.review();
    try {
      const { declared, lacking } = this.#list();
      this.declared = declared;
      if (this.#store instanceof VolumeDirectory)
        this.setAsideCopies = this.#share.isOwner ? this.#store.copies.list() : [];
      if (lacking.length > 0)
        void this.#take(lacking).then(
          (hasTaken) => hasTaken && this.#store && this.#scan(registersNext),
        );
    } catch (error) {
      logger.log('warn', `the volumes cannot be listed: ${(error as Error).message}`);
    }

    this.#timer?.cancel();
    this.#timer = clock.after(SCAN_MS, () => this.#scan(false, registersNext));

    if (!registers && before === describe()) return;
    this.generations.forget();
    onChange();
  }

  /** An executor for one attempt with volumes. With `isAdopted`, its first run has begun already. */
  wrap(executor: Executor, isAdopted: boolean): Executor {
    let runs = 0;
    return {
      start: (assignment, hooks, resources = NO_ATTEMPT_RESOURCES) =>
        this.#start(executor, assignment, hooks, resources, runs++ === 0 && isAdopted),
    };
  }

  #start(
    executor: Executor,
    assignment: Assignment,
    hooks: ExecutorHooks,
    resources: AttemptResources,
    isRunning: boolean,
  ): RunningAttempt {
    // A health check is not a separate writer, because its instance already holds the volumes.
    const written = (assignment.volumes ?? []).filter((use) => !use.readOnly && !resources.isCheck);
    const writer = {
      name: assignment.taskId,
      writes: written.map(({ name, shared }) => ({
        path: `volume ${name}`,
        isShared: shared,
        ids: [name],
      })),
    };

    const waiting = new AbortController();
    let run: RunningAttempt | null = null;
    let leftover: Promise<void> | null = null;
    let closers: (() => void)[] = [];

    const runToEnd = async (): Promise<ExecutionOutcome> => {
      const { signal } = waiting;
      if (isRunning) this.#writers.keep(writer);
      else {
        const onWaiting = hooks.onWaiting ?? ((reason) => hooks.progress(null, reason));
        await this.#writers.acquire(writer, signal, onWaiting);
        await this.#waitForOrphans(written, signal, onWaiting);
      }

      const volumes = this.#locate(assignment);
      const isProgram = assignment.run.type === 'exec' && assignment.volumeTask === undefined;
      const user = isProgram ? this.#options.execUser : null;
      if (user !== null && typeof volumes !== 'string')
        for (const { path, readOnly } of volumes) {
          openTo(path, user);
          if (!readOnly) setOwnerOnce(path, user);
        }

      if (signal.aborted)
        return (isRunning ? stoppedOutcome : stoppedBeforeStart)(signal.reason, assignment.timeout);
      if (typeof volumes === 'string') return codedFailure('volumeMissing', volumes);

      closers = written.map((each) =>
        this.generations.open(this.#findOwn(each) ?? each, assignment.epoch),
      );
      run = executor.start(assignment, hooks, {
        ...resources,
        volumes,
        execUser: this.#options.execUser,
      });
      const outcome = await run.done;
      leftover = run.leftover?.() ?? null;
      return outcome;
    };

    const release = (): void => {
      for (const close of closers) close();
      this.#writers.release(writer);
    };

    return {
      done: runToEnd()
        .catch(({ message }: Error) => codedFailure('volumeUnusable', message))
        .finally(() => (leftover === null ? release() : void leftover.then(release))),
      stop: (reason, ...rest) => (run === null ? waiting.abort(reason) : run.stop(reason, ...rest)),
      leftover: () => leftover,
      measure: () => run?.measure?.(),
      detach: () => (run === null ? waiting.abort('shutdown') : run.detach?.()),
      get startCommand() {
        return run?.startCommand?.bind(run);
      },
      get isAdoptable() {
        return run?.isAdoptable === true;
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
    // A supervisor's process name is split at spaces, so compare each path up to its first space.
    const own = written.map((each) => `=${this.#store?.find(each)?.split(' ')[0]}`);
    const isOwn = (variable: string) => own.some((each) => variable.endsWith(each));
    const { clock } = this.#options;
    const mayRun = () => clock.nowMs() < this.#reapedAt || findOrphanedVariables().some(isOwn);

    while (!signal.aborted && mayRun()) {
      onWaiting('it waits for a program of a killed worker, which has its volume');
      await pause(clock, ORPHAN_POLL_MS, signal);
    }
  }

  /** Returns the volumes with their paths, or a message if a volume is missing or outdated. */
  #locate({ volumes = [], application }: Assignment) {
    const found = [];
    for (const volume of volumes) {
      const path = this.#store?.find(volume) ?? null;
      const own = this.#locks?.has(volume.name) === false ? null : this.#findOwn(volume);
      if (path === null || own === null || generationOf(own) < generationOf(volume)) {
        if (this.#store !== null) this.#scan(false);
        return `volume ${volume.name} ${own === null ? 'is not on this node any more' : 'was replaced by an outdated copy'}`;
      }

      if (this.#store instanceof VolumeDirectory) checkOwner(path);
      found.push({ ...volume, path, localName: toLocalName(application, volume.name) });
    }
    return found;
  }
}
