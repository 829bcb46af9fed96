/** Certificates are checked by OpenSSL, in real TLS handshakes. */
import { generateKeyPairSync, X509Certificate } from 'node:crypto';
import type { AddressInfo } from 'node:net';
import { connect, createServer } from 'node:tls';
import { createCa, issueCertificate } from '../../../../src/manager/keys/certificates.ts';
import { buildChain } from '../../../../src/manager/keys/keyring.ts';
import type { CertificateAuthority } from '../../../../src/model/access/credentials.ts';
import { parseCertificateSubject } from '../../../../src/protocol/certificate-subject.ts';
import { systemRandom } from '../../../../src/shared/random.ts';
import t from '../../../support/exact-tap.ts';

const DAY_MS = 86_400_000;
const nowMs = Date.now();
const keys = generateKeyPairSync('ec', {
  namedCurve: 'P-256',
  publicKeyEncoding: { type: 'spki', format: 'pem' },
  privateKeyEncoding: { type: 'pkcs8', format: 'pem' },
});
const holder = { clusterId: 'c1', kind: 'manager', name: '3', token: '' } as const;
const signedBy = (ca: CertificateAuthority): string =>
  issueCertificate(systemRandom, ca, {
    holder,
    publicKey: keys.publicKey,
    hosts: ['m3.example', '10.0.0.3'],
    nowMs,
  });

// Three generations of a cluster's CA. The last argument is the predecessor, which signs the new
// CA.
const first = createCa(systemRandom, 'c1', nowMs, null);
const second = createCa(systemRandom, 'c1', nowMs, first);
const third = createCa(systemRandom, 'c1', nowMs, second);

/**
 * Returns the error that a client trusting `ca` gets from a server with these certificates, or null
 * if it accepts them.
 */
async function getHandshakeError(
  certificates: readonly string[],
  ca: readonly CertificateAuthority[],
): Promise<string | null> {
  const server = createServer({ cert: certificates.join('\n'), key: keys.privateKey }, (socket) =>
    socket.end(),
  );
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));

  try {
    return await new Promise((resolve) => {
      const { port } = server.address() as AddressInfo;
      const socket = connect({
        port,
        host: '127.0.0.1',
        servername: 'm3.example',
        ca: ca.map(({ certificate }) => certificate),
      });
      socket.on('secureConnect', () => {
        resolve(null);
        socket.destroy();
      });
      socket.on('error', (error: NodeJS.ErrnoException) => resolve(error.code ?? error.message));
    });
  } finally {
    server.close();
  }
}

t.test('two CAs with the same name are both trusted, in either order', async (t) => {
  t.equal(
    new X509Certificate(first.certificate).subject,
    new X509Certificate(second.certificate).subject,
  );

  for (const signer of [first, second]) {
    t.equal(await getHandshakeError([signedBy(signer)], [first, second]), null);
    t.equal(await getHandshakeError([signedBy(signer)], [second, first]), null);
  }

  t.equal(
    await getHandshakeError([signedBy(second)], [first]),
    'UNABLE_TO_VERIFY_LEAF_SIGNATURE',
    'an unknown CA is not trusted',
  );
});

t.test(
  'a client that knows only the first CA trusts the third, because each is signed by its predecessor',
  async (t) => {
    t.equal(
      await getHandshakeError([signedBy(third), ...buildChain([first, second, third])], [first]),
      null,
    );
    t.equal(
      await getHandshakeError([signedBy(third), ...buildChain([first, second, third])], [second]),
      null,
    );
  },
);

t.test('a certificate covers the requested IPv6 addresses, in any notation', async (t) => {
  for (const host of ['::1', 'fd00::a', '::ffff:10.0.0.3', '64:ff9b::192.0.2.1']) {
    const certificate = new X509Certificate(
      issueCertificate(systemRandom, first, {
        holder,
        publicKey: keys.publicKey,
        hosts: [host],
        nowMs,
      }),
    );
    t.equal(certificate.checkIP(host), host);
  }
});

t.test(
  'a certificate names its holder, and is valid from a day before it was issued',
  async (t) => {
    const certificate = new X509Certificate(signedBy(first));
    t.same(parseCertificateSubject(certificate.subjectAltName), holder);
    t.equal(certificate.checkHost('m3.example'), 'm3.example');
    t.equal(certificate.checkIP('10.0.0.3'), '10.0.0.3');
    t.equal(certificate.ca, false);
    t.ok(Math.abs(Date.parse(certificate.validFrom) - (nowMs - DAY_MS)) < 1000);

    const worker = new X509Certificate(
      issueCertificate(systemRandom, first, {
        holder: { clusterId: 'c1', kind: 'worker', name: 'n:1', token: 'abc' },
        publicKey: keys.publicKey,
        hosts: [],
        nowMs,
      }),
    );
    t.same(parseCertificateSubject(worker.subjectAltName), {
      clusterId: 'c1',
      kind: 'worker',
      name: 'n:1',
      token: 'abc',
    });
  },
);
