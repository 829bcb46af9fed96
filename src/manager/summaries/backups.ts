import { findLastBackup, isBackupOverdue, listBackedUp } from '../../cluster/queries/backups.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { isUndeclared, type VolumeBackups } from '../../model/backups/volumes.ts';
import type { ClusterTime } from '../../model/time.ts';
import type { VolumeBackupStatus } from '../../protocol/backups/volume-schemas.ts';

/**
 * The backup status of each volume whose definition has the field `backup`, by the volume's name.
 */
export function summarizeVolumeBackups(
  state: ClusterState,
  nowMs: ClusterTime,
): Map<string, VolumeBackupStatus> {
  // Only these volumes should get backups now. For example, a volume that nothing mounts cannot
  // change, so its backup is never overdue.
  const active = new Set(listBackedUp(state));
  const hasWritableStore = state.access.backupStore?.isReadOnly === false;

  const getState = (record: VolumeBackups): VolumeBackupStatus['state'] => {
    // The definition says `backup: false`.
    if (!record.policy) return 'off';
    if (!hasWritableStore) return 'noStore';
    if (active.has(record) && isBackupOverdue(state, record, nowMs)) return 'overdue';
    if (active.has(record) && record.failure !== null) return 'failing';
    return findLastBackup(state, record) === null ? 'waiting' : 'ok';
  };

  const statuses = new Map<string, VolumeBackupStatus>();
  for (const record of state.volumes.backups.values()) {
    const { name, policy, failure, taskId } = record;
    if (isUndeclared(policy) || !state.volumes.byName.has(name)) continue;
    const last = findLastBackup(state, record);
    statuses.set(name, {
      state: getState(record),
      everyMs: policy ? policy.everyMs : null,
      last: last && { id: last.id, createdAt: last.createdAt, bytes: last.bytes },
      error: failure?.reason ?? null,
      taskId: taskId ?? failure?.taskId ?? null,
    });
  }
  return statuses;
}
