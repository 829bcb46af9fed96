/*
 * Backups and restores of volumes. Suppose that the machine of a database dies, and a user restores
 * last night's dump on another node. Halfway through, that node's worker is killed, the leader
 * crashes, and the first machine returns with rows that no backup has. None of this may destroy
 * data, or let a client see a database that is empty or half loaded.
 *
 * A volume has at most one task of the kind `backup` at a time. The task's worker moves the data,
 * and asks the leader for each step (manager/api/handlers/backups/volume-tasks.ts). The leader
 * remembers nothing outside the state, so any leader can answer the next step.
 *
 * A backup streams the data to the store. The leader then writes the manifest, and records the
 * backup with `recordVolumeBackup`. Each attempt writes a new object.
 *
 * A restore replaces one or several volumes, and takes them through three phases:
 *
 *   checking   The worker downloads and checks each backup, and unpacks archives into new
 *              directories. The old volumes still serve.
 *   loading    Everything that uses the old volumes is stopped, and nothing can start on them. The
 *              worker loads dumps into the new directories, through a temporary instance or as
 *              files, and checks that each service finds its data there.
 *   done       One command has replaced all the volumes by volumes with new ids. The workers set
 *              the old directories aside, and give the new directories their names.
 *
 * - The old directory is never written to or deleted. If the task ends before `done`, the old
 *   volume becomes ready again (tasks.ts in this folder).
 * - Only the current attempt can reach `done`, and only after its directories are synced to the
 *   disk. Every attempt has its own directories, so a retry starts with empty ones.
 * - A directory is mounted only if its id is that of the volume in the state. So neither a new
 *   directory before `done`, nor an old directory after `done`, can ever serve.
 * - A worker removes a new directory only if the leader lists neither its attempt nor its volume.
 * - A volume that is being restored cannot be created, moved, deleted or backed up.
 *
 * A test of a restore loads and checks its dumps in isolation, while the old volumes serve. Its
 * task is never the `taskId` of a record. So a test cannot enter a later phase, and backups
 * continue.
 *
 * Reasons: docs/decisions/operations.md#backups-of-volumes.
 */

import {
  createVolumeBackups,
  type DeclaredPolicy,
  KEEPS_OLD_MS,
  toRestoredId,
  type VolumeBackups,
} from '../../../model/backups/volumes.ts';
import type { CommandOf, Outcome } from '../../../model/command.ts';
import type { Epoch, NodeId, TaskId } from '../../../model/ids.ts';
import type { StoredOptions } from '../../../model/task.ts';
import { createSpec, withOptions } from '../../../model/tasks/spec.ts';
import { shell } from '../../../model/text/shell.ts';
import { MAX_VOLUMES } from '../../../model/volume.ts';
import { listAttemptsOn, listTaskRecords } from '../../queries/backups.ts';
import { getVolumeClaims } from '../../queries/deployments/applications.ts';
import { isSame } from '../../queries/services/services.ts';
import { findVolumeProblem } from '../../queries/volumes.ts';
import type { ApplyContext, ClusterState, TaskEntry } from '../../state/state.ts';
import { updateNode } from '../nodes/changes.ts';
import { requestStop } from '../tasks/attempts.ts';
import { addTask, findFreeId } from '../tasks/create.ts';
import { cancel, supersedeAttempt } from '../tasks/finish.ts';
import { cancelTest, checkNoRestore, conflict, discard } from '../volumes/volumes.ts';
import { putVolume } from '../volumes/worker-copies.ts';

/** A dump that writes without end must not keep all later backups from running. */
const BACKUP_TIMEOUT_MS = 12 * 3_600_000;
/** What a user would type after `quorate volumes` for each kind of task. */
const COMMAND_WORDS = { backup: ['backup'], restore: ['restore'], test: ['restore', '--test'] };
const STOP_REASON = 'its volume is being restored';

const getRecord = ({ volumes, nowMs }: ClusterState, name: string): VolumeBackups =>
  volumes.backups.get(name) ?? createVolumeBackups(name, nowMs);

/** Stores the `backup` of the volumes in a file, after the file's services and schedules. */
export function storePolicies(
  context: ApplyContext,
  { backups }: CommandOf<'applyManifest'>,
): void {
  if (backups === undefined) return;
  const { state } = context;
  const { volumes } = state;

  for (const update of backups) {
    const { name, policy } = update;
    const record = getRecord(state, name);
    // Backups are due and overdue counting from `sinceAt`, so a first policy sets it to now.
    const sinceAt = record.policy ? record.sinceAt : state.nowMs;
    // New commands may be the repair of a failure, so they are tried at once.
    volumes.putBackups({ ...withOrigins(state, record, update), policy, sinceAt, failure: null });
    state.recorder.record('volume', name, null, null, name);

    const hasNewDump = !!policy && !isSame(getDump(policy), getDump(record.policy));
    if (hasNewDump) replaceBackup(context, name);
  }

  forgetUnusedRecords(state);
}

/** Updates `formerKeep`, `tokenId` and `keepsOldUntil` for a policy that is about to be stored. */
function withOrigins(
  state: ClusterState,
  record: VolumeBackups,
  update: Pick<VolumeBackups, 'policy' | 'tokenId'> & { readonly keepsOld?: true },
): VolumeBackups {
  const { formerKeep, tokenId: formerTokenId, keepsOldUntil: _, ...others } = record;
  const rest = update.keepsOld ? withOldKept(state, others) : others;
  const keep = record.policy ? record.policy.keep : formerKeep;
  if (!update.policy) return { ...rest, ...(keep && { formerKeep: keep }) };

  const tokenId = update.tokenId ?? formerTokenId;
  return { ...rest, ...(update.policy.commands && tokenId && { tokenId }) };
}

const withOldKept = ({ nowMs }: ClusterState, record: VolumeBackups): VolumeBackups =>
  record.last === null ? record : { ...record, keepsOldUntil: nowMs + KEEPS_OLD_MS };

/** Forgets the names that were declared once, but never became volumes. */
function forgetUnusedRecords(state: ClusterState): void {
  const { volumes } = state;
  const claims = getVolumeClaims(state);
  for (const { name, taskId, test } of [...volumes.backups.values()]) {
    const isBusy = taskId !== null || test !== undefined;
    const isKnown = claims.has(name) || volumes.byName.has(name);
    if (!isBusy && !isKnown) volumes.removeBackups(name);
  }
}

/**
 * The command that makes a volume's dump and the service in which it runs, or null without a dump.
 */
function getDump(policy: DeclaredPolicy) {
  const { commands } = policy || {};
  return commands ? { service: commands.service, dump: commands.dump } : null;
}

/**
 * The old dump command may hang, or may save the wrong data, so a backup with the new command is
 * due at once. A running task gets a new attempt, so that whoever waits for that task gets a
 * backup.
 */
function replaceBackup(context: ApplyContext, name: string): void {
  const { state } = context;
  const record = getRecord(state, name);
  const { last, taskId, restore } = record;
  if (last !== null)
    state.volumes.putBackups({ ...record, last: { ...last, hasOldCommand: true } });

  const task = taskId === null ? undefined : state.tasks.get(taskId);
  const isBackingUp = restore === null && task !== undefined && task.status.state !== 'pending';
  if (isBackingUp) supersedeAttempt(context, task, 'the dump command has changed');
}

/**
 * By default the task asks for no resources, so it can run on a full node. Its queue is the
 * volume's name.
 */
function addBackupTask(
  context: ApplyContext,
  verb: keyof typeof COMMAND_WORDS,
  name: string,
  options: Partial<StoredOptions>,
): TaskId {
  const id = findFreeId(context, `${name}:${verb}`);
  const run = {
    type: 'exec',
    argv: ['quorate', 'volumes', ...COMMAND_WORDS[verb], name],
    env: {},
    cwd: null,
  } as const;
  const spec = withOptions(createSpec(id, run), {
    kind: 'backup',
    // A task stores its default queue as an empty name.
    queue: name === 'default' ? '' : name,
    resources: { cpuMillis: 0, memoryMiB: 0, slots: 0 },
    priority: 1000,
    maxAttempts: 3,
    ...options,
  });
  addTask(context, spec, null);
  return id;
}

export function backUpVolume(
  context: ApplyContext,
  { id: name, keepsOld }: CommandOf<'backUpVolume'>,
): Outcome {
  const { state, index } = context;
  const volume = state.volumes.byName.get(name);
  if (volume === undefined) return { code: 'volumeNotFound', id: name };

  const record = getRecord(state, name);
  const restoring = checkNoRestore(state, name);
  if (restoring !== null) return restoring;
  if (!record.policy)
    return conflict(
      name,
      'its file declares no backups: add backup to the volume, and apply the file',
    );
  const problem = findVolumeProblem(state, volume);
  if (problem !== null) return conflict(name, `it cannot be backed up now, because ${problem}`);

  if (record.taskId === null) {
    // The task mounts the volume, so it never runs while the volume is missing or outdated.
    const volumes = [{ name, target: null, readOnly: true, shared: false }];
    const taskId = addBackupTask(context, 'backup', name, { volumes, timeout: BACKUP_TIMEOUT_MS });
    state.volumes.putBackups({ ...(keepsOld ? withOldKept(state, record) : record), taskId });
  }
  return { code: 'ok', revision: index };
}

/** The volume's task, if it still runs under this epoch and nobody has cancelled it. */
function findAttempt(state: ClusterState, name: string, epoch: Epoch): TaskEntry | null {
  const { taskId } = getRecord(state, name);
  const task = taskId === null ? undefined : state.tasks.get(taskId);
  const isCurrent = task?.status.epoch === epoch && task.status.state !== 'pending';
  return isCurrent && !task.status.cancelRequested ? task : null;
}

const attemptIsOver = (name: string): Outcome => conflict(name, 'this attempt of its task is over');

export function recordVolumeBackup(
  { state, index }: ApplyContext,
  { id, epoch, last }: CommandOf<'recordVolumeBackup'>,
): Outcome {
  const attempt = findAttempt(state, id, epoch)?.status.attempts.at(-1);
  if (attempt === undefined) return attemptIsOver(id);
  state.volumes.putBackups({ ...getRecord(state, id), last, sinceAt: attempt.assignedAt });
  return { code: 'ok', revision: index };
}

/**
 * Begins a restore, or its test, on the node `nodeId`. The command has one *part* for each volume.
 * A part's `replacedId` is the id that the volume had when the restore was planned, or null if
 * there was no such volume.
 */
export function restoreVolume(context: ApplyContext, command: CommandOf<'restoreVolume'>): Outcome {
  const { id, nodeId, parts, test } = command;
  const { state, index } = context;
  const { volumes } = state;
  if (!state.nodes.has(nodeId)) return { code: 'nodeNotFound', nodeId };

  // A part that replaces a volume does not add to the number of volumes.
  const addedCount = parts.filter(({ replacedId }) => replacedId === null).length;

  for (const { name, replacedId } of parts) {
    const restoring = checkNoRestore(state, name);
    if (restoring !== null) return restoring;
    if ((volumes.byName.get(name)?.id ?? null) !== replacedId)
      return conflict(
        name,
        'it was replaced after this restore was planned: look at the volume, and begin again if you need to',
      );
    if (replacedId === null && volumes.byName.size + addedCount > MAX_VOLUMES)
      return conflict(
        name,
        `the cluster has ${MAX_VOLUMES} volumes, which is the limit: delete one`,
      );
  }

  if (test !== undefined) return beginTest(context, command, test.memoryMiB);

  for (const { name } of parts) cancelTest(context, name, STOP_REASON);
  const taskId = addBackupTask(context, 'restore', id, { pinnedNodeId: nodeId });
  for (const part of parts) {
    const record = getRecord(state, part.name);
    volumes.putBackups({ ...record, taskId, restore: { ...part, nodeId, phase: 'checking' } });
    // A backup that is still running gives way to the restore.
    if (record.taskId !== null && record.restore === null)
      cancel(context, record.taskId, STOP_REASON);
  }
  return { code: 'ok', revision: index };
}

function beginTest(
  context: ApplyContext,
  { id, nodeId, parts }: CommandOf<'restoreVolume'>,
  memoryMiB: number,
): Outcome {
  const { state, index } = context;
  const record = getRecord(state, id);
  if (record.test !== undefined)
    return conflict(
      id,
      shell`another test of its restore is running: wait for that, or run quorate cancel ${record.test.taskId}`,
    );

  const taskId = addBackupTask(context, 'test', id, {
    pinnedNodeId: nodeId,
    resources: { cpuMillis: 0, memoryMiB, slots: 0 },
    // A test is not urgent, so it must not preempt the jobs on its node.
    priority: 0,
    timeout: BACKUP_TIMEOUT_MS,
  });
  state.volumes.putBackups({ ...record, test: { taskId, nodeId, parts } });
  return { code: 'ok', revision: index };
}

/** Moves a restore to its next phase. A repeated command changes nothing. */
export function advanceRestore(
  context: ApplyContext,
  { id, epoch, phase }: CommandOf<'advanceRestore'>,
): Outcome {
  const { state, index } = context;
  const task = findAttempt(state, id, epoch);
  const current = getRecord(state, id).restore?.phase;
  if (task === null || current === undefined) return attemptIsOver(id);
  if (current === phase || current === 'done') return { code: 'ok', revision: index };

  const records = listTaskRecords(state, task.id);
  const users = listAttemptsOn(
    state,
    records.map(({ name }) => name),
  );
  const mayBeInUse = current !== 'loading' || users.length > 0;
  if (phase === 'done' && mayBeInUse) return conflict(id, 'its users have not been stopped');

  for (const record of records) {
    state.volumes.putBackups({
      ...record,
      restore: record.restore && { ...record.restore, phase },
    });
    if (phase === 'done') replaceVolume(context, record.name, task);
    const volume = state.volumes.byName.get(record.name);
    if (volume !== undefined) updateNode(context, volume.nodeId);
  }

  for (const user of users) stopVolumeUser(context, user);
  return { code: 'ok', revision: index };
}

/**
 * Stops a task that mounts a volume which is being restored. A service replaces a cancelled
 * instance, and an evicted job runs again. Both then wait for the volume.
 */
function stopVolumeUser(context: ApplyContext, user: TaskEntry): void {
  if (user.options.kind === 'instance') cancel(context, user.id, STOP_REASON);
  else if (user.status.revocation === null) requestStop(context, user, { evicted: true });
}

function replaceVolume(context: ApplyContext, name: string, task: TaskEntry): void {
  const { state } = context;
  const old = state.volumes.byName.get(name);
  if (old !== undefined) discard(context, { ...old, isReplaced: true });
  putVolume(context, {
    name,
    id: toRestoredId(task),
    nodeId: task.status.nodeId as NodeId,
    state: 'created',
    isRestored: true,
    isPinned: false,
    ...(old?.application && { application: old.application }),
    createdAt: state.nowMs,
  });
  state.volumes.putBackups({ ...getRecord(state, name), sinceAt: state.nowMs, failure: null });
}
