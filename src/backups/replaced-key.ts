/*
 * Suppose that an operator replaces the recovery key, and later restores a backup from before that
 * day. The restored cluster would encrypt its backups for the old key again, which may have leaked
 * or may soon be thrown away. A newer backup shows that the key was replaced.
 *
 * The newer key itself is never taken over, because anybody who can write to the store could have
 * chosen it. Such a writer can only cause a question.
 */
import type { BackupRef } from '../model/backups/store.ts';
import { describeBackups, listBackups } from './catalog.ts';
import type { ObjectStore } from './object-store.ts';

/**
 * Returns the id of a backup of this cluster that was made after `createdAt`, and for another key
 * than `recipient`. Returns null if there is none.
 */
export async function findBackupWithOtherKey(
  store: ObjectStore,
  { clusterId, createdAt }: { readonly clusterId: string; readonly createdAt: number },
  recipient: string,
): Promise<string | null> {
  const newer = (await listBackups(store, clusterId)).filter((ref) => ref.createdAt > createdAt);
  const backups = await describeBackups(store, pickNewestOfEach(newer));
  return backups.find((backup) => ![null, recipient].includes(backup.recipient))?.id ?? null;
}

/**
 * Keeps the two newest backups of the state and of each volume, because the newest may be damaged.
 * A volume may have the only backup with the new key. `refs` begins with the newest.
 */
function pickNewestOfEach(refs: readonly BackupRef[]): BackupRef[] {
  const counts = new Map<string | undefined, number>();
  return refs.filter(({ source }) => {
    const count = (counts.get(source.volume?.name) ?? 0) + 1;
    counts.set(source.volume?.name, count);
    return count <= 2;
  });
}
