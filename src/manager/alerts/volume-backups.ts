/* The alerts for volumes whose backups fail, are overdue, or have suddenly become much smaller. */
import { findLastBackup, hasHealthyInstance } from '../../cluster/queries/backups.ts';
import { findVolumeProblem } from '../../cluster/queries/volumes.ts';
import { ALL_SERVICES } from '../../cluster/state/queues/paused.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { inScope } from '../../model/access/scope.ts';
import { type Alert, createAlert } from '../../model/alert.ts';
import { getDumpCommands } from '../../model/backups/volumes.ts';
import { formatBytes } from '../../model/text/bytes.ts';
import { formatDuration } from '../../model/text/durations.ts';
import { shell } from '../../model/text/shell.ts';
import { must } from '../../model/util/invariant.ts';
import type { VolumeBackupStatus } from '../../protocol/backups/volume-schemas.ts';
import type { Replica } from '../replica/replica.ts';
import { summarizeVolumeBackups } from '../summaries/backups.ts';
import type { AlertQuery } from './sources.ts';

const MAX_ALERTS = 5;

export function computeVolumeBackupAlerts(replica: Replica, query: AlertQuery): Alert[] {
  const { scope, maxNamed = MAX_ALERTS } = query;
  const statuses = [...summarizeVolumeBackups(replica.state, replica.clusterMs())]
    .filter(([name]) => inScope(scope, name))
    .sort(([a], [b]) => (a < b ? -1 : 1));

  const missed = statuses
    .filter(([, { state }]) => state === 'overdue' || state === 'failing')
    .slice(0, maxNamed)
    .map(([name, status]) => toMissedAlert(replica, name, status));
  const shrunk = statuses.flatMap(([name]) => findShrunkAlert(replica, name) ?? []);

  return [...missed, ...shrunk.slice(0, maxNamed)];
}

function toMissedAlert(replica: Replica, name: string, status: VolumeBackupStatus): Alert {
  const { last, error, taskId } = status;
  const age =
    last === null
      ? 'It has no good backup'
      : `Its last good backup is ${formatDuration(replica.dateMs() - last.createdAt)} old`;

  if (status.state === 'failing')
    return createAlert(
      'volumeBackupFailing',
      name,
      `The backup of volume ${name} has failed, and will be tried again: ${error}. ${age}.`,
      `tasks/${taskId}`,
    );

  const cause = explainDelay(replica.state, name);
  return createAlert(
    'volumeBackupOverdue',
    name,
    `The backup of volume ${name} is overdue: ${cause}. ${age}.`,
    'services',
  );
}

function explainDelay(state: ClusterState, name: string): string {
  const { byName, backups } = state.volumes;
  const volume = must(byName.get(name), 'an overdue volume exists');
  const { taskId, failure, policy } = must(backups.get(name), 'an overdue volume has a record');

  const problem = findVolumeProblem(state, volume);
  if (problem !== null) return problem;
  if (taskId !== null) return failure?.reason ?? `task ${taskId} has not finished`;
  // A restored cluster is paused in this way until the user resumes it.
  if (state.paused.has(ALL_SERVICES)) return 'the cluster is paused';

  const commands = getDumpCommands(policy);
  if (commands && !hasHealthyInstance(state, commands.service))
    return `service ${commands.service}, which makes the dump, has no healthy instance`;
  return failure?.reason ?? `it waits for its turn on node ${volume.nodeId}`;
}

function findShrunkAlert(replica: Replica, name: string): Alert | null {
  const record = replica.state.volumes.backups.get(name);
  if (!record?.policy || record.policy.mayShrink) return null;

  // `collapse` names an earlier backup with over ten times as much data, which is kept for a while.
  const last = findLastBackup(replica.state, record);
  if (last?.collapse === undefined || last.collapse.expiresAt <= replica.dateMs()) return null;

  const { backupId, bytes, expiresAt } = last.collapse;
  return createAlert(
    'volumeBackupShrunk',
    name,
    `The data in the backups of volume ${name} has shrunk to less than a tenth. The last backup takes ${formatBytes(last.bytes)} in the store, but the backup ${backupId} takes ${formatBytes(bytes)}, and will be kept at least until ${new Date(expiresAt).toISOString()}. If data was lost, run ${shell`quorate volumes restore ${name} --backup ${backupId}`}. If the volume is emptied on purpose, add mayShrink: true to its backup.`,
    'services',
  );
}
