import { type Alert, createAlert } from '../../../../model/alert.js';
import type { HandlersOptions } from '../options.js';

/** Returns null unless a backup would omit the values of secrets. */
export function findBackupWarning({ replica: { state }, config }: HandlersOptions): string | null {
  if (state.secrets.available.size === 0 || state.access.recoveryKey !== null) return null;
  return config.isDevelopment
    ? null
    : 'Backups omit the values of secrets, because the cluster has no recovery key: create one with quorate backup key.';
}

export function computeSecretAlerts(options: HandlersOptions): Alert[] {
  const text = findBackupWarning(options);
  return text === null ? [] : [createAlert('secretsNotBackedUp', null, text)];
}
