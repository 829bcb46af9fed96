import type { NodeId } from '../../model/ids.js';
import { generationOf, isSameVolume, type Volume, type VolumeRef } from '../../model/volume.js';
import type { NodeEntry } from './entries.js';

const toKey = ({ name, id }: VolumeRef): string => `${name}/${id}`;

/** All volumes. The order of the maps differs after a restart, so no outcome may depend on it. */
export class Volumes {
  readonly byKey = new Map<string, Volume>();
  /** Without those that are being deleted. */
  readonly byName = new Map<string, Volume>();
  /** Records to write or, with null, to delete. */
  readonly dirty = new Map<string, Volume | null>();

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

  /** Derives `readyVolumes`, after the node's declaration or one of its volumes has changed. */
  updateNode(node: NodeEntry): void {
    const isReady = (declared: VolumeRef): boolean => {
      const volume = this.get(declared);
      return (
        volume?.state === 'created' &&
        volume.nodeId === node.id &&
        generationOf(declared) >= generationOf(volume)
      );
    };
    node.readyVolumes = (node.volumes ?? []).filter(isReady).map(({ name }) => name);
  }
}
