/** The peer port over TLS: the transport contract, and which certificates are rejected. */
import { generateKeyPairSync } from 'node:crypto';
import { connect } from 'node:net';
import { logIndex, serverId, term } from '../../../../raft/ids.ts';
import type { Message } from '../../../../raft/message.ts';
import { createCa, issueCertificate } from '../../../../src/manager/keys/certificates.ts';
import { createTcpTransport, type TcpTransport } from '../../../../src/manager/peers/peers.ts';
import type { PeerKeys } from '../../../../src/manager/peers/tls.ts';
import type { CertificateAuthority } from '../../../../src/model/access/credentials.ts';
import { systemRandom } from '../../../../src/shared/random.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { directoryOf, founded } from '../../../support/manager/bootstrapped.ts';
import { freePort, memoryLogger } from '../../../support/manager/process-helpers.ts';
import { waitUntil } from '../../../support/wait.ts';
import { tcpWorld } from './tcp-world.ts';
import { transportContract } from './transport-contract.ts';

t.setTimeout(300_000);

const DAY_MS = 86_400_000;
const ca = createCa(systemRandom, 'c', Date.now(), null);
const pair = generateKeyPairSync('ec', {
  namedCurve: 'P-256',
  publicKeyEncoding: { type: 'spki', format: 'pem' },
  privateKeyEncoding: { type: 'pkcs8', format: 'pem' },
});

/** The keys of a manager, with a certificate that the CA `by` has issued at the time `at`. */
function getKeys(
  id: number,
  { by = ca, at = Date.now() }: { readonly by?: CertificateAuthority; readonly at?: number } = {},
): PeerKeys {
  const holder = { clusterId: 'c', kind: 'manager', name: String(id), token: '' } as const;
  const cert = issueCertificate(systemRandom, by, {
    holder,
    publicKey: pair.publicKey,
    hosts: [],
    nowMs: at,
  });
  return { tls: { ca: [by.certificate], cert, key: pair.privateKey }, onChange: () => {} };
}

const NO_EVENTS = {
  message() {},
  unreachable() {},
  refused() {},
  receiving() {},
  handoff() {},
  machineStatus() {},
  workerHeartbeats() {},
  snapshot: async () => false,
};

// Runs the tests that every transport must pass.
transportContract('TLS', () => tcpWorld((id) => getKeys(id)));

/**
 * Server 2, with these keys, sends a message to a correctly configured server 1. Returns the logs
 * of both.
 */
async function tryConnect(
  t: Test,
  keys: PeerKeys | null,
  serverKeys = getKeys(1),
): Promise<{ readonly received: Message[]; readonly logs: () => string }> {
  const ports = [await freePort(), await freePort()];
  const cluster = founded(3, {
    peer: (id) => (id === 3 ? 'nowhere' : `127.0.0.1:${ports[id - 1]}`),
  });
  const received: Message[] = [];
  const loggers = [memoryLogger(), memoryLogger()];
  const transports: TcpTransport[] = [serverKeys, keys].map((own, index) =>
    createTcpTransport({
      clusterId: 'c',
      addresses: { peer: `127.0.0.1:${ports[index]}`, api: 'http://127.0.0.1:2' },
      serverId: serverId(index + 1),
      name: `m${index + 1}`,
      start: { number: 1, nonce: `w${index}` },
      members: directoryOf(cluster),
      listen: { host: '127.0.0.1', port: ports[index] as number },
      keys: own,
      logger: loggers[index] as ReturnType<typeof memoryLogger>,
    }),
  );

  t.teardown(() => Promise.all(transports.map((transport) => transport.close())));
  for (const transport of transports)
    await transport.start({
      ...NO_EVENTS,
      message: (message) => void received.push(message),
    });

  const message: Message = {
    type: 'heartbeat',
    from: serverId(2),
    to: serverId(1),
    term: term(1),
    commit: logIndex(0),
    commitTerm: term(0),
    round: 1,
  };
  // A transport may drop messages while it has no connection, so keep sending.
  const resender = setInterval(() => transports[1]?.send(message), 50);
  t.teardown(() => clearInterval(resender));

  return { received, logs: () => JSON.stringify(loggers.map(({ lines }) => lines)) };
}

t.test('a manager with its own certificate is accepted', async (t) => {
  const { received, logs } = await tryConnect(t, getKeys(2));
  await waitUntil(
    () => `the message; ${logs()}`,
    () => received.length > 0,
  );
});

t.test('dropping a CA ends the open connections that relied on it', async (t) => {
  const next = createCa(systemRandom, 'c', Date.now(), ca);
  const listeners: (() => void)[] = [];
  const keys = {
    tls: getKeys(1).tls,
    onChange: (listener: () => void) => void listeners.push(listener),
  };

  // Server 2 has a stolen certificate of the old CA. It trusts both CAs, so only server 1 can
  // object.
  const thief = getKeys(2);
  thief.tls.ca.push(next.certificate);
  const { received, logs } = await tryConnect(t, thief, keys);
  await waitUntil('a message', () => received.length > 0);

  // From now on, server 1 trusts only the new CA.
  keys.tls = getKeys(1, { by: next }).tls;
  for (const listener of listeners) listener();
  received.length = 0;

  await waitUntil(logs, () => /peer port was rejected \(certificateUntrusted/.test(logs()));
  t.same(received, []);
});

for (const [what, keys, code] of [
  ['the certificate of another server', getKeys(3), /certificateUntrusted.*server id 3/],
  [
    'a certificate of another authority',
    getKeys(2, { by: createCa(systemRandom, 'c', Date.now(), null) }),
    /certificateUntrusted.*not signed by the CA/,
  ],
  [
    'an expired certificate',
    getKeys(2, { at: Date.now() - 400 * DAY_MS }),
    /certificateExpired.*valid from .* to .* here it is/,
  ],
  [
    'a certificate that is not valid yet',
    getKeys(2, { at: Date.now() + 10 * DAY_MS }),
    /certificateNotYetValid/,
  ],
  ['no TLS at all', null, /noTls/],
] as const)
  t.test(`${what}: refused, and the log says so`, async (t) => {
    const { received, logs } = await tryConnect(t, keys);
    await waitUntil(
      () => `${code}; ${logs().slice(0, 2000)}`,
      () => code.test(logs()),
    );
    t.same(received, []);
  });

t.test('a connection that never begins its TLS handshake is closed', async (t) => {
  const port = await freePort();
  const transport = createTcpTransport({
    clusterId: 'c',
    addresses: { peer: `127.0.0.1:${port}`, api: 'http://127.0.0.1:2' },
    serverId: serverId(1),
    name: 'm1',
    start: { number: 1, nonce: 'w' },
    members: directoryOf(founded(1)),
    listen: { host: '127.0.0.1', port },
    keys: getKeys(1),
    limits: { handshakeMs: 50 },
    logger: memoryLogger(),
  });
  await transport.start(NO_EVENTS);

  const socket = connect(port, '127.0.0.1').on('error', () => {});
  t.teardown(() => {
    socket.destroy();
    return transport.close();
  });
  await t.resolves(waitUntil('the manager has closed the connection', () => socket.closed));
});
