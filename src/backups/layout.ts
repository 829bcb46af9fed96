/*
 * The keys of the objects, below the prefix of the store's address:
 *
 *   CLUSTER/TIMELINE/state/ID.age               the encrypted data
 *   CLUSTER/TIMELINE/state/ID.json              the manifest, which is written last
 *   CLUSTER/TIMELINE/state/ID.upload            says that a multipart upload of the data was begun
 *   CLUSTER/TIMELINE/volumes/NAME/VOLUME/ID.*   the same three objects for a volume
 *
 * A source is what is backed up: the state or one volume, on one timeline. A restore of the cluster
 * begins a new timeline, whose name starts with a higher number.
 *
 * Each source has its own folder, and no key names a machine, because the leader changes. An object
 * with any other key belongs to somebody else, and is never read or deleted.
 */
import type { BackupName, BackupSource } from '../model/backups/store.ts';
import type { WallTime } from '../model/time.ts';
import { type Random, randomString } from '../shared/random.ts';

export type ObjectKind = 'age' | 'json' | 'upload';

const TIMELINE_FOLDER = /(?<clusterId>[^/]+)\/(?<timeline>\d{1,15}\.[a-z0-9]+)/;
const CONTENT_FOLDER = /(?:state|volumes\/(?<volumeName>[^/]+)\/(?<volumeId>[^/]+))/;
const BACKUP_ID = /(?<id>(?<time>\d{8}T\d{6}Z)-(?<revision>\d{1,15})-[a-z0-9]+)/;
const KEY = new RegExp(
  `^${TIMELINE_FOLDER.source}/${CONTENT_FOLDER.source}/${BACKUP_ID.source}\\.(?<kind>age|json|upload)$`,
);

/**
 * Names a backup `TIME-REVISION-SUFFIX`. The suffix makes the name unique, so that no object is
 * ever overwritten. `unique` is either the suffix itself or the source of a random suffix.
 */
export function createBackupName(
  source: BackupSource,
  revision: number,
  nowMs: WallTime,
  unique: Random | string,
): BackupName {
  const time = new Date(nowMs).toISOString().replace(/[-:]|\.\d+/g, '');
  const suffix = typeof unique === 'string' ? unique : randomString(unique, 6);
  const id = `${time}-${revision}-${suffix}`;
  return { id, source, createdAt: parseTime(time), revision };
}

/** Reads a time such as `20261231T235959Z`. */
const parseTime = (time: string): WallTime =>
  Date.parse(time.replace(/(....)(..)(..)T(..)(..)/, '$1-$2-$3T$4:$5:'));

/** Ends with a slash, so that the folder of `data` does not include the folder of `data2`. */
export function toFolder({ clusterId, timeline, volume }: BackupSource): string {
  const content = volume === null ? 'state' : `volumes/${volume.name}/${volume.id}`;
  return `${clusterId}/${timeline}/${content}/`;
}

export const toKey = ({ source, id }: BackupName, kind: ObjectKind): string =>
  `${toFolder(source)}${id}.${kind}`;

/** Returns null for an object that is not part of a backup. */
export function parseKey(
  key: string,
): { readonly name: BackupName; readonly kind: ObjectKind } | null {
  const fields = KEY.exec(key)?.groups;
  if (fields === undefined) return null;

  const { clusterId = '', timeline = '', volumeName, volumeId = '' } = fields;
  const { id = '', time = '', revision, kind } = fields;
  const createdAt = parseTime(time);
  if (Number.isNaN(createdAt)) return null;

  const volume = volumeName === undefined ? null : { name: volumeName, id: volumeId };
  return {
    name: { id, source: { clusterId, timeline, volume }, createdAt, revision: Number(revision) },
    kind: kind as ObjectKind,
  };
}

/**
 * Sorts the backups of one cluster, newest first. The clock only decides between equal revisions.
 */
export const compareNewestFirst = (a: BackupName, b: BackupName): number =>
  Number.parseInt(b.source.timeline, 10) - Number.parseInt(a.source.timeline, 10) ||
  b.revision - a.revision ||
  (a.id < b.id ? 1 : -1);
