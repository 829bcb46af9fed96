/*
 * The routes that list, create, move and delete volumes. Only a worker can see or change the files,
 * so a move or a deletion waits a few seconds for the worker to declare what is on its disk.
 *
 * There are two kinds of copies. Before a move, a user puts a *copy* of the volume's directory on
 * the target node. A *set-aside copy* is data that a worker has kept instead of erasing it, such as
 * the data that a restore has replaced. A user can delete a set-aside copy later.
 */
import {
  findCopy,
  findCopyDefect,
  findVolumeProblem,
  isHome,
  listSetAsideCopies,
  listVolumeUsers,
} from '../../../cluster/queries/volumes.ts';
import type { ClusterState } from '../../../cluster/state/state.ts';
import { inScope, scopeOf } from '../../../model/access/scope.ts';
import { toWallTime } from '../../../model/dates.ts';
import { type NodeId, nodeId as toNodeId, VOLUME_NAME_PATTERN } from '../../../model/ids.ts';
import { shell } from '../../../model/text/shell.ts';
import { toLeftoverName, type Volume } from '../../../model/volume.ts';
import { fieldError, QuorateError } from '../../../protocol/errors.ts';
import type { VolumeDeletion, VolumeView } from '../../../protocol/schemas/volumes.ts';
import { sleep } from '../../../shared/clock.ts';
import type { Replica } from '../../replica/replica.ts';
import { volumeNotFound } from '../../shared/errors.ts';
import { type Caller, getActor } from '../../shared/roles.ts';
import { summarizeVolumeBackups } from '../../summaries/backups.ts';
import { implement } from '../api.ts';
import type { HandlersOptions } from './options.ts';
import { COMMAND_BYTES, proposeOrThrow } from './propose.ts';
import { requireLeadership, untilConsistent } from './read-consistency.ts';

/** How long a move waits for a worker to find its copy. A client repeats a request after 5 s. */
const COPY_WAIT_MS = 3000;
const COPY_POLL_MS = 250;
/** How long a deletion waits for a worker to remove the files. */
const REMOVAL_WAIT_MS = 3000;
const REMOVAL_POLL_MS = 50;

/**
 * Whether the target node's worker should scan its disk again before a move is proposed. A scan can
 * help if the node is ready, but has not yet declared a copy that the move could use.
 */
function shouldScanBeforeMove(
  state: ClusterState,
  name: string,
  nodeId: NodeId,
  allowOutdated: boolean,
): boolean {
  const volume = state.volumes.byName.get(name);
  const node = state.nodes.get(nodeId);
  if (volume === undefined || node?.state !== 'ready') return false;

  // A move to the volume's own node usually does nothing, and needs no scan. But to undo a restore,
  // a user swaps two directories on that node, and asks for such a move with `allowOutdated`. The
  // worker must then notice the swap first.
  const isAlreadyThere = node.readyVolumes.includes(name);
  if (isAlreadyThere) return allowOutdated;

  const copy = findCopy(state, node, name);
  if (copy === undefined) return true;
  return !allowOutdated && findCopyDefect(volume, copy) !== null;
}

function getViewState(
  state: ClusterState,
  volume: Volume,
  problem: string | null,
): VolumeView['state'] {
  if (state.volumes.findRestoreTask(volume.name) !== null) return 'restoring';
  if (volume.state === 'creating') return 'creating';
  if (problem === null) return 'ready';

  const node = state.nodes.get(volume.nodeId);
  if (node?.state !== 'ready') return 'unavailable';
  return isHome(node, volume) ? 'outdated' : 'missing';
}

function toVolumeView(
  state: ClusterState,
  volume: Volume,
  backup: VolumeView['backup'],
): VolumeView {
  const { name, nodeId } = volume;
  // A drain keeps new tasks away from the volume, but does the volume itself no harm.
  const node = state.nodes.get(nodeId);
  const isOnlyDraining =
    node?.state === 'draining' &&
    node.readyVolumes.includes(name) &&
    !state.volumes.backups.get(name)?.restore;
  const problem = isOnlyDraining ? null : findVolumeProblem(state, volume);
  return {
    name,
    ...(volume.application && { application: volume.application }),
    nodeId,
    state: getViewState(state, volume, problem),
    problem,
    createdAt: toWallTime(state.clockSegments, volume.createdAt),
    ...(backup && { backup }),
  };
}

type DeletedVolume = Pick<Volume, 'name' | 'id' | 'nodeId'>;

/** What is known about the files of a deleted volume. `isFinal` means that waiting is pointless. */
function describeDeletion(
  { state, leadership }: Replica,
  volume: DeletedVolume,
): VolumeDeletion & { readonly isFinal: boolean } {
  const { nodeId } = volume;
  const inProgress = (detail: string) => ({ data: 'pending' as const, detail, isFinal: false });
  const unconfirmed = (detail: string) => ({ data: 'pending' as const, detail, isFinal: true });

  if (leadership === null)
    return unconfirmed(`the worker of node ${nodeId} has not confirmed that the files are removed`);

  // The volume's record stays until the worker no longer declares the volume.
  if (state.volumes.get(volume) !== undefined) {
    const isConnected = leadership.watches.get(nodeId) !== undefined;
    if (isConnected || state.nodes.get(nodeId)?.state === 'ready')
      return inProgress(
        `its files are still on node ${nodeId}, whose worker has not removed them yet`,
      );
    return unconfirmed(
      `node ${nodeId} is down, and ALL FILES OF THE VOLUME WILL BE ERASED when that node returns. If you create the volume on another node before then, the files will be set aside instead. To get the volume back from a backup, use ${shell`quorate volumes restore ${volume.name} --node NODE`}`,
    );
  }

  // The worker has renamed the directory, and reports it as a leftover until all files are gone.
  const leftovers = leadership.nodeProblems.get(nodeId)?.volumeLeftovers;
  if (leftovers === undefined)
    return unconfirmed(
      `only the log of the worker on node ${nodeId} says whether all files were removed`,
    );

  const leftover = leftovers.find(({ path }) => path.endsWith(toLeftoverName(volume)));
  if (leftover === undefined) return { data: 'removed', detail: null, isFinal: true };

  const { path, error } = leftover;
  if (error === null)
    return inProgress(
      `node ${nodeId} is still removing ${path}. If that fails, quorate status will say so`,
    );
  const detail = `its files remain in ${path} on node ${nodeId} (${error}): remove that directory as root`;
  return { data: 'left', detail, isFinal: true };
}

function getView(replica: Replica, name: string, caller: Caller | null): VolumeView {
  const { state } = replica;
  const volume = state.volumes.byName.get(name);
  if (volume === undefined || !inScope(scopeOf(caller), name)) throw volumeNotFound(name);
  const backup = summarizeVolumeBackups(state, replica.clusterMs()).get(name);
  return {
    ...toVolumeView(state, volume, backup),
    usedBy: listVolumeUsers(state, name, scopeOf(caller)),
  };
}

async function waitForRemoval(
  { replica, clock }: HandlersOptions,
  volume: DeletedVolume,
  untilMs: number,
): Promise<VolumeDeletion> {
  for (;;) {
    const { isFinal, ...deletion } = describeDeletion(replica, volume);
    if (isFinal || clock.nowMs() >= untilMs) return deletion;
    await sleep(clock, REMOVAL_POLL_MS);
  }
}

/**
 * Deletes a copy that a worker has set aside. The request is deliberately not stored in the
 * state, so that a copy is never deleted long after somebody asked for the deletion.
 */
async function deleteSetAsideCopy(
  options: HandlersOptions,
  name: string,
  id: string,
  caller: Caller | null,
) {
  const { replica, clock } = options;
  await replica.read();
  const find = () =>
    listSetAsideCopies(replica.state, scopeOf(caller)).find(
      (copy) => copy.name === name && copy.id === id,
    );
  const copy = find();
  if (copy === undefined) throw volumeNotFound(`${name}@${id}`);

  const { nodeId, path } = copy;
  const { watches } = requireLeadership(replica);
  if (watches.get(nodeId) === undefined)
    throw new QuorateError(
      'volumeConflict',
      `the copy is on node ${nodeId}, whose worker is not connected: try again when that node is back`,
    );

  // A `note` command only records the deletion in the audit log. `apply` refuses notes from tokens
  // that are limited to some queues, so the caller's scope is left out. `find` has checked it.
  const note = { type: 'note', action: 'deleteVolume', kind: 'volume', id: name } as const;
  await replica.propose([{ ...note, actor: getActor(caller) }], COMMAND_BYTES);
  const { revision } = replica.state;

  const untilMs = clock.nowMs() + REMOVAL_WAIT_MS;
  while (find() !== undefined) {
    if (clock.nowMs() >= untilMs)
      return {
        data: 'pending',
        detail: `node ${nodeId} has not confirmed that ${path} is removed`,
        revision,
      } as const;
    // The request travels with the worker's stream of assignments (its watch). It is repeated until
    // the worker no longer declares the copy.
    watches.get(nodeId)?.copiesToDelete.push({ name, id });
    watches.requestVolumeScan(nodeId);
    await sleep(clock, COPY_POLL_MS);
  }
  return { ...(await waitForRemoval(options, copy, untilMs)), revision };
}

export function volumeHandlers(options: HandlersOptions) {
  const { replica, clock } = options;

  return implement({
    listVolumes: async ({ query }, { caller }) => {
      await untilConsistent(replica, query.consistency);
      const { state } = replica;
      const backups = summarizeVolumeBackups(state, replica.clusterMs());
      const volumes = [...state.volumes.byName.values()]
        .filter(({ name }) => inScope(scopeOf(caller), name))
        .sort((a, b) => (a.name < b.name ? -1 : 1))
        .map((volume) => toVolumeView(state, volume, backups.get(volume.name)));
      const setAside = listSetAsideCopies(state, scopeOf(caller));
      return { volumes, ...(setAside.length > 0 && { setAside }), revision: state.revision };
    },

    getVolume: async ({ params, query }, { caller = null }) => {
      await untilConsistent(replica, query.consistency);
      return getView(replica, params.id, caller);
    },

    createVolume: async ({ params: { id }, body }, { caller = null }) => {
      if (!new RegExp(VOLUME_NAME_PATTERN).test(id))
        throw fieldError(['id'], 'use at most 63 letters, digits, ".", "_" and "-"', 'params');
      const nodeId = toNodeId(body.nodeId);
      await proposeOrThrow(replica, { type: 'createVolume', id, nodeId, isPinned: true }, caller);
      return getView(replica, id, caller);
    },

    moveVolume: async ({ params: { id }, body }, { caller = null }) => {
      const nodeId = toNodeId(body.nodeId);
      const { allowOutdated = false } = body;

      // The user may have copied the files just now, so let the worker look for them first. A
      // volume outside the caller's scope is refused without a wait.
      const maxWaitMs = inScope(scopeOf(caller), id) ? COPY_WAIT_MS : 0;
      const untilMs = clock.nowMs() + maxWaitMs;
      while (
        clock.nowMs() < untilMs &&
        shouldScanBeforeMove(replica.state, id, nodeId, allowOutdated)
      ) {
        replica.leadership?.watches.requestVolumeScan(nodeId);
        await sleep(clock, COPY_POLL_MS);
      }

      await proposeOrThrow(replica, { type: 'moveVolume', id, nodeId, allowOutdated }, caller);
      return getView(replica, id, caller);
    },

    deleteVolumeCopy: ({ params, query }, { caller = null }) =>
      deleteSetAsideCopy(options, params.id, query.copy, caller),

    deleteVolume: async ({ params: { id } }, { caller }) => {
      const volume = replica.state.volumes.byName.get(id);
      const { revision } = await proposeOrThrow(replica, { type: 'deleteVolume', id }, caller);
      // If the volume was created between the lookup and the deletion, its node is unknown.
      if (volume === undefined)
        return { data: 'pending', detail: 'its worker has not confirmed that yet', revision };
      return {
        ...(await waitForRemoval(options, volume, clock.nowMs() + REMOVAL_WAIT_MS)),
        revision,
      };
    },
  });
}
