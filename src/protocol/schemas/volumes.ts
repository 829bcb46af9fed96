import { type Static, Type } from 'typebox';
import { Application, Id, Nullable, Closed } from './common.js';
import { VOLUME_NAME_PATTERN } from '../../model/ids.js';
import { VOLUME_ID_PATTERN } from '../../model/volume.js';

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
