import type { openStore } from '../../../backups/store.ts';
import type { Transport } from '../../../protocol/transport.ts';
import type { Clock } from '../../../shared/clock.ts';
import type { Logger } from '../../../shared/logger.ts';
import type { Random } from '../../../shared/random.ts';
import type { AlertSources } from '../../alerts/sources.ts';
import type { Keyring } from '../../keys/keyring.ts';
import type { Notifier } from '../../notify/notifier.ts';
import type { WorkerRequests } from '../workers/requests.ts';

export interface HandlersOptions extends AlertSources {
  /** For calls to other managers. */
  readonly call: Transport;
  /** For requests to workers. */
  readonly workerRequests: WorkerRequests;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly version: string;
  /** Tests in virtual time replace the store for backups. */
  readonly openStore?: typeof openStore;
  /** Missing or null if this manager does not use TLS. */
  readonly ring?: Keyring | null;
  /** Missing if this manager sends no notifications, as in `createTestCluster`. */
  readonly notifier?: Notifier;
  /** Called when a worker belongs to a newer timeline of the cluster. This manager must stop. */
  readonly retire?: (code: 'staleTimeline', text: string) => void;
}
