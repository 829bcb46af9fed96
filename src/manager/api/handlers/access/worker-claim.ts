/** Checks a worker's request for the name of a node, with a certificate or with a node token. */

import { checkClaim, hadNode } from '../../../../cluster/commands/nodes/owners.ts';
import type { CommandOf } from '../../../../model/command.ts';
import { nodeId as toNodeId } from '../../../../model/ids.ts';
import { hasRule } from '../../../../model/versions.ts';
import { QuorateError } from '../../../../protocol/errors.ts';
import type { Replica } from '../../../replica/replica.ts';
import type { Caller } from '../../../shared/roles.ts';
import { ownershipError } from '../../access/node-owners.ts';

type WorkerClaim = NonNullable<CommandOf<'issueCertificate'>['worker']>;

interface ClaimedKeys {
  readonly key: string;
  /** The key that the worker has proved to hold besides, or null. */
  readonly previousKey: string | null;
}

const ROTATION_RETRY_AFTER_MS = 1000;

/**
 * Returns the claim with which a worker asks to own the node `name`. The state machine's `apply`
 * decides on the claim. This throws early if it must fail, to save a signature and a log entry.
 */
export function requireWorkerClaim(
  replica: Replica,
  caller: Caller,
  name: string,
  { key, previousKey }: ClaimedKeys,
): WorkerClaim {
  const nodeId = toNodeId(name);
  // A renewal must keep the key, or a thief with a copy of it could lock out the real worker.
  if (caller.key !== undefined && caller.key !== key)
    throw new QuorateError(
      'certificateUntrusted',
      `a renewal cannot change the key of node ${name}: send the same public key, or use a join token`,
    );
  const claim = { nodeId, key, tokenId: caller.token, renewsKey: caller.key ?? null };
  if (claim.renewsKey !== null) return claim;

  const rotation = previousKey === null ? claim : { ...claim, previousKey };
  const isRotation = hadNode(replica.state, nodeId, rotation);
  if (isRotation) requireRotatable(replica, claim);

  // Check as if all name reservations had expired, and leave those to `apply`: in an idle cluster
  // the state's time is out of date.
  const rejection = checkClaim(replica.state, nodeId, rotation, Number.POSITIVE_INFINITY);
  if (rejection !== null) throw ownershipError(replica, rejection);
  return isRotation ? rotation : claim;
}

function requireRotatable({ state, leadership }: Replica, { nodeId }: WorkerClaim): void {
  if (!hasRule(state, 'tokenRotation'))
    throw new QuorateError(
      'upgradeUnfinished',
      `node ${nodeId} can move to another token only after the upgrade of the cluster: restart its worker then`,
    );

  // A copy of a worker's disk must not lock out the worker that is running.
  if (leadership?.watches.get(nodeId) !== undefined)
    throw new QuorateError(
      'nodeConflict',
      `node ${nodeId} can move to another token only when its connected worker has stopped`,
      ROTATION_RETRY_AFTER_MS,
    );
}
