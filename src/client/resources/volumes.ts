import { fromProblem } from '../../protocol/errors.js';
import type { SetAsideView, VolumeDeletion, VolumeView } from '../../protocol/schemas/volumes.js';
import type { Caller } from '../caller.js';
import { checkOptions } from '../check-options.js';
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

  /**
   * The data of replaced volumes that nodes have set aside, sorted by name. Each copy has its node,
   * its path and its size in bytes, and stays until you call `deleteCopy` with the copy's `id`.
   */
  async listSetAside(): Promise<SetAsideView[]> {
    return (await this.#caller.request('listVolumes', {})).setAside ?? [];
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
   * Switches the volume to the copy that this node already has. No data is copied. The call waits
   * up to 3 s for the worker to find a new copy. Needs the role execute.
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
   * Deletes a volume, and waits up to 3 s for its worker to remove the files. In the result, `data`
   * is `removed`, `pending` (for example, because the node is down) or `left` (the worker could not
   * remove the files). In the last two cases, `detail` says where the files are. If the node is down,
   * the files will be erased when the node returns. Needs the role execute.
   *
   * @throws QuorateError volumeNotFound; volumeConflict if a service, schedule or task names it.
   */
  async delete(name: string): Promise<VolumeDeletion> {
    const result = await this.#caller.execute('deleteVolume', { params: { id: name } });
    // If an earlier attempt had no response, "not found" means that it has deleted the volume.
    if (result.kind !== 'ok' && !(result.ambiguous && result.problem.code === 'volumeNotFound'))
      throw fromProblem(result.problem);
    // A manager of 0.6.0 says nothing about the files.
    if (result.kind === 'ok' && result.response.data !== undefined)
      return { data: result.response.data, detail: result.response.detail };
    return { data: 'pending', detail: 'its worker has not confirmed that the files are removed' };
  }

  /**
   * Deletes a copy that `listSetAside` lists, and returns the same as `delete`. The volume itself is
   * not changed. Needs the role execute.
   *
   * @throws QuorateError volumeNotFound; volumeConflict if the copy's node is down.
   */
  async deleteCopy(name: string, id: string): Promise<VolumeDeletion> {
    const input = { params: { id: name }, query: { copy: id } };
    const { data, detail } = await this.#caller.request('deleteVolumeCopy', input);
    return { data, detail };
  }
}
