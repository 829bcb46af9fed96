/** Decides how the cluster's store for backups must change to match the file. It is pure. */
import {
  DEFAULT_BACKUP_EVERY_MS,
  DEFAULT_REGION,
  DEFAULT_RETENTION,
  formatStore,
  isSameLocation,
  type Retention,
  type StoreAddress,
} from '../../model/backups/store.ts';
import { formatExactDuration } from '../../model/text/durations.ts';
import type { BackupStoreView } from '../../protocol/backups/store-schemas.ts';
import type { BackupsSection } from '../cluster-file.ts';

export type CurrentStore = Omit<BackupStoreView, 'last' | 'error' | 'warning'>;

export interface StoreChange extends StoreAddress {
  readonly everyMs: number;
  readonly keep: Retention;
  /** Whether the credentials in this shell are sent to the cluster. */
  readonly takesCredentials: boolean;
  /** Whether the user must show the recovery key, because backups will go to a new place. */
  readonly needsKey: boolean;
}

/**
 * Returns null if nothing has to change. A colleague's shell may hold the credentials and the
 * region of another account. So the shell counts only if the cluster has no credentials yet, or if
 * the user has asked for that with `replacesCredentials`.
 */
export function planStore(
  wanted: BackupsSection | null,
  current: CurrentStore | null,
  shell: { readonly replacesCredentials: boolean; readonly region: string | undefined },
): StoreChange | null {
  if (wanted === null) return null;
  const takesCredentials = shell.replacesCredentials || current?.hasCredentials !== true;
  const shellRegion = takesCredentials ? shell.region : undefined;
  const change = {
    to: wanted.to,
    endpoint: wanted.endpoint,
    region: wanted.region ?? shellRegion ?? current?.region ?? DEFAULT_REGION,
    everyMs: wanted.everyMs ?? DEFAULT_BACKUP_EVERY_MS,
    keep: { ...getUnnamedRetention(current?.keep), ...wanted.keep },
  };

  const isSame =
    current !== null &&
    isSameLocation(change, current) &&
    change.region === current.region &&
    change.everyMs === current.everyMs &&
    Object.entries(change.keep).every(([name, n]) => current.keep[name as keyof Retention] === n);
  if (isSame && !takesCredentials) return null;
  return { ...change, takesCredentials, needsKey: !isSameLocation(change, current ?? undefined) };
}

/**
 * Returns the retention counts to use where the file sets none. Somebody may have raised a count
 * with a command, for example to 90 daily backups. Going back to the default would then delete 60
 * backups, so the higher count stays.
 */
const getUnnamedRetention = (current: Retention = DEFAULT_RETENTION): Retention => ({
  last: Math.max(DEFAULT_RETENTION.last, current.last),
  hourly: Math.max(DEFAULT_RETENTION.hourly, current.hourly),
  daily: Math.max(DEFAULT_RETENTION.daily, current.daily),
});

export function describeStoreChange(change: StoreChange): string {
  const source = change.takesCredentials
    ? 'in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY'
    : 'that the cluster has';
  return `Upload a backup to ${formatStore(change)} every ${formatExactDuration(change.everyMs)}, with the credentials ${source}.`;
}
