/**
 * Certificates follow membership: a leader and two followers with TLS, and real workers.
 * The tests share the cluster.
 *
 * The leader is m1. A manager's certificate names its server id, such as '2' for m2. The followers
 * have joined with `managerToken`, whose name is `managers`. `withToken` and `withKeys` give a
 * transport that authenticates with a token or with a certificate.
 */
import { createPublicKey, generateKeyPairSync, X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { WebSocket } from 'ws';
import { logIndex } from '../../../../../raft/ids.ts';
import { CLUSTER_NAME, isManager } from '../../../../../src/client/access/trust.ts';
import { createHttpTransport } from '../../../../../src/client/transport/http-call.ts';
import { formatForwardedCaller } from '../../../../../src/manager/api/access/client-certificate.ts';
import { issueCertificate } from '../../../../../src/manager/keys/certificates.ts';
import { Keyring, readKeyring } from '../../../../../src/manager/keys/keyring.ts';
import type { CertificateAuthority, Role } from '../../../../../src/model/access/credentials.ts';
import type { RouteName } from '../../../../../src/protocol/routes.ts';
import type { Transport } from '../../../../../src/protocol/transport.ts';
import { WORKER_CONNECT_PATH } from '../../../../../src/protocol/worker-messages.ts';
import { systemClock } from '../../../../../src/shared/clock.ts';
import { silentLogger } from '../../../../../src/shared/logger.ts';
import { systemRandom as random } from '../../../../../src/shared/random.ts';
import { WorkerKeys } from '../../../../../src/worker/connection/keys.ts';
import { Worker } from '../../../../../src/worker/index.ts';
import t, { type Test } from '../../../../support/exact-tap.ts';
import {
  InProcessCluster,
  startTlsCluster,
} from '../../../../support/manager/in-process-cluster.ts';
import { containing } from '../../../../support/pattern.ts';
import { waitUntil } from '../../../../support/wait.ts';

t.setTimeout(300_000);

const DAY_MS = 86_400_000;

/** The header with which a manager tells the leader who has made a forwarded call. */
const forgeCaller = (role: Role, boundTo: string | null): string =>
  formatForwardedCaller({ name: 'alice', role, boundTo, token: '', key: '', authorization: null });

/** The results of a manager's call: the leader accepts it, and followers refuse to forward it. */
const ONLY_DIRECTLY = 'ok,permissionDenied';

const {
  root,
  closing,
  clusterId,
  adminToken,
  admin,
  managerToken,
  withToken,
  joinManager,
  m1,
  managers,
} = await startTlsCluster(t);

const newestCa = (): CertificateAuthority =>
  m1.replica.state.access.cas.at(-1) as CertificateAuthority;
const newKey = (): string =>
  generateKeyPairSync('ec', { namedCurve: 'P-256' }).privateKey.export({
    type: 'pkcs8',
    format: 'pem',
  }) as string;
const publicOf = (key: string): string =>
  createPublicKey(key).export({ type: 'spki', format: 'pem' }) as string;
const certificateRequest = (kind: string, name: string, key = newKey()) => ({
  kind,
  name,
  publicKey: publicOf(key),
});

type Keys = { readonly key: string; readonly certificate: string };
const getKeys = (name: string): Keys => readKeyring(join(root, name))?.own as Keys;
const withKeys = ({ key, certificate: cert }: Keys): Transport =>
  closing(
    createHttpTransport({
      trust: async () => ({
        ca: [newestCa().certificate],
        cert,
        key,
        servername: CLUSTER_NAME,
        checkServerIdentity: isManager,
      }),
    }),
  );

/** Returns the distinct results at all three managers: `ok`, or error codes. */
async function askAll(
  transport: Transport,
  route: RouteName,
  body: unknown = null,
  authorization: string | null = null,
): Promise<string> {
  const codes = new Set<string>();
  for (const { apiAddress } of managers)
    await waitUntil(`a response to ${route}`, async () => {
      const result = await transport.call(
        apiAddress,
        route,
        { params: {}, query: {}, body } as never,
        {
          timeoutMs: 30_000,
          authorization,
        },
      );
      if (result.kind === 'unreachable') return false;
      if (result.kind === 'rejected' && result.problem.status === 503) return false;

      codes.add(result.kind === 'ok' ? 'ok' : result.problem.code);
      return true;
    });
  return [...codes].sort().join();
}

async function startWorker(
  t: Test,
  nodeId: string,
  token: string,
  folder: string,
): Promise<Worker> {
  const options = {
    nodeId,
    token,
    dataDir: join(root, folder),
    labels: { zone: 'prod' },
    handlers: { noop: async () => null },
    logger: silentLogger,
  };
  const worker = new Worker({ ...options, managers: managers.map(({ apiAddress }) => apiAddress) });
  t.teardown(() => worker.close());
  await worker.start();
  return worker;
}

function keysFile(folder: string): string {
  const paths = readdirSync(join(root, folder), { recursive: true, encoding: 'utf8' });
  return join(root, folder, paths.find((path) => path.endsWith('keys.json')) as string);
}

const workerKeys = (folder: string): Keys =>
  JSON.parse(readFileSync(keysFile(folder), 'utf8')) as Keys;

/** Waits for the certificate's entry in the audit log, and returns who asked for it. */
async function requesterOf({ certificate }: Keys): Promise<string | null> {
  const { serialNumber } = new X509Certificate(certificate);
  let requester: string | null = null;
  await waitUntil('an audit entry', async () => {
    for await (const { id, actor } of admin.listAuditEvents({ action: 'issueCertificate' }))
      if (id.endsWith(serialNumber)) requester = actor;
    return requester !== null;
  });
  return requester;
}

t.test('only a member obtains the token of its agent', async (t) => {
  const ask = (transport: Transport, manager: string) =>
    askAll(transport, 'createAgentToken', { manager, secret: 'a'.repeat(40) });

  t.equal(await ask(withToken(managerToken), 'm2'), 'permissionDenied');
  t.equal(await ask(withKeys(getKeys('m2')), 'm3'), 'permissionDenied');
  t.equal(await ask(withToken(adminToken), 'stranger'), 'managerNotFound');

  t.equal(await ask(withKeys(getKeys('m2')), 'm2'), ONLY_DIRECTLY);
  const tokens = await admin.tokens.list();
  t.equal(tokens.filter(({ name }) => name.startsWith('agent-')).length, 1);
});

t.test('a token obtains no certificate for a stranger, nor for a member', async (t) => {
  // The key in m2's entry of the address book must not pass as its secret.
  const joinSecret = m1.replica.members.managers[1]?.key;
  for (const token of [managerToken, adminToken])
    for (const name of ['99', '1', '2'])
      t.equal(
        await askAll(withToken(token), 'issueCertificate', {
          ...certificateRequest('manager', name),
          joinSecret,
        }),
        'certificateUntrusted',
      );
});

t.test(
  'a manager acts neither as a user nor as another manager, and its join is audited',
  async (t) => {
    const third = withKeys(getKeys('m3'));
    // The second argument is the server id to which the claimed caller is bound.
    for (const header of [
      forgeCaller('admin', null),
      forgeCaller('admin', '3'),
      forgeCaller('manager', null),
      forgeCaller('worker', null),
    ])
      t.equal(await askAll(third, 'whoAmI', null, header), 'tokenInvalid');
    t.equal(
      await askAll(
        third,
        'issueCertificate',
        certificateRequest('manager', '2'),
        forgeCaller('manager', '2'),
      ),
      'permissionDenied',
    );

    const own = await third.call(
      m1.apiAddress,
      'whoAmI',
      { params: {}, query: {}, body: null },
      { timeoutMs: 30_000, authorization: forgeCaller('manager', '3') },
    );
    t.match(JSON.stringify(own), containing('"name":"manager 3"'));

    const joins = new Set<string>();
    for await (const { action, id, actor } of admin.listAuditEvents({ actor: 'managers' }))
      if (action === 'joinCluster') joins.add(`${id} by ${actor}`);
    t.same([...joins].sort(), ['m2 by managers', 'm3 by managers']);
  },
);

t.test('only current members can forward calls and renew their certificates', async (t) => {
  const m4 = await joinManager();
  await waitUntil('everybody to know m4', () =>
    managers.every(({ replica }) => replica.members.managers.length === 4),
  );
  const removed = withKeys(getKeys('m4'));
  t.equal(await askAll(removed, 'whoAmI'), ONLY_DIRECTLY);
  t.equal(
    await askAll(removed, 'issueCertificate', certificateRequest('manager', '4')),
    ONLY_DIRECTLY,
  );

  // In a handshake, m4 could send an address book that lists it and claims to be the newest. That
  // must not keep m4 trusted, whether the book arrives before or after the removal.
  const forged = { index: logIndex(1e9), text: `${m1.replica.members.known.text} ` };
  for (const { replica } of managers) replica.members.learn(forged);
  await admin.managers.delete('m4');
  await m4.stop();
  await waitUntil('the removal', () =>
    managers.every(({ replica }) => replica.members.managers.length === 3),
  );
  for (const { replica } of managers) replica.members.learn(forged);

  // Server 99 has a correctly signed certificate, but has never been a member.
  const key = newKey();
  const holder = { clusterId, kind: 'manager', name: '99', token: '' } as const;
  const stranger = withKeys({
    key,
    certificate: issueCertificate(random, newestCa(), {
      holder,
      publicKey: publicOf(key),
      hosts: [],
      nowMs: Date.now(),
    }),
  });

  for (const [name, transport] of Object.entries({ 4: removed, 99: stranger })) {
    t.equal(await askAll(transport, 'whoAmI'), 'certificateUntrusted');
    t.equal(
      await askAll(transport, 'issueCertificate', certificateRequest('manager', name)),
      'certificateUntrusted',
    );
  }
});

t.test('workers outlive their expired token, and are revoked by node or by token', async (t) => {
  const { id, token } = await admin.tokens.create({
    name: 'brief',
    role: 'worker',
    expiresAt: Date.now() + DAY_MS,
    labels: { zone: 'dmz' },
  });
  for (const name of ['a', 'b']) await (await startWorker(t, name, token, name)).close();

  // Expiry deletes the record like this: see nodes/owners.test.ts.
  for (const { replica } of managers) replica.state.access.tokens.delete(id);
  const worker = await startWorker(t, 'a', token, 'a');
  t.match(await admin.nodes.get('a'), {
    joinToken: { id, name: 'brief' },
    labels: { zone: 'dmz' },
  });
  await worker.close();
  t.ok((await admin.tokens.list()).some((listed) => listed.id === id));

  for (const [name, revoke] of Object.entries({
    a: () => admin.nodes.delete('a'),
    b: () => admin.tokens.revoke(id),
  })) {
    const keys = workerKeys(name);
    const transport = withKeys(keys);
    t.equal(await requesterOf(keys), 'brief');
    t.equal(
      await askAll(transport, 'issueCertificate', certificateRequest('worker', name, keys.key)),
      'ok',
    );

    await revoke();
    t.equal(
      await askAll(transport, 'issueCertificate', certificateRequest('worker', name, keys.key)),
      'certificateRevoked',
    );
  }
});

t.test('no token takes a living node, and a replaced machine comes back', async (t) => {
  const { token: ours } = await admin.tokens.create({ name: 'ours', role: 'worker' });
  const { token: theirs } = await admin.tokens.create({ name: 'theirs', role: 'worker' });
  const first = await startWorker(t, 'n', ours, 'first');
  const { incarnation, capacity } = await admin.nodes.get('n');

  for (const token of [ours, theirs])
    t.equal(
      await askAll(withToken(token), 'issueCertificate', certificateRequest('worker', 'n')),
      'nodeConflict',
    );
  for (const token of [ours, theirs, managerToken])
    t.equal(
      await askAll(withToken(token), 'registerNode', { id: 'n', incarnation, capacity, held: [] }),
      'permissionDenied',
    );

  t.equal(
    await askAll(
      withToken(theirs),
      'issueCertificate',
      certificateRequest('worker', 'n', workerKeys('first').key),
    ),
    'nodeConflict',
    "another token cannot certify the owner's key",
  );
  t.equal(
    await askAll(
      withKeys(workerKeys('first')),
      'issueCertificate',
      certificateRequest('worker', 'n'),
    ),
    'certificateUntrusted',
    'a renewal cannot change the key',
  );

  // A worker that cannot have the name gets a suffix. The name passes on only after its owner has
  // stopped, and only to a worker with the same token.
  t.match((await startWorker(t, 'n', ours, 'twin')).nodeId, /^n-/);
  await first.close();
  t.match((await startWorker(t, 'n', theirs, 'stranger')).nodeId, /^n-/);
  t.equal((await startWorker(t, 'n', ours, 'replacement')).nodeId, 'n');
  t.equal(await askAll(withKeys(workerKeys('first')), 'whoAmI'), 'certificateRevoked');

  const before = workerKeys('replacement');
  await admin.nodes.delete('n');
  await waitUntil('the worker to join again with its token', async () =>
    (await admin.nodes.list()).some(({ id }) => id === 'n'),
  );
  t.equal(
    await askAll(withKeys(before), 'whoAmI'),
    'certificateRevoked',
    'that does not revive its old certificate',
  );
});

t.test(
  'the replacement of a dead worker waits until the node is lost, and keeps its name',
  async (t) => {
    const { token } = await admin.tokens.create({ name: 'machines', role: 'worker' });
    await (await startWorker(t, 'dead', token, 'dead')).close();
    // Register the node again without a worker behind it, as if the worker had been killed.
    const registration = {
      id: 'dead',
      incarnation: 'dead.1',
      capacity: { cpuMillis: 1, memoryMiB: 1, slots: 1 },
      held: [],
    };
    t.equal(await askAll(withKeys(workerKeys('dead')), 'registerNode', registration), 'ok');

    t.equal((await startWorker(t, 'dead', token, 'successor')).nodeId, 'dead');
    const events: string[] = [];
    for await (const { type, actor } of admin.listAuditEvents({ node: 'dead' }))
      if (actor === null) events.push(type);
    t.same(events, ['node.lost']);
  },
);

t.test('a name without a node is listed, and lapses if it was never used', async (t) => {
  const squatter = await admin.tokens.create({ name: 'squatter', role: 'worker' });
  await askAll(
    withToken(squatter.token),
    'issueCertificate',
    certificateRequest('worker', 'prod-1'),
  );
  t.match(
    (await admin.tokens.list()).find(({ id }) => id === squatter.id),
    { reservedNodes: ['prod-1'] },
  );

  const { token } = await admin.tokens.create({ name: 'prod', role: 'worker' });
  t.equal((await startWorker(t, 'prod-1', token, 'prod')).nodeId, 'prod-1');
});

t.test("a worker with another cluster's token no longer trusts its stored CA", async (t) => {
  const { token } = await admin.tokens.create({ name: 'moved', role: 'worker' });
  await (await startWorker(t, 'moved', token, 'moved')).close();
  const connect = (token: string | null) => {
    const keys = new WorkerKeys({ token, nodeId: 'moved', file: keysFile('moved') }, systemClock);
    return keys.tls(m1.apiAddress).finally(() => keys.close());
  };

  // Replace the parts of the token that identify the cluster and its CA.
  const foreign = token.replace(/_[0-9a-f]{8}_/, '_00000000_').replace(/.{32}$/, '0'.repeat(32));
  await t.rejects(connect(foreign), { code: 'certificateUntrusted' });
  for (const own of [token, null]) t.equal((await connect(own)).key, workerKeys('moved').key);
});

t.test('workers that start together under one name all get a node', async (t) => {
  const { token } = await admin.tokens.create({ name: 'pods', role: 'worker' });
  const workers = await Promise.all(
    [1, 2, 3, 4].map((index) => startWorker(t, 'pod', token, `pod${index}`)),
  );
  t.equal(new Set(workers.map(({ nodeId }) => nodeId)).size, 4);
});

t.test('a worker renews a certificate that is dated in the future, or has expired', async (t) => {
  const { id, token } = await admin.tokens.create({ name: 'clocks', role: 'worker' });
  await (await startWorker(t, 'c', token, 'c')).close();

  for (const days of [10, -400]) {
    const keys = workerKeys('c');
    const holder = { clusterId, kind: 'worker', name: 'c', token: id } as const;
    const certificate = issueCertificate(random, newestCa(), {
      holder,
      publicKey: publicOf(keys.key),
      hosts: [],
      nowMs: Date.now() + days * DAY_MS,
    });
    writeFileSync(keysFile('c'), JSON.stringify({ ...keys, certificate }));

    await (await startWorker(t, 'c', token, 'c')).close();
    t.equal(await requesterOf(workerKeys('c')), 'worker c');
  }
});

t.test(
  'a running manager renews its certificate within seconds after its clock is set back',
  async (t) => {
    let aheadMs = 10 * DAY_MS;
    // The date is ten days ahead at first, and timers of up to 10 s fire at once.
    const clock = {
      ...systemClock,
      wallMs: () => Date.now() + aheadMs,
      after: (ms: number, call: () => void) => systemClock.after(ms <= 10_000 ? 1 : ms, call),
    };
    const holder = { clusterId, kind: 'manager', name: '1', token: '' } as const;
    const options = {
      directory: join(root, 'ring'),
      holder,
      hosts: [],
      clock,
      random,
      logger: silentLogger,
      requestCertificate: () => Promise.reject(),
    };
    const ring = new Keyring(options, { cas: [newestCa()], own: null });
    t.teardown(() => ring.close());
    await ring.start();

    aheadMs = 0;
    await waitUntil(
      'a valid certificate',
      () => Date.parse(new X509Certificate(ring.tls.cert).validFrom) < Date.now(),
    );
    t.equal(
      readKeyring(options.directory)?.unaudited?.length,
      2,
      'both wait for the audit log, also across a restart',
    );
  },
);

t.test("managers' certificates are audited, and all managers follow a rotation", async (t) => {
  const names = ['m1', 'm2', 'm3'];
  const requesters = () => Promise.all(names.map((name) => requesterOf(getKeys(name))));
  t.same(await requesters(), ['manager m1', 'managers', 'managers']);
  const old = withKeys(getKeys('m2'));
  t.equal(await askAll(old, 'whoAmI'), ONLY_DIRECTLY);

  const { certificates } = await admin.ca.rotate();
  const { publicKey } = new X509Certificate(certificates.at(-1) as string);
  await waitUntil('new certificates', () =>
    names.every((name) => new X509Certificate(getKeys(name).certificate).verify(publicKey)),
  );
  t.same(await requesters(), ['manager m1', 'manager m2', 'manager m3']);

  await admin.ca.prune({ force: true });
  await waitUntil('the old CA to be dropped', () =>
    names.every((name) => readKeyring(join(root, name))?.cas.length === 1),
  );
  t.equal(await askAll(old, 'whoAmI'), 'certificateUntrusted');
  t.equal(
    await askAll(old, 'issueCertificate', certificateRequest('manager', '2')),
    'certificateUntrusted',
  );
  t.equal(
    await askAll(withKeys(getKeys('m2')), 'issueCertificate', certificateRequest('manager', '2')),
    ONLY_DIRECTLY,
    'managers still forward and replicate',
  );
});

// Each recovery begins a new timeline, and a manager stops when it is shown proof of a newer one.
t.test('a worker that claims a newer timeline without proof stops no manager', async (t) => {
  const { token } = await admin.tokens.create({ name: 'liars', role: 'worker' });
  await (await startWorker(t, 'liar', token, 'liar')).close();
  const keys = workerKeys('liar');
  const transport = withKeys(keys);

  const body = {
    id: 'liar',
    incarnation: 'i',
    capacity: { cpuMillis: 1, memoryMiB: 1, slots: 1 },
    held: [],
  };
  const registered = await transport.call(
    m1.apiAddress,
    'registerNode',
    { params: {}, query: {}, body },
    { timeoutMs: 30_000 },
  );
  const current = /"proof":"(.+?)"/.exec(JSON.stringify(registered))?.[1];
  t.ok(current, 'the worker has the proof of the current timeline');

  for (const proof of [undefined, '', 'not.valid', current]) {
    const cluster = { id: clusterId, timeline: '99.x', proof };
    for (const { apiAddress, replica } of managers) {
      const socket = new WebSocket(apiAddress.replace('https', 'wss') + WORKER_CONNECT_PATH, {
        key: keys.key,
        cert: keys.certificate,
        rejectUnauthorized: false,
      });
      await once(socket, 'open');
      socket.send(JSON.stringify({ hello: true, cluster }));
      await once(socket, 'close');
      t.notOk(replica.isStopping);
    }
    t.equal(await askAll(transport, 'registerNode', { ...body, cluster }), 'staleTimeline');
  }

  t.equal(await askAll(transport, 'whoAmI'), 'ok');
});

t.test('the first token is committed together with the CA that it names', async (t) => {
  const cluster = await InProcessCluster.create(t, 1, { tls: true });
  await cluster.init();
  const { replica } = await cluster.start(1);
  await waitUntil('the first token', () => replica.state.access.tokens.size > 0);
  t.equal(replica.state.access.cas.length, 1);
});
