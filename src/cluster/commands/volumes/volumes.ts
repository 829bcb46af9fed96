/*
 * The commands that create, move and delete volumes. A volume is a directory on one node. These
 * commands only change the volume's record. The node's worker then creates or removes the
 * directory, and declares the result (worker-copies.ts). A volume is *pinned* if a user has
 * chosen its node, and not the leader.
 *
 * In commands and outcomes, the field `id` holds the volume's *name*. The `id` in a volume's record
 * is different: it tells the volume apart from earlier volumes with the same name.
 *
 * A directory's *generation* rises when a writer runs, so a lower generation marks an outdated
 * copy. A *foreign* directory belongs to another cluster.
 */

import type { Restrictions } from '../../../model/access/permissions.ts';
import { canSee, inScope, scopeOf, toScope } from '../../../model/access/scope.ts';
import type { CommandOf, Outcome } from '../../../model/command.ts';
import { shell } from '../../../model/text/shell.ts';
import { generationOf, MAX_VOLUMES, type Volume } from '../../../model/volume.ts';
import {
  describeForeign,
  findCopy,
  findCopyDefect,
  HIDDEN_USER,
  hasForeign,
  isHome,
  listVolumeUsers,
  mounts,
} from '../../queries/volumes.ts';
import type { ApplyContext, ClusterState, NodeEntry } from '../../state/state.ts';
import { updateNode } from '../nodes/changes.ts';
import { cancel } from '../tasks/finish.ts';
import { putVolume } from './worker-copies.ts';

const MAX_NAMED_USERS = 5;

export const conflict = (name: string, reason: string): Outcome => ({
  code: 'volumeConflict',
  id: name,
  reason,
});

/** Returns a rejection if a restore is about to replace the volume, and otherwise null. */
export function checkNoRestore({ volumes }: ClusterState, name: string): Outcome | null {
  const taskId = volumes.findRestoreTask(name);
  return (
    taskId &&
    conflict(name, shell`it is being restored: wait for that, or run quorate cancel ${taskId}`)
  );
}

/**
 * Ends the test of a volume's restore, if there is such a test. Its worker can take no further
 * steps.
 */
export function cancelTest(context: ApplyContext, name: string, reason: string): void {
  const test = context.state.volumes.backups.get(name)?.test;
  if (test === undefined) return;
  context.state.volumes.forgetTest(name, test.taskId);
  cancel(context, test.taskId, reason);
}

/**
 * Asks a node's worker to create an empty volume. If the volume is still being created on another
 * node, that request is given up.
 */
export function createVolume(
  context: ApplyContext,
  { id: name, nodeId, isPinned }: CommandOf<'createVolume'>,
): Outcome {
  const { state, index } = context;
  const { volumes, nowMs } = state;
  const existing = volumes.byName.get(name);
  const restoring = checkNoRestore(state, name);
  if (restoring !== null) return restoring;

  if (existing?.nodeId === nodeId) {
    // The leader may have chosen this node too. Pin the volume, or the leader would choose another
    // node if this worker is slow.
    if (isPinned && existing.state === 'creating') volumes.put({ ...existing, isPinned });
    return { code: 'ok', revision: index };
  }
  if (existing?.state === 'created')
    return conflict(name, `it exists on node ${existing.nodeId}: delete it, or move it`);

  const isLeadersChoice = !isPinned;
  const mayLeaderChoose = state.settings.autoCreateVolumes && !existing?.isPinned;
  if (isLeadersChoice && !mayLeaderChoose)
    return { code: 'stale', reason: `volume ${name} is not for the leader to create` };

  const node = state.nodes.get(nodeId);
  if (node === undefined) return { code: 'nodeNotFound', nodeId };
  const supportsVolumes = node.volumes !== null;
  // `node.queues` is the node's scope, which limits the names of volumes as well as of queues.
  if (!supportsVolumes || !inScope(scopeOf(node), name))
    return conflict(name, `the worker of node ${nodeId} cannot keep it: choose another node`);
  if (hasForeign(node, name)) return conflict(name, describeForeign(node, name));
  if (findCopy(state, node, name) !== undefined)
    return conflict(name, `node ${nodeId} has a copy of it: restart its worker to use that`);
  if (existing === undefined && volumes.byName.size >= MAX_VOLUMES)
    return conflict(name, `the cluster has ${MAX_VOLUMES} volumes, which is the limit: delete one`);

  if (existing !== undefined) discard(context, existing);
  // The id includes the time, because two clusters restored from one backup use the same indexes.
  const id = `${Math.floor(nowMs).toString(36)}-${index}`;
  putVolume(context, { name, id, nodeId, state: 'creating', isPinned, createdAt: nowMs });
  updateNode(context, nodeId);
  return { code: 'ok', revision: index };
}

/** Moves a volume to a node that has declared a copy of it. No data is copied or deleted. */
export function moveVolume(
  context: ApplyContext,
  { id: name, nodeId, allowOutdated, scope }: CommandOf<'moveVolume'> & Restrictions,
): Outcome {
  const { state, index } = context;
  const volume = state.volumes.byName.get(name);
  if (volume === undefined) return { code: 'volumeNotFound', id: name };
  const node = state.nodes.get(nodeId);
  if (node === undefined) return { code: 'nodeNotFound', nodeId };
  if (node.readyVolumes.includes(name)) return { code: 'ok', revision: index };

  const restoring = checkNoRestore(state, name);
  if (restoring !== null) return restoring;
  if (hasForeign(node, name)) return conflict(name, describeForeign(node, name));
  const copy = inScope(scopeOf(node), name) ? findCopy(state, node, name) : undefined;
  if (copy === undefined)
    return conflict(name, `node ${nodeId} has no copy of it: copy its directory there first`);

  // A revoked attempt has been taken off its node, but its code may still be running there.
  const attempts = [...(state.nodes.get(volume.nodeId)?.assigned.values() ?? []), ...state.revoked];
  const [user] = attempts
    .filter(({ options }) => mounts(options, name))
    .map((task) => (canSee(toScope(scope), task) ? task.id : HIDDEN_USER))
    .sort();
  if (user !== undefined)
    return conflict(name, `${user} still runs on it: stop that, and then copy the volume again`);

  const defect = allowOutdated ? null : findCopyDefect(volume, copy);
  if (defect !== null)
    return conflict(
      name,
      `the copy on node ${nodeId} ${defect}: copy the volume again, or give up the newer data with --allow-outdated (allowOutdated)`,
    );

  state.volumes.remove(volume);
  // Record which generations the move gives up, so that the old directory cannot later make the
  // chosen copy look outdated. The old directory may be one generation ahead of the record, because
  // its last writer may have ended without reporting its generation.
  const highestOldGeneration = generationOf(volume) + 1;
  const abandonedGeneration = Math.max(volume.abandonedGeneration ?? 0, highestOldGeneration);
  const data = { id: copy.id, generation: generationOf(copy), abandonedGeneration };
  putVolume(context, { ...volume, ...data, nodeId, state: 'created' });
  updateNode(context, volume.nodeId);
  updateNode(context, nodeId);
  return { code: 'ok', revision: index };
}

export function deleteVolume(
  context: ApplyContext,
  { id: name, scope }: CommandOf<'deleteVolume'> & Restrictions,
): Outcome {
  const { state } = context;
  const volume = state.volumes.byName.get(name);
  if (volume === undefined) return { code: 'volumeNotFound', id: name };
  const restoring = checkNoRestore(state, name);
  if (restoring !== null) return restoring;

  const users = listVolumeUsers(state, name, toScope(scope)).slice(0, MAX_NAMED_USERS);
  if (users.length > 0) return conflict(name, `it is in use: first remove ${users.join(', ')}`);

  // A copy would become the volume at its worker's next registration, with outdated data.
  const hasCopy = (node: NodeEntry): boolean =>
    inScope(scopeOf(node), name) && !isHome(node, volume) && !!findCopy(state, node, name);
  const [other] = [...state.nodes.values()]
    .filter(hasCopy)
    .map((node) => node.id)
    .sort();
  if (other !== undefined)
    return conflict(
      name,
      `node ${other} has a copy of it: first remove that directory, or the node`,
    );

  cancelTest(context, name, 'its volume was deleted');
  const taskId = state.volumes.backups.get(name)?.taskId;
  state.volumes.removeBackups(name);
  if (taskId) cancel(context, taskId, 'its volume was deleted');
  discard(context, volume);
  return { code: 'ok', revision: context.index };
}

/**
 * Marks a volume for deletion. Its record stays until the worker has removed the directory.
 * Otherwise the directory would be adopted as a volume again.
 */
export function discard(context: ApplyContext, volume: Volume): void {
  const { volumes } = context.state;
  // Some nodes never return, so these records are limited too.
  // `byKey` has all records, and `byName` only those that are not being deleted.
  const deletingCount = volumes.byKey.size - volumes.byName.size;
  if (deletingCount >= MAX_VOLUMES) {
    const [oldest] = [...volumes.byKey]
      .filter(([, { state }]) => state === 'deleting')
      .sort(([keyA, a], [keyB, b]) => a.createdAt - b.createdAt || (keyA < keyB ? -1 : 1))
      .map(([, record]) => record);
    if (oldest !== undefined) volumes.remove(oldest);
  }

  putVolume(context, { ...volume, state: 'deleting' });
  updateNode(context, volume.nodeId);
}

/**
 * Called when a new timeline begins, whose state may be older than some volumes. A volume that the
 * state does not know, or was still creating, may have data on a node that is away. So the leader
 * stops creating volumes automatically. (A *timeline* begins when a cluster goes on from a saved
 * state, as after a restore.)
 */
export function distrustVolumes(context: ApplyContext): void {
  const { state } = context;
  state.settings = { ...state.settings, autoCreateVolumes: false };
  for (const volume of [...state.volumes.byName.values()]) {
    if (volume.state === 'creating') state.volumes.remove(volume);
  }
  cancelBackupTasks(context);
}

/** A restore in a saved state has probably ended long ago, and must not replace the data again. */
function cancelBackupTasks(context: ApplyContext): void {
  const { state } = context;
  const taskIds = [...state.volumes.backups.values()].flatMap(({ taskId }) => taskId ?? []);
  for (const taskId of new Set(taskIds.sort()))
    cancel(context, taskId, 'the cluster was restored', { force: true });
  for (const name of [...state.volumes.backups.keys()].sort())
    cancelTest(context, name, 'the cluster was restored');

  // A state that was salvaged from a damaged disk may still name a task whose record is lost.
  const records = [...state.volumes.backups.values()].sort((a, b) => (a.name < b.name ? -1 : 1));
  for (const record of records) {
    if (record.taskId === null) continue;
    state.volumes.putBackups({ ...record, taskId: null, restore: null });
    const nodeId = state.volumes.byName.get(record.name)?.nodeId;
    if (nodeId !== undefined) updateNode(context, nodeId);
  }
}
