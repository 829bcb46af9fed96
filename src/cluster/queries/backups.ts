/*
 * Which volumes are due for a backup, and what a restore affects. commands/backups/volumes.ts
 * describes both procedures.
 */

import { formatStore, getOverdueMs } from '../../model/backups/store.ts';
import {
  getDumpCommands,
  type LastBackup,
  type VolumeBackups,
} from '../../model/backups/volumes.ts';
import type { NodeId, TaskId } from '../../model/ids.ts';
import { asRunning, getVersion, type Service } from '../../model/service.ts';
import type { ClusterTime } from '../../model/time.ts';
import { volumesOf } from '../../model/volume.ts';
import type { ClusterState, TaskEntry } from '../state/state.ts';
import {
  getVolumeClaims,
  listServiceVolumes,
  listTaskVolumes,
} from './deployments/applications.ts';
import { observeAll } from './services/services.ts';
import { mounts } from './volumes.ts';

/** After a backup has failed, the next task is submitted this much later at most. */
const RETRY_MS = 300_000;
/**
 * Each backup keeps about one core busy, so a node runs at most this many automatic backups at
 * once.
 */
export const MAX_BACKUPS_PER_NODE = 2;

/** The records of the volumes that a task backs up or restores, sorted by name. */
export const listTaskRecords = ({ volumes }: ClusterState, taskId: TaskId): VolumeBackups[] =>
  [...volumes.backups.values()]
    .filter((record) => record.taskId === taskId)
    .sort((a, b) => (a.name < b.name ? -1 : 1));

/** The tasks that may be running on one of these volumes, sorted by id. */
export function listAttemptsOn(state: ClusterState, names: readonly string[]): TaskEntry[] {
  const nodeIds = new Set(names.flatMap((name) => state.volumes.byName.get(name)?.nodeId ?? []));
  const assigned = [...nodeIds].flatMap((id) => [
    ...(state.nodes.get(id)?.assigned.values() ?? []),
  ]);
  return [...new Set([...assigned, ...state.revoked])]
    .filter(({ options }) => names.some((name) => mounts(options, name)))
    .sort((a, b) => (a.id < b.id ? -1 : 1));
}

/** The services whose desired or running version mounts one of these volumes, sorted by id. */
export const listServicesOn = ({ services }: ClusterState, names: readonly string[]): Service[] =>
  [...services.byId.values()]
    .filter(
      (service) => !service.isRemoving && listMounted(service).some((name) => names.includes(name)),
    )
    .sort((a, b) => (a.id < b.id ? -1 : 1));

const listMounted = (service: Service): string[] =>
  [service, asRunning(service)].flatMap((variant) =>
    listServiceVolumes(getVersion(variant).template),
  );

/** The volumes to which the running version of a service writes. */
export const listWrittenBy = (service: Service): string[] =>
  volumesOf(getVersion(asRunning(service)).template.task).flatMap(({ name, readOnly }) =>
    readOnly ? [] : name,
  );

/** The services whose running version writes to this volume, sorted by id. */
export const listWritingServices = (state: ClusterState, name: string): Service[] =>
  listServicesOn(state, [name]).filter((service) => listWrittenBy(service).includes(name));

/**
 * The volumes that must be restored on a node if `name` is, beginning with `name`. A volume that is
 * on another node must follow if something mounts both volumes, or if their application has
 * `singleNode`. A database may keep its log in a second volume, so a dump also replaces all volumes
 * to which its service writes.
 */
export function listRestoredTogether(state: ClusterState, name: string, nodeId: NodeId): string[] {
  const { volumes } = state;
  const sets = listColocatedVolumes(state);

  const isElsewhere = (other: string): boolean => {
    const volume = volumes.byName.get(other);
    if (volume === undefined) return false;
    if (volume.nodeId !== nodeId) return true;
    const declared = state.nodes.get(nodeId)?.volumes;
    const lacksDirectory = declared?.every(({ id }) => id !== volume.id) ?? false;
    return volume.state === 'created' && lacksDirectory;
  };

  // The loop also visits the volumes that it adds.
  const group = new Set([name]);
  for (const member of group) {
    const colocated = sets.filter((set) => set.includes(member)).flat();
    for (const other of colocated.filter(isElsewhere)) group.add(other);
    for (const other of listReplacedByDump(state, member)) group.add(other);
  }
  return [name, ...[...group].slice(1).sort()];
}

function listReplacedByDump({ services, volumes }: ClusterState, name: string): string[] {
  const commands = getDumpCommands(volumes.backups.get(name)?.policy);
  const service = commands && services.byId.get(commands.service);
  return service ? listWrittenBy(service) : [];
}

/** The sets of volumes that must share a node: one for each service, schedule or `singleNode`. */
function listColocatedVolumes({ services, schedules }: ClusterState): string[][] {
  const sets = new Map<string, string[]>();
  const add = (user: string, application: string | undefined, names: string[]): void => {
    const key = application && services.applicationNodes.has(application) ? application : user;
    sets.set(key, [...(sets.get(key) ?? []), ...names]);
  };

  for (const service of services.byId.values()) {
    if (!service.isRemoving)
      add(`service ${service.id}`, service.application, listMounted(service));
  }
  for (const { id, task } of schedules.values())
    add(`schedule ${id}`, task.options.application, listTaskVolumes(task));
  return [...sets.values()];
}

/**
 * The last backup of a volume, unless that backup is in a store which the cluster no longer uses.
 */
export function findLastBackup(
  { access }: ClusterState,
  { last }: VolumeBackups,
): LastBackup | null {
  return access.backupStore && last?.store === formatStore(access.backupStore) ? last : null;
}

/**
 * The volumes that should get backups now. A volume that nothing mounts cannot change, so it gets
 * none.
 */
export function listBackedUp(state: ClusterState): VolumeBackups[] {
  const { volumes, access } = state;
  const hasWritableStore = access.backupStore?.isReadOnly === false;
  if (volumes.backups.size === 0 || !hasWritableStore) return [];
  const claims = getVolumeClaims(state);
  return [...volumes.backups.values()].filter(
    ({ name, policy }) =>
      policy && claims.has(name) && volumes.byName.get(name)?.state === 'created',
  );
}

/** The names of the existing volumes whose files declare backups. */
export const listDeclaredVolumes = ({ volumes }: ClusterState): string[] =>
  [...volumes.backups.values()]
    .filter(({ name, policy }) => policy && volumes.byName.has(name))
    .map(({ name }) => name);

export const hasHealthyInstance = (state: ClusterState, serviceId: string): boolean =>
  observeAll(state, serviceId).some((observed) => observed.state === 'healthy');

/** When the next backup of a volume from `listBackedUp` is due. 0 means at once. */
export function getBackupDueAt(state: ClusterState, record: VolumeBackups): ClusterTime {
  const { name, policy, failure, sinceAt } = record;
  const everyMs = policy ? policy.everyMs : Number.POSITIVE_INFINITY;
  if (failure !== null) return failure.at + Math.min(everyMs, RETRY_MS);
  const last = findLastBackup(state, record);
  const isOfThisData = last?.volumeId === state.volumes.byName.get(name)?.id;
  const isOutdated = last?.needsOldKey || last?.hasOldCommand;
  return isOfThisData && !isOutdated ? sinceAt + everyMs : 0;
}

/** Whether the last backup of a volume from `listBackedUp` is much older than it should be. */
export function isBackupOverdue(
  state: ClusterState,
  { name, policy, sinceAt }: VolumeBackups,
  nowMs: ClusterTime,
): boolean {
  // A database that somebody has scaled to zero cannot make a dump, and its data does not change.
  const commands = getDumpCommands(policy);
  if (commands && state.services.byId.get(commands.service)?.replicas === 0) return false;
  const createdAt = state.volumes.byName.get(name)?.createdAt ?? 0;
  return !!policy && nowMs - Math.max(sinceAt, createdAt) > getOverdueMs(policy.everyMs);
}
