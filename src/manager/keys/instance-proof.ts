/*
 * A worker that runs in an instance of a service names that instance when it registers, and can
 * then pass or fail the service's rollout. Another team could guess the instance's id and epoch, so
 * the leader puts a proof into the environment of each instance. The proof is an HMAC under a secret
 * that all managers already have. A cluster without tokens trusts everybody, and uses no proofs.
 */
import { createHmac, timingSafeEqual } from 'node:crypto';
import type { ClusterState } from '../../cluster/state/state.ts';

type Attempt = { readonly taskId: string; readonly epoch: number };

/** The keys of the certificate authorities or, without TLS, the hashes of the admins' tokens. */
function listKeys({ access }: ClusterState): string[] {
  const caKeys = access.cas.map(({ key }) => key).filter((key) => key !== '');
  if (caKeys.length > 0) return caKeys.reverse();
  return [...access.tokens.values()].filter(({ role }) => role === 'admin').map(({ hash }) => hash);
}

const sign = (key: string, { taskId, epoch }: Attempt): Buffer =>
  createHmac('sha256', key).update(`quorate instance ${taskId} ${epoch}`).digest();

/** Returns null if the cluster uses no proofs. */
export function createInstanceProof(state: ClusterState, attempt: Attempt): string | null {
  const [key] = listKeys(state);
  return key === undefined ? null : sign(key, attempt).toString('hex');
}

export function verifyInstanceProof(state: ClusterState, attempt: Attempt, proof = ''): boolean {
  const given = Buffer.from(proof, 'hex');
  const valid = listKeys(state).map((key) => sign(key, attempt));
  if (valid.length === 0) return true;
  return valid.some((each) => each.length === given.length && timingSafeEqual(each, given));
}
