import type { TLSSocket } from 'node:tls';
import {
  type CertificateSubject,
  parseCertificateSubject,
} from '../../protocol/certificate-subject.ts';
import type { Clock } from '../../shared/clock.ts';
import { formatValidityError, isTimeError } from '../keys/certificate-time.ts';
import type { RejectionCode } from './handshake.ts';

/** Certificates for mutual TLS on the peer port. Servers and clients use the same ones. */
export interface PeerKeys {
  readonly tls: { readonly ca: string[]; readonly cert: string; readonly key: string };
  /** Called when `tls` has changed. */
  onChange(listener: () => void): void;
}

export const MIN_TLS_VERSION = 'TLSv1.3';

/** Returns a code and message unless the certificate is that of this cluster's `serverId`. */
export function checkCertificate(
  socket: TLSSocket,
  clusterId: string,
  serverId: number,
  clock: Pick<Clock, 'wallMs'>,
): readonly [RejectionCode, string] | null {
  const certificate = socket.getPeerX509Certificate();
  if (certificate === undefined)
    return ['certificateMissing', 'it has no certificate, which mutual TLS requires'];

  if (!socket.authorized) {
    // A string with OpenSSL's code, although its type is Error.
    const code = String(socket.authorizationError);
    if (isTimeError(code))
      return [
        code === 'CERT_NOT_YET_VALID' ? 'certificateNotYetValid' : 'certificateExpired',
        formatValidityError('its certificate', certificate, clock),
      ];
    return [
      'certificateUntrusted',
      `its certificate was not signed by the CA of cluster ${clusterId} (${code})`,
    ];
  }

  const holder = parseCertificateSubject(certificate.subjectAltName);
  const isExpectedManager =
    holder?.kind === 'manager' &&
    holder.clusterId === clusterId &&
    holder.name === String(serverId);
  if (isExpectedManager) return null;
  return [
    'certificateUntrusted',
    `its certificate belongs to ${describeHolder(holder)}, not to the manager with the server id ${serverId}`,
  ];
}

function describeHolder(holder: CertificateSubject | null): string {
  if (holder === null) return 'no manager';
  const kind = holder.kind === 'manager' ? 'the manager with the server id' : holder.kind;
  return `${kind} ${holder.name} of cluster ${holder.clusterId}`;
}
