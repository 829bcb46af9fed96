/**
 * A token contains the fingerprint of its cluster's CA, which a client fetches on first contact.
 */
import { generateKeyPairSync } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { computeFingerprint } from '../../../../src/client/access/fetch-ca.ts';
import { createHttpTransport } from '../../../../src/client/transport/http-call.ts';
import { createCa, issueCertificate } from '../../../../src/manager/keys/certificates.ts';
import { newToken } from '../../../../src/manager/keys/token.ts';
import { systemRandom } from '../../../../src/shared/random.ts';
import t from '../../../support/exact-tap.ts';

t.test(
  'only the CA that the token names is trusted, whatever else the first response contains',
  async (t) => {
    const clusterId = 'c'.repeat(20);
    const realCa = createCa(systemRandom, clusterId, Date.now(), null);
    const otherCa = createCa(systemRandom, 'other', Date.now(), null);
    const { publicKey, privateKey: key } = generateKeyPairSync('ec', {
      namedCurve: 'P-256',
      publicKeyEncoding: { type: 'spki', format: 'pem' },
      privateKeyEncoding: { type: 'pkcs8', format: 'pem' },
    });
    const cert = issueCertificate(systemRandom, otherCa, {
      holder: { clusterId: 'other', kind: 'manager', name: 'x', token: '' },
      publicKey,
      hosts: [],
      nowMs: Date.now(),
    });

    const { text: token } = newToken(
      systemRandom,
      { clusterId, caFingerprint: computeFingerprint(realCa.certificate) },
      { name: 'x', role: 'read', createdAt: 0, expiresAt: null },
    );

    // An impostor, whose certificate comes from the other CA, answers the request for the CA.
    let body: unknown;
    const server = createServer({ cert, key }, (request, response) => {
      t.notOk(request.headers.authorization !== undefined, 'the token is not sent');
      response.end(JSON.stringify(body));
    }).listen(0, '127.0.0.1');
    t.teardown(() => void server.close());
    await once(server, 'listening');

    // Each response in turn. The last hides the other CA behind the real one, in a single text.
    for (body of [
      null,
      { certificates: [1, null, 'x', otherCa.certificate] },
      { certificates: [`${realCa.certificate}\n${otherCa.certificate}`] },
    ]) {
      const transport = createHttpTransport({ token, connectTimeout: 90_000 });
      const result = await transport.call(
        `https://127.0.0.1:${(server.address() as AddressInfo).port}`,
        'getLeader',
        { params: {}, query: {}, body: null },
        { timeoutMs: 90_000 },
      );
      await transport.close();
      t.match(result, { sent: false, permanent: { code: 'certificateUntrusted' } });
    }
  },
);
