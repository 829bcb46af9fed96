/*
 * Decides who may use the name of a node. If any worker could register as `db-1`, it would get the
 * tasks and secrets of that node. So a worker *claims* a name, and its join token and TLS key
 * become the name's *owner*. Another worker with the same token may take the name once the node is
 * lost. A worker that restarts with a new token proves that it holds the owner's key, and so moves
 * the name to the new token. It gets a new key too, so that a copy of its old disk is locked out.
 *
 * Revoking a token frees its names, but a node keeps its instances until they are replaced, and a
 * worker that claims to hold them gets their secrets. So the name of an existing node goes only to
 * a token that could have been given the same work.
 *
 * Reasons: docs/decisions/operations.md#security.
 */

import {
  type JoinToken,
  MAX_NODE_OWNERS,
  type NodeOwner,
  type Token,
  type WorkerCredential,
} from '../../../model/access/credentials.ts';
import { isWithin, scopeOf } from '../../../model/access/scope.ts';
import type { Command, Outcome } from '../../../model/command.ts';
import type { NodeId } from '../../../model/ids.ts';
import type { Node } from '../../../model/node.ts';
import { hasRule } from '../../../model/versions.ts';
import { sameJson } from '../../codec/json.ts';
import type { ApplyContext, ClusterState } from '../../state/state.ts';

export type ClaimRejection = Extract<Outcome, { code: 'nodeOwned' | 'credentialRevoked' }>;

/**
 * A new owner has this long to register. Otherwise workers that start together could take the same
 * name from each other.
 */
const RESERVATION_MS = 5000;

/**
 * A token keeps a name only once one of its workers has registered under it. `isInherited` says
 * that a worker with an earlier key has done so.
 */
const wasUsed = (owner: NodeOwner | undefined): boolean =>
  owner !== undefined && (owner.hasRegistered || owner.isInherited);

export function ownsNode(
  { access }: ClusterState,
  nodeId: NodeId,
  { tokenId, key }: WorkerCredential,
): boolean {
  const owner = access.nodeOwners.get(nodeId);
  return owner?.key === key && owner.token.id === tokenId;
}

/** Whether the name belongs to the key that the worker has used with its previous token. */
export const hadNode = (
  { access }: ClusterState,
  nodeId: NodeId,
  { previousKey }: WorkerCredential,
): boolean => previousKey !== undefined && access.nodeOwners.get(nodeId)?.key === previousKey;

/**
 * The name of the agent whose token owns this node's name, or undefined. An *agent* is a manager
 * and a worker in one process, and its token has its name in `manager`.
 */
export const findOwningAgent = ({ access }: ClusterState, nodeId: NodeId): string | undefined =>
  access.tokens.get(access.nodeOwners.get(nodeId)?.token.id ?? '')?.manager;

/** The nodes of an agent are NAME, and NAME-2 and so on for further processes on its directory. */
function isAgentNode({ access }: ClusterState, nodeId: NodeId, agent: string | undefined): boolean {
  if (agent === undefined) return false;
  const owner = access.nodeOwners.get(nodeId);
  if (owner !== undefined) return access.tokens.get(owner.token.id)?.manager === agent;
  return nodeId === agent || nodeId.replace(/-\d+$/, '') === agent;
}

/** A token without fixed labels lets its worker choose any labels, including those of the node. */
function coversNode(token: Token, node: Node): boolean {
  const fixesOtherLabels = token.labels !== undefined && !sameJson(token.labels, node.labels);
  return isWithin(scopeOf(node), scopeOf(token)) && !fixesOtherLabels;
}

/** Returns why `claimant` cannot have the name at the cluster time `at`, or null if it can. */
export function checkClaim(
  state: ClusterState,
  nodeId: NodeId,
  claimant: WorkerCredential,
  at: number,
): ClaimRejection | null {
  if (ownsNode(state, nodeId, claimant)) return null;
  const token = state.access.tokens.get(claimant.tokenId);
  if (token === undefined) return { code: 'credentialRevoked', nodeId };

  // The worker of an agent without TLS is an admin, and may take any name.
  if (claimant.isAgent) return null;
  const owner = state.access.nodeOwners.get(nodeId);
  // An agent with a new token gets its node back at once, and with it its attempts and volumes.
  if (isAgentNode(state, nodeId, token.manager) && owner?.token.id !== token.id) return null;

  const isRotation = hasRule(state, 'tokenRotation') && hadNode(state, nodeId, claimant);
  if (wasUsed(owner) && owner?.token.id !== claimant.tokenId && !isRotation)
    return { code: 'nodeOwned', nodeId, reason: 'otherToken' };

  const node = state.nodes.get(nodeId);
  if (node !== undefined && !coversNode(token, node))
    return { code: 'nodeOwned', nodeId, reason: 'narrowerToken' };
  if (isRotation) return null;

  const isAlive = node !== undefined && node.state !== 'lost';
  const isReserved =
    owner !== undefined && !owner.hasRegistered && at < owner.claimedAt + RESERVATION_MS;
  return isAlive || isReserved ? { code: 'nodeOwned', nodeId, reason: 'inUse' } : null;
}

function claimNode(
  state: ClusterState,
  nodeId: NodeId,
  claimant: WorkerCredential,
): ClaimRejection | null {
  if (ownsNode(state, nodeId, claimant)) return null;
  const rejection = checkClaim(state, nodeId, claimant, state.nowMs);
  if (rejection !== null) return rejection;

  const { tokens, nodeOwners } = state.access;
  if (!nodeOwners.has(nodeId) && nodeOwners.size >= MAX_NODE_OWNERS)
    evictOwner(state, claimant.tokenId);

  const { hash: _hash, logins: _logins, ...token } = tokens.get(claimant.tokenId) as Token;
  putOwner(state, {
    nodeId,
    key: claimant.key,
    token,
    claimedAt: state.nowMs,
    hasRegistered: false,
    isInherited: wasUsed(nodeOwners.get(nodeId)),
  });
  return null;
}

/**
 * Releases the oldest name that has no node. Names of the claimant's own token go first, so that a
 * flood of claims does not lock out the workers of other tokens.
 */
function evictOwner(state: ClusterState, tokenId: string): void {
  const compare = (a: NodeOwner, b: NodeOwner): number =>
    Number(b.token.id === tokenId) - Number(a.token.id === tokenId) ||
    a.claimedAt - b.claimedAt ||
    (a.nodeId < b.nodeId ? -1 : 1);

  let first: NodeOwner | null = null;
  for (const owner of state.access.nodeOwners.values()) {
    if ((first === null || compare(owner, first) < 0) && !state.nodes.has(owner.nodeId))
      first = owner;
  }
  if (first !== null) releaseName(state, first.nodeId);
}

/**
 * Records that a certificate was issued. For a new worker, its key becomes the owner of the node's
 * name, which revokes the certificates of other keys for that name.
 */
export function issueCertificate(
  { state, index }: ApplyContext,
  { id, worker }: Extract<Command, { type: 'issueCertificate' }>,
): Outcome {
  if (worker !== undefined) {
    const { nodeId, key, renewsKey } = worker;
    // A new worker has authenticated with its join token, and a renewing worker with `renewsKey`.
    if (renewsKey === null) {
      const rejection = claimNode(state, nodeId, worker);
      if (rejection !== null) return rejection;
    } else if (key !== renewsKey || !ownsNode(state, nodeId, worker))
      return { code: 'credentialRevoked', nodeId };
  }

  state.recorder.record('certificate', id, null, 'issued');
  return { code: 'ok', revision: index };
}

/**
 * Records that the owner of a name has registered, and returns null. Otherwise returns why the
 * worker may not register. A worker without TLS has no key, and claims the name here.
 */
export function admitWorker(
  state: ClusterState,
  nodeId: NodeId,
  credential: WorkerCredential,
): ClaimRejection | null {
  const rejection = credential.key === null ? claimNode(state, nodeId, credential) : null;
  if (!ownsNode(state, nodeId, credential))
    return rejection ?? { code: 'credentialRevoked', nodeId };

  const owner = state.access.nodeOwners.get(nodeId) as NodeOwner;
  if (!owner.hasRegistered) putOwner(state, { ...owner, hasRegistered: true });
  return null;
}

function putOwner({ access, dirty }: ClusterState, owner: NodeOwner): void {
  access.nodeOwners.set(owner.nodeId, owner);
  dirty.nodeOwners.set(owner.nodeId, owner);
}

/** Frees the name, and so revokes its certificates. Returns whether it had an owner. */
export function releaseName({ access, dirty }: ClusterState, nodeId: NodeId): boolean {
  const hadOwner = access.nodeOwners.delete(nodeId);
  if (hadOwner) dirty.nodeOwners.set(nodeId, null);
  return hadOwner;
}

/** Tokens by id. An expired token is included as long as a node that joined with it owns a name. */
export function revocableTokens({ access }: ClusterState): Map<string, JoinToken> {
  const tokens = new Map<string, JoinToken>(access.tokens);
  for (const { token } of access.nodeOwners.values()) tokens.set(token.id, token);
  return tokens;
}
