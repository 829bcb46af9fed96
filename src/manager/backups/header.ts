import type { SnapshotMeta } from '../../../raft/entry.ts';
import type { TaskState } from '../../model/task.ts';
import type { WallTime } from '../../model/time.ts';
import type { EncryptedBox } from '../keys/recovery-key.ts';

/** Must be raised with every change of the format. */
export const BACKUP_FORMAT = 5;

/** The first line of a backup. */
export interface BackupHeader {
  readonly format: number;
  readonly clusterId: string;
  /** The text of `formatTimeline`. */
  readonly timeline: string;
  /** Milliseconds since 1970, by the clock of the manager that made the backup. */
  readonly createdAt: WallTime;
  /** The name of that manager, and its version of Quorate. */
  readonly createdBy: string;
  readonly version: string;
  /** The version of the records in the state. A manager can read only its own record version. */
  readonly recordVersion: number;
  readonly clusterVersion: number;
  /** `meta.index` is the revision of the state. */
  readonly meta: SnapshotMeta;
  readonly tasks: { readonly [State in TaskState]: number };
  /** Whether the cluster has its own CA. */
  readonly tls: boolean;
  /** The CAs, encrypted for the recovery key. Null without CAs or without a recovery key. */
  readonly cas: EncryptedBox | null;
  /**
   * The values of secrets, encrypted for the recovery key. Null if there is no recovery key, and
   * missing if there are no values.
   */
  readonly secrets?: EncryptedBox | null;
}

/** A backup cannot be used. The text says why, and what to do. */
export class BackupError extends Error {
  readonly code: 'backupDamaged' | 'backupFormat' | 'dataTooOld' | 'recoveryKeyWrong';
  constructor(code: BackupError['code'], message: string) {
    super(message);
    this.name = 'BackupError';
    this.code = code;
  }
}
