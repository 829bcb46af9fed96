/* The requests and responses for the S3-compatible store, and for the backups in that store. */
import { type Static, Type } from 'typebox';
import { MAX_KEPT, REGION_PATTERN } from '../../model/backups/store.ts';
import { RecoveryKeyBodySchema } from '../schemas/access.ts';
import { Closed, closed, Duration, Nullable } from '../schemas/common.ts';

const To = Type.String({ maxLength: 512, description: 's3://BUCKET or s3://BUCKET/PREFIX' });
const Endpoint = Nullable(
  Type.String({ maxLength: 512, description: 'The URL of the store. Null for AWS' }),
);
const Region = Type.String({ pattern: REGION_PATTERN });
/** ASCII characters without spaces or control characters. */
const Printable = Type.String({ pattern: '^[!-~]{1,1024}$', writeOnly: true });
const Credentials = Closed({ accessKeyId: Printable, secretAccessKey: Printable });
const Count = (minimum: number, description: string) =>
  Type.Integer({ minimum, maximum: MAX_KEPT, description });
const RetentionFields = {
  last: Count(1, 'How many of the newest backups are kept. Default: 12'),
  hourly: Count(0, 'For how many hours that have a backup one backup is kept. Default: 48'),
  daily: Count(0, 'For how many days that have a backup one backup is kept. Default: 30'),
};

export const RetentionSchema = Type.Partial(Type.Object(RetentionFields), closed);

export const StoredBackupSchema = Type.Object({
  id: Type.String(),
  source: Type.Object({
    clusterId: Type.String(),
    /** Changes whenever the cluster is restored or recovered. */
    timeline: Type.String(),
    volume: Nullable(
      Type.Object(
        { name: Type.String(), id: Type.String() },
        { description: 'Null for the state of the cluster' },
      ),
    ),
  }),
  createdAt: Type.Number({ description: 'Milliseconds since 1970' }),
  revision: Type.Integer({ description: 'The revision of the cluster when the backup began' }),
  bytes: Nullable(Type.Integer({ description: 'The size of the encrypted data' })),
  sha256: Nullable(Type.String({ description: 'The SHA-256 of the encrypted data, in hex' })),
  recipient: Nullable(
    Type.String({
      description: 'The public half of the recovery key that opens the backup: age1...',
    }),
  ),
  damage: Nullable(
    Type.String({ description: 'Why the backup cannot be used, if a listing shows that' }),
  ),
});

export const BackupStoreViewSchema = Type.Object({
  to: To,
  endpoint: Endpoint,
  region: Type.String(),
  everyMs: Type.Integer(),
  keep: Type.Object(RetentionFields),
  hasCredentials: Type.Boolean({ description: 'False after a restore without the recovery key' }),
  isReadOnly: Type.Boolean({
    description:
      'True if this cluster is an independent copy of a cluster whose backups are in the store',
  }),
  last: Nullable(StoredBackupSchema),
  error: Nullable(
    Type.String({ description: 'Why the last attempt has failed. Only the leader knows this' }),
  ),
  warning: Nullable(
    Type.String({ description: 'Why old backups are not deleted. Only the leader knows this' }),
  ),
});
/** The store for backups, with the last backup of the cluster's state. */
export type BackupStoreView = Static<typeof BackupStoreViewSchema>;

export const BackupStoreResponseSchema = Type.Object({
  store: Nullable(BackupStoreViewSchema),
  recipient: Nullable(
    Type.String({
      description: "The public half of the cluster's recovery key (age1...). Null without a key",
    }),
  ),
});
/** The store for backups, if the cluster has a store, and the public half of the recovery key. */
export type BackupStoreResponse = Static<typeof BackupStoreResponseSchema>;

export const SetBackupStoreBodySchema = Closed({
  to: To,
  endpoint: Type.Optional(Endpoint),
  region: Type.Optional(Region),
  every: Type.Optional(
    Duration('every', 'How often a backup is made. Default: the current value, or 15m'),
  ),
  keep: Type.Optional(RetentionSchema),
  credentials: Type.Optional(Credentials),
  recoveryPublicKey: Type.Optional({
    ...RecoveryKeyBodySchema.properties.publicKey,
    description:
      'The public half of the recovery key, as SPKI in base64. Derive it from the key that you keep, to show that you still have that key. It is needed for a new store. A cluster without a recovery key adopts it',
  } as typeof RecoveryKeyBodySchema.properties.publicKey),
});

export const SetBackupStoreResultSchema = Type.Object({
  ...BackupStoreResponseSchema.properties,
  changed: Type.Boolean(),
  warnings: Type.Array(Type.String()),
});
/** The store after the call, whether the call has changed it, and what the probes have noticed. */
export type SetBackupStoreResult = Static<typeof SetBackupStoreResultSchema>;

/** Asks a manager to write and read a test object, a *probe*, with these settings. */
export const ProbeStoreBodySchema = Closed({
  to: To,
  endpoint: Endpoint,
  region: Region,
  credentials: Credentials,
});
export const ProbeStoreResultSchema = Type.Object({ warning: Nullable(Type.String()) });

export const CreateBackupResultSchema = Type.Object({
  revision: Type.Integer({ description: 'The backup will have at least this revision' }),
  /** Null until the upload has finished. Repeat the request with `revision` until then. */
  backup: Nullable(StoredBackupSchema),
});

export const BackupsResponseSchema = Type.Object({
  backups: Type.Array(StoredBackupSchema),
  cursor: Nullable(Type.String()),
});
