import type { NodeId } from './ids.js';
import { NO_VOLUMES, type TaskSpecOptions } from './model.js';
import type { ClusterTime } from './time.js';

export const MAX_VOLUMES = 1000;
export const VOLUME_ID_PATTERN = '^[0-9a-z-]{1,64}$';

/** How a task uses a volume. */
export type VolumeUse = TaskSpecOptions['volumes'][number];

/** A directory of a worker. The id tells it from an earlier or later volume of the same name. */
export interface VolumeRef {
  readonly name: string;
  readonly id: string;
}

export interface Volume extends VolumeRef {
  readonly nodeId: NodeId;
  /**
   * creating: its worker has not declared it yet, so nothing has run on it. created: it may have
   * data, and is never created again. deleting: its name is free, and its worker must remove it.
   */
  readonly state: 'creating' | 'created' | 'deleting';
  /** A user has chosen its node, so the leader does not try another. */
  readonly isPinned: boolean;
  /** The application that owns it, if any. */
  readonly application?: string;
  readonly createdAt: ClusterTime;
}

/** What a worker must do. It declares the result by registering again. */
export interface VolumeChanges {
  readonly create: readonly VolumeRef[];
  readonly delete: readonly VolumeRef[];
}

export const isSameVolume = (a: VolumeRef, b: VolumeRef | undefined): boolean =>
  a.name === b?.name && a.id === b.id;

export const isSoleWriter = ({ readOnly, shared }: VolumeUse): boolean => !readOnly && !shared;

/** The volumes of a template, or of the options of a task. */
export const volumesOf = (task: { readonly volumes?: readonly VolumeUse[] }) =>
  task.volumes ?? NO_VOLUMES;

export const toVolumeVariable = (name: string): string =>
  `QUORATE_VOLUME_${name.toUpperCase().replace(/[.-]/g, '_')}`;
