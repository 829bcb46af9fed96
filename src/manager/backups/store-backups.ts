/*
 * The backups that the leader uploads to the cluster's store
 * (docs/decisions/operations.md#backups).
 *
 * A backup has four steps. The leader streams an encrypted snapshot to the store, writes the
 * manifest, records the backup in the log, and deletes what has expired. If the leader dies before
 * the manifest, no backup exists. If it dies before the log has the record, the next leader merely
 * makes another backup. Nothing is written to the manager's disk.
 *
 * The replicated state says when the next backup is due, so a failover or a restart does not shift
 * the schedule. At most one backup runs at a time.
 */

import { encrypt } from '../../backups/age.ts';
import { toRecipient } from '../../backups/keys.ts';
import { createBackupName } from '../../backups/layout.ts';
import type { ObjectStore } from '../../backups/object-store.ts';
import { describePruneFailure } from '../../backups/probe.ts';
import { prune } from '../../backups/retention.ts';
import { uploadData, writeManifest } from '../../backups/upload.ts';
import { listDeclaredVolumes } from '../../cluster/queries/backups.ts';
import { type BackupStore, isSameLocation, type StoredBackup } from '../../model/backups/store.ts';
import type { ClusterTime, MonotonicTime } from '../../model/time.ts';
import { formatTimeline } from '../../protocol/cluster-timeline.ts';
import { atNextPeriod, type Timer } from '../../shared/clock.ts';
import type { Logger } from '../../shared/logger.ts';
import type { Random } from '../../shared/random.ts';
import { openClusterStore, requireStore } from './cluster-store.ts';
import { type BackupContext, createBackup } from './create.ts';

const CHECK_MS = 10_000;
const RETRY_MS = 60_000;
/** The estimated size of the command `recordBackup`. */
const RECORD_BYTES = 1024;

export interface StoreBackupsOptions extends BackupContext {
  readonly random: Random;
  readonly logger: Logger;
}

/** A backup that is in progress. */
interface Attempt {
  readonly store: BackupStore;
  readonly controller: AbortController;
  readonly done: Promise<void>;
}

interface Failure {
  readonly error: Error;
  /** The settings with which the backup failed. If they change, the backup is retried at once. */
  readonly store: BackupStore;
  /** The number of the attempt. */
  readonly attempt: number;
  readonly retryAt: MonotonicTime;
}

export class StoreBackups {
  /** The outcomes of this manager's backups. */
  readonly counts = { success: 0, failure: 0 };
  /** Why expired backups could not be deleted after the last backup, or null. */
  pruneWarning: string | null = null;
  readonly #options: StoreBackupsOptions;
  #attempt: Attempt | null = null;
  #attemptCount = 0;
  #failure: Failure | null = null;
  /**
   * The latest request for a backup that includes `revision`. Attempts with the number
   * `firstAttempt` or higher began after the request, so they include that revision.
   */
  #request: { readonly revision: number; readonly firstAttempt: number } | null = null;
  #timer: Timer | null = null;
  #isStopping = false;

  constructor(options: StoreBackupsOptions) {
    this.#options = options;
    options.replica.onLeaderChange(() => this.wake());
    this.wake();
  }

  /** Why the last attempt with the current settings has failed, or null. */
  get error(): Error | null {
    const { backupStore } = this.#options.replica.state.access;
    const failure = this.#failure;
    // The state replaces the object with each change, so the same object means the same settings.
    return failure !== null && failure.store === backupStore ? failure.error : null;
  }

  /** Asks for a backup now, even if the last attempt has only just failed. */
  request(revision: number): void {
    this.#request = { revision, firstAttempt: this.#attemptCount + 1 };
    this.wake();
  }

  /**
   * Returns a backup that includes this revision, or null if that backup is still to come. If the
   * attempt to make the backup has failed, throws the attempt's error.
   */
  poll(revision: number): StoredBackup | null {
    const { last } = requireStore(this.#options.replica.state);
    if (last !== null && last.revision >= revision) return last;

    // After a failover, the new leader does not know the request yet.
    if (this.#request === null || this.#request.revision < revision) this.request(revision);
    const error = this.#findRequestError();
    if (error !== null) throw error;
    return null;
  }

  /** Looks at the state now, instead of at the next periodic check. */
  wake(): void {
    const { replica } = this.#options;
    this.#timer?.cancel();
    if (this.#isStopping) return;

    // Only the leader makes backups, so a follower behaves as if the cluster had no store.
    const store = replica.isLeader ? replica.state.access.backupStore : undefined;
    if (store === undefined) {
      this.#failure = null;
      this.#request = null;
      this.pruneWarning = null;
    }
    if (this.#attempt !== null && !isSameAccess(this.#attempt.store, store))
      this.#attempt.controller.abort();

    if (store === undefined || store.isReadOnly || this.#attempt !== null) {
      this.#scheduleWake(CHECK_MS);
      return;
    }

    const waitMs = this.#getWaitMs(store);
    if (waitMs <= 0) this.#begin(store);
    this.#scheduleWake(waitMs);
  }

  /** Wakes at the next periodic check, unless a backup becomes due within one period. */
  #scheduleWake(waitMs: number): void {
    const { clock } = this.#options;
    const wake = () => this.wake();
    const isDueSoon = waitMs > 0 && waitMs < CHECK_MS;
    this.#timer = isDueSoon ? clock.after(waitMs, wake) : atNextPeriod(clock, CHECK_MS, wake);
  }

  /** Resolves when no backup is being uploaded any more. */
  async stop(): Promise<void> {
    this.#isStopping = true;
    this.#timer?.cancel();
    this.#attempt?.controller.abort();
    await this.#attempt?.done;
  }

  /** The error of an attempt that began after the request, or null. */
  #findRequestError(): Error | null {
    if (this.#failure === null || this.#request === null) return null;
    return this.#failure.attempt >= this.#request.firstAttempt ? this.#failure.error : null;
  }

  /** The time until the next backup should begin. It is 0 or less if a backup is due. */
  #getWaitMs(store: BackupStore): number {
    const { replica, clock } = this.#options;
    const { last } = store;
    const failure = this.#failure?.store === store ? this.#failure : null;
    const isRequested = this.#request !== null && this.#request.revision > (last?.revision ?? -1);
    if (isRequested && this.#findRequestError() === null) return 0;
    if (failure !== null) return failure.retryAt - clock.nowMs();

    // A backup is due at once after a restore, and after the recovery key was replaced. A key is
    // usually replaced because it was lost, and then no existing backup can be opened. A backup is
    // also due after a revocation, because a restore would make the token valid again.
    const { recoveryKey, revokedRevision = 0 } = replica.state.access;
    const isUsable =
      last?.source.timeline === formatTimeline(replica.members.book.timeline) &&
      last.recipient === toRecipient(recoveryKey ?? '') &&
      last.revision >= revokedRevision;
    // `sinceAt` is when the last backup began.
    return isUsable ? store.sinceAt + store.everyMs - replica.clusterMs() : 0;
  }

  #begin(store: BackupStore): void {
    const { clock, logger } = this.#options;
    const controller = new AbortController();
    const attempt = ++this.#attemptCount;

    const onFailure = (error: Error): void => {
      if (controller.signal.aborted) return;
      const againMs = Math.min(RETRY_MS, store.everyMs);
      this.counts.failure += 1;
      this.#failure = { error, store, attempt, retryAt: clock.nowMs() + againMs };
      logger.log('error', `the backup failed, and will be tried again: ${error.message}`, {
        to: store.to,
        againMs,
      });
    };

    const done = this.#run(store, controller.signal)
      .catch(onFailure)
      .finally(() => {
        this.#attempt = null;
        this.wake();
      });
    this.#attempt = { store, controller, done };
  }

  async #run(settings: BackupStore, signal: AbortSignal): Promise<void> {
    const { replica, clock, logger } = this.#options;
    // A new leader may not have applied the last backup's record, or a change of the store, yet.
    await replica.read();
    if (replica.state.access.backupStore !== settings) return;

    const startedAt = replica.clusterMs();
    const startedMs = clock.nowMs();
    const store = await openClusterStore(replica.state, { signal, outlastsOutages: true });
    try {
      const backup = await uploadState(this.#options, store);
      await this.#record(settings, backup, startedAt);

      this.counts.success += 1;
      this.#failure = null;
      const ms = Math.round(clock.nowMs() - startedMs);
      logger.log('info', 'a backup was stored', {
        to: settings.to,
        id: backup.id,
        bytes: backup.bytes,
        ms,
      });

      await this.#prune(store, backup, signal);
    } finally {
      store.close();
    }
  }

  async #record(
    { to, endpoint }: BackupStore,
    backup: StoredBackup,
    startedAt: ClusterTime,
  ): Promise<void> {
    const command = { type: 'recordBackup', place: { to, endpoint }, backup, startedAt } as const;
    const [outcome] = await this.#options.replica.propose([command], RECORD_BYTES, 'internal');
    if (outcome?.code !== 'ok') throw new Error('the store was changed during the backup');
  }

  /** The backup has succeeded whatever happens here, so a failure is only a warning. */
  async #prune(store: ObjectStore, backup: StoredBackup, signal: AbortSignal): Promise<void> {
    const { replica, logger } = this.#options;
    try {
      await prune(store, backup, requireStore(replica.state).keep);
      this.pruneWarning = null;
    } catch (error) {
      if (signal.aborted) return;
      const warning = describePruneFailure(error);
      if (this.pruneWarning === null) logger.log('warn', warning);
      this.pruneWarning = warning;
    }
  }
}

/** Whether an upload that began with the settings `a` may continue under the settings `b`. */
const isSameAccess = (a: BackupStore, b: BackupStore | undefined): boolean =>
  isSameLocation(a, b) &&
  a.credentials?.secretAccessKey === b?.credentials?.secretAccessKey &&
  b?.isReadOnly === false;

/** Readers accept a manifest of up to 64 KiB, which has room for this many of the longest names. */
const MAX_VOLUME_NAMES = 800;

/** Uploads the state, and then its manifest. */
async function uploadState(
  options: StoreBackupsOptions,
  store: ObjectStore,
): Promise<StoredBackup> {
  const { replica, random, version } = options;
  const { clusterId, name: createdBy } = replica.config;
  const { recoveryKey } = replica.state.access;
  if (recoveryKey === null)
    throw new Error('the cluster has no recovery key: create a key with quorate backup key');

  const recipient = toRecipient(recoveryKey);
  const source = {
    clusterId,
    timeline: formatTimeline(replica.members.book.timeline),
    volume: null,
  };
  const name = createBackupName(source, replica.state.revision, replica.dateMs(), random);

  const plain = await createBackup(options);
  // The CAs and the secrets inside the backup are sealed for the key that the snapshot has.
  const isSameKey = replica.state.access.recoveryKey === recoveryKey;
  const data = await uploadData(store, name, encrypt(plain, recipient));
  if (!isSameKey) throw new Error('the recovery key was replaced when the backup began');

  await writeManifest(store, {
    format: 1,
    ...name,
    content: 'state',
    volumeNames: listDeclaredVolumes(replica.state).slice(0, MAX_VOLUME_NAMES),
    ...data,
    recipient,
    createdBy,
    version,
  });
  return { ...name, ...data, recipient, damage: null };
}
