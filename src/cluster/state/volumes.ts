/* The volumes in memory (model/volume.ts), with the state of their backups and restores. */

import type { VolumeBackups } from '../../model/backups/volumes.ts';
import type { NodeId, TaskId } from '../../model/ids.ts';
import { generationOf, isSameVolume, type Volume, type VolumeRef } from '../../model/volume.ts';
import type { NodeEntry } from './entries.ts';

const toKey = ({ name, id }: VolumeRef): string => `${name}/${id}`;

/** All volumes. The order of the maps differs after a restart, so no outcome may depend on it. */
export class Volumes {
  /** By name and id. A new volume can have the name of a volume that is still being deleted. */
  readonly byKey = new Map<string, Volume>();
  /** The volumes by name, except for volumes that are being deleted. */
  readonly byName = new Map<string, Volume>();
  /** Records to write or, with null, to delete. */
  readonly dirty = new Map<string, Volume | null>();
  /** The backups of each volume by its name, and the records of them to write or delete. */
  readonly backups = new Map<string, VolumeBackups>();
  readonly dirtyBackups = new Map<string, VolumeBackups | null>();

  putBackups(record: VolumeBackups): void {
    this.backups.set(record.name, record);
    this.dirtyBackups.set(record.name, record);
  }

  removeBackups(name: string): void {
    if (this.backups.delete(name)) this.dirtyBackups.set(name, null);
  }

  /** Forgets the trial restore of the volume's backup, provided that this task performs it. */
  forgetTest(name: string, taskId: TaskId): void {
    const record = this.backups.get(name);
    if (record?.test?.taskId !== taskId) return;
    const { test: _, ...rest } = record;
    this.putBackups(rest);
  }

  /** The task that is about to replace this volume, or null. */
  findRestoreTask(name: string): TaskId | null {
    const record = this.backups.get(name);
    return record?.restore && record.restore.phase !== 'done' ? record.taskId : null;
  }

  get(volume: VolumeRef): Volume | undefined {
    return this.byKey.get(toKey(volume));
  }

  listOn(nodeId: NodeId): Volume[] {
    return [...this.byKey.values()]
      .filter((volume) => volume.nodeId === nodeId)
      .sort((a, b) => (toKey(a) < toKey(b) ? -1 : 1));
  }

  put(volume: Volume): void {
    this.remove(volume);
    this.byKey.set(toKey(volume), volume);
    this.dirty.set(toKey(volume), volume);
    if (volume.state !== 'deleting') this.byName.set(volume.name, volume);
  }

  remove(volume: VolumeRef): void {
    this.byKey.delete(toKey(volume));
    this.dirty.set(toKey(volume), null);
    if (isSameVolume(volume, this.byName.get(volume.name))) this.byName.delete(volume.name);
  }

  /**
   * Derives `readyVolumes` from the directories that the node's worker has declared. Call this
   * after that declaration or one of the node's volumes has changed.
   */
  updateNode(node: NodeEntry): void {
    const isReady = (declared: VolumeRef): boolean => {
      const volume = this.get(declared);
      if (volume?.state !== 'created' || volume.nodeId !== node.id) return false;

      const isBeingRestored = this.backups.get(volume.name)?.restore?.phase === 'loading';
      const hasNewestData = generationOf(declared) >= generationOf(volume);
      return hasNewestData && !isBeingRestored;
    };
    node.readyVolumes = (node.volumes ?? []).filter(isReady).map(({ name }) => name);
  }
}
