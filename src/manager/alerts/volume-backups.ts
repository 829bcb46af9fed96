import { findVolumeProblem } from '../../cluster/queries/volumes.js';
import { type Alert, createAlert } from '../../model/alert.js';
import { formatDuration } from '../../model/durations.js';
import { inScope, type Scope } from '../../model/scope.js';
import type { Replica } from '../replica/replica.js';
import { summarizeVolumeBackups } from '../summaries/volume-backups.js';

const MAX_ALERTS = 5;

export function computeVolumeBackupAlerts(
  replica: Replica,
  scope: Scope,
  maxNamed = MAX_ALERTS,
): Alert[] {
  const { state } = replica;
  return [...summarizeVolumeBackups(state, replica.clusterMs())]
    .filter(
      ([name, status]) => inScope(scope, name) && ['overdue', 'failing'].includes(status.state),
    )
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .slice(0, maxNamed)
    .map(([name, { state: condition, last, error, taskId }]) => {
      const age =
        last === null
          ? 'It has no good backup'
          : `Its last good backup is ${formatDuration(replica.dateMs() - last.createdAt)} old`;
      if (condition === 'failing')
        return createAlert(
          'volumeBackupFailing',
          name,
          `The backup of volume ${name} has failed, and will be tried again: ${error}. ${age}.`,
          `tasks/${taskId}`,
        );
      const volume = state.volumes.byName.get(name);
      const idle =
        taskId === null
          ? 'the cluster is paused, or the service that makes the dump has no healthy instance'
          : `task ${taskId} has not finished`;
      const cause = (volume && findVolumeProblem(state, volume)) ?? error ?? idle;
      return createAlert(
        'volumeBackupOverdue',
        name,
        `The backup of volume ${name} is overdue: ${cause}. ${age}.`,
        'services',
      );
    });
}
