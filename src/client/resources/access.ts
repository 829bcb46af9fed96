import type { CreateTokenBody, CreatedToken } from '../../protocol/schemas/access.js';
import type { ResponseOf } from '../../protocol/http.js';
import { SECRET_LENGTH } from '../../protocol/token.js';
import { randomString, systemRandom } from '../../shared/random.js';
import { ClusterClient } from './cluster.js';
import { fromProblem } from '../../protocol/errors.js';

/** The methods of `Client` for tokens and certificates. */
export abstract class AccessClient extends ClusterClient {
  /**
   * The name, role and queues of this client's token. `role` is null if the managers require no
   * tokens.
   */
  whoAmI(): Promise<ResponseOf<'whoAmI'>> {
    return this.request('whoAmI', {});
  }

  /** The tokens of the cluster, without their secrets. Needs the role admin. */
  listTokens(): Promise<ResponseOf<'listTokens'>> {
    return this.request('listTokens', {});
  }

  /**
   * Creates a token. Only the response has its text, in `token`. Retries return the same token; to
   * repeat the call after `outcomeUnknown`, pass a random `secret` of your own. Needs the role
   * admin.
   *
   * @throws QuorateError invalidRequest, nameConflict.
   */
  createToken(request: CreateTokenBody): Promise<CreatedToken> {
    // Not the client's own source of randomness, which may be seeded.
    return this.request('createToken', {
      body: { ...request, secret: request.secret ?? randomString(systemRandom, SECRET_LENGTH) },
    });
  }

  /**
   * Revokes a token. `schedules` has the ids of the schedules saved under its name, which keep
   * running. Both fields are null if the response was lost. Rejects with `tokenNotFound` or
   * `lastAdmin`.
   */
  async revokeToken(
    id: string,
  ): Promise<ResponseOf<'revokeToken'> | { readonly revision: null; readonly schedules: null }> {
    const result = await this.execute('revokeToken', { params: { id } });
    if (result.kind === 'ok') return result.response;
    if (result.ambiguous && result.problem.code === 'tokenNotFound')
      return { revision: null, schedules: null };
    throw fromProblem(result.problem);
  }

  /** The certificates of the cluster's CAs as PEM, newest last. Needs no token. */
  getCa(): Promise<ResponseOf<'getCa'>> {
    return this.request('getCa', {});
  }

  /**
   * Creates a new CA that signs from now on, and returns the certificates of all. A retry can
   * create an extra one, harmlessly. Needs the role admin.
   *
   * @throws QuorateError membershipChangeInProgress if another caller has just rotated it.
   */
  rotateCa(): Promise<ResponseOf<'rotateCa'>> {
    return this.request('rotateCa', {});
  }

  /**
   * Removes all CAs but the newest, and returns its certificate. Certificates that the others
   * signed are not trusted any more. Needs the role admin.
   */
  pruneCa(): Promise<ResponseOf<'pruneCa'>> {
    return this.request('pruneCa', {});
  }

  /**
   * From now on backups contain the CA, encrypted for the recovery key with this public key. Needs
   * the role admin.
   *
   * @throws QuorateError invalidRequest if it is not the public half of a recovery key.
   */
  setRecoveryKey(publicKey: string): Promise<ResponseOf<'setRecoveryKey'>> {
    return this.request('setRecoveryKey', { body: { publicKey } });
  }
}
