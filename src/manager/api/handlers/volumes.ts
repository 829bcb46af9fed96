import {
  findCopy,
  findCopyDefect,
  findVolumeProblem,
  isHome,
  listVolumeUsers,
} from '../../../cluster/queries/volumes.js';
import type { ClusterState } from '../../../cluster/state/state.js';
import { toWallTime } from '../../../model/dates.js';
import { type NodeId, nodeId as toNodeId, VOLUME_NAME_PATTERN } from '../../../model/ids.js';
import { inScope } from '../../../model/scope.js';
import { toLeftoverName, type Volume } from '../../../model/volume.js';
import { fieldError } from '../../../protocol/errors.js';
import type { VolumeDeletion, VolumeView } from '../../../protocol/schemas/volumes.js';
import { sleep } from '../../../shared/clock.js';
import type { Replica } from '../../replica/replica.js';
import type { Caller } from '../access/roles.js';
import { implement } from '../api.js';
import { volumeNotFound } from './errors.js';
import type { HandlersOptions } from './options.js';
import { proposeOrThrow } from './outcomes.js';
import { untilConsistent } from './reads.js';

/** How long a move waits for a worker to find its copy. A client repeats a request after 5 s. */
const COPY_WAIT_MS = 3000;
const COPY_POLL_MS = 250;
/** How long a deletion waits for a worker to remove the files. */
const REMOVAL_WAIT_MS = 3000;
const REMOVAL_POLL_MS = 50;

/** Whether a move would be refused for what a ready node has last declared. */
function lacksCopy(
  state: ClusterState,
  name: string,
  nodeId: NodeId,
  allowOutdated: boolean,
): boolean {
  const [volume, node] = [state.volumes.byName.get(name), state.nodes.get(nodeId)];
  if (volume === undefined || node?.state !== 'ready' || node.readyVolumes.includes(name))
    return false;
  const copy = findCopy(state, node, name);
  return copy === undefined || (!allowOutdated && findCopyDefect(volume, copy) !== null);
}

function toVolumeView(state: ClusterState, volume: Volume): VolumeView {
  const { name, nodeId } = volume;
  const problem = findVolumeProblem(state, volume);
  const node = state.nodes.get(nodeId);
  const unusable =
    node?.state !== 'ready' ? 'unavailable' : isHome(node, volume) ? 'outdated' : 'missing';
  return {
    name,
    ...(volume.application && { application: volume.application }),
    nodeId,
    state: volume.state === 'creating' ? 'creating' : problem === null ? 'ready' : unusable,
    problem,
    createdAt: toWallTime(state.clockSegments, volume.createdAt),
  };
}

/** What is known of the files of a deleted volume, and whether to wait for more. */
function describeDeletion(
  { state, leadership }: Replica,
  volume: Volume,
): VolumeDeletion & { readonly isFinal: boolean } {
  const { nodeId } = volume;
  const pending = (detail: string, isFinal: boolean) => ({
    data: 'pending' as const,
    detail,
    isFinal,
  });
  if (leadership === null)
    return pending(
      `the worker of node ${nodeId} has not confirmed that the files are removed`,
      true,
    );
  if (state.volumes.get(volume) !== undefined)
    return leadership.watches.get(nodeId) === undefined &&
      state.nodes.get(nodeId)?.state !== 'ready'
      ? pending(`its files stay on node ${nodeId} until the worker there is connected again`, true)
      : pending(
          `its files are still on node ${nodeId}, whose worker has not removed them yet`,
          false,
        );
  const leftovers = leadership.nodeProblems.get(nodeId)?.volumeLeftovers;
  if (leftovers === undefined)
    return pending(
      `only the log of the worker on node ${nodeId} says whether all files were removed`,
      true,
    );
  const leftover = leftovers.find(({ path }) => path.endsWith(toLeftoverName(volume)));
  if (leftover === undefined) return { data: 'removed', detail: null, isFinal: true };
  const { path, error } = leftover;
  if (error === null)
    return pending(
      `node ${nodeId} is still removing ${path}. If that fails, quorate status will say so`,
      false,
    );
  const detail = `its files remain in ${path} on node ${nodeId} (${error}): remove that directory as root`;
  return { data: 'left', detail, isFinal: true };
}

export function volumeHandlers({ replica, clock }: HandlersOptions) {
  const getView = (name: string, caller: Caller | null): VolumeView => {
    const { state } = replica;
    const volume = state.volumes.byName.get(name);
    if (volume === undefined || !inScope(caller?.queues, name)) throw volumeNotFound(name);
    return { ...toVolumeView(state, volume), usedBy: listVolumeUsers(state, name, caller?.queues) };
  };

  return implement({
    listVolumes: async ({ query }, { caller }) => {
      await untilConsistent(replica, query.consistency);
      const { state } = replica;
      const volumes = [...state.volumes.byName.values()]
        .filter(({ name }) => inScope(caller?.queues, name))
        .sort((a, b) => (a.name < b.name ? -1 : 1))
        .map((volume) => toVolumeView(state, volume));
      return { volumes, revision: state.revision };
    },

    getVolume: async ({ params, query }, { caller = null }) => {
      await untilConsistent(replica, query.consistency);
      return getView(params.id, caller);
    },

    createVolume: async ({ params: { id }, body }, { caller = null }) => {
      if (!new RegExp(VOLUME_NAME_PATTERN).test(id))
        throw fieldError(['id'], 'use at most 63 letters, digits, ".", "_" and "-"', 'params');
      const nodeId = toNodeId(body.nodeId);
      await proposeOrThrow(replica, { type: 'createVolume', id, nodeId, isPinned: true }, caller);
      return getView(id, caller);
    },

    moveVolume: async ({ params: { id }, body }, { caller = null }) => {
      const nodeId = toNodeId(body.nodeId);
      const { allowOutdated = false } = body;
      const untilMs = clock.nowMs() + (inScope(caller?.queues, id) ? COPY_WAIT_MS : 0);
      while (clock.nowMs() < untilMs && lacksCopy(replica.state, id, nodeId, allowOutdated)) {
        replica.leadership?.watches.requestVolumeScan(nodeId);
        await sleep(clock, COPY_POLL_MS);
      }
      await proposeOrThrow(replica, { type: 'moveVolume', id, nodeId, allowOutdated }, caller);
      return getView(id, caller);
    },

    deleteVolume: async ({ params: { id } }, { caller }) => {
      const before = replica.state.volumes.byName.get(id);
      const { revision } = await proposeOrThrow(replica, { type: 'deleteVolume', id }, caller);
      if (before === undefined)
        return { data: 'pending', detail: 'its worker has not confirmed that yet', revision };
      for (const untilMs = clock.nowMs() + REMOVAL_WAIT_MS; ; await sleep(clock, REMOVAL_POLL_MS)) {
        const { isFinal, ...deletion } = describeDeletion(replica, before);
        if (isFinal || clock.nowMs() >= untilMs) return { ...deletion, revision };
      }
    },
  });
}
