import type { openStore } from '../../../backups/store.js';
import type { Transport } from '../../../protocol/transport.js';
import type { Clock } from '../../../shared/clock.js';
import type { Logger } from '../../../shared/logger.js';
import type { Random } from '../../../shared/random.js';
import type { AlertSources } from '../../alerts/sources.js';
import type { Keyring } from '../../keys/keyring.js';
import type { Notifier } from '../../notify/notifier.js';
import type { WorkerRequests } from '../workers/requests.js';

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
