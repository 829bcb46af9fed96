import { checkOptions } from '../check-options.js';
import type { VolumeView } from '../../protocol/schemas/volumes.js';
import type { Caller } from '../caller.js';
import type { List } from '../list.js';

/** `client.volumes`: named directories whose data outlives a task. */
export class VolumesApi {
  readonly #caller: Caller;

  constructor(caller: Caller) {
    this.#caller = caller;
  }

  /** All volumes, sorted by name. */
  list(): List<VolumeView> {
    return this.#caller.list('listVolumes', {}, (page) => page.volumes);
  }

  /** A volume, and what uses it. Throws QuorateError volumeNotFound. */
  get(name: string): Promise<VolumeView> {
    return this.#caller.request('getVolume', { params: { id: name } });
  }

  /**
   * Begins to create an empty volume on this node. Needs the role execute.
   *
   * @throws QuorateError nodeNotFound; volumeConflict if it exists on another node.
   */
  create(name: string, nodeId: string): Promise<VolumeView> {
    return this.#caller.request('createVolume', { params: { id: name }, body: { nodeId } });
  }

  /**
   * Uses the copy of the volume that this node has. It copies no data, and waits up to 3 s for the
   * worker to find a new copy. Needs the role execute.
   *
   * @throws QuorateError volumeNotFound, nodeNotFound; volumeConflict if the node has no copy, if a
   * task still runs on the volume, or if the copy may lack data and `allowOutdated` is not set.
   */
  async move(
    name: string,
    nodeId: string,
    options: { readonly allowOutdated?: boolean } = {},
  ): Promise<VolumeView> {
    checkOptions('volumes.move', options, { allowOutdated: true });
    return this.#caller.request('moveVolume', {
      params: { id: name },
      body: { nodeId, ...options },
    });
  }

  /**
   * Deletes a volume. Its worker removes the data once it is connected. Needs the role execute.
   *
   * @throws QuorateError volumeNotFound; volumeConflict if a service, schedule or task names it.
   */
  delete(name: string): Promise<void> {
    return this.#caller.remove('deleteVolume', name, 'volumeNotFound');
  }
}
