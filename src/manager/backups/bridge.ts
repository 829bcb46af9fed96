/*
 * The only way into this release for the data of 0.11.0, which was never published. A backup holds
 * records and no log entries, so no rule of that release is needed. The two releases encode their
 * records alike, and `convertBridgedRecord` changes the few records whose meaning differs.
 * test/fixtures/bridge.test.ts restores a real backup of 0.11.0.
 */
import {
  decodeMeta,
  decodeRecord,
  encodeMeta,
  encodeRecord,
  META_KEY,
} from '../../cluster/codec/records.js';
import { findEntityKind, SERVICES } from '../../cluster/state/entities.js';
import { OLDEST_VERSION } from '../../model/versions.js';
import { BACKUP_FORMAT, BackupError, type BackupHeader } from './header.js';

const BRIDGED = { format: 4, clusterVersion: 8 };
const DEPLOYMENTS_PREFIX = 'vd/';
const RUN_MARKS = ['hasFilePermissions', 'hasVolumeReferences'];

type Versioning = Pick<BackupHeader, 'format' | 'clusterVersion'>;

/** Whether 0.11.0 has made the backup, after the upgrade to that release had been finished. */
export const isBridged = ({ format, clusterVersion }: Versioning): boolean =>
  format === BRIDGED.format && clusterVersion === BRIDGED.clusterVersion;

/** Throws BackupError if the backup is too old for the bridge. */
export function refuseOlderBackup(path: string, header: BackupHeader): void {
  if (header.format < BACKUP_FORMAT && !isBridged(header))
    throw new BackupError(
      'dataTooOld',
      `${path} was made by Quorate ${header.version}, before the cluster had finished its upgrade to 0.11.0. Nothing was changed. Upgrade the cluster to 0.11.0, run quorate upgrade finish, and make a new backup. See docs/operations/upgrade.md#from-a-clone-of-0110`,
    );
}

/** Returns a record of a bridged backup as this release would have written that record. */
export function convertBridgedRecord(key: string, value: Uint8Array): Uint8Array {
  if (key === META_KEY) return encodeMeta({ ...decodeMeta(value), version: OLDEST_VERSION });
  if (key.startsWith(DEPLOYMENTS_PREFIX)) return encodeRecord(withoutRunMarks(value, key));
  if (findEntityKind(key) !== SERVICES) return value;

  // Probation has other rules now. A restore ends all instances, so an open rollout starts afresh.
  const { probation: _, ...service } = withoutRunMarks(value, key);
  return encodeRecord(service);
}

/**
 * Decodes a record that has the templates of services. With these marks, a template would differ
 * from its unchanged file, so the next `apply` would replace the instances and repeat a migration.
 */
function withoutRunMarks(value: Uint8Array, key: string): Record<string, unknown> {
  const dropMark = (name: string, field: unknown): unknown =>
    field === true && RUN_MARKS.includes(name) ? undefined : field;
  return JSON.parse(JSON.stringify(decodeRecord(value, key), dropMark));
}
