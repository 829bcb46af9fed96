/*
 * The store for backups is part of the record of tokens and keys. An independent copy of a cluster
 * is restored without that record, so the copy starts without the store and its credentials.
 */
import { type BackupStore, isSameLocation } from '../../../model/backups/store.ts';
import type { CommandOf, Outcome } from '../../../model/command.ts';
import type { ApplyContext } from '../../state/state.ts';

function putStore({ state, index }: ApplyContext, store: BackupStore | undefined): Outcome {
  state.access.backupStore = store;
  state.dirty.access = true;
  return { code: 'ok', revision: index };
}

export function setBackupStore(
  context: ApplyContext,
  { settings, publicKey }: CommandOf<'setBackupStore'>,
): Outcome {
  const { access, nowMs } = context.state;
  if (settings === null) return putStore(context, undefined);
  // The command's key is only meant for a cluster that has no recovery key yet.
  const keyInForce = access.recoveryKey ?? publicKey;
  if (publicKey !== null && publicKey !== keyInForce)
    return { code: 'stale', reason: 'the recovery key has just been replaced' };

  access.recoveryKey ??= publicKey;
  // The last backup still counts if the location is the same. `sinceAt` is when that backup began
  // or, without a backup, since when a backup has been due.
  const before = isSameLocation(settings, access.backupStore) ? access.backupStore : undefined;
  return putStore(context, {
    ...settings,
    last: before?.last ?? null,
    sinceAt: before?.sinceAt ?? nowMs,
  });
}

export function recordBackup(
  context: ApplyContext,
  { place, backup, startedAt }: CommandOf<'recordBackup'>,
): Outcome {
  const store = context.state.access.backupStore;
  if (store === undefined || !isSameLocation(place, store))
    return { code: 'stale', reason: 'the store was changed during the backup' };
  return putStore(context, { ...store, last: backup, sinceAt: startedAt });
}

/**
 * If the deleted backup was the latest of the state or of a volume, the cluster stops showing it,
 * and makes a new backup at once.
 */
export function deleteBackup(context: ApplyContext, { id }: CommandOf<'deleteBackup'>): Outcome {
  const { state, index } = context;
  const record = [...state.volumes.backups.values()].find(({ last }) => last?.id === id);
  if (record !== undefined)
    state.volumes.putBackups({ ...record, last: null, sinceAt: state.nowMs });
  forgetCollapse(context, id);

  const store = state.access.backupStore;
  if (store?.last?.id !== id) return { code: 'ok', revision: index };
  return putStore(context, { ...store, last: null, sinceAt: state.nowMs });
}

/**
 * A *collapse* is a backup that is suddenly much smaller than an earlier backup. A user who deletes
 * that earlier backup does not need its data, so the warning about the collapse ends.
 */
function forgetCollapse({ state: { volumes } }: ApplyContext, backupId: string): void {
  for (const record of [...volumes.backups.values()]) {
    if (record.last?.collapse?.backupId !== backupId) continue;
    const { collapse: _, ...last } = record.last;
    volumes.putBackups({ ...record, last });
  }
}
