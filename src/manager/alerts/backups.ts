/* The alerts about the backups of the cluster's state. */
import { type Alert, createAlert } from '../../model/alert.ts';
import { formatStore, getOverdueMs } from '../../model/backups/store.ts';
import { formatDuration } from '../../model/text/durations.ts';
import type { AlertSources } from './sources.ts';

/** The backups that each manager writes to the directory in its `--backup-to`. */
export function computeBackupAlerts({ replica, backups, config }: AlertSources): Alert[] {
  const { monitor } = replica;
  const active = monitor.listBackupManagers();
  const alerts = active
    .filter(({ id, isFailing }) => isFailing && id !== config.serverId)
    .map(({ name }) => {
      const text = `The automatic backup of manager ${name} fails. Look in the log of that manager for the reason.`;
      return createAlert('backupFailing', name, text);
    });

  // `backups` is this manager's own schedule, so here the reason for the failure is known.
  if (backups?.stats.error != null) {
    const text = `The automatic backup of manager ${config.name} fails: ${backups.stats.error}. Check that the manager can write to the directory given in --backup-to. Under systemd, add that directory to ReadWritePaths.`;
    return [createAlert('backupFailing', config.name, text), ...alerts];
  }

  // The only managers that are configured to make backups may all be down.
  const name = monitor.listFlags().find(({ flags }) => flags?.backupEveryMs)?.name;
  const isAnyManagerBackingUp = Boolean(backups) || active.length > 0;
  if (isAnyManagerBackingUp || name === undefined) return alerts;
  const text = `No backups are made, because no manager with --backup-every is in service: start manager ${name}, or start the other managers with the backup flags too.`;
  return [createAlert('backupFailing', name, text)];
}

/** The backups that the leader uploads to the store. Returns only the most serious alert. */
export function computeStoreAlerts({ replica, storeBackups }: AlertSources): Alert[] {
  const store = replica.state.access.backupStore;
  if (store === undefined || store.isReadOnly) return [];

  const error = storeBackups?.error?.message;
  // `sinceAt` is when the last good backup was begun, or when the first backup became due.
  const ageMs = replica.clusterMs() - store.sinceAt;
  if (ageMs > getOverdueMs(store.everyMs)) {
    const cause =
      error === undefined
        ? 'The current upload has not finished yet.'
        : `The last attempt failed: ${error}.`;
    const text = `No backup has reached ${formatStore(store)} for ${formatDuration(ageMs)}. ${cause}`;
    return [createAlert('backupOverdue', null, text)];
  }

  if (error !== undefined)
    return [
      createAlert(
        'backupStoreFailing',
        null,
        `The last backup failed, and will be tried again: ${error}.`,
      ),
    ];

  // The warning begins with the words "backups are made, but the cleanup after them fails".
  const warning = storeBackups?.pruneWarning;
  return warning ? [createAlert('backupsNotDeleted', null, `New ${warning}.`)] : [];
}

/** Returns null unless a backup would omit the values of secrets. */
export function findBackupWarning({ replica: { state }, config }: AlertSources): string | null {
  const hasChannel = [...state.notifications.channels.values()].some(({ target }) => target);
  const hasSecrets = state.secrets.available.size > 0 || hasChannel;
  const omitsSecrets = hasSecrets && state.access.recoveryKey === null;
  if (!omitsSecrets || config.isDevelopment) return null;

  const andChannels = hasChannel ? ' and the URLs of channels' : '';
  return `Backups omit the values of secrets${andChannels}, because the cluster has no recovery key: create one with quorate backup key.`;
}

export function computeSecretAlerts(sources: AlertSources): Alert[] {
  const text = findBackupWarning(sources);
  return text === null ? [] : [createAlert('secretsNotBackedUp', null, text)];
}
