import type { ResponseOf } from '../../protocol/http.js';
import type { Caller } from '../caller.js';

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
   * Creates a new CA that signs from now on, and returns the certificates of all. A retry can
   * create an extra one, harmlessly. Needs the role admin.
   *
   * @throws QuorateError membershipChangeInProgress if another caller has just rotated it.
   */
  rotate(): Promise<ResponseOf<'rotateCa'>> {
    return this.#caller.request('rotateCa', {});
  }

  /**
   * Removes all CAs but the newest, and returns its certificate. Certificates that the others
   * signed are not trusted any more. Needs the role admin.
   *
   * @throws QuorateError caInUse if that could lock out a manager, worker or token, unless `force`
   * is set.
   */
  prune({ force = false }: { readonly force?: boolean } = {}): Promise<ResponseOf<'pruneCa'>> {
    return this.#caller.request('pruneCa', { query: { force: `${force}` } });
  }

  /**
   * From now on backups contain the CA, encrypted for the recovery key with this public key. Needs
   * the role admin.
   *
   * @throws QuorateError invalidRequest if it is not the public half of a recovery key.
   */
  setRecoveryKey(publicKey: string): Promise<ResponseOf<'setRecoveryKey'>> {
    return this.#caller.request('setRecoveryKey', { body: { publicKey } });
  }
}
