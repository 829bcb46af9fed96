/*
 * The routes with which users back up and restore volumes.
 *
 * A restore takes two requests, so that the user can confirm it, and so that the recovery key never
 * reaches the cluster:
 *
 * 1. `planVolumeRestore` returns a plan (restore-plan.ts), with the header of each backup.
 *    The client opens each header with the recovery key, and gets the key of that one file.
 * 2. `restoreVolume` receives the volumes that the user has agreed to, with those keys. The leader
 *    stores nothing between the requests, so it plans again, and refuses if the new plan differs.
 *    Otherwise it submits a task, whose worker continues with volume-tasks.ts.
 */
import { describeBackups } from '../../../../backups/catalog.ts';
import { readHeader } from '../../../../backups/download.ts';
import type { ObjectStore } from '../../../../backups/object-store.ts';
import { listTaskRecords } from '../../../../cluster/queries/backups.ts';
import type { ClusterState } from '../../../../cluster/state/state.ts';
import { inScope, scopeOf } from '../../../../model/access/scope.ts';
import { hasOptedOut, type RestorePart } from '../../../../model/backups/volumes.ts';
import type { TaskId } from '../../../../model/ids.ts';
import { hasRule } from '../../../../model/versions.ts';
import type { RestoreBody, RestorePlan } from '../../../../protocol/backups/volume-schemas.ts';
import { fieldError, type QuorateError } from '../../../../protocol/errors.ts';
import { requireStore } from '../../../backups/cluster-store.ts';
import { toggleSeal } from '../../../backups/file-keys.ts';
import type { Replica } from '../../../replica/replica.ts';
import { volumeNotFound } from '../../../shared/errors.ts';
import type { Caller } from '../../../shared/roles.ts';
import { implement } from '../../api.ts';
import type { HandlersOptions } from '../options.ts';
import { proposeOrThrow } from '../propose.ts';
import { originIsProtected, withStore } from './backups.ts';
import { listNodesWithOtherCopy, planRestore } from './restore-plan.ts';
import { cannotRestore, listOwnBackups, type PlannedVolume } from './restore-sources.ts';
import { toKeepsOld } from './volume-policies.ts';

/** An estimate of what each volume adds to the size of the command `restoreVolume`. */
const COMMAND_BYTES_PER_VOLUME = 1024;

/** A volume of the plan that the user has confirmed. */
type AgreedVolume = RestoreBody['volumes'][number];

/** In each of these routes, the parameter `id` is the name of a volume. */
export function volumeBackupHandlers(options: HandlersOptions) {
  const { replica } = options;

  return implement({
    listVolumeBackups: async ({ params: { id } }, { caller = null }) => {
      await checkPreconditions(replica, id, caller);
      return withStore(options, async (store) => {
        const refs = await listOwnBackups(replica, store, id);
        return { backups: await describeBackups(store, refs) };
      });
    },

    backUpVolume: async ({ params: { id } }, { caller }) => {
      await checkPreconditions(replica, id, caller);
      if (requireStore(replica.state).isReadOnly) throw originIsProtected();

      const getTaskId = () => replica.state.volumes.backups.get(id)?.taskId ?? null;
      const earlierTaskId = getTaskId();
      const command = { type: 'backUpVolume', id, ...toKeepsOld(caller) } as const;
      await proposeOrThrow(replica, command, caller);
      // The command submits no task if the volume has a task already. That earlier task may have
      // finished in the same batch of the log.
      const taskId = getTaskId() ?? earlierTaskId ?? '';
      return { taskId, hasBegunEarlier: taskId === earlierTaskId };
    },

    planVolumeRestore: async ({ params: { id }, query }, { caller = null }) => {
      await checkPreconditions(replica, id, caller);

      const backupIds = new Map<string, string>();
      if (query.backup !== undefined) backupIds.set(id, query.backup);
      const request = { name: id, nodeId: query.nodeId, backupIds, isTest: query.test === 'true' };

      return withStoreIfSet(options, async (store) => {
        const plan = await planRestore(replica, store, request, caller);
        const views = plan.volumes.map((volume) => readVolumeView(replica.state, store, volume));
        return {
          nodeId: plan.nodeId,
          isTest: request.isTest,
          services: plan.stoppedServiceIds,
          temporaryServices: plan.temporaryServiceIds,
          warnings: plan.warnings,
          volumes: await Promise.all(views),
        };
      });
    },

    restoreVolume: ({ params, body }, { caller = null }) =>
      submitRestore(options, params.id, body, caller),
  });
}

/**
 * Waits until the state is current. Throws if the caller may not see the volume, or a store is
 * missing.
 */
async function checkPreconditions(
  replica: Replica,
  name: string,
  caller: Caller | null,
): Promise<void> {
  if (!inScope(scopeOf(caller), name)) throw volumeNotFound(name);
  await replica.read();

  // A lost volume with `backup: false` is replaced by an empty volume, which needs no store.
  if (hasOptedOut(replica.state.volumes.backups.get(name)?.policy)) return;
  // A store needs the same cluster version as the commands for volume backups, so requiring a
  // store also checks the version.
  requireStore(replica.state);
}

function withStoreIfSet<Result>(
  options: HandlersOptions,
  work: (store: ObjectStore | null) => Promise<Result>,
): Promise<Result> {
  const hasStore = options.replica.state.access.backupStore !== undefined;
  return hasStore ? withStore(options, work) : work(null);
}

/** Returns what the user sees of a planned volume, with the header of its backup from the store. */
async function readVolumeView(
  state: ClusterState,
  store: ObjectStore | null,
  { name, replaces, source }: PlannedVolume,
): Promise<RestorePlan['volumes'][number]> {
  const volume = { name, replaces, hasOtherCopy: listNodesWithOtherCopy(state, name).length > 0 };
  const startsEmpty = source === null || store === null;
  if (startsEmpty) return { ...volume, isDump: false, backup: null, header: null };

  const { backup, content, size, predecessor } = source;
  const header = await readHeader(store, backup);
  return {
    ...volume,
    isDump: content === 'dump.gz',
    backup,
    size,
    ...(predecessor && { predecessor }),
    header: header.toString('base64'),
  };
}

async function submitRestore(
  options: HandlersOptions,
  name: string,
  body: RestoreBody,
  caller: Caller | null,
) {
  const { replica } = options;
  await checkPreconditions(replica, name, caller);

  // A client repeats its request if the response was lost.
  const earlierTaskId = findMatchingTask(replica.state, name, body);
  if (earlierTaskId !== null) return { taskId: earlierTaskId, hasBegunEarlier: true };

  const backupIds = new Map<string, string>();
  for (const volume of body.volumes) {
    if (volume.backupId !== null) backupIds.set(volume.name, volume.backupId);
  }
  const request = { name, nodeId: body.nodeId, backupIds, isTest: body.test === true };
  const plan = await withStoreIfSet(options, (store) =>
    planRestore(replica, store, request, caller),
  );

  if (plan.volumes.length !== body.volumes.length) throw planHasChanged();
  // No worker refuses a restore during an upgrade, so there is nothing to allow.
  const allowsUnisolated = body.allowUnisolated && hasRule(replica.state, 'isolatedRestores');
  const parts = plan.volumes.map((volume) => ({
    ...toRestorePart(replica.state, volume, body.volumes),
    ...(allowsUnisolated && { allowsUnisolated }),
  }));

  const command = {
    type: 'restoreVolume',
    id: name,
    nodeId: plan.nodeId,
    parts,
    ...(request.isTest && { test: { memoryMiB: plan.testMemoryMiB } }),
  } as const;
  await proposeOrThrow(replica, command, caller, parts.length * COMMAND_BYTES_PER_VOLUME);
  return { taskId: findMatchingTask(replica.state, name, body) ?? '', hasBegunEarlier: false };
}

const planHasChanged = (): QuorateError =>
  cannotRestore(
    'the volumes or their backups have changed since the restore was planned, so begin again',
  );

/**
 * Returns what the cluster stores about one volume of a restore. Throws unless the user has agreed
 * to restore this volume from this backup.
 */
function toRestorePart(
  state: ClusterState,
  { name, source }: PlannedVolume,
  agreedVolumes: readonly AgreedVolume[],
): RestorePart {
  const agreed = agreedVolumes.find((volume) => volume.name === name);
  const plannedBackupId = source?.backup.id ?? null;
  if (agreed === undefined || agreed.backupId !== plannedBackupId) throw planHasChanged();

  const { replacedId, fileKey, skipCheck } = agreed;
  if (source === null) return { name, replacedId, source };
  if (fileKey === null) throw fieldError(['volumes'], `the backup of ${name} needs its fileKey`);

  const { backup, content, hasDumpChanged } = source;
  // The key will be stored in the cluster's state, so it is sealed with the store's credentials.
  const sealedKey = toggleSeal(state, backup.id, fileKey);
  const part = { name, replacedId, source: { backup, content, sealedKey } };
  // The worker checks a loaded dump by dumping it again. If the dump command has changed, the
  // result may rightly be smaller, and the worker's error will say so.
  if (skipCheck) return { ...part, check: 'skip' };
  if (hasDumpChanged) return { ...part, check: 'dumpChanged' };
  return part;
}

/** The unfinished task that does what this request asks for, or null. */
function findMatchingTask(state: ClusterState, name: string, body: RestoreBody): TaskId | null {
  const running = body.test
    ? state.volumes.backups.get(name)?.test
    : findRunningRestore(state, name);
  if (running === undefined || running.nodeId !== body.nodeId) return null;

  const hasAllVolumes = body.volumes.every((agreed) =>
    running.parts.some((part) => isAsAgreed(part, agreed)),
  );
  return hasAllVolumes ? running.taskId : null;
}

function findRunningRestore(state: ClusterState, name: string) {
  const record = state.volumes.backups.get(name);
  if (!record?.taskId || record.restore === null) return undefined;

  // Each volume of a restore keeps its part in its own record.
  const parts = listTaskRecords(state, record.taskId).flatMap(({ restore }) => restore ?? []);
  return { taskId: record.taskId, nodeId: record.restore.nodeId, parts };
}

function isAsAgreed(
  part: RestorePart,
  { name, replacedId, backupId, skipCheck = false }: AgreedVolume,
): boolean {
  if (part.name !== name || part.replacedId !== replacedId) return false;
  if (part.source === null) return backupId === null;

  const isCheckSkipped = part.check === 'skip';
  return part.source.backup.id === backupId && isCheckSkipped === skipCheck;
}
