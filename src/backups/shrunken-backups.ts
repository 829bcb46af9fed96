/*
 * Suppose that somebody empties a table by mistake. The backups keep succeeding, and retention
 * would soon replace the last backup that has the rows. So each backup of a volume is compared with
 * its predecessor. If it has collapsed to less than a tenth, the predecessor is protected for a
 * time.
 *
 * Each manifest repeats the collapses whose protection has not ended. The newest manifest therefore
 * tells any leader what to keep, and tells a restore what is suspect even if the cluster is gone.
 */
import type { BackupManifest, BackupName, BackupRef, Collapse } from '../model/backups/store.ts';
import { listBackups, listBackupsIn, readManifest } from './catalog.ts';
import { compareNewestFirst, toFolder } from './layout.ts';
import type { ObjectStore } from './object-store.ts';

const COLLAPSE_FACTOR = 10;
/** Smaller backups are not checked, because deleting a few rows can shrink them by nine tenths. */
const MIN_PREDECESSOR_BYTES = 100 << 10;
const PROTECTION_MS = 14 * 86_400_000;
/**
 * This limit keeps a manifest small. Beyond it, new collapses are ignored and the old ones stay,
 * because users have been told until when those backups are protected.
 */
const MAX_COLLAPSES = 100;
/** An unreadable manifest must not end a protection, so a few earlier manifests are tried too. */
const MAX_MANIFEST_READS = 3;

/** The size in the store, and the size before compression and encryption. */
type Sizes = Pick<BackupManifest, 'bytes' | 'plainBytes'>;

const hasCollapsed = (beforeBytes = 0, afterBytes = 0): boolean =>
  beforeBytes >= MIN_PREDECESSOR_BYTES && afterBytes * COLLAPSE_FACTOR < beforeBytes;

/** Both sizes count, because a database file can keep its length when its pages are wiped. */
const isMuchSmaller = (before: Sizes, after: Sizes): boolean =>
  hasCollapsed(before.bytes, after.bytes) || hasCollapsed(before.plainBytes, after.plainBytes);

/** The latest collapse from which the volume had not recovered when this backup was made. */
export const findLastingCollapse = (manifest: BackupManifest): Collapse | undefined =>
  manifest.collapses?.findLast((collapse) => isMuchSmaller(collapse, manifest));

/** Returns the `collapses` for the manifest of a new backup. With `mayShrink`, none is added. */
export async function listCollapses(
  store: ObjectStore,
  backup: BackupManifest,
  mayShrink: boolean,
): Promise<Collapse[]> {
  const inFolder = selectEarlier(await listBackupsIn(store, toFolder(backup.source)), backup);
  // After a restore, the earlier backups are in other folders. Listing those takes much longer.
  const listAll = async () =>
    selectEarlier(await listBackups(store, backup.source.clusterId), backup);

  const earlier = inFolder.length > 0 ? inFolder : await listAll();
  const predecessor = await readNewestManifest(store, earlier);
  if (predecessor === null) return [];

  // A protection ends when it expires, or when somebody has deleted the protected backup.
  const unexpired =
    predecessor.collapses?.filter((collapse) => collapse.expiresAt > backup.createdAt) ?? [];
  const existing = unexpired.length > 0 ? await listAll() : [];
  const inherited = unexpired.filter(({ backupId }) => existing.some(({ id }) => id === backupId));

  // A dump is often much smaller than an archive of the same database.
  const isCollapse = predecessor.content === backup.content && isMuchSmaller(predecessor, backup);
  if (!isCollapse || mayShrink || inherited.length >= MAX_COLLAPSES) return inherited;

  const { id: backupId, bytes, plainBytes = 0 } = predecessor;
  return [
    ...inherited,
    { backupId, bytes, plainBytes, expiresAt: backup.createdAt + PROTECTION_MS },
  ];
}

/**
 * The complete backups of the same cluster and volume name that precede `backup`, in the order of
 * `refs`.
 */
export const selectEarlier = (refs: readonly BackupRef[], backup: BackupName): BackupRef[] =>
  refs
    .filter(({ source }) => source.clusterId === backup.source.clusterId)
    .filter(({ source }) => source.volume?.name === backup.source.volume?.name)
    .filter((ref) => ref.bytes !== null && compareNewestFirst(ref, backup) > 0);

async function readNewestManifest(
  store: ObjectStore,
  refs: readonly BackupRef[],
): Promise<BackupManifest | null> {
  for (const ref of refs.slice(0, MAX_MANIFEST_READS)) {
    const manifest = await readManifest(store, ref);
    if (manifest !== null) return manifest;
  }
  return null;
}
