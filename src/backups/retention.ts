/*
 * Decides which backups expire, and deletes them. For example, the retention
 * `{ last: 12, hourly: 48, daily: 30 }` keeps the newest 12 backups, and the newest backup of each
 * of the last 48 hours and 30 days that have a backup.
 */
import type { BackupManifest, BackupName, Retention } from '../model/backups/store.ts';
import { KEEPS_OLD_MS } from '../model/backups/volumes.ts';
import { type BackupObjects, deleteBackup, listObjects } from './catalog.ts';
import { toFolder, toKey } from './layout.ts';
import type { ObjectStore } from './object-store.ts';

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

/**
 * Returns the ids of the backups to keep. `backups` are those of one source, newest first. The
 * current time plays no part, so neither a long outage nor a wrong clock makes a backup expire.
 */
export function selectKept(backups: readonly BackupName[], keep: Retention): Set<string> {
  const kept = new Set(backups.slice(0, keep.last).map(({ id }) => id));
  const rules = [
    [HOUR_MS, keep.hourly],
    [DAY_MS, keep.daily],
  ] as const;

  for (const [periodMs, count] of rules) {
    const periods = new Set<number>();
    for (const { id, createdAt } of backups) {
      const period = Math.floor(createdAt / periodMs);
      if (periods.size >= count || periods.has(period)) continue;
      periods.add(period);
      kept.add(id);
    }
  }
  return kept;
}

/**
 * Returns the newest backup that is a day older than `latest`, and the backup that will take its
 * place. However many backups follow, one of today's backups or an older one thus stays for a day.
 */
function selectOld(backups: readonly BackupName[], latest: BackupName): BackupName[] {
  const isOld = ({ createdAt }: BackupName): boolean =>
    latest.createdAt - createdAt >= KEEPS_OLD_MS;
  const successor = backups.findLast((backup) => !isOld(backup));
  return [backups.find(isOld), successor].filter((backup) => backup !== undefined);
}

/** Whether the store has both the manifest and the data. */
const isComplete = ({ sizes }: BackupObjects): boolean => Boolean(sizes.json && sizes.age);

/**
 * Call this after the backup `latest` has succeeded. Deletes the expired backups of the same
 * source, and what earlier uploads have left unfinished. Touches nothing that is newer than
 * `latest`, because another upload may be in progress, and keeps the backups that the `collapses`
 * of `latest` protect. With `keepsOld`, up to two older backups stay too. Returns the
 * number of backups that were deleted.
 */
export async function prune(
  store: ObjectStore,
  latest: BackupName & Pick<BackupManifest, 'collapses'>,
  keep: Retention,
  { keepsOld = false } = {},
): Promise<number> {
  const all = await listObjects(store, toFolder(latest.source));
  const start = all.findIndex((backup) => backup.name.id === latest.id && isComplete(backup));
  // If the listing lacks the new backup, the older backups may be all that the store has.
  if (start < 0) return 0;

  const upToLatest = all.slice(start);
  const complete = upToLatest.filter(isComplete).map(({ name }) => name);
  const kept = selectKept(complete, keep).add(latest.id);
  for (const { id } of keepsOld ? selectOld(complete, latest) : []) kept.add(id);
  // Each collapse names the last backup from before a volume shrank suddenly (shrunken-backups.ts).
  for (const { backupId } of latest.collapses ?? []) {
    if (complete.some(({ id }) => id === backupId)) kept.add(backupId);
  }

  try {
    // The oldest backup goes first, because some buckets only refuse to delete young objects.
    for (const { name, sizes } of upToLatest.toReversed()) {
      const hasManifestOrData = sizes.json !== undefined || sizes.age !== undefined;
      if (hasManifestOrData && !kept.has(name.id)) await deleteBackup(store, name);
    }
  } finally {
    // Aborting an upload needs other permissions than deleting does, so neither depends on the
    // other. The object of the kind `upload` is a marker that says that an upload was begun.
    for (const { name } of upToLatest.filter(({ sizes }) => sizes.upload !== undefined)) {
      await store.abortUploads(toKey(name, 'age'));
      await store.delete(toKey(name, 'upload'));
    }
  }
  return complete.length - kept.size;
}
