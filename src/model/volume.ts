/*
 * A volume is a named directory on one node, which outlives the tasks that use it
 * (docs/guides/volumes.md). A worker *declares* the directories on its disk when it registers, and
 * the cluster compares them with its own records.
 */

import { toLocalName } from './application.ts';
import type { NodeId } from './ids.ts';
import { NO_VOLUMES, type TaskSpecOptions } from './task.ts';
import type { ClusterTime } from './time.ts';

export const MAX_VOLUMES = 1000;
export const VOLUME_ID_PATTERN = '^[0-9a-z-]{1,64}$';

/** How a task uses a volume. */
export type VolumeUse = TaskSpecOptions['volumes'][number];

/** A volume's directory on a worker. The id distinguishes volumes that have had the same name. */
export interface VolumeRef {
  readonly name: string;
  readonly id: string;
  /**
   * Shows which of two copies has the newer data. The generation rises to an odd number before a
   * writer starts, and to an even number when the last writer has ended. A missing value means 0. A
   * `Volume` holds the highest generation that the cluster knows of.
   */
  readonly generation?: number;
}

/** A directory as its worker declares it. */
export interface DeclaredVolume extends VolumeRef {
  /** The `originId` of the cluster that owns the directory. Missing if no owner is marked. */
  readonly cluster?: string;
}

/** Replaces the id of a directory that belongs to another cluster. No real volume has this id. */
export const FOREIGN_ID = '-';

export interface Volume extends VolumeRef {
  /** A user has given up the data of other nodes up to this generation. */
  readonly abandonedGeneration?: number;
  readonly nodeId: NodeId;
  /**
   * - creating: The worker has not declared the volume yet, so no task has used it.
   * - created: The volume may have data, and is never created again.
   * - deleting: The volume's name is free again, and the worker must remove the directory.
   */
  readonly state: 'creating' | 'created' | 'deleting';
  /** Only with `deleting`: a restore replaced the volume, so its files must be set aside. */
  readonly isReplaced?: true;
  /** A restore has filled the directory, so the worker must never create the volume empty. */
  readonly isRestored?: true;
  /** A user has chosen the volume's node, so the leader does not try another node. */
  readonly isPinned: boolean;
  /** The application that owns the volume, if any. */
  readonly application?: string;
  readonly createdAt: ClusterTime;
}

/** The changes that a worker must make to its volumes. It reports back by registering again. */
export interface VolumeChanges {
  readonly create: readonly VolumeRef[];
  readonly delete: readonly VolumeRef[];
  /** Volumes that other data has replaced. */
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

/** Copies only the fields that identify a directory, and leaves out a generation of 0. */
export const toVolumeRef = ({ name, id, generation }: VolumeRef): VolumeRef =>
  generation ? { name, id, generation } : { name, id };

export const isSoleWriter = ({ readOnly, shared }: VolumeUse): boolean => !readOnly && !shared;

/** Whether two uses write to the same volume, and are not allowed to do so at the same time. */
export const areRivals = (a: VolumeUse, b: VolumeUse): boolean =>
  a.name === b.name && !a.readOnly && !b.readOnly && !(a.shared && b.shared);

/** The volumes of a template, or of the options of a task. */
export const volumesOf = (task: { readonly volumes?: readonly VolumeUse[] }) =>
  task.volumes ?? NO_VOLUMES;

export const toVolumeVariable = (name: string): string =>
  `QUORATE_VOLUME_${name.toUpperCase().replace(/[.-]/g, '_')}`;

/**
 * The name by which a service refers to a volume's directory: `volumes.db` for the volume
 * `shop.db`.
 */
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
