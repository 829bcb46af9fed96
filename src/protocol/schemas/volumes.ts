/* The schemas for volumes: what workers declare about their disks, and what users send and see. */
import { type Static, Type } from 'typebox';
import { VOLUME_NAME_PATTERN } from '../../model/ids.ts';
import { MAX_LEFTOVER_ERROR_CHARS, VOLUME_ID_PATTERN } from '../../model/volume.ts';
import { VolumeBackupStatusSchema } from '../backups/volume-schemas.ts';
import { Application, Closed, Id, Nullable } from './common.ts';

export const VolumeRefSchema = Type.Object({
  name: Type.String({ pattern: VOLUME_NAME_PATTERN }),
  id: Type.String({ pattern: VOLUME_ID_PATTERN }),
  generation: Type.Optional(
    Type.Integer({
      minimum: 0,
      maximum: Number.MAX_SAFE_INTEGER,
      description:
        'A counter that identifies outdated copies. It rises to an odd number before a writer starts, and to an even number when the last writer has ended',
    }),
  ),
  cluster: Type.Optional(
    Type.String({
      maxLength: 256,
      description: 'The `originId` of the cluster that has marked this volume as its own',
    }),
  ),
});

/** The directory of a deleted volume, which its worker has not removed yet. */
export const VolumeLeftoverSchema = Type.Object({
  path: Type.String({ maxLength: 4096 }),
  error: Nullable(
    Type.String({
      maxLength: MAX_LEFTOVER_ERROR_CHARS,
      description: 'Why the data could not be removed, or null while the removal is in progress',
    }),
  ),
});

export const SetAsideCopySchema = Type.Object({
  name: Type.String({ pattern: VOLUME_NAME_PATTERN, description: 'The name of the volume' }),
  id: Type.String({
    pattern: VOLUME_ID_PATTERN,
    description: 'Tells this copy from other copies of the same volume',
  }),
  path: Type.String({ maxLength: 4096, description: 'The directory of the copy on its node' }),
  bytes: Nullable(
    Type.Integer({
      minimum: 0,
      maximum: Number.MAX_SAFE_INTEGER,
      description: 'The space that the copy takes on the disk, or null until that is measured',
    }),
  ),
  setAsideAt: Type.Integer({
    minimum: 0,
    // The latest time that a Date can hold.
    maximum: 8.64e15,
    description: 'When the copy was set aside, in milliseconds since 1970',
  }),
});
const SetAsideViewSchema = Type.Object({ ...SetAsideCopySchema.properties, nodeId: Type.String() });
/**
 * The data of a volume that was replaced. It stays on its node until somebody deletes it.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export type SetAsideView = Static<typeof SetAsideViewSchema>;

export const VolumeDeletionSchema = Type.Object({
  data: Type.Enum(['removed', 'pending', 'left'], {
    description:
      'What has happened to the files. `removed` means that the worker has removed them, `pending` that the worker has not confirmed this yet, and `left` that the worker could not remove them',
  }),
  detail: Nullable(
    Type.String({
      description: 'If the files have not been removed, this says where they are and what to do',
    }),
  ),
});
/**
 * What has become of the files of a deleted volume.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export type VolumeDeletion = Static<typeof VolumeDeletionSchema>;
export const DeleteVolumeResponseSchema = Type.Object({
  ...VolumeDeletionSchema.properties,
  revision: Type.Integer(),
});

export const VolumeViewSchema = Type.Object({
  name: Type.String(),
  application: Application,
  nodeId: Type.String({ description: "The node that has the volume's data" }),
  state: Type.Enum(['creating', 'ready', 'unavailable', 'missing', 'outdated', 'restoring'], {
    description:
      'The state of the volume. It is `unavailable` if its node is lost, draining or removed, `missing` if the worker does not have the volume, `outdated` if the worker has an older copy, and `restoring` while a restore is about to replace the volume',
  }),
  problem: Nullable(
    Type.String({
      description: 'Why nothing that uses the volume can start, and what to do about it',
    }),
  ),
  createdAt: Type.Number({
    description: 'When the volume was created, in milliseconds since 1970',
  }),
  /** Missing if the volume's file says nothing about backups. */
  backup: Type.Optional(VolumeBackupStatusSchema),
  usedBy: Type.Optional(
    Type.Array(Type.String(), {
      description:
        'What uses the volume. A volume cannot be deleted while it is in use. Lists of volumes leave this field out',
    }),
  ),
});
/**
 * A directory of one node that outlives the tasks which mount it.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export type VolumeView = Static<typeof VolumeViewSchema>;

export const VolumesResponseSchema = Type.Object({
  volumes: Type.Array(VolumeViewSchema),
  setAside: Type.Optional(
    Type.Array(SetAsideViewSchema, {
      description: 'The data of replaced volumes that nodes still have. Missing if there is none',
    }),
  ),
  revision: Type.Integer(),
});
export const DeleteCopyQuerySchema = Closed({
  copy: Type.String({
    pattern: VOLUME_ID_PATTERN,
    description: 'The id of the copy',
  }),
});
export const VolumeNodeBodySchema = Closed({ nodeId: Id });
export const MoveVolumeBodySchema = Closed({
  nodeId: Id,
  allowOutdated: Type.Optional(
    Type.Boolean({ description: 'Accept a copy that may lack the latest data' }),
  ),
});
