import { type Alert, createAlert } from '../../model/alert.js';
import { formatStore, getOverdueMs } from '../../model/backups/store.js';
import { formatDuration } from '../../model/durations.js';
import type { AlertSources } from './sources.js';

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

  if (backups?.stats.error != null) {
    const text = `The automatic backup of manager ${config.name} fails: ${backups.stats.error}. Check that the manager can write to the directory given in --backup-to. Under systemd, add that directory to ReadWritePaths.`;
    return [createAlert('backupFailing', config.name, text), ...alerts];
  }

  const name = monitor.listFlags().find(({ flags }) => flags?.backupEveryMs)?.name;
  if (backups || active.length > 0 || name === undefined) return alerts;
  const text = `No backups are made, because no manager with --backup-every is in service: start manager ${name}, or start the other managers with the backup flags too.`;
  return [createAlert('backupFailing', name, text)];
}

export function computeStoreAlerts({ replica, storeBackups }: AlertSources): Alert[] {
  const store = replica.state.access.backupStore;
  if (store === undefined || store.isReadOnly) return [];

  const error = storeBackups?.error?.message;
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

  const warning = storeBackups?.pruneWarning;
  return warning ? [createAlert('backupsNotDeleted', null, `New ${warning}.`)] : [];
}

/** Returns null unless a backup would omit the values of secrets. */
export function findBackupWarning({ replica: { state }, config }: AlertSources): string | null {
  const hasChannel = [...state.notifications.channels.values()].some(({ target }) => target);
  if ((state.secrets.available.size === 0 && !hasChannel) || state.access.recoveryKey !== null)
    return null;
  return config.isDevelopment
    ? null
    : `Backups omit the values of secrets${hasChannel ? ' and the URLs of channels' : ''}, because the cluster has no recovery key: create one with quorate backup key.`;
}

export function computeSecretAlerts(sources: AlertSources): Alert[] {
  const text = findBackupWarning(sources);
  return text === null ? [] : [createAlert('secretsNotBackedUp', null, text)];
}
