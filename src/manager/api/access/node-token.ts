/**
 * A worker behind a proxy that ends TLS cannot present a certificate. It identifies itself with a
 * node token instead, which is a secret that is valid for one node.
 */

import type { NodeId } from '../../../model/ids.ts';
import { hashSecret } from '../../keys/token.ts';
import type { Replica } from '../../replica/replica.ts';
import type { Caller } from '../../shared/roles.ts';
import { certificateRevoked } from './client-certificate.ts';

/**
 * Hashes the secret of a node token. The record of the node's owner stores this hash where it would
 * otherwise store the fingerprint of a certificate's key. The prefix tells the two apart.
 */
export const toNodeKey = (secret: string): string => `token-${hashSecret(secret)}`;

/**
 * Returns the worker whose node token is in the header, or null for any other header. Rejects with
 * certificateRevoked if the secret does not own the node (docs/decisions/operations.md#proxies).
 */
export function authenticateNode(
  replica: Replica,
  authorization = '',
): Caller | Promise<Caller> | null {
  const match = /^Node (\S{1,128}) (\S+)$/.exec(authorization);
  if (match === null) return null;
  const node = match[1] as NodeId;
  const key = toNodeKey(match[2] as string);

  const find = (): Caller | null => {
    const owner = replica.state.access.nodeOwners.get(node);
    if (owner?.key !== key) return null;
    const token = owner.token.id;
    return { name: `worker ${node}`, role: 'worker', boundTo: node, token, key, authorization };
  };
  const caller = find();
  if (caller !== null) return caller;

  // The claim may be newer than this manager's state.
  return replica.read().then(() => find() ?? Promise.reject(certificateRevoked(node)));
}
