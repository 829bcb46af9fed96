import type { PeerCertificate } from 'node:tls';
import { parseCertificateSubject } from '../../protocol/certificate-subject.ts';
import { QuorateError } from '../../protocol/errors.ts';
import { hasSystemCa, parseToken } from '../../protocol/token.ts';
import { getSystemContext } from '../../shared/trusted-cas.ts';
import type { Redirect, TlsOptions, Trust } from '../transport/pool.ts';
import { fetchCa } from './fetch-ca.ts';
import { checkPlainHttp } from './plain-http.ts';

export type { TlsOptions, Trust };

/** The server name (SNI) for which a manager presents its certificate from the cluster's CA. */
export const CLUSTER_NAME = 'manager.quorate.internal';

/**
 * A `checkServerIdentity` for node:tls. Returns undefined if the certificate is that of a manager,
 * and otherwise the error. It ignores the host, because the cluster's CA issues server certificates
 * only to managers.
 */
export function isManager(_host: string, certificate: PeerCertificate): Error | undefined {
  if (parseCertificateSubject(certificate.subjectaltname)?.kind === 'manager') return undefined;
  return new QuorateError(
    'certificateUntrusted',
    'the certificate of the server is not that of a manager',
  );
}

/**
 * Trusts the CA that the token names, and gets its certificate from the first manager.
 * Without such a token, trusts the CAs of Node.js, and with a token from `--system-ca` also those
 * of the system. A token for TLS is kept from an `http://` address. `signal` ends the requests for
 * the CA's certificate. With `isBackground`, those requests do not keep the process from ending.
 */
export function createTrust(
  token: string | undefined,
  signal?: AbortSignal,
  redirect?: Redirect,
  { isBackground = false } = {},
): Trust {
  const fingerprint = token === undefined ? null : (parseToken(token)?.caFingerprint ?? null);

  let caCertificate: string | null = null;
  // By address, so that one manager that is down does not fail the calls to the others.
  const pending = new Map<string, Promise<string>>();
  return async (address) => {
    const refusal = checkPlainHttp(address, token);
    if (refusal !== null) throw refusal;
    if (hasSystemCa(token)) return { secureContext: getSystemContext() };
    if (fingerprint === null) return {};

    if (caCertificate === null) {
      const request =
        pending.get(address) ?? fetchCa(address, fingerprint, signal, redirect, isBackground);
      pending.set(address, request);
      try {
        caCertificate = await request;
      } finally {
        pending.delete(address);
      }
    }
    return { ca: [caCertificate], servername: CLUSTER_NAME, checkServerIdentity: isManager };
  };
}
