/*
 * Where volumes are, what uses them, and why a task cannot mount one. The state records one node
 * for each volume, and each worker declares the directories that it really has. The two can differ,
 * for example after a disk was replaced, or after a user has copied a directory to another node.
 *
 * A directory's *generation* rises when a writer starts or ends, which reveals outdated copies.
 */

import { canSee, inScope, partsOf, type Scope, scopeOf } from '../../model/access/scope.ts';
import type { VolumeBackups } from '../../model/backups/volumes.ts';
import type { NodeId } from '../../model/ids.ts';
import { adviseOnNode } from '../../model/nodes/drain-advice.ts';
import { queueOf } from '../../model/queue.ts';
import { getVersion, type Service } from '../../model/service.ts';
import { shell } from '../../model/text/shell.ts';
import {
  areRivals,
  FOREIGN_ID,
  generationOf,
  isOpen,
  isSameVolume,
  MAX_VOLUMES,
  type Volume,
  type VolumeChanges,
  type VolumeRef,
  type VolumeUse,
  volumesOf,
} from '../../model/volume.ts';
import { fromTemplate } from '../../model/workflow.ts';
import type { Requirements } from '../state/entries.ts';
import { canEverFit } from '../state/nodes/placement.ts';
import type { ClusterState, NodeEntry } from '../state/state.ts';
import { listFormerVersions, listPendingSchedules } from './deployments/deployments.ts';

export const mounts = (task: Parameters<typeof volumesOf>[0], name: string): boolean =>
  volumesOf(task).some((use) => use.name === name);

/** The directory of this name that a node has declared, unless it is being deleted. */
export const findCopy = ({ volumes }: ClusterState, node: NodeEntry, name: string) =>
  node.volumes?.find(
    (declared) =>
      declared.name === name &&
      declared.id !== FOREIGN_ID &&
      volumes.get(declared)?.state !== 'deleting',
  );

/** Whether this is the node of the volume, and has its directory, even if that is outdated. */
export const isHome = (node: NodeEntry, volume: Volume): boolean =>
  node.id === volume.nodeId &&
  (node.volumes ?? []).some((declared) => isSameVolume(declared, volume));

/** Whether the node's directory of this name belongs to another cluster. */
export const hasForeign = (node: NodeEntry, name: string): boolean =>
  (node.volumes ?? []).some((declared) => declared.name === name && declared.id === FOREIGN_ID);

export const describeForeign = ({ id }: NodeEntry, name: string): string =>
  `the directory of volume ${name} on node ${id} belongs to another cluster: give the worker other --volumes, or hand the data over by deleting the file ${name}/cluster there`;

/** Like `canEverFit`, but a volume that the task would create on the node is no obstacle. */
export function canEverRun(state: ClusterState, node: NodeEntry, task: Requirements): boolean {
  const { run, options } = task;
  const { byName } = state.volumes;
  const mayCreate = state.settings.autoCreateVolumes && byName.size < MAX_VOLUMES;
  if (options.volumes.length === 0 || !mayCreate || node.volumes === null)
    return canEverFit(node, task);

  // Require only the volumes that the task would not create on this node.
  const volumes = options.volumes.filter(
    ({ name, readOnly }) =>
      readOnly || byName.has(name) || !inScope(scopeOf(node), name) || hasForeign(node, name),
  );
  return canEverFit(node, { run, options: { ...options, volumes } });
}

/** Why the copy may lack data of the volume, as the rest of a sentence; or null. */
export function findCopyDefect(volume: Volume, copy: VolumeRef): string | null {
  if (volume.state === 'creating') return null;
  if (copy.id !== volume.id) return 'is of another volume with the same name';
  if (isOpen(copy))
    return 'was made while a writer ran, or after its worker had crashed, or is incomplete (its worker has not found the files and sizes that the last writer left, and keeps checking)';
  return generationOf(copy) < generationOf(volume)
    ? 'is outdated, because a writer has run since'
    : null;
}

/**
 * Whether the files of a deleted volume must be kept. Suppose that a node dies, and a user deletes
 * its volume in order to create that volume on another node. If the first node returns after all,
 * it has the newest data, which the user never meant to destroy.
 */
export function mustSetAside({ volumes }: ClusterState, deleted: Volume): boolean {
  const successor = volumes.byName.get(deleted.name);
  // `isReplaced` means that a restore has replaced the volume. Its files are then always kept.
  return deleted.isReplaced ?? (successor !== undefined && successor.nodeId !== deleted.nodeId);
}

/** What the node's worker must create, delete, set aside or install after a restore, or null. */
export function getVolumeChanges(state: ClusterState, nodeId: NodeId): VolumeChanges | null {
  const own = state.volumes.listOn(nodeId);
  const node = state.nodes.get(nodeId);
  // A volume that was restored from a backup, but whose directory the node has not declared yet.
  const awaitsInstall = (volume: Volume): boolean =>
    volume.isRestored === true &&
    volume.state === 'created' &&
    node !== undefined &&
    !isHome(node, volume);
  if (own.every((volume) => volume.state === 'created' && !awaitsInstall(volume))) return null;

  const select = (test: (volume: Volume) => boolean): VolumeRef[] =>
    own.filter(test).map(({ name, id }) => ({ name, id }));
  const setAside = select((volume) => volume.state === 'deleting' && mustSetAside(state, volume));
  const install = select(awaitsInstall);
  return {
    create: select((volume) => volume.state === 'creating'),
    delete: select((volume) => volume.state === 'deleting' && !mustSetAside(state, volume)),
    ...(setAside.length > 0 && { setAside }),
    ...(install.length > 0 && { install }),
  };
}

/**
 * The copies that nodes have set aside, sorted by their name and their age. A worker can declare
 * any copy, so only those within the worker's own scope count. PERF: O(nodes).
 */
export const listSetAsideCopies = ({ nodes }: ClusterState, scope: Scope) =>
  [...nodes.values()]
    .flatMap((node) =>
      (node.setAsideCopies ?? [])
        .filter(({ name }) => inScope(scopeOf(node), name))
        .map((copy) => ({ ...copy, nodeId: node.id })),
    )
    .filter(({ name }) => inScope(scope, name))
    .sort((a, b) => {
      if (a.name === b.name) return a.setAsideAt - b.setAsideAt;
      return a.name < b.name ? -1 : 1;
    });

/**
 * The first of a task's volumes that the task cannot write to, because a replica of another service
 * has a place on the volume's node and writes to the volume too.
 */
export function findKeptVolume({ services, volumes }: ClusterState, { options }: Requirements) {
  return options.volumes.find((use) => {
    const nodeId = volumes.byName.get(use.name)?.nodeId;
    if (nodeId === undefined) return false;
    return [...services.placesOn(nodeId).keys()].some((id) => {
      const { task } = getVersion(services.byId.get(id) as Service).template;
      return id !== options.serviceId && volumesOf(task).some((other) => areRivals(use, other));
    });
  });
}

/** Whether the service's current version, or its stable version if any, mounts the volume. */
function serviceMounts(service: Service, name: string): boolean {
  if (service.isRemoving) return false;
  return [service.version, service.stableVersion].some((number) => {
    if (!number) return false;
    return mounts(getVersion(service, number).template.task, name);
  });
}

/** Stands for the users of a volume that the caller may not see. */
export const HIDDEN_USER = 'the work of another team';

/**
 * The current and future users of a volume, such as `service db`, sorted.
 * PERF: O(services + schedules).
 */
export function listVolumeUsers(state: ClusterState, name: string, scope: Scope): string[] {
  const users = new Set<string>();
  const add = (isVisible: boolean, user: string) => users.add(isVisible ? user : HIDDEN_USER);

  for (const service of state.services.byId.values()) {
    if (serviceMounts(service, name)) add(inScope(scope, service.queue), `service ${service.id}`);
  }
  for (const { settings, template } of listFormerVersions(state)) {
    if (mounts(template.task, name)) add(inScope(scope, settings.queue), `service ${settings.id}`);
  }

  for (const { id, task } of [...state.schedules.values(), ...listPendingSchedules(state)]) {
    if (partsOf(task).some((part) => part.volumes?.includes(name)))
      add(canSee(scope, task), `schedule ${id}`);
  }

  for (const { options, queue } of state.queues.volumeClasses) {
    if (!mounts(options, name) || options.kind === 'backup') continue;
    const noun = options.kind === 'job' ? 'tasks' : 'instances';
    add(inScope(scope, queue), `the unfinished ${noun} of queue ${queue}`);
  }

  // The elements of an array become tasks gradually, and are in no queue until then. PERF:
  // `reservedBytes` is the size of those elements, and is usually 0.
  const workflows = state.graph.reservedBytes > 0 ? state.graph.workflows.values() : [];
  for (const { spec, record } of workflows) {
    if (record.unexpanded === 0 || !spec?.template || !mounts(spec.template, name)) continue;
    const queue = queueOf(fromTemplate(spec.template));
    add(inScope(scope, queue), `the unfinished tasks of queue ${queue}`);
  }

  return [...users].sort();
}

/** One item for a list of remedies, or nothing if the volume declares no backups. */
function adviseRestore(
  record: VolumeBackups | undefined,
  restoreArguments: readonly string[],
): string {
  if (!record?.policy) return '';
  // A restored cluster does not know of the backups that were made after its own backup.
  if (record.last === null)
    return shell`look for a backup, although the cluster knows of none (quorate volumes backups ${record.name}), `;
  return shell`restore its last backup (quorate volumes restore ${restoreArguments}), `;
}

/** Why nothing can start on the volume, and what to do; or null. */
export function findVolumeProblem(state: ClusterState, volume: Volume) {
  const { name, nodeId } = volume;
  const node = state.nodes.get(nodeId);
  const record = state.volumes.backups.get(name);

  const isReady = node?.readyVolumes.includes(name) === true;
  if (record?.restore && (record.restore.phase === 'loading' || !isReady))
    return `volume ${name} is being restored: see ${shell`quorate logs ${record.taskId ?? 'TASK'}`}`;
  if (volume.state === 'creating')
    return `volume ${name} is being created on node ${nodeId}: if that lasts, see its worker's log`;
  if (node?.state !== 'ready') {
    const nodeState = node?.state ?? 'gone';
    const restore = adviseRestore(record, [name, '--node', 'NODE']);
    return `volume ${name} is on node ${nodeId}, which is ${nodeState}: ${adviseOnNode(node)}, ${restore}or move a copy of the volume (quorate volumes move)`;
  }
  if (isReady) return null;

  if (hasForeign(node, name)) return describeForeign(node, name);
  if (isHome(node, volume))
    return `volume ${name} on node ${nodeId} is an outdated copy, or an incomplete one: bring the newer data back, move the volume to the node that has it, or give that data up (${shell`quorate volumes move ${name} ${nodeId} --allow-outdated`})`;
  return `volume ${name} is missing on node ${nodeId}, and is not replaced by an empty one: bring its disk back, name its directory with --volumes, ${adviseRestore(record, [name])}move a copy of it (quorate volumes move), or give its data up (quorate volumes delete)`;
}

/** Why no node has all these volumes ready, and what to do; or null. */
export function findVolumeObstacle(state: ClusterState, uses: readonly VolumeUse[]): string | null {
  const { byName } = state.volumes;
  const known = uses.flatMap(({ name }) => byName.get(name) ?? []);
  const apart = known.find(({ nodeId }) => nodeId !== known[0]?.nodeId);
  if (apart !== undefined)
    return `volume ${known[0]?.name} is on node ${known[0]?.nodeId}, and volume ${apart.name} on node ${apart.nodeId}: move one of them (quorate volumes move)`;

  const problem = known.map((volume) => findVolumeProblem(state, volume)).find(Boolean);
  if (problem) return problem;

  const unknown = uses.filter(({ name }) => !byName.has(name));
  // A volume that is only read is the worse obstacle, because the task will not create it.
  const use = unknown.find(({ readOnly }) => readOnly) ?? unknown[0];
  return use === undefined ? null : explainUnknownVolume(state, use);
}

function explainUnknownVolume(state: ClusterState, { name, readOnly }: VolumeUse): string {
  const [withForeignCopy] = [...state.nodes.values()]
    .filter((node) => hasForeign(node, name))
    .sort((a, b) => a.session - b.session);
  if (withForeignCopy !== undefined) return describeForeign(withForeignCopy, name);
  if (!state.settings.autoCreateVolumes)
    return `volume ${name} is unknown, and autoCreateVolumes is off, as after a restore: start the worker that has it, or create an empty one (${shell`quorate volumes create ${name} NODE`})`;
  if (readOnly) return `there is no volume ${name}, and only a writer creates one`;
  return state.volumes.byName.size >= MAX_VOLUMES
    ? `volume ${name} cannot be created: the cluster has ${MAX_VOLUMES} volumes, which is the limit`
    : `volume ${name} does not exist yet: it is created when a node that keeps volumes has room for its writer`;
}
