import type { WorkerCredential } from '../../../model/access.js';
import type { ClaimRejection } from '../../../cluster/commands/node-owners.js';
import { QuorateError } from '../../../protocol/errors.js';
import type { Replica } from '../../replica/replica.js';
import { certificateRevoked } from './client-certificate.js';
import type { Caller } from './roles.js';

/** Null if the caller may act for any node: an admin, a manager, or anyone if tokens are off. */
export function toWorkerCredential(caller: Caller | null | undefined): WorkerCredential | null {
  return caller == null || caller.role === 'admin' || caller.token === ''
    ? null
    : { tokenId: caller.token, key: caller.key ?? null };
}

/** The error for a rejected node claim. Has `retryAfterMs` if the name may become free soon. */
export function ownershipError(replica: Replica, outcome: ClaimRejection): QuorateError {
  if (outcome.code === 'credentialRevoked') return certificateRevoked(outcome.nodeId);
  const { nodeId, reason } = outcome;
  if (reason === 'otherToken')
    return new QuorateError(
      'nodeConflict',
      `node ${nodeId} joined with another token: use another name, or free this one with quorate nodes remove ${nodeId}`,
    );
  // If the name has no owner, the connected worker has just been revoked, and is no conflict.
  if (
    replica.state.access.nodeOwners.has(nodeId) &&
    replica.leadership?.watches.get(nodeId) !== undefined
  )
    return new QuorateError(
      'nodeConflict',
      `another connected worker serves node ${nodeId}: use another name`,
    );
  return new QuorateError(
    'nodeConflict',
    `node ${nodeId} belongs to another worker until it is lost: try again in a few seconds`,
    1000,
  );
}
