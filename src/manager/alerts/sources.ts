import type { Alert } from '../../model/alert.js';
import type { BackupSchedule } from '../backups/schedule.js';
import type { StoreBackups } from '../backups/store-backups.js';
import type { Replica } from '../replica/replica.js';
import type { ManagerConfig } from '../shared/config.js';

/** The parts of a manager from which its alerts are computed. */
export interface AlertSources {
  readonly replica: Replica;
  readonly config: ManagerConfig;
  /** Missing or null if this manager makes no backups by itself. */
  readonly backups?: BackupSchedule | null;
  /** Missing in a test cluster, which uploads nothing to a store. */
  readonly storeBackups?: StoreBackups;
  /** Missing if there was no such alert when this manager started. */
  readonly lastWriteAlert?: () => Alert | null;
}
