import type { PeerCertificate } from 'node:tls';
import { certifiedAs } from '../protocol/certificate-subject.js';
import { QuorateError } from '../protocol/errors.js';
import { parseToken } from '../protocol/token.js';
import type { TlsOptions, Trust } from './pool.js';

export type { TlsOptions, Trust };

/**
 * For this server name a manager presents its certificate from the cluster's own CA, even if
 * it has another one for browsers.
 */
export const CLUSTER_NAME = 'manager.quorate.internal';

/**
 * The CA of a cluster issues server certificates only to its managers. So a server with such
 * a certificate is a manager, whatever its address is.
 */
export function isManager(_host: string, certificate: PeerCertificate): Error | undefined {
  if (certifiedAs(certificate.subjectaltname)?.kind === 'manager') return undefined;
  return new QuorateError(
    'certificateForeign',
    'the certificate of the server is not that of a manager',
  );
}

/**
 * Trusts the CA that the token names, and gets its certificate from the first manager.
 * Without such a token, trusts the CAs of the system. `signal` ends the requests for that
 * certificate.
 */
export function trustOf(token: string | undefined, signal?: AbortSignal): Trust {
  const authority = token === undefined ? null : (parseToken(token)?.authority ?? null);
  if (authority === null) return () => Promise.resolve({});
  let found: string | null = null;
  // By address, so that one manager that is down does not fail the calls to the others.
  const asking = new Map<string, Promise<string>>();
  return async (address) => {
    if (found === null) {
      const asked =
        asking.get(address) ??
        import('./fetch-ca.js').then(({ authorityAt }) => authorityAt(address, authority, signal));
      asking.set(address, asked);
      try {
        found = await asked;
      } finally {
        asking.delete(address);
      }
    }
    return { ca: [found], servername: CLUSTER_NAME, checkServerIdentity: isManager };
  };
}
