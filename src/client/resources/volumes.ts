import type { VolumeView } from '../../protocol/schemas/volumes.js';
import { AccessClient } from './access.js';

/** The methods of `Client` for volumes. */
export abstract class VolumeClient extends AccessClient {
  /** All volumes, sorted by name. */
  async listVolumes(): Promise<VolumeView[]> {
    return (await this.request('listVolumes', {})).volumes;
  }

  /** A volume, and what uses it. Throws QuorateError volumeNotFound. */
  getVolume(name: string): Promise<VolumeView> {
    return this.request('getVolume', { params: { id: name } });
  }

  /**
   * Begins to create an empty volume on this node. Needs the role execute.
   *
   * @throws QuorateError nodeNotFound; volumeConflict if it exists on another node.
   */
  createVolume(name: string, nodeId: string): Promise<VolumeView> {
    return this.request('createVolume', { params: { id: name }, body: { nodeId } });
  }

  /**
   * Uses the copy of the volume that this node has. It copies no data. Needs the role execute.
   *
   * @throws QuorateError volumeNotFound, nodeNotFound; volumeConflict if the node has no copy, or a
   * task still runs on the volume.
   */
  moveVolume(name: string, nodeId: string): Promise<VolumeView> {
    return this.request('moveVolume', { params: { id: name }, body: { nodeId } });
  }

  /**
   * Deletes a volume. Its worker removes the data once it is connected. Needs the role execute.
   *
   * @throws QuorateError volumeNotFound; volumeConflict if a service, schedule or task names it.
   */
  deleteVolume(name: string): Promise<void> {
    return this.remove('deleteVolume', name, 'volumeNotFound');
  }
}
