/*
 * The schemas for the backups of volumes, in this order: what a file declares, the status that
 * users see, the plan and the request of a restore, and the steps that a worker asks the leader to
 * take.
 */
import { type Static, Type } from 'typebox';
import { VOLUME_CONTENTS } from '../../model/backups/volumes.ts';
import { VOLUME_NAME_PATTERN } from '../../model/ids.ts';
import { Closed, Duration, Id, Nullable, Query, ReadonlyList } from '../schemas/common.ts';
import { RetentionSchema, StoredBackupSchema } from './store-schemas.ts';

const Words = (description: string) =>
  ReadonlyList(Type.String({ maxLength: 8192 }), { minItems: 1, maxItems: 100, description });
const Command = (description: string) => Type.Optional(Words(description));

export const VolumeDefinitionSchema = Closed({
  backup: Type.Optional(
    Type.Union(
      [
        Closed({
          every: Type.Optional(Duration('every', 'How often a backup is made. Default: 1h')),
          keep: Type.Optional(RetentionSchema),
          live: Type.Optional(
            Type.Boolean({
              description: 'Archive the files although a service may be changing them',
            }),
          ),
          mayShrink: Type.Optional(
            Type.Boolean({
              description:
                'The volume is emptied on purpose, so do not warn if a backup is much smaller than its predecessor',
            }),
          ),
          idleTimeout: Type.Optional(
            Duration(
              'idleTimeout',
              'A dump that writes nothing for this long is ended. Default: 1h',
            ),
          ),
          service: Type.Optional(
            Type.String({
              maxLength: 96,
              description:
                'The service in which the commands run. Default: the only service that writes to the volume',
            }),
          ),
          dump: Command('A command that writes a dump to its standard output'),
          restore: Type.Optional(
            Type.Union([
              Words('A command that loads the dump from its standard input'),
              Closed({
                file: Type.String({
                  maxLength: 1024,
                  description:
                    'The path within the volume at which the dump is saved before any instance starts, such as dump.rdb',
                }),
              }),
            ]),
          ),
          ready: Command(
            "A command that succeeds once the dump can be loaded. Default: the service's health check",
          ),
        }),
        Type.Literal(false),
      ],
      { description: 'How the volume is backed up, or false if the volume needs no backups' },
    ),
  ),
});
/**
 * The settings of a volume in a file.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export type VolumeDefinition = Static<typeof VolumeDefinitionSchema>;

export const VolumeBackupStatusSchema = Type.Object({
  state: Type.Enum(['ok', 'waiting', 'failing', 'overdue', 'noStore', 'off'], {
    description:
      '`waiting` means that the first backup is still to come, `noStore` that the cluster has no store to which it may write, and `off` that the file says `backup: false`',
  }),
  everyMs: Nullable(Type.Integer()),
  last: Nullable(
    Type.Object(
      {
        id: Type.String(),
        createdAt: Type.Number({
          description: 'When the backup began, in milliseconds since 1970',
        }),
        bytes: Type.Integer({ description: 'The size of the backup in the store' }),
      },
      { description: 'The last good backup' },
    ),
  ),
  error: Nullable(Type.String({ description: 'Why the last backup has failed' })),
  taskId: Nullable(
    Type.String({
      description:
        'The task that is backing up or restoring the volume, or else the backup that has failed',
    }),
  ),
});
/**
 * The state of the backups of a volume, with its last good backup.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export type VolumeBackupStatus = Static<typeof VolumeBackupStatusSchema>;

export const VolumeBackupsResponseSchema = Type.Object({ backups: Type.Array(StoredBackupSchema) });
export const VolumeTaskResponseSchema = Type.Object({
  taskId: Type.String(),
  hasBegunEarlier: Type.Boolean({
    description: 'True if the task was already running, so that it may miss the latest changes',
  }),
});

const BackupId = Type.String({ maxLength: 128 });
const IsTest = Type.Boolean({
  description: 'Only test the restore, in isolation. Nothing is stopped or replaced',
});
export const RestoreQuerySchema = Query({
  test: Type.Enum(['true', 'false'], { description: 'Plan only a test of the restore' }),
  nodeId: Id,
  backup: {
    ...BackupId,
    description: 'The id of a backup. Default: the newest backup',
  } as typeof BackupId,
});

const BackupSizeSchema = Type.Object({
  bytes: Type.Integer({ description: 'The size of the backup in the store' }),
  plainBytes: Type.Integer({
    description: 'The size of the dump or archive before its compression',
  }),
});

export const RestorePlanSchema = Type.Object({
  nodeId: Type.String({ description: 'The node that will have the restored volumes' }),
  volumes: Type.Array(
    Type.Object({
      name: Type.String(),
      replaces: Nullable(
        Type.Object(
          { id: Type.String(), nodeId: Type.String() },
          { description: 'The data that will be set aside' },
        ),
      ),
      backup: Nullable(StoredBackupSchema),
      size: Type.Optional(BackupSizeSchema),
      predecessor: Type.Optional(
        Type.Object(
          { id: Type.String(), size: BackupSizeSchema },
          { description: 'The backup before the chosen backup, if the store has one' },
        ),
      ),
      hasOtherCopy: Type.Boolean({
        description:
          'Whether another node has a copy of the volume, which may be newer than any backup',
      }),
      isDump: Type.Boolean({
        description:
          'Whether the backup is a dump, which a temporary instance of the service will load',
      }),
      header: Nullable(
        Type.String({
          description:
            'The age header of the backup in base64, from which the recovery key opens the key of that one file',
        }),
      ),
    }),
    {
      description:
        'The volumes that are restored together. A volume without a `backup` is created empty',
    },
  ),
  services: Type.Array(Type.String(), { description: 'The services that will be stopped' }),
  temporaryServices: Type.Optional(
    Type.Array(Type.String(), {
      description:
        'The services that will be started on the restored data, to load or check a dump',
    }),
  ),
  isTest: Type.Optional(IsTest),
  warnings: Type.Array(Type.String()),
});
/**
 * What a restore of a volume would do.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export type RestorePlan = Static<typeof RestorePlanSchema>;

export const RestoreBodySchema = Closed({
  test: Type.Optional(IsTest),
  nodeId: Id,
  allowUnisolated: Type.Optional(
    Type.Boolean({
      description:
        "Continue even if the worker cannot hide a volume's old directory from the program that loads a dump, or the network from the program that checks it",
    }),
  ),
  volumes: Type.Array(
    Closed({
      name: Type.String({ pattern: VOLUME_NAME_PATTERN }),
      /** The plan's `replaces.id`. The restore is refused if the volume has been replaced since. */
      replacedId: Nullable(Type.String({ maxLength: 64 })),
      /** Null for a volume that is created empty. */
      backupId: Nullable(BackupId),
      fileKey: Nullable(Type.String({ pattern: '^[0-9a-f]{32}$', writeOnly: true })),
      skipCheck: Type.Optional(
        Type.Boolean({ description: 'Do not check that the service finds the data of this dump' }),
      ),
    }),
    {
      minItems: 1,
      maxItems: 100,
      description: 'The volumes of the plan, each with the key of its backup in hex',
    },
  ),
});
export type RestoreBody = Static<typeof RestoreBodySchema>;

const Count = Type.Integer({ minimum: 1, maximum: Number.MAX_SAFE_INTEGER });
const UploadId = Type.String({ maxLength: 2048 });
const step = <Name extends string, Fields extends Type.TProperties>(type: Name, fields: Fields) =>
  Type.Object({ type: Type.Literal(type), ...fields });

/**
 * A worker has no credentials for the store, so the leader signs a URL for each transfer. A backup
 * is an S3 multipart upload, of at most 10,000 parts. volume-steps.ts has the response to each
 * step.
 */
export const VolumeStepBodySchema = Type.Object({
  task: Id,
  /** Identifies the attempt of the task. */
  epoch: Count,
  step: Type.Union([
    step('beginBackup', {}),
    step('signPart', {
      /** Null in the first call, which begins the upload. */
      uploadId: Nullable(UploadId),
      number: Type.Integer({ minimum: 1, maximum: 10_000 }),
      md5: Type.String({ maxLength: 24 }),
    }),
    step('abortBackup', {}),
    step('finishBackup', {
      uploadId: UploadId,
      etags: Type.Array(Type.String({ maxLength: 128 }), { minItems: 1, maxItems: 10_000 }),
      content: Type.Enum(VOLUME_CONTENTS),
      /** The public key, in the format of age, for which the backup was encrypted. */
      recipient: Type.String({ pattern: '^age1[a-z0-9]{58}$' }),
      sha256: Type.String({ pattern: '^[0-9a-f]{64}$' }),
      bytes: Count,
      plainBytes: Count,
    }),
    step('beginRestore', {}),
    step('signDownload', { name: Type.String({ pattern: VOLUME_NAME_PATTERN }) }),
    // Stops the tasks that use the volumes which will be replaced.
    step('stopUsers', {}),
    step('finishRestore', {}),
  ]),
});
export type VolumeStep = Static<typeof VolumeStepBodySchema>['step'];
export const VolumeStepResponseSchema = Type.Unsafe<object>({
  type: 'object',
  additionalProperties: true,
  description: 'The fields depend on the step. A worker must not store or log them',
});
