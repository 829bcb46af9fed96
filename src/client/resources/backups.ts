import { requirePermanent } from '../../backups/credentials.ts';
import type { Retention, StoreCredentials, StoredBackup } from '../../model/backups/store.ts';
import type { Duration } from '../../model/text/durations.ts';
import type {
  BackupStoreResponse,
  SetBackupStoreResult,
} from '../../protocol/backups/store-schemas.ts';
import type { Caller } from '../caller.ts';
import { copyValue } from '../copy-value.ts';
import { createList, type List } from '../list.ts';

/**
 * The settings of the store for backups. If the cluster has a store already, `every`, `credentials`
 * and each number of `keep` keep their values when you omit them. Any other setting that you omit
 * gets its default.
 */
export interface BackupStoreOptions {
  /** `s3://BUCKET` or `s3://BUCKET/PREFIX`. The bucket must exist. */
  readonly to: string;
  /** The URL of the store, such as `https://s3.example.com`. Default: AWS. */
  readonly endpoint?: string | null;
  /** Default: `us-east-1`. */
  readonly region?: string;
  /** How often a backup is made: a duration such as `'15m'` (the default), or milliseconds. */
  readonly every?: Duration;
  /** How many backups are kept. Default: `{ last: 12, hourly: 48, daily: 30 }`. */
  readonly keep?: Partial<Retention>;
  /** A permanent access key. If you omit it, the cluster keeps the credentials that it has. */
  readonly credentials?: StoreCredentials;
  /**
   * The recovery key (`quorate-recovery-...`) or an age identity. It is needed when `to` or
   * `endpoint` is new. Only its public half is sent. A cluster without a recovery key adopts this
   * key.
   */
  readonly recoveryKey?: string;
}

/** How much longer than other calls a manager may take if it has to ask the store. */
const STORE_WAIT = '15s';
const POLL_WAIT = '10s';

/**
 * `client.backups`: the backups in an S3-compatible store (docs/operations/backup.md). Every call
 * except `getStore` needs the role admin. A call that asks the store can throw a QuorateError with
 * the code storeNotSet, storeUnreachable, storeAccessDenied or storeMisconfigured.
 */
export class BackupsApi {
  readonly #caller: Caller;

  constructor(caller: Caller) {
    this.#caller = caller;
  }

  /**
   * Returns the store with its last backup, or `store: null`. The credentials are never returned.
   */
  getStore(): Promise<BackupStoreResponse> {
    return this.#caller.request('getBackupStore', {});
  }

  /**
   * Sets the store, after the managers have written and read a probe. Nothing is restarted, and a
   * new store gets its first backup at once. A call that changes nothing does not contact the
   * store.
   * @throws QuorateError recoveryKeyWrong if the key is missing or is not the cluster's key;
   * invalidRequest.
   */
  async setStore(options: BackupStoreOptions): Promise<SetBackupStoreResult> {
    const { recoveryKey, ...settings } = copyValue(options);
    // This throws for temporary credentials, which would expire while the cluster still needs them.
    if (settings.credentials != null) requirePermanent(settings.credentials);
    const { toPublicKey } = await import('../../backups/keys.ts');
    const body = {
      ...settings,
      // A caller without types may pass null, or the Buffer that readFileSync returns.
      ...(recoveryKey !== undefined && {
        recoveryPublicKey: toPublicKey(String(recoveryKey).trim()),
      }),
    };
    return this.#caller.request('setBackupStore', { body }, this.#caller.limitsFor(STORE_WAIT));
  }

  /**
   * Stops the backups to the store, and makes the cluster forget the credentials. Deletes no
   * backup.
   */
  async deleteStore(): Promise<void> {
    await this.#caller.request('removeBackupStore', {});
  }

  /**
   * Makes a backup now, and resolves when the store has it. The backup contains everything that was
   * acknowledged before the call. If the leader changes meanwhile, the next leader makes the
   * backup.
   */
  async create(): Promise<StoredBackup> {
    const limits = this.#caller.limitsFor(POLL_WAIT);
    // The first request does not wait, so that its retry cannot ask for a second backup.
    let response = await this.#caller.request('createBackup', {});
    // The later requests wait for a backup that includes the revision of the first response.
    while (response.backup === null) {
      const query = { revision: response.revision, wait: POLL_WAIT };
      response = await this.#caller.request('createBackup', { query }, limits);
    }
    return response.backup;
  }

  /**
   * Lists the backups under the store's prefix, newest first. If other clusters share the prefix,
   * their backups are listed too. With `id`, the list has at most that backup.
   */
  list(query: { readonly id?: string } = {}): List<StoredBackup> {
    const limits = this.#caller.limitsFor(STORE_WAIT);
    const input = { query: { ...query } };
    return createList(
      () => this.#caller.pages('listBackups', input, limits),
      (page) => page.backups,
      {},
    );
  }

  /**
   * Deletes a backup from the store.
   * @throws QuorateError backupNotFound.
   */
  delete(id: string): Promise<void> {
    return this.#caller.remove(
      'deleteBackup',
      id,
      'backupNotFound',
      this.#caller.limitsFor(STORE_WAIT),
    );
  }
}
