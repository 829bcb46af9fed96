/**
 * Decides which worker may use the name of a node. A worker claims the name with its credential,
 * which is its join token and, if it has a certificate, its key. From then on that credential owns
 * the node, so that another worker cannot take over the node's tasks.
 *
 * An agent is a manager and a worker in one process. Its node stays reserved while it is down.
 */

import { type ClaimRejection, findOwningAgent } from '../../../cluster/commands/nodes/owners.ts';
import type { ClusterState } from '../../../cluster/state/state.ts';
import type { WorkerCredential } from '../../../model/access/credentials.ts';
import { parseWorkerId, nodeId as toNodeId } from '../../../model/ids.ts';
import { shell } from '../../../model/text/shell.ts';
import { QuorateError } from '../../../protocol/errors.ts';
import type { RegisterBody } from '../../../protocol/schemas/workers.ts';
import type { Replica } from '../../replica/replica.ts';
import type { Caller } from '../../shared/roles.ts';
import { certificateRevoked } from './client-certificate.ts';

const NAME_RETRY_AFTER_MS = 1000;

/** Null if the caller may act for any node: an admin, a manager, or anyone if tokens are off. */
export function toWorkerCredential(caller: Caller | null): WorkerCredential | null {
  const mayActForAnyNode = caller == null || caller.role === 'admin' || caller.token === '';
  return mayActForAnyNode ? null : { tokenId: caller.token, key: caller.key ?? null };
}

/** The name of the agent whose token the caller uses, or undefined. */
const findCallingAgent = (state: ClusterState, caller: Caller | null) =>
  state.access.tokens.get(caller?.token ?? '')?.manager;

/**
 * The credential with which a registration claims its node's name, or null if it claims nothing.
 * Without TLS an agent registers as an admin, who needs no claim. The agent makes a claim anyway.
 * Otherwise any worker could take the node while the agent is down, and the node's volumes would be
 * missing.
 */
export function toClaim(
  state: ClusterState,
  body: RegisterBody,
  caller: Caller | null,
): WorkerCredential | null {
  if (caller == null) return null;
  const credential = toWorkerCredential(caller);
  if (credential !== null) return credential;

  const isAgent = body.agent === true && findCallingAgent(state, caller) !== undefined;
  return isAgent ? { tokenId: caller.token, key: null, isAgent } : null;
}

/**
 * Throws if a starting worker asks for the node of an agent. The agent's claim does not stop every
 * worker, so this check covers the rest: workers with an admin token, and workers that have
 * borrowed the agent's own token.
 */
export function refuseAgentNode(
  state: ClusterState,
  body: RegisterBody,
  caller: Caller | null,
): void {
  const nodeId = toNodeId(body.id);
  // An incarnation identifies one start of a worker, and begins with the worker's lasting id.
  const servedBy = parseWorkerId(state.nodes.get(nodeId)?.incarnation ?? '');
  const isCurrentWorker = servedBy !== null && servedBy === parseWorkerId(body.incarnation);
  const hasRegisteredBefore = body.session !== undefined;
  if (hasRegisteredBefore || isCurrentWorker) return;

  const callingAgent = findCallingAgent(state, caller);
  const isPlainWorker = body.agent !== true;
  const mayActForAnyNode = toWorkerCredential(caller) === null;
  if (mayActForAnyNode) {
    const owner = findOwningAgent(state, nodeId);
    const isOwner = owner === callingAgent && !isPlainWorker;
    if (owner !== undefined && !isOwner) throw agentNodeError(nodeId, owner);
    return;
  }

  // With TLS, the owner's token does not show whether the name belongs to the agent or to a worker
  // that borrowed the agent's token. If such a worker has volumes, it may keep the name, because
  // the cluster knows its volumes under that name.
  const borrowsAgentName = isPlainWorker && callingAgent === nodeId;
  if (borrowsAgentName && !body.volumes?.length) throw agentNodeError(nodeId, callingAgent);
}

const agentNodeError = (nodeId: string, agent: string): QuorateError =>
  new QuorateError(
    'nodeConflict',
    `node ${nodeId} belongs to the agent ${agent}, even while that agent is down: give this worker another name`,
  );

/** The error for a rejected node claim. Has `retryAfterMs` if the name may become free soon. */
export function ownershipError(replica: Replica, outcome: ClaimRejection): QuorateError {
  if (outcome.code === 'credentialRevoked') return certificateRevoked(outcome.nodeId);

  const { nodeId, reason } = outcome;
  const agent = findOwningAgent(replica.state, nodeId);
  if (reason === 'otherToken' && agent !== undefined) return agentNodeError(nodeId, agent);
  if (reason === 'otherToken')
    return new QuorateError(
      'nodeConflict',
      `node ${nodeId} joined with another token: use another name, or free this one with ${shell`quorate nodes delete ${nodeId}`}`,
    );
  if (reason === 'narrowerToken')
    return new QuorateError(
      'nodeConflict',
      `node ${nodeId} has queues or labels that this token does not allow: use another name, or free this one with ${shell`quorate nodes delete ${nodeId}`}`,
    );

  // A connected worker must own its node's name, unless the worker is an admin. If the name has no
  // owner, the worker's credential has just been revoked, so the name will soon be free.
  const watch = replica.leadership?.watches.get(nodeId);
  const hasRightfulWorker =
    watch !== undefined && (watch.isOfAdmin || replica.state.access.nodeOwners.has(nodeId));
  if (hasRightfulWorker)
    return new QuorateError(
      'nodeConflict',
      `another connected worker serves node ${nodeId}: use another name`,
    );
  return new QuorateError(
    'nodeConflict',
    `node ${nodeId} belongs to another worker until it is lost: try again in a few seconds`,
    NAME_RETRY_AFTER_MS,
  );
}
