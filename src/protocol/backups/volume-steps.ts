/* What the leader answers to the steps of a task that backs up or restores volumes. */
import type { StoredBackup } from '../../model/backups/store.ts';
import type { BackupPolicy, DumpCommands, VolumeContent } from '../../model/backups/volumes.ts';
import type { VolumeRef } from '../../model/volume.ts';
import type { Assignment } from '../schemas/workers.ts';
import type { VolumeStep } from './volume-schemas.ts';

export type StepOf<Type extends VolumeStep['type']> = Extract<VolumeStep, { type: Type }>;

/** A volume that a restore must fill. `id` is the id that the new directory gets. */
export interface RestoredVolume extends VolumeRef {
  /** Null if the volume stays empty. `fileKey` is in hex, and opens only this backup. */
  readonly source: {
    readonly backup: StoredBackup;
    readonly content: VolumeContent;
    readonly fileKey: string;
  } | null;
  /** Whether programs write to the volume. Their user may have another number on this machine. */
  readonly isForPrograms: boolean;
}

/**
 * A restore checks the loaded data by dumping it again, and comparing the size with the backup's.
 */
export interface DumpCheck {
  /** The volume's current dump command, and for how long that command may write nothing. */
  readonly dump: readonly string[];
  readonly idleTimeoutMs: number;
  /**
   * Whether another command has made the backup, so that the sizes may differ for a good reason.
   */
  readonly hasDumpChanged: boolean;
}

/** A temporary instance of a service, and the dumps that it loads. */
export interface Loader {
  readonly assignment: Assignment;
  /** A command that succeeds once the dumps can be loaded, or null to use the health check. */
  readonly ready: readonly string[] | null;
  readonly dumps: readonly {
    readonly name: string;
    readonly command: DumpCommands['restore'];
    /** How the restored data is checked. Missing if the user skips the check. */
    readonly check?: DumpCheck;
  }[];
}

export interface StepResults {
  beginBackup: Pick<BackupPolicy, 'isLive' | 'commands'> & {
    readonly backupId: string;
    /** The public key for which the worker must encrypt the backup. */
    readonly recipient: string;
    /** For how long a dump may write nothing. */
    readonly idleTimeoutMs: number;
    /** The state of the service that makes the dump. */
    readonly rollout?: { readonly version: number; readonly isUnderWay: boolean };
  };
  /** The URL accepts only this part of this upload. The first call begins the upload. */
  signPart: { readonly uploadId: string; readonly url: string };
  abortBackup: object;
  /** The backup exists once this has succeeded. */
  finishBackup: object;
  /**
   * With `isDone`, an earlier attempt has replaced the volumes, and `volumes` are the new volumes.
   */
  beginRestore: {
    readonly isDone: boolean;
    readonly volumes: readonly RestoredVolume[];
    readonly isTest: boolean;
    /** Whether a program must be kept from old data, and in a check from the network. */
    readonly mustHideOldData?: boolean;
    readonly loaders: readonly Loader[];
  };
  signDownload: { readonly url: string };
  /** The worker repeats this step until no task is `running` on the old volumes. */
  stopUsers: { readonly running: number; readonly loaders: readonly Loader[] };
  /** Replaces the volumes. */
  finishRestore: object;
}
