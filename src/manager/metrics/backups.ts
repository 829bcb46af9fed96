import type { MetricsPage, Sample } from '../../metrics/page.ts';
import type { BackupStore } from '../../model/backups/store.ts';
import type { AlertSources } from '../alerts/sources.ts';
import { getLargest } from '../shared/cluster-flags.ts';
import { toSamples } from './samples.ts';

/**
 * Adds the outcomes of automatic backups. The samples for the store have the label `destination`,
 * and those for `--backup-to` do not. `backups` is null if this manager has no such directory.
 */
export function addBackupMetrics(
  { counter, gauge }: MetricsPage,
  { replica, backups, storeBackups }: AlertSources,
): void {
  const forStore = (read: (store: BackupStore) => number, labels = {}): Sample[] => {
    const store = replica.state.access.backupStore;
    if (store === undefined || store.isReadOnly) return [];
    return [[{ destination: 'store', ...labels }, read(store)]];
  };

  counter(
    'backups_total',
    'Automatic backups that this manager has made. The destination is `store`, or missing for a directory',
    ['outcome', 'destination'],
    () => [
      ...toSamples('outcome', {
        success: backups?.stats.succeeded ?? 0,
        failure: backups?.stats.failed ?? 0,
      }),
      ...Object.entries(storeBackups?.counts ?? {}).flatMap(([outcome, count]) =>
        forStore(() => count, { outcome }),
      ),
    ],
  );
  gauge(
    'backup_interval_seconds',
    'The interval between backups. For a directory, it is the interval of this manager, or else of another manager; 0 if no interval is set',
    ['destination'],
    () => [
      [{}, (backups?.everyMs ?? getLargest(replica.monitor.listFlags(), 'backupEveryMs')) / 1000],
      ...forStore(({ everyMs }) => everyMs / 1000),
    ],
  );
  gauge(
    'backup_last_success_timestamp_seconds',
    "When the newest backup in the store, or in this manager's directory, was made; 0 if there is no backup",
    ['destination'],
    () => [
      [{}, (backups?.stats.newestAt ?? 0) / 1000],
      ...forStore(({ last }) => (last?.createdAt ?? 0) / 1000),
    ],
  );
}
