/*
 * The steps that a worker takes to back up or restore volumes
 * (cluster/commands/backups/volumes.ts). Only the leader has the store's credentials. A worker gets
 * presigned URLs for the parts of the one object that its attempt writes, or for the objects that
 * its attempt restores. Every step can be repeated, also with another leader.
 *
 *   a backup    beginBackup, signPart for each part, and then finishBackup or abortBackup
 *   a restore   beginRestore, signDownload for each download, stopUsers, finishRestore
 *   a test      only beginRestore and signDownload, because a test of a restore changes nothing
 *
 * A restore is in the phase `checking` until stopUsers, then `loading`, and `done` after
 * finishRestore. In the store, a backup's key with the ending `age` has the encrypted data, and the
 * ending `upload` marks an unfinished upload.
 */

import { toFingerprints } from '../../../../backups/fingerprints.ts';
import { toRecipient } from '../../../../backups/keys.ts';
import { createBackupName, toKey } from '../../../../backups/layout.ts';
import type { ObjectStore } from '../../../../backups/object-store.ts';
import { prune } from '../../../../backups/retention.ts';
import { findLastingCollapse, listCollapses } from '../../../../backups/shrunken-backups.ts';
import { beginUpload, writeManifest } from '../../../../backups/upload.ts';
import {
  listAttemptsOn,
  listTaskRecords,
  listWritingServices,
  listWrittenBy,
} from '../../../../cluster/queries/backups.ts';
import type { TaskEntry } from '../../../../cluster/state/state.ts';
import {
  type BackupManifest,
  type BackupName,
  formatStore,
} from '../../../../model/backups/store.ts';
import {
  type BackupPolicy,
  DEFAULT_DUMP_IDLE_TIMEOUT_MS,
  getDumpCommands,
  type LastBackup,
  type RestorePart,
  toRestoredId,
  type VolumeBackups,
} from '../../../../model/backups/volumes.ts';
import type { Command } from '../../../../model/command.ts';
import { toWallTime } from '../../../../model/dates.ts';
import { queueOf } from '../../../../model/queue.ts';
import { getVersion, isRollingOut } from '../../../../model/service.ts';
import { must, unreachable } from '../../../../model/util/invariant.ts';
import { hasRule } from '../../../../model/versions.ts';
import type { VolumeStep } from '../../../../protocol/backups/volume-schemas.ts';
import type { Loader, StepOf, StepResults } from '../../../../protocol/backups/volume-steps.ts';
import { formatTimeline } from '../../../../protocol/cluster-timeline.ts';
import { QuorateError } from '../../../../protocol/errors.ts';
import { openClusterStore, requireStore } from '../../../backups/cluster-store.ts';
import { toggleSeal } from '../../../backups/file-keys.ts';
import { toTemporaryInstance } from '../../../leadership/assignments/services.ts';
import { requireOwnNode } from '../../../shared/roles.ts';
import { implement } from '../../api.ts';
import { requireAttempt } from '../nodes/workers.ts';
import type { HandlersOptions } from '../options.ts';
import { COMMAND_BYTES, requireSuccess } from '../propose.ts';

const conflict = (reason: string): QuorateError => new QuorateError('volumeConflict', reason);

export function volumeTaskHandlers(options: HandlersOptions) {
  const { replica } = options;
  /**
   * The steps `finishBackup` that are under way, by task and epoch. A store can take longer to join
   * the parts than a worker waits, and a repeated step must not make the store begin again.
   */
  const finishing = new Map<string, Promise<object>>();

  return implement({
    takeVolumeStep: async ({ params, body }, { caller }) => {
      requireOwnNode(caller, params.id);
      await replica.read('worker');
      const task = requireAttempt(replica, params.id, body, caller);

      // The queue of such a task is the name of its volume.
      const record = replica.state.volumes.backups.get(queueOf(task));
      const isCurrentTask = record?.taskId === task.id || record?.test?.taskId === task.id;
      if (record === undefined || !isCurrentTask)
        throw conflict(`task ${task.id} no longer backs up or restores a volume`);

      const test = record.test?.taskId === task.id ? record.test : null;
      const attempt = { options, task, epoch: task.status.epoch, record, test };
      if (body.step.type !== 'finishBackup') return takeStep(attempt, body.step);

      const key = `${task.id} ${attempt.epoch}`;
      const finished =
        finishing.get(key) ?? takeStep(attempt, body.step).finally(() => finishing.delete(key));
      finishing.set(key, finished);
      return finished;
    },
  });
}

async function takeStep(attempt: VolumeAttempt, step: VolumeStep): Promise<object> {
  const onlyReads = step.type === 'beginRestore' || step.type === 'signDownload';
  if (attempt.test !== null && !onlyReads)
    throw conflict(`task ${attempt.task.id} is only a test, and may change nothing`);

  switch (step.type) {
    case 'beginBackup':
      return beginBackup(attempt);
    case 'signPart':
      return signPart(attempt, step);
    case 'abortBackup':
      return abortBackup(attempt);
    case 'finishBackup':
      return finishBackup(attempt, step);
    case 'beginRestore':
      return beginRestore(attempt);
    case 'signDownload':
      return signDownload(attempt, step);
    case 'stopUsers':
      return stopUsers(attempt);
    case 'finishRestore':
      return advance(attempt, 'done');
    default:
      return unreachable(step);
  }
}

/** The attempt that is taking a step, with what both backups and restores need. */
interface VolumeAttempt {
  readonly options: HandlersOptions;
  readonly task: TaskEntry;
  /**
   * Identifies the attempt. It is copied, because the task may get another attempt during a step.
   */
  readonly epoch: TaskEntry['status']['epoch'];
  /** The record of the volume after which the task is named. */
  readonly record: VolumeBackups;
  /** Null unless the task is the test of a restore. */
  readonly test: NonNullable<VolumeBackups['test']> | null;
}

async function propose({ options: { replica } }: VolumeAttempt, command: Command): Promise<void> {
  const [outcome] = await replica.propose([command], 2 * COMMAND_BYTES, 'worker');
  requireSuccess(outcome, { replica, command, caller: null });
}

async function withStore<Result>(
  { options }: VolumeAttempt,
  work: (store: ObjectStore) => Promise<Result>,
): Promise<Result> {
  const store = await openClusterStore(options.replica.state, {}, options.openStore);
  return work(store).finally(() => store.close());
}

/** The backup's name is derived from the attempt, so a worker cannot choose what it writes to. */
function getBackup({ options, task, epoch, record }: VolumeAttempt) {
  const { state, config, members } = options.replica;
  const { policy, restore } = record;
  const volume = state.volumes.byName.get(record.name);
  if (!policy || restore !== null || volume === undefined)
    throw conflict(`volume ${record.name} is not to be backed up any more`);

  const { assignedAt } = must(task.status.attempts.at(-1), 'a running task has an attempt');
  const timeline = formatTimeline(members.book.timeline);
  const source = {
    clusterId: config.clusterId,
    timeline,
    volume: { name: volume.name, id: volume.id },
  };

  const createdAt = toWallTime(state.clockSegments, assignedAt);
  const name = createBackupName(source, task.submitted.revision, createdAt, epoch.toString(36));
  return { name, policy };
}

function beginBackup(attempt: VolumeAttempt): StepResults['beginBackup'] {
  const { state } = attempt.options.replica;
  const { name, policy } = getBackup(attempt);
  const { isLive, commands, idleTimeoutMs = DEFAULT_DUMP_IDLE_TIMEOUT_MS } = policy;
  const volume = attempt.record.name;

  // Another file may have added a writer after the backup was declared.
  const toleratesWriters = isLive || commands !== null;
  if (!toleratesWriters && listWritingServices(state, volume).length > 0)
    throw conflict(
      `a service writes to volume ${volume}, so its backup must name a dump or say live: true`,
    );

  requireStore(state);
  const { recoveryKey } = state.access;
  if (recoveryKey === null)
    throw conflict('the cluster has no recovery key: create a key with quorate backup key');

  const service = commands && state.services.byId.get(commands.service);
  return {
    backupId: name.id,
    recipient: toRecipient(recoveryKey),
    isLive,
    commands,
    idleTimeoutMs,
    ...(service && { rollout: { version: service.version, isUnderWay: isRollingOut(service) } }),
  };
}

function signPart(
  attempt: VolumeAttempt,
  { uploadId: given, number, md5 }: StepOf<'signPart'>,
): Promise<StepResults['signPart']> {
  const { name } = getBackup(attempt);
  if (attempt.record.last?.id === name.id)
    throw conflict(`the backup ${name.id} is complete already`);
  return withStore(attempt, async (store) => {
    const uploadId = given ?? (await beginUpload(store, name));
    return { uploadId, url: await store.signPart(toKey(name, 'age'), uploadId, number, md5) };
  });
}

async function abortBackup(attempt: VolumeAttempt): Promise<object> {
  const { name } = getBackup(attempt);
  await withStore(attempt, async (store) => {
    await store.abortUploads(toKey(name, 'age'));
    await store.delete(toKey(name, 'upload'));
  });
  return {};
}

function toManifest(
  attempt: VolumeAttempt,
  name: BackupName,
  { commands }: BackupPolicy,
  { content, recipient, sha256, bytes, plainBytes }: StepOf<'finishBackup'>,
): BackupManifest {
  return {
    format: 1,
    ...name,
    content,
    recipient,
    sha256,
    bytes,
    plainBytes,
    ...(commands && { fingerprints: toFingerprints(commands) }),
    createdBy: attempt.task.status.nodeId ?? '',
    version: attempt.options.version,
  };
}

function toLastBackup(attempt: VolumeAttempt, manifest: BackupManifest, store: string): LastBackup {
  const { state } = attempt.options.replica;
  const { id, createdAt, bytes, source, recipient } = manifest;
  const hasCurrentKey = recipient === toRecipient(state.access.recoveryKey ?? '');
  const collapse = findLastingCollapse(manifest);

  return {
    id,
    createdAt,
    bytes,
    volumeId: source.volume?.id ?? '',
    store,
    ...(!hasCurrentKey && { needsOldKey: true }),
    ...(collapse && { collapse }),
  };
}

async function finishBackup(attempt: VolumeAttempt, step: StepOf<'finishBackup'>): Promise<object> {
  const { replica, logger } = attempt.options;
  const { name, policy } = getBackup(attempt);
  // The worker is repeating a step that has already succeeded.
  if (attempt.record.last?.id === name.id) return {};
  const settings = requireStore(replica.state);

  const draft = toManifest(attempt, name, policy, step);
  const manifest = await withStore(attempt, async (store) => {
    await store.completeUpload(toKey(name, 'age'), step.uploadId, step.etags, step.bytes);
    // A collapse names an earlier backup with over ten times as much data. Data may have been
    // lost since, so that backup is kept for longer.
    const collapses = await listCollapses(store, draft, policy.mayShrink === true);
    const complete = { ...draft, collapses };
    await writeManifest(store, complete);
    return complete;
  });

  await propose(attempt, {
    type: 'recordVolumeBackup',
    id: attempt.record.name,
    epoch: attempt.epoch,
    last: toLastBackup(attempt, manifest, formatStore(settings)),
  });

  const keep = { ...settings.keep, ...policy.keep };
  const keepsOld = replica.clusterMs() < (attempt.record.keepsOldUntil ?? 0);
  // The backup has succeeded whatever happens here, and the next backup will try again.
  withStore(attempt, (store) => prune(store, manifest, keep, { keepsOld })).catch((error: Error) =>
    logger.log(
      'warn',
      `the expired backups of volume ${attempt.record.name} were not deleted: ${error.message}`,
    ),
  );
  return {};
}

function listRestoredVolumes(
  attempt: VolumeAttempt,
): (RestorePart & Pick<VolumeBackups, 'policy'>)[] {
  const { state } = attempt.options.replica;
  if (attempt.test !== null)
    return attempt.test.parts.map((part) => ({
      ...part,
      policy: state.volumes.backups.get(part.name)?.policy ?? null,
    }));

  const records = listTaskRecords(state, attempt.task.id);
  return records.map(({ restore, policy }) => {
    if (restore === null) throw conflict(`task ${attempt.task.id} is not a restore`);
    return { ...restore, policy };
  });
}

function beginRestore(attempt: VolumeAttempt): StepResults['beginRestore'] {
  const { state } = attempt.options.replica;
  const isTest = attempt.test !== null;
  const isDone = !isTest && attempt.record.restore?.phase === 'done';
  const volumes = listRestoredVolumes(attempt).map(({ name, source }) => ({
    name,
    // A restored volume gets a new id, which the state has only once the restore is done.
    id: isDone ? (state.volumes.byName.get(name)?.id ?? '') : toRestoredId(attempt.task),
    source: source && {
      backup: source.backup,
      content: source.content,
      // The state has the backup's key in a sealed form, and this call unseals it.
      fileKey: toggleSeal(state, source.backup.id, source.sealedKey),
    },
    isForPrograms: listWritingServices(state, name).some(
      (service) => getVersion(service).template.task.run.type === 'exec',
    ),
  }));
  const mustHideOldData =
    hasRule(state, 'isolatedRestores') && attempt.record.restore?.allowsUnisolated !== true;
  return { isDone, isTest, mustHideOldData, volumes, loaders: isDone ? [] : listLoaders(attempt) };
}

async function signDownload(
  attempt: VolumeAttempt,
  { name }: StepOf<'signDownload'>,
): Promise<StepResults['signDownload']> {
  const backup = listRestoredVolumes(attempt).find((part) => part.name === name)?.source?.backup;
  if (backup === undefined)
    throw conflict(`task ${attempt.task.id} does not restore volume ${name}`);
  return {
    url: await withStore(attempt, (store) => store.signDownload(toKey(backup, 'age'))),
  };
}

/** Stops the tasks and services that use the old volumes, and counts those that still run. */
async function stopUsers(attempt: VolumeAttempt): Promise<StepResults['stopUsers']> {
  const { replica } = attempt.options;
  const names = listRestoredVolumes(attempt).map(({ name }) => name);
  // If a dump cannot be loaded any more, this throws before anything is stopped.
  const loaders = listLoaders(attempt);
  if (attempt.record.restore?.phase === 'checking') await advance(attempt, 'loading');
  return { running: listAttemptsOn(replica.state, names).length, loaders };
}

/**
 * A loader is the temporary instance of a service, with all the dumps that the instance loads.
 */
function listLoaders(attempt: VolumeAttempt): Loader[] {
  const { replica } = attempt.options;
  const loaders = new Map<string, Loader>();
  for (const { name, source, policy, check: mode } of listRestoredVolumes(attempt)) {
    if (source?.content !== 'dump.gz') continue;
    const commands = getDumpCommands(policy);
    const service = commands && replica.state.services.byId.get(commands.service);
    if (!service || !listWrittenBy(service).includes(name))
      throw conflict(
        `the service or the restore command of volume ${name} was removed during the restore`,
      );

    const { dump, restore, ready } = commands;

    const { idleTimeoutMs = DEFAULT_DUMP_IDLE_TIMEOUT_MS } = policy || {};
    // The worker checks the loaded data by dumping it again, unless the user has said `skip`.
    const check = { dump, idleTimeoutMs, hasDumpChanged: mode === 'dumpChanged' };
    const loadedDump = { name, command: restore, ...(mode !== 'skip' && { check }) };

    const existing = loaders.get(service.id);
    loaders.set(service.id, {
      assignment: toTemporaryInstance(replica, attempt.task, service),
      ready: existing?.ready ?? ready,
      dumps: [...(existing?.dumps ?? []), loadedDump],
    });
  }
  return [...loaders.values()];
}

async function advance(attempt: VolumeAttempt, phase: 'loading' | 'done'): Promise<object> {
  const { record, epoch } = attempt;
  await propose(attempt, { type: 'advanceRestore', id: record.name, epoch, phase });
  return {};
}
