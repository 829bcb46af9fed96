import type { ResponseOf } from '../../protocol/http.ts';
import type { Caller } from '../caller.ts';
import { checkOptions } from '../check-options.ts';

/** `client.ca`: the cluster's certificate authority. */
export class CaApi {
  readonly #caller: Caller;

  constructor(caller: Caller) {
    this.#caller = caller;
  }

  /** The certificates of the cluster's CAs as PEM, newest last. Needs no token. */
  get(): Promise<ResponseOf<'getCa'>> {
    return this.#caller.request('getCa', {});
  }

  /**
   * Creates a new CA, which will sign all certificates from now on, and returns the certificates of
   * all CAs. A retried request can create an extra CA, which does no harm. Needs the role admin.
   * @throws QuorateError membershipChangeInProgress if another caller has just rotated it.
   */
  rotate(): Promise<ResponseOf<'rotateCa'>> {
    return this.#caller.request('rotateCa', {});
  }

  /**
   * Removes all CAs except the newest, and returns the newest CA's certificate. Certificates that
   * the removed CAs signed are no longer trusted. Needs the role admin.
   * @throws QuorateError caInUse if that could lock out a manager, worker or token, unless `force`
   * is set.
   */
  async prune(options: { readonly force?: boolean } = {}): Promise<ResponseOf<'pruneCa'>> {
    checkOptions('ca.prune', options, { force: 'boolean' });
    const { force = false } = options;
    return this.#caller.request('pruneCa', { query: { force: `${force}` } });
  }

  /**
   * Sets the public half of the recovery key. From now on, backups will contain the CA, encrypted
   * for that key. Needs the role admin.
   * @throws QuorateError invalidRequest if it is not the public half of a recovery key.
   */
  setRecoveryKey(publicKey: string): Promise<ResponseOf<'setRecoveryKey'>> {
    return this.#caller.request('setRecoveryKey', { body: { publicKey } });
  }
}
