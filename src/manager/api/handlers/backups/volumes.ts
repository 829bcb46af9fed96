/* The routes with which users back up and restore volumes. */

import { describeBackups, listBackups } from '../../../../backups/catalog.js';
import { readHeader } from '../../../../backups/download.js';
import type { ObjectStore } from '../../../../backups/object-store.js';
import { getInstanceLoad } from '../../../../cluster/queries/services.js';
import {
  listRestoredTogether,
  listServicesOn,
  listTaskRecords,
} from '../../../../cluster/queries/backups.js';
import {
  describeForeign,
  findCopy,
  hasForeign,
  isHome,
} from '../../../../cluster/queries/volumes.js';
import { canEverFit, fitsLoad } from '../../../../cluster/state/fit.js';
import type { ClusterState, NodeEntry } from '../../../../cluster/state/state.js';
import { type NodeId, type TaskId, nodeId as toNodeId } from '../../../../model/ids.js';
import { NO_VOLUMES } from '../../../../model/model.js';
import { inScope } from '../../../../model/scope.js';
import {
  getDataNodeIds,
  getVersion,
  type Service,
  toInstanceSpec,
} from '../../../../model/service.js';
import { withOptions } from '../../../../model/spec.js';
import type { RestorePart } from '../../../../model/backups/volumes.js';
import { fieldError, QuorateError } from '../../../../protocol/errors.js';
import type { RestoreBody } from '../../../../protocol/backups/volume-schemas.js';
import { describeMisfit } from '../../../../scheduler/services/obstacles.js';
import { requireStore } from '../../../backups/cluster-store.js';
import { toggleSeal } from '../../../backups/file-keys.js';
import type { Replica } from '../../../replica/replica.js';
import type { Caller } from '../../access/roles.js';
import { implement } from '../../api.js';
import { volumeNotFound } from '../errors.js';
import type { HandlersOptions } from '../options.js';
import { proposeOrThrow } from '../outcomes.js';
import { requireLeadership, requireNode } from '../reads.js';
import { requireRule } from '../rules.js';
import { originIsProtected, withStore } from './backups.js';
import { cannotRestore, choosePart, listOwnBackups } from './restore-sources.js';
import { planTemporaryInstances } from './temporary-instances.js';

const BYTES_PER_PART = 1024;

export function volumeBackupHandlers(options: HandlersOptions) {
  const { replica } = options;

  const begin = async (name: string, caller: Caller | null | undefined): Promise<void> => {
    if (!inScope(caller?.queues, name)) throw volumeNotFound(name);
    await replica.read();
    // A store needs the same cluster version as the commands for volume backups, so requiring a
    // store also checks the version.
    if (!startsEmpty(name)) requireStore(replica.state);
  };

  const startsEmpty = (name: string): boolean =>
    replica.state.volumes.backups.get(name)?.policy === false;

  /** A cluster without a store can still replace a lost volume that needs no backups. */
  const withStoreIfSet = <Result>(work: (store: ObjectStore | null) => Promise<Result>) =>
    replica.state.access.backupStore === undefined ? work(null) : withStore(options, work);

  return implement({
    listVolumeBackups: async ({ params: { id } }, { caller }) => {
      await begin(id, caller);
      return withStore(options, async (store) => {
        const refs = await listOwnBackups(replica, store, id);
        return { backups: await describeBackups(store, refs) };
      });
    },

    backUpVolume: async ({ params: { id } }, { caller }) => {
      await begin(id, caller);
      if (requireStore(replica.state).isReadOnly) throw originIsProtected();

      const getTaskId = () => replica.state.volumes.backups.get(id)?.taskId ?? null;
      const earlier = getTaskId();
      await proposeOrThrow(replica, { type: 'backUpVolume', id }, caller);
      // The earlier task may have finished in the same batch of the log.
      const taskId = getTaskId() ?? earlier ?? '';
      return { taskId, hasBegunEarlier: taskId === earlier };
    },

    planVolumeRestore: async ({ params: { id }, query }, { caller = null }) => {
      await begin(id, caller);
      const chosen = new Map(query.backup === undefined ? [] : [[id, query.backup]]);
      return withStoreIfSet(async (store) => {
        const request = { name: id, nodeId: query.nodeId, chosen, isTest: query.test === 'true' };
        const { parts, memoryMiB: _, ...plan } = await planRestore(replica, store, request, caller);
        const volumes = parts.map(async ({ name, replaces, source }) => ({
          name,
          replaces,
          hasOtherCopy: describeCopies(replica.state, name).length > 0,
          isDump: source?.content === 'dump.gz',
          backup: source?.backup ?? null,
          ...(source && { size: source.size }),
          ...(source?.predecessor && { predecessor: source.predecessor }),
          header: source && store && (await readHeader(store, source.backup)).toString('base64'),
        }));
        return { ...plan, volumes: await Promise.all(volumes) };
      });
    },

    restoreVolume: async ({ params: { id }, body }, { caller = null }) => {
      await begin(id, caller);
      const earlier = findSameRestore(replica.state, id, body);
      if (earlier !== null) return { taskId: earlier, hasBegunEarlier: true };

      const isTest = body.test === true;
      const chosen = new Map<string, string>();
      for (const { name, backupId } of body.volumes)
        if (backupId !== null) chosen.set(name, backupId);
      const request = { name: id, nodeId: body.nodeId, chosen, isTest };
      const plan = await withStoreIfSet((store) => planRestore(replica, store, request, caller));

      const { nodeId, memoryMiB } = plan;
      const parts = toAgreedParts(replica.state, plan.parts, body);
      const command = {
        type: 'restoreVolume',
        id,
        nodeId,
        parts,
        ...(isTest && { test: { memoryMiB } }),
      } as const;
      await proposeOrThrow(replica, command, caller, parts.length * BYTES_PER_PART);
      return { taskId: findSameRestore(replica.state, id, body) ?? '', hasBegunEarlier: false };
    },
  });
}

/** The unfinished task that does what this request asks for, or null. */
function findSameRestore(state: ClusterState, id: string, body: RestoreBody): TaskId | null {
  const { taskId, restore, test } = state.volumes.backups.get(id) ?? {};
  const parts = taskId ? listTaskRecords(state, taskId).flatMap((each) => each.restore ?? []) : [];
  const running = body.test ? test : { taskId, nodeId: restore?.nodeId, parts };
  if (running?.nodeId !== body.nodeId) return null;

  const isSame = body.volumes.every(({ name, replacedId, backupId, skipCheck = false }) => {
    const part = running.parts.find((each) => each.name === name);
    if (part?.replacedId !== replacedId) return false;
    if (part.source === null) return backupId === null;
    return part.source.backup.id === backupId && (part.check === 'skip') === skipCheck;
  });
  return isSame ? (running.taskId ?? null) : null;
}

/** Adds the keys of the request to a new plan. Throws if that is not the plan which the user has seen. */
function toAgreedParts(
  state: ClusterState,
  planned: readonly Awaited<ReturnType<typeof choosePart>>[],
  body: RestoreBody,
): RestorePart[] {
  return planned.map(({ name, source }) => {
    const agreed = body.volumes.find((each) => each.name === name);
    if (agreed?.backupId !== (source?.backup.id ?? null) || planned.length !== body.volumes.length)
      throw cannotRestore(
        'the volumes or their backups have changed since the restore was planned, so begin again',
      );

    const { replacedId, fileKey, skipCheck } = agreed;
    if (source === null) return { name, replacedId, source };
    if (fileKey === null) throw fieldError(['volumes'], `the backup of ${name} needs its fileKey`);

    const { backup, content, hasDumpChanged } = source;
    const sealedKey = toggleSeal(state, backup.id, fileKey);
    const part = { name, replacedId, source: { backup, content, sealedKey } };
    if (skipCheck) return { ...part, check: 'skip' };
    return hasDumpChanged ? { ...part, check: 'warn' } : part;
  });
}

interface PlanRequest {
  readonly name: string;
  readonly nodeId: string | undefined;
  /** The ids of the backups that the user has named, by volume. */
  readonly chosen: ReadonlyMap<string, string>;
  readonly isTest: boolean;
}

/** Makes every check that needs no download. */
async function planRestore(
  replica: Replica,
  store: ObjectStore | null,
  { name, nodeId: givenNodeId, chosen, isTest }: PlanRequest,
  caller: Caller | null,
) {
  if (isTest) requireRule(replica.state, 'restoreTests', 'a test of a restore');

  const refs = store === null ? [] : await listBackups(store);
  const { state } = replica;
  const node = chooseNode(replica, name, givenNodeId);
  const names = listRestoredTogether(state, name, node.id);
  const services = listServicesOn(state, names);
  const scope = caller?.queues;

  if (![...names, ...services.map(({ queue }) => queue)].every((each) => inScope(scope, each)))
    throw new QuorateError(
      'permissionDenied',
      `a restore of volume ${name} also affects the work of another team`,
    );

  const stopped = isTest ? [] : services;
  checkNode(node, names, stopped);

  const request = { replica, store, refs, name, nodeId: node.id, chosen, scope };
  const parts = await Promise.all(names.map((each) => choosePart(request, each)));
  const temporary = planTemporaryInstances(state, node, parts, isTest);
  const warnings = [
    ...temporary.warnings,
    ...names.flatMap((each) => describeCopies(state, each)),
    ...describeHeldApplications(state, stopped, node.id),
    ...parts.flatMap((part) => part.warnings),
  ];

  const neededMiB =
    parts.reduce((sum, { source }) => sum + (source?.size.plainBytes ?? 0), 0) / 2 ** 20;
  const freeMiB = requireLeadership(replica).usage.get(node.id)?.disks.volumes?.freeMiB;
  if (freeMiB !== undefined && neededMiB > freeMiB)
    throw cannotRestore(
      `the restore needs at least ${Math.ceil(neededMiB)} MiB beside the old data, but node ${node.id} has only ${freeMiB} MiB free`,
    );

  return {
    nodeId: node.id as NodeId,
    parts,
    isTest,
    services: stopped.map(({ id }) => id),
    temporaryServices: temporary.serviceIds,
    memoryMiB: temporary.memoryMiB,
    warnings,
  };
}

/**
 * Warns about copies of the volume on other nodes. Such a copy can be the newest data: a cluster
 * that was restored from a backup does not know that the volume was moved or restored afterwards.
 */
function describeCopies(state: ClusterState, name: string): string[] {
  const volume = state.volumes.byName.get(name);
  return [...state.nodes.values()]
    .filter((node) => inScope(node.queues, name) && findCopy(state, node, name) !== undefined)
    .filter((node) => volume === undefined || !isHome(node, volume))
    .map(
      ({ id }) =>
        `node ${id} has a copy of ${name} that may be newer than any backup. To use that copy instead, run quorate volumes move ${name} ${id} --allow-outdated`,
    );
}

function chooseNode(replica: Replica, name: string, given: string | undefined): NodeEntry {
  const { volumes, nodes } = replica.state;
  const home = volumes.byName.get(name)?.nodeId;
  const node =
    given === undefined ? home && nodes.get(home) : requireNode(replica, toNodeId(given));
  if (node?.state === 'ready') return node;

  const reason =
    (given ?? home) === undefined
      ? `there is no volume ${name} now`
      : `node ${given ?? home} is ${node?.state ?? 'gone'}`;
  throw cannotRestore(`${reason}, so choose a ready node for the restore with --node (nodeId)`);
}

const describeMount = ({ id }: Service, dataNodeId: NodeId): string =>
  `the directory of its writable mount is on node ${dataNodeId}. To give up the data in that directory, run quorate services remove ${id}, and apply its file again with --detach`;

/**
 * Warns about applications that cannot follow their restored volume. With `singleNode`, a writable
 * mount of any one service keeps all of the application's services on their current node.
 */
function describeHeldApplications(
  { services: { byId, applicationNodes } }: ClusterState,
  restored: readonly Service[],
  nodeId: NodeId,
): string[] {
  const names = new Set(restored.map(({ application }) => application));
  return [...byId.values()].flatMap((service) => {
    const { application = '', isRemoving } = service;
    if (isRemoving || !names.has(application) || !applicationNodes.has(application)) return [];

    const [dataNodeId = nodeId] = getDataNodeIds(service, getVersion(service));
    if (dataNodeId === nodeId) return [];
    return `application ${application} cannot move to node ${nodeId} until service ${service.id} can: ${describeMount(service, dataNodeId)}`;
  });
}

function checkNode(node: NodeEntry, names: readonly string[], services: readonly Service[]): void {
  if (node.volumes === null || !names.every((name) => inScope(node.queues, name)))
    throw cannotRestore(
      `the worker of node ${node.id} cannot keep ${names.join(' and ')}, so choose another node`,
    );
  if (!node.capabilities?.features?.includes('volumeBackups'))
    throw cannotRestore(
      `the worker of node ${node.id} is older than 0.8.0, and cannot restore volumes`,
    );

  const foreign = names.find((name) => hasForeign(node, name));
  if (foreign !== undefined) throw cannotRestore(describeForeign(node, foreign));

  for (const service of services) {
    const version = getVersion(service);
    const spec = withOptions(toInstanceSpec(service, version), {
      volumes: NO_VOLUMES,
      application: '',
    });
    const refuse = (reason: string) =>
      cannotRestore(`service ${service.id} could not run on node ${node.id}: ${reason}`);

    const [dataNodeId = node.id] = getDataNodeIds(service, version);
    if (dataNodeId !== node.id) throw refuse(describeMount(service, dataNodeId));
    if (!canEverFit(node, spec)) throw refuse(describeMisfit([node], spec, service.queue));
    if (!fitsLoad(node, spec, getInstanceLoad(node, service.id)))
      throw refuse('other services use the ports, slots or memory that it needs');
  }
}
