import { generateKeyPairSync } from 'node:crypto';
import { once } from 'node:events';
import { type AddressInfo, connect } from 'node:net';
import { pipeline } from 'node:stream';
import { createServer, getCACertificates, setDefaultCACertificates } from 'node:tls';
import { createCa, issueCertificate } from '../../../src/manager/keys/certificates.ts';
import { systemRandom } from '../../../src/shared/random.ts';
import type { Test } from '../exact-tap.ts';

/** A certificate for 127.0.0.1, with its key and the certificate of its new CA. */
export function createServerCertificate(): { cert: string; key: string; ca: string } {
  const { publicKey, privateKey: key } = generateKeyPairSync('ec', {
    namedCurve: 'P-256',
    publicKeyEncoding: { type: 'spki', format: 'pem' },
    privateKeyEncoding: { type: 'pkcs8', format: 'pem' },
  });
  const ca = createCa(systemRandom, 'proxy', Date.now(), null);
  const cert = issueCertificate(systemRandom, ca, {
    holder: { clusterId: 'proxy', kind: 'manager', name: 'proxy', token: '' },
    publicKey,
    hosts: ['127.0.0.1'],
    nowMs: Date.now(),
  });
  return { cert, key, ca: ca.certificate };
}

/** Starts a proxy that ends TLS in front of a port on loopback, and returns the proxy's address. */
export async function startProxyWith(
  t: Test,
  port: number,
  { cert, key }: { readonly cert: string; readonly key: string },
): Promise<string> {
  const server = createServer({ cert, key }, (socket) =>
    pipeline(socket, connect(port, '127.0.0.1'), socket, () => {}),
  );
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => void server.close());
  return `https://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

/**
 * Starts such a proxy, and trusts its CA until the test ends. A variable of the environment would not
 * reach the workers' connection thread if an earlier test has started that thread.
 */
export function startTlsProxy(t: Test, port: number): Promise<string> {
  const certificate = createServerCertificate();
  const trusted = getCACertificates('default');
  setDefaultCACertificates([certificate.ca]);
  t.teardown(() => setDefaultCACertificates(trusted));
  return startProxyWith(t, port, certificate);
}
