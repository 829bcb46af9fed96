/*
 * A token contains the fingerprint of its cluster's certificate authority (CA), but not the CA's
 * certificate. So a client first downloads the certificate over an unverified connection, and
 * checks it against the fingerprint. All later connections are verified with that certificate.
 */

import { PROXY_HINT, QuorateError } from '../../protocol/errors.ts';
import type { RequestInput } from '../../protocol/http.ts';
import type { RequestOptions, RequestResult } from '../../protocol/transport.ts';
import type { Redirect } from '../transport/pool.ts';
import { HttpTransport } from '../transport/transport.ts';

const TIMEOUT_MS = 5000;
const MAX_BYTES = 256 << 10;

// Loaded on demand, so that a client without TLS starts sooner.
const loadCrypto = () => process.getBuiltinModule('node:crypto');
const parseCertificate = (text: string) => new (loadCrypto().X509Certificate)(text);

/** The first 128 bits of the certificate's SHA-256 in hexadecimal digits, as in a token. */
export const computeFingerprint = (certificate: string): string =>
  parseCertificate(certificate).fingerprint256.replaceAll(':', '').toLowerCase().slice(0, 32);

/**
 * Gets the certificate with this fingerprint from a manager that is not trusted yet. It ignores the
 * rest of the response, and sends nothing secret. Rejects if the manager has no such certificate:
 * it belongs to another cluster, or this is an attack.
 */
export async function fetchCa(
  address: string,
  fingerprint: string,
  signal: AbortSignal = new AbortController().signal,
  redirect?: Redirect,
  isBackground = false,
): Promise<string> {
  const result = await callUnverified(
    address,
    'getCa',
    { timeoutMs: TIMEOUT_MS, signal, isBackground },
    redirect,
  );

  if (result.kind === 'unreachable')
    throw result.permanent === undefined
      ? new Error(result.reason)
      : new QuorateError(result.permanent.code, result.reason);
  // Only the port for proxies asks for a token here.
  if (result.kind === 'rejected' && result.problem.code === 'tokenMissing')
    throw new QuorateError(
      'certificateUntrusted',
      `${address} is a proxy, and the token trusts only the cluster's own CA. ${PROXY_HINT}`,
    );
  // The server is not verified, so its text could be an attacker's advice. Never show that text.
  if (result.kind === 'rejected')
    throw new Error(
      `${address} did not return the CAs of its cluster (${result.problem.code}). Check that this address leads to the API of a running manager, and that any load balancer passes TLS through unchanged`,
    );

  // An untrusted server can send any JSON.
  const certificates: unknown = result.response?.certificates;
  const candidates = Array.isArray(certificates) ? certificates : [];
  const found = candidates.find(
    (pem) => isCaCertificate(pem) && computeFingerprint(pem) === fingerprint,
  );
  // Return only the certificate that was checked, because the text could contain further ones.
  if (found !== undefined) return parseCertificate(found).toString();
  throw new QuorateError(
    'certificateUntrusted',
    `${address} does not know the CA that the token names (${fingerprint}): it belongs to another cluster, or its cluster has removed that CA, and you need a new token`,
  );
}

/**
 * Reads a public route without credentials, and without checking the server's certificate. The
 * response can be any JSON. Never rejects.
 */
export async function callUnverified<Name extends 'getCa' | 'getLeader'>(
  address: string,
  name: Name,
  limits: Pick<RequestOptions, 'timeoutMs' | 'signal' | 'isBackground'>,
  redirect?: Redirect,
): Promise<RequestResult<Name>> {
  const transport = new HttpTransport(
    { maxResponseBytes: MAX_BYTES, connectTimeout: TIMEOUT_MS, redirect },
    // These are the TLS options for every connection: accept any certificate.
    () => async () => ({ rejectUnauthorized: false }),
  );
  const result = await transport.call(
    address,
    name,
    { params: {}, query: {}, body: null } as RequestInput<Name>,
    limits,
  );
  await transport.close();
  return result;
}

/** Null if no manager responds. Unauthenticated, so use the result only as a reason to abort. */
export async function probeCluster(address: string, timeoutMs: number) {
  const result = await callUnverified(address, 'getLeader', { timeoutMs });
  const isValid = result.kind === 'ok' && typeof result.response?.cluster?.id === 'string';
  return isValid ? result.response : null;
}

function isCaCertificate(text: string): boolean {
  try {
    return parseCertificate(text).ca;
  } catch {
    return false;
  }
}

/** The short hash of a cluster's id, by which a token names the cluster that it belongs to. */
export const clusterDigest = (clusterId: string): string =>
  loadCrypto().createHash('sha256').update(clusterId).digest('hex').slice(0, 8);
