import {
  getBackupDueAt,
  hasHealthyInstance,
  listBackedUp,
  listWritingServices,
  MAX_BACKUPS_PER_NODE,
} from '../../../cluster/queries/backups.ts';
import { findVolumeProblem } from '../../../cluster/queries/volumes.ts';
import { ALL_SERVICES } from '../../../cluster/state/queues/paused.ts';
import type { ClusterState } from '../../../cluster/state/state.ts';
import type { VolumeBackups } from '../../../model/backups/volumes.ts';
import type { Command } from '../../../model/command.ts';
import { isRollingOut, type Service } from '../../../model/service.ts';
import type { ClusterTime } from '../../../model/time.ts';
import type { Volume } from '../../../model/volume.ts';
import type { Controller } from './controller.ts';

const INTERVAL_MS = 1000;
/** If a restore waited for its node without a limit, it could replace the data days later. */
const MAX_RESTORE_WAIT_MS = 600_000;

/** Submits the backups of volumes that are due, and gives up restores whose node stays away. */
export function volumeBackupController(): Controller {
  return {
    intervalMs: INTERVAL_MS,
    idleMs: ({ volumes }) => (volumes.backups.size > 0 ? INTERVAL_MS : Number.POSITIVE_INFINITY),
    *reconcile(state, now) {
      const commands = [...planBackups(state, now.cluster), ...planCancels(state, now.cluster)];
      if (commands.length > 0) yield { commands };
    },
  };
}

function* planBackups(state: ClusterState, nowMs: ClusterTime): Iterable<Command> {
  // A cluster that was just restored may not know yet which data is the newest.
  if (state.paused.has(ALL_SERVICES)) return;

  // The volume that has waited longest for a backup comes first.
  const records = listBackedUp(state).sort((a, b) => a.sinceAt - b.sinceAt);
  const { byName } = state.volumes;
  // A node appears here once for each backup that it runs. A task that waits for a missing volume
  // has no node, and so does not hold up the other volumes.
  const busyNodeIds = records.map(({ taskId }) => taskId && state.tasks.get(taskId)?.status.nodeId);

  for (const record of records) {
    const { name, taskId } = record;
    const volume = byName.get(name);
    // A volume has a `taskId` while a backup or restore of it is unfinished.
    if (volume === undefined || taskId !== null) continue;
    if (getBackupDueAt(state, record) > nowMs) continue;
    if (findVolumeProblem(state, volume) !== null) continue;
    if (busyNodeIds.filter((id) => id === volume.nodeId).length >= MAX_BACKUPS_PER_NODE) continue;
    if (waitsForService(state, record, volume, nowMs)) continue;

    busyNodeIds.push(volume.nodeId);
    yield { type: 'backUpVolume', id: name };
  }
}

/**
 * A backup is either a *dump*, which the policy's commands make in an instance of a service, or an
 * *archive* of the volume's files. A dump needs a healthy instance. The first archive of a volume
 * waits for the volume's writers too, because it would otherwise be empty. A writer may never
 * start, so that wait ends after one interval.
 */
function waitsForService(
  state: ClusterState,
  { name, policy, last, sinceAt }: VolumeBackups,
  volume: Volume,
  nowMs: ClusterTime,
): boolean {
  if (!policy) return false;
  if (policy.commands !== null) return !hasHealthyInstance(state, policy.commands.service);

  const isFirst = last?.volumeId !== volume.id;
  const waitedMs = nowMs - Math.max(sinceAt, volume.createdAt);
  if (!isFirst || waitedMs >= policy.everyMs) return false;

  return listWritingServices(state, name).some((writer) => isStarting(state, writer));
}

function isStarting(state: ClusterState, service: Service): boolean {
  if (service.replicas === 0) return false;
  // Without a health check, an instance is healthy before it has written anything.
  const isFirstRollout = service.stableVersion === null && isRollingOut(service);
  return isFirstRollout || !hasHealthyInstance(state, service.id);
}

/** Cancels the restores that have been pending for too long, including those that test a backup. */
function* planCancels({ volumes, tasks }: ClusterState, nowMs: ClusterTime): Iterable<Command> {
  const records = [...volumes.backups.values()];
  const restores = records
    .filter(({ restore }) => restore !== null)
    .flatMap(({ taskId }) => taskId ?? []);
  const tests = records.flatMap(({ test }) => test?.taskId ?? []);

  for (const taskId of new Set([...restores, ...tests])) {
    const task = tasks.get(taskId);
    if (task?.status.state !== 'pending') continue;
    const pendingSince = task.status.attempts.at(-1)?.finishedAt ?? task.submitted.at;
    if (nowMs - pendingSince < MAX_RESTORE_WAIT_MS) continue;

    yield {
      type: 'cancel',
      taskId,
      reason: `node ${task.options.pinnedNodeId} has not been able to run the restore for 10 minutes`,
    };
  }
}
