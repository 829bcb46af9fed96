import type { MetricsPage } from '../../metrics/page.js';
import type { BackupSchedule } from '../backup/schedule.js';
import type { Replica } from '../replica/replica.js';
import { getLargest } from '../shared/cluster-flags.js';
import { toSamples } from './samples.js';

/** Adds the outcomes of automatic backups. `backups` is null if this manager makes none. */
export function addBackupMetrics(
  { counter, gauge }: MetricsPage,
  replica: Replica,
  backups: BackupSchedule | null,
): void {
  counter(
    'backups_total',
    'Automatic backups that this manager made while it was the leader',
    ['outcome'],
    () =>
      toSamples('outcome', {
        success: backups?.stats.succeeded ?? 0,
        failure: backups?.stats.failed ?? 0,
      }),
  );
  gauge(
    'backup_interval_seconds',
    'The interval between backups that is configured on this manager, or else on another manager; 0 if no interval is set',
    () => (backups?.everyMs ?? getLargest(replica.monitor.listFlags(), 'backupEveryMs')) / 1000,
  );
  gauge(
    'backup_last_success_timestamp_seconds',
    'When the newest backup was made, as far as this manager knew when it was last the leader; 0 if there was no backup',
    () => (backups?.stats.newestAt ?? 0) / 1000,
  );
}
