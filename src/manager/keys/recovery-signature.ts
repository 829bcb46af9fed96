/**
 * A recovery or restore begins a new *timeline* of the cluster, and a manager stops when it hears
 * of a newer timeline than its own. So that nobody can stop a manager with a false claim, the
 * cluster's certificate authorities (CAs) sign the timeline.
 */
import { sign, verify } from 'node:crypto';
import type { CertificateAuthority } from '../../model/access/credentials.ts';
import type { ClusterRef } from '../../protocol/cluster-timeline.ts';

const MAX_SIGNATURES = 8;

const toMessage = ({ id, timeline }: ClusterRef): string => `quorate timeline ${id} ${timeline}`;

/** PERF: every registration of a worker needs the same signatures. */
const signatures = new WeakMap<CertificateAuthority, { message: string; signature: string }>();

/**
 * Adds the proof that the timeline has begun. Older CAs sign too, because the managers of an old
 * timeline may have missed a rotation.
 */
export function signTimeline(
  cluster: ClusterRef,
  cas: readonly CertificateAuthority[],
): ClusterRef {
  const message = toMessage(cluster);
  const signers = cas.filter(({ key }) => key !== '').slice(-MAX_SIGNATURES);
  if (signers.length === 0) return cluster;
  return { ...cluster, proof: signers.map((ca) => getSignature(ca, message)).join('.') };
}

function getSignature(ca: CertificateAuthority, message: string): string {
  const cached = signatures.get(ca);
  if (cached?.message === message) return cached.signature;

  const signature = sign('sha256', Buffer.from(message), ca.key).toString('base64url');
  signatures.set(ca, { message, signature });
  return signature;
}

/** Whether one of the CAs has signed this timeline of this cluster. */
export function verifyTimeline(cluster: ClusterRef, cas: readonly CertificateAuthority[]): boolean {
  const message = Buffer.from(toMessage(cluster));
  return (cluster.proof?.split('.', MAX_SIGNATURES) ?? []).some((signature) =>
    cas.some(({ certificate }) =>
      verify('sha256', message, certificate, Buffer.from(signature, 'base64url')),
    ),
  );
}
