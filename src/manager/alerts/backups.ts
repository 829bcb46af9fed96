import { type Alert, createAlert } from '../../model/alert.js';
import type { Replica } from '../replica/replica.js';
import type { AlertSources } from './sources.js';

export function computeBackupAlerts({ replica, backups, config: { name } }: AlertSources): Alert[] {
  if (!backups) return computeFollowerBackupAlerts(replica);
  const { error } = backups.stats;
  if (error === null) return [];
  const text = `The automatic backup of manager ${name} fails: ${error}. Check that the manager can write to the directory given in --backup-to. Under systemd, add that directory to ReadWritePaths.`;
  return [createAlert('backupFailing', name, text)];
}

/** A leader without flags for backups depends on a follower that has them. */
function computeFollowerBackupAlerts({ monitor }: Replica): Alert[] {
  const active = monitor.findBackupManager();
  const name = (active ?? monitor.listFlags().find(({ flags }) => flags?.backupEveryMs))?.name;
  if (name === undefined || active?.isFailing === false) return [];
  const text = active
    ? `The automatic backup of manager ${name} fails. Look in the log of that manager for the reason.`
    : `No backups are made, because no manager with --backup-every is in service: start manager ${name}, or start the other managers with the backup flags too.`;
  return [createAlert('backupFailing', name, text)];
}

/** Returns null unless a backup would omit the values of secrets. */
export function findBackupWarning({ replica: { state }, config }: AlertSources): string | null {
  if (state.secrets.available.size === 0 || state.access.recoveryKey !== null) return null;
  return config.isDevelopment
    ? null
    : 'Backups omit the values of secrets, because the cluster has no recovery key: create one with quorate backup key.';
}

export function computeSecretAlerts(sources: AlertSources): Alert[] {
  const text = findBackupWarning(sources);
  return text === null ? [] : [createAlert('secretsNotBackedUp', null, text)];
}
