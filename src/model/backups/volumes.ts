/* Backups and restores of volumes. cluster/commands/backups/volumes.ts describes how they work. */

import type { NodeId, TaskId } from '../ids.ts';
import type { Task } from '../task.ts';
import type { ClusterTime, WallTime } from '../time.ts';
import type { Collapse, Retention, StoredBackup } from './store.ts';

export const DEFAULT_VOLUME_BACKUP_EVERY_MS = 3_600_000;
/** For how long a volume's old backup outlives the backups that are forced (`keepsOldUntil`). */
export const KEEPS_OLD_MS = 24 * 3_600_000;
export const DEFAULT_DUMP_IDLE_TIMEOUT_MS = 3_600_000;

/**
 * The `content` of a manifest: a tar archive or the output of a dump command, compressed by gzip.
 */
export const VOLUME_CONTENTS = ['tar.gz', 'dump.gz'] as const;
export type VolumeContent = (typeof VOLUME_CONTENTS)[number];

/** A dump that is put into the empty volume before any instance starts. */
export interface FileRestore {
  /** The path within the volume, such as `dump.rdb`. */
  readonly file: string;
}

/** Commands that run in an instance of `service`, with the instance's user and environment. */
export interface DumpCommands {
  readonly service: string;
  /** Writes the dump to its standard output. */
  readonly dump: readonly string[];
  /** A command that reads the dump from its standard input, or the file that the dump becomes. */
  readonly restore: readonly string[] | FileRestore;
  /** Succeeds once `restore` can run. With null, the service's health check is used. */
  readonly ready: readonly string[] | null;
}

/** The `backup` of a volume in a file. */
export interface BackupPolicy {
  readonly everyMs: number;
  /** What is missing here is taken from the store's settings. */
  readonly keep: Partial<Retention>;
  /** Whether the files may be archived while they change. */
  readonly isLive: boolean;
  /** Null if the volume is saved as an archive of its files. */
  readonly commands: DumpCommands | null;
  /** For how long a dump may write nothing. Missing unless the file sets it. */
  readonly idleTimeoutMs?: number;
  /**
   * Set if the volume is emptied on purpose, so that a much smaller backup is no reason to warn.
   */
  readonly mayShrink?: true;
}

/** False means that the file says `backup: false`, and null that the file says nothing. */
export type DeclaredPolicy = BackupPolicy | false | null;

export const hasOptedOut = (policy: DeclaredPolicy | undefined): policy is false =>
  policy === false;
export const isUndeclared = (policy: DeclaredPolicy): policy is null => policy === null;

/** Returns null unless the policy saves the volume as a dump. */
export const getDumpCommands = (policy: DeclaredPolicy | undefined): DumpCommands | null =>
  policy ? policy.commands : null;

export interface LastBackup {
  readonly id: string;
  readonly createdAt: WallTime;
  readonly bytes: number;
  /**
   * The id of the volume that was saved, and the `formatStore` of the store that has the backup.
   */
  readonly volumeId: string;
  readonly store: string;
  /**
   * Set if the backup needs a recovery key that has been replaced. Another backup is then due at
   * once.
   */
  readonly needsOldKey?: true;
  /** Set if the dump command has changed since this backup. Another backup is then due at once. */
  readonly hasOldCommand?: true;
  /** Set if this backup has less than a tenth of the size of a backup that is still protected. */
  readonly collapse?: Collapse;
}

/** The backup from which a volume is restored. */
export interface RestoreSource {
  readonly backup: StoredBackup;
  readonly content: VolumeContent;
  /** The key of this one file, which is useless without the store's credentials (file-keys.ts). */
  readonly sealedKey: string;
}

/** One volume of a restore. */
export interface RestorePart {
  readonly name: string;
  /** The id of the volume that the user has agreed to replace, or null if there was no volume. */
  readonly replacedId: string | null;
  /** Null for a volume with `backup: false`, which is created empty. */
  readonly source: RestoreSource | null;
  /**
   * With `skip`, the restored dump is not checked. With `dumpChanged`, the error for a small
   * result says that the dump command has changed since the backup.
   */
  readonly check?: 'skip' | 'dumpChanged';
  /** The user accepts that a temporary program can reach the old directory and the network. */
  readonly allowsUnisolated?: true;
}

export type RestorePhase = 'checking' | 'loading' | 'done';

/**
 * What the cluster knows about the backups of the volume with this name, which may not exist yet.
 */
export interface VolumeBackups {
  readonly name: string;
  readonly policy: DeclaredPolicy;
  /** The `keep` of the last policy, while the volume has opted out. Older backups may remain. */
  readonly formerKeep?: Partial<Retention>;
  /** The token that has stored the policy's commands. Missing if that is unknown. */
  readonly tokenId?: string;
  /**
   * Somebody other than an admin has forced a backup or changed the policy. Many quick backups could
   * push out all earlier ones, so until this time a backup from a day ago is kept in addition.
   */
  readonly keepsOldUntil?: ClusterTime;
  readonly last: LastBackup | null;
  /** When `last` was begun or, without a backup, since when a backup has been due. */
  readonly sinceAt: ClusterTime;
  /** The unfinished task that backs the volume up or restores it, or null. */
  readonly taskId: TaskId | null;
  /** Why the last task for a backup has failed, or null if that task has succeeded. */
  readonly failure: {
    readonly taskId: TaskId;
    readonly reason: string;
    readonly at: ClusterTime;
  } | null;
  /** Set while `taskId` is a restore. */
  readonly restore:
    | (RestorePart & { readonly nodeId: NodeId; readonly phase: RestorePhase })
    | null;
  /** The unfinished test of a restore that a user has asked for by this volume's name. */
  readonly test?: {
    readonly taskId: TaskId;
    readonly nodeId: NodeId;
    readonly parts: readonly RestorePart[];
  };
}

export const createVolumeBackups = (name: string, sinceAt: ClusterTime): VolumeBackups => ({
  name,
  policy: null,
  last: null,
  sinceAt,
  taskId: null,
  failure: null,
  restore: null,
});

/**
 * The id of the volumes that a restore task creates. It contains the epoch of the current attempt,
 * so that no attempt can use the files of another attempt.
 */
export const toRestoredId = ({ submitted, status }: Task): string =>
  `${Math.floor(submitted.at).toString(36)}-r${status.epoch}`;
