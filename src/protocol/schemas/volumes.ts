import { type Static, Type } from 'typebox';
import { VOLUME_NAME_PATTERN } from '../../model/ids.js';
import { MAX_LEFTOVER_ERROR_CHARS, VOLUME_ID_PATTERN } from '../../model/volume.js';
import { Application, Closed, Id, Nullable } from './common.js';

export const VolumeRefSchema = Type.Object({
  name: Type.String({ pattern: VOLUME_NAME_PATTERN }),
  id: Type.String({ pattern: VOLUME_ID_PATTERN }),
  generation: Type.Optional(
    Type.Integer({
      minimum: 0,
      maximum: Number.MAX_SAFE_INTEGER,
      description:
        'Rises to an odd number before a writer starts, and to an even one after the last',
    }),
  ),
  cluster: Type.Optional(
    Type.String({ maxLength: 256, description: 'The `originId` with which it is marked' }),
  ),
});

export const VolumeLeftoverSchema = Type.Object({
  path: Type.String({ maxLength: 4096 }),
  error: Nullable(
    Type.String({
      maxLength: MAX_LEFTOVER_ERROR_CHARS,
      description: 'Why it could not be removed; null while it is being removed',
    }),
  ),
});

export const VolumeDeletionSchema = Type.Object({
  data: Type.Enum(['removed', 'pending', 'left'], {
    description:
      'removed: the worker has removed the files. pending: it has not confirmed that yet. left: it could not remove them',
  }),
  detail: Nullable(
    Type.String({ description: 'Where the files are and what to do, unless they are removed' }),
  ),
});
/** What has become of the files of a deleted volume. */
export type VolumeDeletion = Static<typeof VolumeDeletionSchema>;
export const DeleteVolumeResponseSchema = Type.Object({
  ...VolumeDeletionSchema.properties,
  revision: Type.Integer(),
});

export const VolumeViewSchema = Type.Object({
  name: Type.String(),
  application: Application,
  nodeId: Type.String({ description: 'The node that has its data' }),
  state: Type.Enum(['creating', 'ready', 'unavailable', 'missing', 'outdated'], {
    description:
      'unavailable: its node is lost, draining or removed. missing: its worker does not have it. outdated: its worker has an older copy',
  }),
  problem: Nullable(Type.String({ description: 'Why nothing can start on it, and what to do' })),
  createdAt: Type.Number({ description: 'Milliseconds since 1970' }),
  usedBy: Type.Optional(
    Type.Array(Type.String(), { description: 'What keeps it from being deleted. Not in lists' }),
  ),
});
/** A directory of one node that outlives the tasks which mount it. */
export type VolumeView = Static<typeof VolumeViewSchema>;

export const VolumesResponseSchema = Type.Object({
  volumes: Type.Array(VolumeViewSchema),
  revision: Type.Integer(),
});
export const VolumeNodeBodySchema = Closed({ nodeId: Id });
export const MoveVolumeBodySchema = Closed({
  nodeId: Id,
  allowOutdated: Type.Optional(
    Type.Boolean({ description: 'Accept a copy that may lack the latest data' }),
  ),
});
