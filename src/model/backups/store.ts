/*
 * Backups in an S3-compatible store (docs/decisions/operations.md#backups). The code that talks to
 * the store is in src/backups.
 */
import type { ClusterTime, WallTime } from '../time.ts';

/**
 * `s3://BUCKET` or `s3://BUCKET/PREFIX`. The prefix is limited to characters that every store
 * accepts, and none of its folders may be `.` or `..`.
 */
export const STORE_URL_PATTERN =
  '^s3://[A-Za-z0-9][A-Za-z0-9._-]{1,62}(/(?!\\.\\.?(/|$))[A-Za-z0-9._=-]+)*/?$';
export const REGION_PATTERN = '^[A-Za-z0-9][A-Za-z0-9-]{0,62}$';
export const DEFAULT_REGION = 'us-east-1';
export const DEFAULT_BACKUP_EVERY_MS = 900_000;

/** Where backups are stored. */
export interface StoreAddress {
  /** `s3://BUCKET/PREFIX` */
  readonly to: string;
  /** The URL of the store, or null for AWS. */
  readonly endpoint: string | null;
  readonly region: string;
}

/** A permanent access key of the store. */
export interface StoreCredentials {
  /** What the variable `AWS_ACCESS_KEY_ID` usually holds. */
  readonly accessKeyId: string;
  /** What the variable `AWS_SECRET_ACCESS_KEY` usually holds. */
  readonly secretAccessKey: string;
}

/** How many backups of one source are kept. Only hours and days that have a backup are counted. */
export interface Retention {
  /** This many of the newest backups are kept. */
  readonly last: number;
  /** For this many hours, the newest backup of each hour is kept. */
  readonly hourly: number;
  /** For this many days (in UTC), the newest backup of each day is kept. */
  readonly daily: number;
}

export const DEFAULT_RETENTION: Retention = { last: 12, hourly: 48, daily: 30 };
/** The highest value of each field of a retention. */
export const MAX_KEPT = 10_000;

/** What a backup was made of. Retention only compares backups that have the same source. */
export interface BackupSource {
  readonly clusterId: string;
  /** The text of `formatTimeline`. A cluster begins a new timeline when it is restored. */
  readonly timeline: string;
  /** Null for the state of the cluster. A volume that is created anew has a new `id`. */
  readonly volume: { readonly name: string; readonly id: string } | null;
}

/** What the keys of a backup's objects say about the backup. */
export interface BackupName {
  /** Unique in the store, such as `20270115T093000Z-4711-k3x9ab`. */
  readonly id: string;
  /** The cluster, the timeline and, if it is not a backup of the state, the volume. */
  readonly source: BackupSource;
  /** Milliseconds since 1970, in whole seconds. */
  readonly createdAt: WallTime;
  /** The cluster's revision when the backup began. It orders backups even if a clock is wrong. */
  readonly revision: number;
}

/** A backup whose manifest appears in a listing of the store. */
export interface BackupRef extends BackupName {
  /** The size of the encrypted data, or null if the data is missing. */
  readonly bytes: number | null;
}

/** Short hashes of a volume's `dump` and `restore` (backups/fingerprints.ts). */
export interface CommandFingerprints {
  readonly dump: string;
  readonly restore: string;
}

/**
 * Describes a backup whose successor had less than a tenth of its size
 * (backups/shrunken-backups.ts).
 */
export interface Collapse {
  readonly backupId: string;
  readonly bytes: number;
  readonly plainBytes: number;
  /** Retention does not delete the backup before this time. */
  readonly expiresAt: WallTime;
}

/** The small object that is written after the data. A backup exists only if it has a manifest. */
export interface BackupManifest extends BackupName {
  readonly format: 1;
  /** What the decrypted data is. `state` is the file that `quorate backup FILE` writes. */
  readonly content: string;
  /** Only for a volume: the size of its archive or dump before the compression. */
  readonly plainBytes?: number;
  /** Only for a dump: the commands that the volume declared at that time. */
  readonly fingerprints?: CommandFingerprints;
  /** Only for a volume: the earlier backups that are protected from retention, oldest first. */
  readonly collapses?: readonly Collapse[];
  /** Only for the state: the volumes whose files declare backups. */
  readonly volumeNames?: readonly string[];
  /** The size and the SHA-256 (in hex) of the encrypted data. */
  readonly bytes: number;
  readonly sha256: string;
  /** The public half of the recovery key that opens the data, in the form of age: `age1...`. */
  readonly recipient: string;
  /** The name of the machine that made the backup, and its release of Quorate. */
  readonly createdBy: string;
  readonly version: string;
}

/** A backup in the store, with what its manifest says. */
export interface StoredBackup extends BackupRef {
  /**
   * The public half of the recovery key that opens the backup. Null if the manifest is unreadable.
   */
  readonly recipient: string | null;
  /** The SHA-256 of the encrypted data, in hex. Null if the manifest is unreadable. */
  readonly sha256: string | null;
  /** Why the backup cannot be used, or null. Damage inside the data only shows in a download. */
  readonly damage: string | null;
}

/** Splits `s3://BUCKET/PREFIX`. The returned `prefix` is empty, or ends with a slash. */
export function parseStoreUrl(to: string): { readonly bucket: string; readonly prefix: string } {
  const [bucket = '', ...folders] = to.slice('s3://'.length).split('/').filter(Boolean);
  return { bucket, prefix: folders.map((folder) => `${folder}/`).join('') };
}

/** The address for messages, such as `s3://backups/production at https://s3.example`. */
export const formatStore = ({ to, endpoint }: Pick<StoreAddress, 'to' | 'endpoint'>): string =>
  endpoint === null ? to : `${to} at ${endpoint}`;

/** What an admin has set. */
export interface StoreSettings extends StoreAddress {
  readonly everyMs: number;
  readonly keep: Retention;
  /** No response contains these. Null after a restore without the recovery key. */
  readonly credentials: StoreCredentials | null;
  /** True if this cluster is an independent copy of a cluster whose backups are in this store. */
  readonly isReadOnly: boolean;
}

/** The store of a cluster, as the replicated state holds it. */
export interface BackupStore extends StoreSettings {
  /** The last backup of the state that has reached this store. */
  readonly last: StoredBackup | null;
  /** When `last` was begun or, without a backup, since when a backup has been due. */
  readonly sinceAt: ClusterTime;
}

export const isSameLocation = (
  a: Pick<StoreAddress, 'to' | 'endpoint'>,
  b: typeof a | undefined,
): boolean => a.to === b?.to && a.endpoint === b.endpoint;

/**
 * The age at which the last backup of a source counts as overdue. The next backup may be late by
 * two intervals, but by at least 30 seconds and at most one hour. For example, a daily backup is
 * overdue after 25 hours.
 */
export function getOverdueMs(everyMs: number): number {
  const allowedDelayMs = Math.max(30_000, Math.min(2 * everyMs, 3_600_000));
  return everyMs + allowedDelayMs;
}
