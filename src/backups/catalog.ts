/*
 * Lists, chooses and deletes the backups in a store. A backup consists of its encrypted data
 * (`age`) and a manifest (`json`), and exists only once it has the manifest (layout.ts). A listing
 * gives a `BackupRef`, and reading the manifest turns that into a `StoredBackup`.
 */
import pLimit from 'p-limit';
import type {
  BackupManifest,
  BackupName,
  BackupRef,
  Collapse,
  StoredBackup,
} from '../model/backups/store.ts';
import { QuorateError } from '../protocol/errors.ts';
import { compareNewestFirst, type ObjectKind, parseKey, toKey } from './layout.ts';
import { type ObjectStore, readText } from './object-store.ts';

const MAX_MANIFEST_BYTES = 64 << 10;
const PARALLEL_READS = 8;
/** After a failover, the next backup may have a slightly earlier time, because clocks differ. */
const MAX_CLOCK_SKEW_MS = 60_000;

/** A backup, or the remains of an upload, with the size of each of its objects in the store. */
export interface BackupObjects {
  readonly name: BackupName;
  readonly sizes: { [Kind in ObjectKind]?: number };
}

/** Groups the objects in a folder by their backup, newest first. */
export async function listObjects(store: ObjectStore, folder: string): Promise<BackupObjects[]> {
  const byManifest = new Map<string, BackupObjects>();
  for await (const { key, bytes } of store.list(folder)) {
    const parsed = parseKey(key);
    if (parsed === null) continue;
    const manifestKey = toKey(parsed.name, 'json');
    const objects = byManifest.get(manifestKey) ?? { name: parsed.name, sizes: {} };
    objects.sizes[parsed.kind] = bytes;
    byManifest.set(manifestKey, objects);
  }

  return [...byManifest.values()].sort((a, b) => compareNewestFirst(a.name, b.name));
}

/** Lists the backups of one cluster or of all clusters, newest first. Reads no manifest. */
export const listBackups = (store: ObjectStore, clusterId?: string): Promise<BackupRef[]> =>
  listBackupsIn(store, clusterId === undefined ? '' : `${clusterId}/`);

/** Lists the backups in a folder, newest first. */
export async function listBackupsIn(store: ObjectStore, folder: string): Promise<BackupRef[]> {
  const all = await listObjects(store, folder);
  return all
    .filter(({ sizes }) => sizes.json !== undefined)
    .map(({ name, sizes }) => ({ ...name, bytes: sizes.age ?? null }));
}

/** Reads the manifests of these backups. */
export function describeBackups(
  store: ObjectStore,
  refs: readonly BackupRef[],
): Promise<StoredBackup[]> {
  const limit = pLimit(PARALLEL_READS);
  return Promise.all(refs.map((ref) => limit(() => describeBackup(store, ref)))).finally(
    limit.clearQueue,
  );
}

export async function describeBackup(store: ObjectStore, ref: BackupRef): Promise<StoredBackup> {
  const manifest = await readManifest(store, ref);
  if (manifest === null || manifest.id !== ref.id)
    return { ...ref, recipient: null, sha256: null, damage: 'its manifest is unreadable' };

  const { recipient, sha256, bytes } = manifest;
  return { ...ref, recipient, sha256, damage: findSizeDamage(ref, bytes) };
}

function findSizeDamage({ bytes }: BackupRef, expectedBytes: number): string | null {
  if (bytes === null) return 'its data is missing';
  return bytes === expectedBytes ? null : `it has ${bytes} bytes instead of ${expectedBytes}`;
}

/** Returns null if the manifest is missing or unreadable. */
export const readManifest = async (
  store: ObjectStore,
  name: BackupName,
): Promise<BackupManifest | null> =>
  parseManifest(await readText(store, toKey(name, 'json'), MAX_MANIFEST_BYTES));

/**
 * A collapse records that a volume shrank suddenly after the backup `backupId`
 * (shrunken-backups.ts).
 */
const isValidCollapse = ({ backupId, bytes, plainBytes, expiresAt }: Collapse): boolean =>
  /^[\w-]{1,128}$/.test(backupId) &&
  [bytes, plainBytes, new Date(expiresAt).getTime()].every(Number.isInteger);

function parseManifest(text: string | null): BackupManifest | null {
  try {
    const manifest = JSON.parse(text ?? '') as BackupManifest;
    const { format, bytes, sha256, recipient, collapses = [], volumeNames = [] } = manifest;
    const isValid =
      format === 1 &&
      Number.isInteger(bytes) &&
      /^[0-9a-f]{64}$/.test(sha256) &&
      /^age1[a-z0-9]{58}$/.test(recipient) &&
      collapses.every(isValidCollapse) &&
      volumeNames.every((name) => typeof name === 'string');
    return isValid ? manifest : null;
  } catch {
    return null;
  }
}

export interface BackupChoice {
  /** By default, the newest backup is chosen. */
  readonly id?: string | undefined;
  /** Needed if the backups belong to several clusters, unless `id` is given. */
  readonly clusterId?: string | undefined;
  /** The name of a volume. By default, a backup of the cluster's state is chosen. */
  readonly volume?: string | undefined;
}

/**
 * Chooses from the result of `listBackups`. The newest backup is returned even if it is damaged,
 * because only the user may decide to lose more data. Throws a QuorateError with the code
 * backupNotFound or backupAmbiguous.
 */
export function chooseBackup(
  refs: readonly BackupRef[],
  { id, clusterId, volume }: BackupChoice = {},
): BackupRef {
  const candidates = refs
    .filter((ref) => clusterId === undefined || ref.source.clusterId === clusterId)
    .filter((ref) => (id === undefined ? ref.source.volume?.name === volume : ref.id === id));
  const [newest] = candidates;
  if (newest === undefined) throw backupNotFound({ id, clusterId, volume });

  // The oldest backups are entered first, so each cluster ends up with its newest backup.
  const clusters = new Map<string, BackupRef>();
  for (const ref of candidates.toReversed()) clusters.set(ref.source.clusterId, ref);
  if (clusters.size === 1) return newest;

  const choices = Array.from(
    clusters,
    ([id, { createdAt }]) => `${id} (last backup ${new Date(createdAt).toISOString()})`,
  );
  throw new QuorateError(
    'backupAmbiguous',
    `the store has backups of ${clusters.size} clusters: ${choices.join(', ')}. Choose a cluster or a backup by its id`,
  );
}

function backupNotFound({ id, clusterId, volume }: BackupChoice): QuorateError {
  let problem = 'the store has no backup';
  if (id) problem += ` ${id}`;
  if (id === undefined && volume) problem += ` of the volume ${volume}`;
  if (clusterId) problem += ` of the cluster ${clusterId}`;
  return new QuorateError(
    'backupNotFound',
    `${problem}. Check the bucket and the prefix, and see quorate backup list`,
  );
}

/**
 * The newest backup is chosen by its timeline and revision, and not by its time. If another backup
 * of the same thing has a later time, this returns a warning for the user, and otherwise null.
 */
export function describeLaterBackup(refs: readonly BackupRef[], newest: BackupRef): string | null {
  const { clusterId, volume } = newest.source;
  const [later] = refs
    .filter(({ source }) => source.clusterId === clusterId && source.volume?.name === volume?.name)
    .filter(({ createdAt }) => createdAt > newest.createdAt + MAX_CLOCK_SKEW_MS)
    .sort((a, b) => b.createdAt - a.createdAt);
  if (later === undefined) return null;
  return `the backup ${newest.id} is the furthest in the cluster's history, but ${later.id} has a later time. Either a clock was wrong, the managers' disks were rolled back, or the old cluster kept running after a restore. To use the backup with the later time, add --backup ${later.id}`;
}

/** The manifest goes first, so an interrupted deletion leaves nothing that looks like a backup. */
export async function deleteBackup(store: ObjectStore, backup: BackupName): Promise<void> {
  for (const kind of ['json', 'age', 'upload'] as const) await store.delete(toKey(backup, kind));
}
