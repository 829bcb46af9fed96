import { toLocalName } from './application.js';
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
  /**
   * Tells older data from newer. It rises to an odd number before a writer starts, and to an even
   * one when the last writer has ended. Missing for 0. A `Volume` has the highest that is known.
   */
  readonly generation?: number;
}

/** A directory as its worker declares it. */
export interface DeclaredVolume extends VolumeRef {
  /** The `originId` of the cluster that it belongs to. Missing if it is unmarked. */
  readonly cluster?: string;
}

/** Stands for the id of a directory that belongs to another cluster. No volume has it. */
export const FOREIGN_ID = '-';

export interface Volume extends VolumeRef {
  /** A user has given up the data of other nodes up to this generation. */
  readonly abandonedGeneration?: number;
  readonly nodeId: NodeId;
  /**
   * creating: its worker has not declared it yet, so nothing has run on it. created: it may have
   * data, and is never created again. deleting: its name is free, and its worker must remove it.
   */
  readonly state: 'creating' | 'created' | 'deleting';
  /** Only with `deleting`: a restore has replaced it, so its worker must set its files aside. */
  readonly isReplaced?: true;
  /** A restore has filled its directory, so its worker must never create that directory empty. */
  readonly isRestored?: true;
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
  /** Volumes that other data has replaced. A worker of 0.7.0 ignores this, and keeps their files. */
  readonly setAside?: readonly VolumeRef[];
  /** Volumes whose restored directories must now take their names. */
  readonly install?: readonly VolumeRef[];
  /** Copies that were set aside, and that a user has now deleted. */
  readonly deleteCopies?: readonly VolumeRef[];
}

export const MAX_SET_ASIDE_COPIES = 1000;

export const isSameVolume = (a: VolumeRef, b: VolumeRef | undefined): boolean =>
  a.name === b?.name && a.id === b.id;

export const generationOf = ({ generation = 0 }: VolumeRef): number => generation;

/** Whether a writer has started on the directory, and was not seen to end. */
export const isOpen = (volume: VolumeRef): boolean => generationOf(volume) % 2 === 1;

/** Leaves out all other fields. */
export const toVolumeRef = ({ name, id, generation }: VolumeRef): VolumeRef =>
  generation ? { name, id, generation } : { name, id };

export const isSoleWriter = ({ readOnly, shared }: VolumeUse): boolean => !readOnly && !shared;

/** Whether the two write to one volume, and may not do so at once. */
export const areRivals = (a: VolumeUse, b: VolumeUse): boolean =>
  a.name === b.name && !a.readOnly && !b.readOnly && !(a.shared && b.shared);

/** The volumes of a template, or of the options of a task. */
export const volumesOf = (task: { readonly volumes?: readonly VolumeUse[] }) =>
  task.volumes ?? NO_VOLUMES;

export const toVolumeVariable = (name: string): string =>
  `QUORATE_VOLUME_${name.toUpperCase().replace(/[.-]/g, '_')}`;

/** The name by which a service refers to a volume's directory: `volumes.db` for the volume `shop.db`. */
export const toVolumeReference = (application: string | undefined, name: string): string =>
  `volumes.${toLocalName(application, name)}`;

/** The directory of a deleted volume, which its worker has not removed yet. */
export interface VolumeLeftover {
  /** Its absolute path on the node. It ends with `toLeftoverName` of the volume. */
  readonly path: string;
  /** Why it could not be removed, or null while the worker is still removing it. */
  readonly error: string | null;
}
export const MAX_LEFTOVERS = 100;
export const MAX_LEFTOVER_ERROR_CHARS = 512;

export const toLeftoverName = ({ name, id }: VolumeRef): string => `.tmp-${name}-${id}`;
