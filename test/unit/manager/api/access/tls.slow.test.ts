/**
 * Authentication over TLS: a real manager, and callers with every kind of invalid certificate.
 *
 * By default, `withCertificate({})` is the worker of node n1. `at` is when the certificate was
 * issued, so one from 400 days ago has expired.
 */
import { generateKeyPairSync } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { connect } from 'node:tls';
import { DashboardProxy } from '../../../../../src/cli/lib/dashboard-proxy.ts';
import { CLUSTER_NAME, isManager } from '../../../../../src/client/access/trust.ts';
import { QuorateClient } from '../../../../../src/client/index.ts';
import { createHttpTransport } from '../../../../../src/client/transport/http-call.ts';
import {
  createInitIntent,
  prepareDirectory,
} from '../../../../../src/manager/bootstrap/prepare.ts';
import {
  createCa,
  issueCertificate,
  keyFingerprint,
  parsePublicKey,
} from '../../../../../src/manager/keys/certificates.ts';
import { readKeyring, writeKeyring } from '../../../../../src/manager/keys/keyring.ts';
import type { RunningManager } from '../../../../../src/manager/manager.ts';
import type { OpenOptions } from '../../../../../src/manager/open.ts';
import type { ManagerOptions } from '../../../../../src/manager/options.ts';
import type { CertificateAuthority } from '../../../../../src/model/access/credentials.ts';
import { nodeId } from '../../../../../src/model/ids.ts';
import type { CertificateSubject } from '../../../../../src/protocol/certificate-subject.ts';
import type { RequestInput } from '../../../../../src/protocol/http.ts';
import type { RouteName } from '../../../../../src/protocol/routes.ts';
import type {
  RequestResult,
  UnaryTransport,
  Unreachable,
} from '../../../../../src/protocol/transport.ts';
import { type Clock, systemClock } from '../../../../../src/shared/clock.ts';
import { systemRandom } from '../../../../../src/shared/random.ts';
import t, { type Test } from '../../../../support/exact-tap.ts';
import { sendRequest } from '../../../../support/manager/http-helpers.ts';
import {
  EMPTY_INPUT,
  InProcessCluster,
  startManager,
} from '../../../../support/manager/in-process-cluster.ts';
import { memoryLogger } from '../../../../support/manager/process-helpers.ts';
import { waitUntil } from '../../../../support/wait.ts';

t.setTimeout(300_000);

const DAY_MS = 86_400_000;
const pair = generateKeyPairSync('ec', {
  namedCurve: 'P-256',
  publicKeyEncoding: { type: 'spki', format: 'pem' },
  privateKeyEncoding: { type: 'pkcs8', format: 'pem' },
});

interface Fixture {
  readonly cluster: InProcessCluster;
  readonly manager: RunningManager;
  readonly ca: CertificateAuthority;
  readonly clusterId: string;
  /** Returns `code: detail` for a rejection, or 'admitted' if the caller is admitted. */
  ask<Name extends RouteName>(
    transport: UnaryTransport,
    name: Name,
    input: RequestInput<Name>,
  ): Promise<string>;
  withToken(token: string): UnaryTransport;
  /** Presents a certificate from this cluster's CA, unless another is given. */
  withCertificate(
    holder: Partial<CertificateSubject>,
    overrides?: { readonly issuer?: CertificateAuthority; readonly at?: number },
  ): UnaryTransport;
  createToken(
    role: 'worker' | 'manager' | 'admin',
    name?: string,
  ): Promise<{ readonly id: string; readonly token: string }>;
}

async function open(
  t: Test,
  overrides: ManagerOptions = {},
  openOptions: Partial<OpenOptions> = {},
): Promise<Fixture> {
  const cluster = await InProcessCluster.create(t, 1, { tls: true });
  const { clusterId, adminToken: admin } = await cluster.init();
  const manager = await cluster.start(1, overrides, openOptions);
  await waitUntil(
    'the first token and the authority',
    () =>
      manager.replica.state.access.tokens.size === 1 &&
      manager.replica.state.access.cas.length === 1,
  );

  const ca = readKeyring(cluster.directoryOf(1))?.cas.at(-1) as CertificateAuthority;
  const withToken = (token: string): UnaryTransport =>
    cluster.closing(createHttpTransport({ token }));
  const asAdmin = withToken(admin);

  return {
    cluster,
    manager,
    ca,
    clusterId,
    withToken,
    async ask(transport, name, input) {
      const call = () => transport.call(manager.apiAddress, name, input, { timeoutMs: 20_000 });
      let result: RequestResult<typeof name> = await call();
      // Fetching the CA has a fixed limit of 5 s, which a busy machine can miss. A client would retry.
      if (result.kind === 'unreachable' && result.reason === 'no response within 5000 ms')
        result = await call();

      if (result.kind === 'ok') return 'admitted';
      const rejection = result.kind === 'rejected' ? result.problem : result.permanent;
      return rejection === undefined
        ? (result as Unreachable).reason
        : `${rejection.code}: ${rejection.detail}`;
    },
    withCertificate(holder, { issuer = ca, at = Date.now() } = {}) {
      const [firstTokenId = ''] = manager.replica.state.access.tokens.keys();
      const subject = {
        clusterId,
        kind: 'worker',
        name: 'n1',
        token: holder.kind === 'manager' ? '' : firstTokenId,
        ...holder,
      } as const;
      const cert =
        issueCertificate(systemRandom, issuer, {
          holder: subject,
          publicKey: pair.publicKey,
          hosts: [],
          nowMs: at,
        }) + (issuer.crossSigned ?? '');
      const tls = {
        ca: [ca.certificate],
        cert,
        key: pair.privateKey,
        servername: CLUSTER_NAME,
        checkServerIdentity: isManager,
      };

      // The cluster must know that this key owns the node, as if it had issued the certificate.
      const worker = {
        nodeId: nodeId(subject.name),
        tokenId: subject.token,
        key: keyFingerprint(parsePublicKey(pair.publicKey)),
        renewsKey: null,
      };
      const claimed = manager.replica.propose(
        [{ type: 'issueCertificate', id: 'test', worker }],
        256,
      );
      return cluster.closing(createHttpTransport({ trust: () => claimed.then(() => tls) }));
    },
    async createToken(role, name = `a-${role}`) {
      const input = { params: {}, query: {}, body: { name, role } };
      const call = () =>
        asAdmin.call(manager.apiAddress, 'createToken', input, { timeoutMs: 20_000 });
      let created = await call();
      // A busy machine can also miss the limit of 5 s for a handshake. A client would retry.
      if (created.kind === 'unreachable' && !created.sent) created = await call();

      if (created.kind !== 'ok') throw new Error(JSON.stringify(created));
      return created.response;
    },
  };
}

const registration = (id: string): RequestInput<'registerNode'> => ({
  params: {},
  query: {},
  body: {
    id,
    labels: {},
    capacity: { cpuMillis: 1, memoryMiB: 1, slots: 1 },
    incarnation: `${id}.1`,
    held: [],
    capabilities: { programs: true, handlers: [] },
  },
});

const certificateRequest = (
  name: string,
  kind: 'worker' | 'manager' = 'worker',
): RequestInput<'issueCertificate'> => ({
  params: {},
  query: {},
  body: { kind, name, publicKey: pair.publicKey },
});

t.test('a manager that has its certificate restarts without its join token', async (t) => {
  const { cluster, manager } = await open(t);
  await cluster.stop(1);

  const token = (): never => {
    throw new Error('the file is gone');
  };
  const again = await cluster.start(1, {}, { token });
  t.equal(again.config.serverId, manager.config.serverId);
});

t.test(
  'a disk prepared by `quorate init` bootstraps its cluster, although --initial-cluster names managers that cannot answer yet',
  async (t) => {
    const { manager } = await open(t, {
      initialCluster: ['m1=127.0.0.1:1', 'm2=127.0.0.1:2', 'm3=127.0.0.1:3'],
    });
    t.equal(manager.replica.members.managers.length, 1);
  },
);

t.test("a worker's certificate is valid for its own node only", async (t) => {
  const { ask, withCertificate } = await open(t);
  t.equal(await ask(withCertificate({}), 'registerNode', registration('n1')), 'admitted');

  t.match(
    await ask(withCertificate({}), 'registerNode', registration('n2')),
    /^certificateUntrusted: .*node n1.*node n2/,
  );
  t.match(
    await ask(withCertificate({}), 'issueCertificate', certificateRequest('n2')),
    /^certificateUntrusted/,
    'it cannot get a certificate for another node',
  );
  t.match(
    await ask(withCertificate({}), 'issueCertificate', certificateRequest('1', 'manager')),
    /^permissionDenied/,
    "it cannot get a manager's certificate",
  );
  t.match(await ask(withCertificate({}), 'listTasks', EMPTY_INPUT), /^permissionDenied/);
});

t.test('certificates of another CA or cluster are rejected', async (t) => {
  const { ask, withCertificate, clusterId } = await open(t);
  const stranger = createCa(systemRandom, clusterId, Date.now(), null);

  t.match(
    await ask(withCertificate({}, { issuer: stranger }), 'registerNode', registration('n1')),
    /^certificateUntrusted: .*CA/,
  );
  t.match(
    await ask(withCertificate({ clusterId: 'another' }), 'registerNode', registration('n1')),
    /^certificateUntrusted/,
  );
  t.match(
    await ask(
      withCertificate({ kind: 'manager', name: '1' }, { issuer: stranger }),
      'issueCertificate',
      certificateRequest('1', 'manager'),
    ),
    /^certificateUntrusted/,
  );
});

t.test(
  'an expired certificate can be renewed unless its token was revoked, and the rejection gives both times',
  async (t) => {
    const { ask, withCertificate, createToken, withToken, manager } = await open(t);
    const { id, token } = await createToken('worker');
    const expired = () => withCertificate({ token: id }, { at: Date.now() - 400 * DAY_MS });
    const year = new Date().getUTCFullYear();

    t.match(
      await ask(expired(), 'registerNode', registration('n1')),
      new RegExp(`^certificateExpired: .*from .* to .*here it is .*${year}`),
    );
    t.equal(await ask(expired(), 'issueCertificate', certificateRequest('n1')), 'admitted');
    t.match(
      await ask(expired(), 'issueCertificate', certificateRequest('n2')),
      /^certificateUntrusted/,
    );

    t.match(
      await ask(
        withCertificate({}, { at: Date.now() + 10 * DAY_MS }),
        'registerNode',
        registration('n1'),
      ),
      /^certificateNotYetValid/,
      'a certificate that is not valid yet',
    );

    const asAdmin = withToken((await createToken('admin')).token);
    t.equal(
      await ask(asAdmin, 'revokeToken', { params: { id }, query: {}, body: null }),
      'admitted',
    );

    t.match(
      await ask(expired(), 'issueCertificate', certificateRequest('n1')),
      /^certificateRevoked: .*revoked/,
    );
    t.match(
      await ask(withCertificate({ token: id }), 'registerNode', registration('n1')),
      /^certificateRevoked: .*revoked/,
    );
    t.match(
      await ask(withToken(token), 'issueCertificate', certificateRequest('n1')),
      /^tokenInvalid/,
    );
    t.ok(manager.replica.isLeader);
  },
);

t.test(
  "a worker's token is rejected where a manager's is required, and so is a token of another cluster",
  async (t) => {
    const { ask, createToken, withToken } = await open(t);
    const { token } = await createToken('worker');
    t.match(
      await ask(withToken(token), 'issueCertificate', certificateRequest('2', 'manager')),
      /^permissionDenied: .*worker.*manager/,
    );

    const other = await open(t);
    t.match(
      await ask(
        withToken((await other.createToken('worker')).token),
        'issueCertificate',
        certificateRequest('n1'),
      ),
      /certificateUntrusted/,
      'the token was not sent to the wrong cluster',
    );
  },
);

t.test('a program without a token is told how to pass one', async (t) => {
  const { manager } = await open(t);
  const client = new QuorateClient({ managers: [manager.apiAddress] });
  t.teardown(() => client.close());
  await t.rejects(client.listTasks(), {
    code: 'certificateUntrusted',
    message: /the option 'token' of QuorateClient/,
  });
});

t.test("a forwarded caller identity is trusted only with a manager's certificate", async (t) => {
  const { ask, withCertificate, createToken, withToken } = await open(t);
  const caller = { role: 'manager', boundTo: '1', token: '', key: '' };
  // With this header, a manager tells the leader who has made a call that it forwards.
  const authorization = `Quorate ${Buffer.from(JSON.stringify(caller)).toString('base64url')}`;
  const forwarding = (transport: UnaryTransport): UnaryTransport => ({
    call: (address, name, input, options) =>
      transport.call(address, name, input, { ...options, authorization }),
    close: () => transport.close(),
  });

  t.equal(
    await ask(forwarding(withCertificate({ kind: 'manager', name: '1' })), 'whoAmI', EMPTY_INPUT),
    'admitted',
  );
  t.match(await ask(forwarding(withCertificate({})), 'whoAmI', EMPTY_INPUT), /^tokenInvalid/);
  t.match(
    await ask(forwarding(withToken((await createToken('worker')).token)), 'whoAmI', EMPTY_INPUT),
    /^tokenInvalid/,
  );
  t.match(
    await ask(
      forwarding(
        withCertificate({ kind: 'manager', name: '1' }, { at: Date.now() - 400 * DAY_MS }),
      ),
      'whoAmI',
      EMPTY_INPUT,
    ),
    /^certificateExpired/,
  );
});

t.test('the CA is rotated without interruption, and the old one is dropped', async (t) => {
  const { ask, withCertificate, createToken, withToken, manager, ca } = await open(t);
  const asAdmin = withToken((await createToken('admin')).token);

  t.equal(await ask(asAdmin, 'rotateCa', EMPTY_INPUT), 'admitted');
  const { access } = manager.replica.state;
  t.equal(access.cas.length, 2);
  const second = access.cas.at(-1) as CertificateAuthority;

  t.equal(
    await ask(withCertificate({}), 'registerNode', registration('n1')),
    'admitted',
    'an old certificate is presented to a manager with a new one',
  );
  t.equal(
    await ask(
      withCertificate({ name: 'n2' }, { issuer: second }),
      'registerNode',
      registration('n2'),
    ),
    'admitted',
  );

  // This connection stays open while the old CA is dropped, which needs `force` while it is in use.
  const kept = withCertificate({ name: 'n3' });
  t.equal(await ask(kept, 'registerNode', registration('n3')), 'admitted');
  t.match(await ask(asAdmin, 'pruneCa', EMPTY_INPUT), /^caInUse: .*nodes .*: n1, n2, n3/);

  t.equal(await ask(asAdmin, 'pruneCa', { ...EMPTY_INPUT, query: { force: 'true' } }), 'admitted');
  t.same(
    access.cas.map(({ certificate }) => certificate),
    [second.certificate],
  );
  await waitUntil('an open connection with the old certificate to be rejected', async () =>
    /^certificateUntrusted/.test(await ask(kept, 'registerNode', registration('n3'))),
  );
  t.not(second.certificate, ca.certificate);
});

t.test(
  "browsers trust a custom API certificate, and clients that use the cluster's CA are unaffected",
  async (t) => {
    const folder = mkdtempSync(join(tmpdir(), 'quorate-pem-'));
    t.teardown(() => rmSync(folder, { recursive: true, force: true }));
    const elsewhere = createCa(systemRandom, 'elsewhere', Date.now(), null);
    const holder = { clusterId: 'elsewhere', kind: 'manager', name: 'x', token: '' } as const;
    const files = { tlsCert: join(folder, 'cert.pem'), tlsKey: join(folder, 'key.pem') };
    writeFileSync(
      files.tlsCert,
      issueCertificate(systemRandom, elsewhere, {
        holder,
        publicKey: pair.publicKey,
        hosts: ['127.0.0.1'],
        nowMs: Date.now(),
      }),
    );
    writeFileSync(files.tlsKey, pair.privateKey);

    const { ask, withCertificate, createToken, withToken } = await open(t, files);
    const browser = createHttpTransport({ trust: async () => ({ ca: [elsewhere.certificate] }) });
    t.teardown(() => browser.close());

    t.equal(await ask(browser, 'getManager', EMPTY_INPUT), 'admitted');
    t.match(await ask(browser, 'listTasks', EMPTY_INPUT), /^tokenMissing/);
    t.equal(
      await ask(withToken((await createToken('admin')).token), 'listTasks', EMPTY_INPUT),
      'admitted',
    );
    t.equal(await ask(withCertificate({}), 'registerNode', registration('n1')), 'admitted');
  },
);

t.test('a manager that was off for a year renews its own certificate', async (t) => {
  const { cluster, ca, clusterId } = await open(t);
  const directory = cluster.directoryOf(1);
  await cluster.stop(1);

  const holder = { clusterId, kind: 'manager', name: '1', token: '' } as const;
  const certificate = issueCertificate(systemRandom, ca, {
    holder,
    publicKey: pair.publicKey,
    hosts: [],
    nowMs: Date.now() - 400 * DAY_MS,
  });
  writeKeyring(directory, {
    cas: readKeyring(directory)?.cas ?? [],
    own: { key: pair.privateKey, certificate, chain: [] },
  });

  const again = await cluster.start(1);
  const client = createHttpTransport({
    trust: async () => ({
      ca: [ca.certificate],
      servername: CLUSTER_NAME,
      checkServerIdentity: isManager,
    }),
  });
  t.teardown(() => client.close());
  t.match(await client.call(again.apiAddress, 'getManager', EMPTY_INPUT, { timeoutMs: 20_000 }), {
    kind: 'ok',
    response: { clusterId },
  });
});

t.test('omitting a flag does not turn off TLS in a cluster that uses it', async (t) => {
  const { manager } = await open(t);
  const { directory, listen } = manager.config;
  await manager.stop();
  const flags = {
    dataDir: directory,
    name: 'm1',
    listen: `127.0.0.1:${listen.api.port}`,
    listenPeer: `127.0.0.1:${listen.peer.port}`,
  };

  await t.rejects(startManager(flags), {
    name: 'ConfigError',
    message: /requires TLS and tokens/,
  });

  const opened = await startManager({ ...flags, insecure: true });
  t.equal(opened.apiAddress, `http://127.0.0.1:${listen.api.port}`);
  await opened.stop();
});

t.test(
  'empty managers that met on loopback do not bootstrap a cluster over TLS, and the next start says what to do',
  async (t) => {
    const directory = mkdtempSync(join(tmpdir(), 'quorate-tls-'));
    t.teardown(() => rmSync(directory, { recursive: true, force: true }));
    await prepareDirectory(directory, { ...createInitIntent(systemRandom), newClusterId: null });
    const initialCluster = ['m1', 'm2', 'm3'].map(
      (name, index) => `${name}=127.0.0.1:${7001 + index}`,
    );
    const flags = { dataDir: directory, name: 'm1', tls: true, initialCluster };

    await t.rejects(startManager(flags), { name: 'ConfigError', message: /quorate init/ });
  },
);

t.test(
  'a custom certificate is reloaded when its files change, and an invalid one is ignored',
  async (t) => {
    const folder = mkdtempSync(join(tmpdir(), 'quorate-pem-'));
    t.teardown(() => rmSync(folder, { recursive: true, force: true }));
    const elsewhere = createCa(systemRandom, 'elsewhere', Date.now(), null);
    const issueFor = (name: string): string => {
      const holder = { clusterId: 'elsewhere', kind: 'manager', name, token: '' } as const;
      return issueCertificate(systemRandom, elsewhere, {
        holder,
        publicKey: pair.publicKey,
        hosts: ['127.0.0.1'],
        nowMs: Date.now(),
      });
    };
    const files = { tlsCert: join(folder, 'cert.pem'), tlsKey: join(folder, 'key.pem') };
    writeFileSync(files.tlsCert, issueFor('first'));
    writeFileSync(files.tlsKey, pair.privateKey);

    const logger = memoryLogger();
    // Shorten the one-minute timer to 10 ms.
    const clock: Clock = {
      ...systemClock,
      after: (ms, call) => systemClock.after(ms === 60_000 ? 10 : ms, call),
    };
    const { manager, ask, withCertificate } = await open(t, files, { clock, logger: () => logger });

    const getServedName = async (servername?: string): Promise<string> => {
      const port = Number(new URL(manager.apiAddress).port);
      const socket = connect({
        port,
        host: '127.0.0.1',
        rejectUnauthorized: false,
        ...(servername === undefined ? {} : { servername }),
      });
      await once(socket, 'secureConnect');
      const { CN } = socket.getPeerCertificate().subject;
      socket.destroy();
      return String(CN);
    };

    t.equal(await getServedName(), 'manager first');

    writeFileSync(files.tlsCert, issueFor('second'));
    await waitUntil(
      'the second is shown',
      async () => (await getServedName()) === 'manager second',
    );

    writeFileSync(files.tlsCert, 'half of a certif');
    await waitUntil('the warning', () =>
      logger.lines.some(
        ({ level, message }) => level === 'warn' && /the old one stays/.test(message),
      ),
    );
    t.equal(await getServedName(), 'manager second');

    writeFileSync(files.tlsCert, issueFor('third'));
    await waitUntil('the third is shown', async () => (await getServedName()) === 'manager third');

    t.equal(
      await getServedName(CLUSTER_NAME),
      'manager 1',
      "members of the cluster get the cluster's certificate",
    );
    t.equal(await ask(withCertificate({}), 'registerNode', registration('n1')), 'admitted');
  },
);

t.test('quorate dashboard proxies to a manager that only token holders trust', async (t) => {
  const { manager, createToken } = await open(t);
  const { token } = await createToken('admin', 'ann');
  const proxy = new DashboardProxy([manager.apiAddress], { token });
  await proxy.listen(0);
  t.teardown(() => proxy.close());

  // Do as a browser does: exchange the key in the proxy's link for a login.
  const address = new URL(proxy.address('reusable'));
  const login = await sendRequest(address.origin, 'POST', '/v1/login', undefined, {
    authorization: `Key ${address.searchParams.get('login')}`,
  });
  const authorization = `Login ${JSON.parse(login.text).credential}`;

  t.match(await sendRequest(address.origin, 'GET', '/v1/whoami', undefined, { authorization }), {
    status: 200,
    text: '{"name":"ann","role":"admin"}',
  });
});
