/**
 * The owner of a certificate from the cluster's CA. The certificate has it as a URI:
 * `quorate:CLUSTER/manager/3`, `quorate:CLUSTER/worker/build-1/TOKEN`.
 */
export interface CertificateSubject {
  readonly clusterId: string;
  readonly kind: 'manager' | 'worker';
  /** The server id of a manager, the node id of a worker. */
  readonly name: string;
  /**
   * The id of the worker's join token, or empty for a manager. Revoking that token also revokes the
   * certificate.
   */
  readonly token: string;
}

export const formatCertificateSubject = ({
  clusterId,
  kind,
  name,
  token,
}: CertificateSubject): string =>
  `quorate:${clusterId}/${kind}/${name}${token === '' ? '' : `/${token}`}`;

/**
 * Finds the URI in a list such as `DNS:m1, URI:quorate:CLUSTER/manager/3`. It captures the cluster,
 * the kind, the name and the optional token.
 */
const SUBJECT_URI =
  /(?:^|, )URI:quorate:([^/,"]+)\/(manager|worker)\/([^/,"]+)(?:\/([^/,"]+))?(?:,|$)/;

/** Parses Node.js's `subjectaltname`. Null if the certificate is not from a cluster's CA. */
export function parseCertificateSubject(
  alternativeNames: string | undefined,
): CertificateSubject | null {
  const match = SUBJECT_URI.exec(alternativeNames ?? '');
  if (match === null) return null;

  const [, clusterId = '', kind, name = '', token = ''] = match;
  return { clusterId, kind: kind as CertificateSubject['kind'], name, token };
}
