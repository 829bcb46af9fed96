import type { ClusterState } from '../../cluster/state/state.ts';
import type { Scope } from '../../model/access/scope.ts';
import type { Alert } from '../../model/alert.ts';
import type { ClusterTime } from '../../model/time.ts';
import type { BackupSchedule } from '../backups/schedule.ts';
import type { StoreBackups } from '../backups/store-backups.ts';
import type { Replica } from '../replica/replica.ts';
import type { ManagerConfig } from '../shared/config.ts';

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

/** One reader's look at the state. */
export interface AlertQuery {
  readonly state: ClusterState;
  readonly nowMs: ClusterTime;
  /** The queues that the reader may see. */
  readonly scope: Scope;
  /**
   * How many nodes, services, queues or schedules with the same problem get an alert of their own.
   * By default only a few do, so that a person can read the list.
   */
  readonly maxNamed?: number | undefined;
}
