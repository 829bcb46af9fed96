/** A worker restarts with a new join token, with a certificate and behind a proxy that ends TLS. */

import { createPublicKey, generateKeyPairSync, sign } from 'node:crypto';
import { cpSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createHttpTransport } from '../../../../src/client/transport/http-call.ts';
import { QuorateClient, Worker } from '../../../../src/index.ts';
import type { CreateTokenBody } from '../../../../src/protocol/schemas/access.ts';
import { withSystemCa } from '../../../../src/protocol/token.ts';
import type { Logger } from '../../../../src/shared/logger.ts';
import { openDialer } from '../../../../src/worker/connection/websocket.ts';
import { VERSION_10 } from '../../../support/cluster/replicas.ts';
import { temporary } from '../../../support/e2e/cluster.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { InProcessCluster } from '../../../support/manager/in-process-cluster.ts';
import { freePort } from '../../../support/manager/process-helpers.ts';
import { startTlsProxy } from '../../../support/manager/tls-proxy.ts';
import { waitUntil } from '../../../support/wait.ts';

t.setTimeout(600_000);

async function setUp(t: Test, { isProxied = false, isUpgrading = false }) {
  const port = await freePort();
  const cluster = await InProcessCluster.create(t, 1, {
    tls: true,
    listenProxy: `127.0.0.1:${port}`,
    ...(isUpgrading && { disableController: ['version'] }),
  });
  const { adminToken } = await cluster.init();
  const manager = await cluster.start(1);
  if (isUpgrading) await cluster.lowerVersion(VERSION_10);
  const admin = cluster.closing(
    new QuorateClient({ managers: [manager.apiAddress], token: adminToken }),
  );
  const address = isProxied ? await startTlsProxy(t, port) : manager.apiAddress;

  const dataDir = temporary(t);
  const warnings: string[] = [];
  const gate = Promise.withResolvers<null>();
  const logger: Logger = { log: (_, text) => void warnings.push(text), child: () => logger };

  return {
    admin,
    address,
    gate,
    refusals: () => warnings.filter((text) => text.includes('new token')),
    ownerOfNode: async () => (await admin.nodes.get('w')).joinToken?.name,

    keysFile() {
      const paths = readdirSync(dataDir, { recursive: true, encoding: 'utf8' });
      return join(dataDir, paths.find((path) => path.endsWith('keys.json')) as string);
    },

    async createToken(name: string, more: Partial<CreateTokenBody> = {}) {
      const { id, token } = await admin.tokens.create({ name, role: 'worker', ...more });
      return { id, text: isProxied ? withSystemCa(token) : token };
    },

    async startWorker(token: string) {
      const handlers = { hold: () => gate.promise };
      const options = { nodeId: 'w', token, dataDir, handlers, logger, containers: false };
      const worker = cluster.closing(new Worker({ ...options, managers: [address] }));
      await worker.start();
      return worker;
    },
  };
}

/** Connects with a copy of a worker's credential, and resolves with `open` or the refusal. */
function dialWithCopy(t: Test, address: string, token: string, original: string): Promise<string> {
  const file = join(temporary(t), 'keys.json');
  cpSync(original, file);
  const dialer = openDialer({ token, nodeId: 'w', file }, () => {});
  t.teardown(() => dialer.close());

  return new Promise((resolve) => {
    const events = { onOpen: () => resolve('open'), onClosed: resolve, onText: () => {} };
    const socket = dialer.dial(address, events, null);
    t.teardown(() => socket.close());
  });
}

for (const isProxied of [false, true]) {
  const way = isProxied ? 'behind a proxy' : 'with a certificate';

  t.test(`${way}: revoking the old token interrupts nothing`, async (t) => {
    const world = await setUp(t, { isProxied });
    const { admin, address } = world;
    const [old, next, other] = [
      await world.createToken('old'),
      await world.createToken('next'),
      await world.createToken('other'),
    ];
    await (await world.startWorker(old.text)).close();
    const oldDisk = join(temporary(t), 'keys.json');
    cpSync(world.keysFile(), oldDisk);

    const worker = await world.startWorker(next.text);
    t.same([worker.nodeId, await world.ownerOfNode()], ['w', 'next']);
    t.match(await dialWithCopy(t, address, old.text, oldDisk), /^certificateRevoked/);
    t.match(await dialWithCopy(t, address, other.text, oldDisk), /^certificateRevoked/);
    t.match(
      await dialWithCopy(t, address, other.text, world.keysFile()),
      /^nodeConflict.*connected worker has stopped/,
    );

    const { id } = await admin.submit('hold', null);
    await waitUntil('the start', async () => (await admin.getTask(id)).state === 'running');
    await admin.tokens.revoke(old.id);
    t.equal(await world.ownerOfNode(), 'next');
    world.gate.resolve(null);
    t.match(await admin.waitFor(id), { state: 'succeeded', attempts: { length: 1 } });
    t.same(world.refusals(), []);
  });

  t.test(`${way}: a worker whose new token is refused says so, and works on`, async (t) => {
    const world = await setUp(t, { isProxied, isUpgrading: true });
    const [old, next, revoked] = [
      await world.createToken('old'),
      await world.createToken('next'),
      await world.createToken('revoked'),
    ];
    await world.admin.tokens.revoke(revoked.id);

    const ownerAfterStart = async (token: string) => {
      const worker = await world.startWorker(token);
      const owner = await world.ownerOfNode();
      await worker.close();
      return owner;
    };
    for (const { text } of [old, next, revoked]) t.equal(await ownerAfterStart(text), 'old');
    t.match(world.refusals(), [/upgradeUnfinished/, /tokenInvalid/]);

    await world.admin.cluster.finishUpgrade();
    t.equal(await ownerAfterStart(next.text), 'next');
  });
}

t.test('a node token of 0.13.0 does not say which join token it belongs to', async (t) => {
  const world = await setUp(t, { isProxied: true, isUpgrading: true });
  const [old, next] = [await world.createToken('old'), await world.createToken('next')];
  await (await world.startWorker(old.text)).close();
  const { owner, secret } = JSON.parse(readFileSync(world.keysFile(), 'utf8'));
  writeFileSync(world.keysFile(), JSON.stringify({ owner, secret }));

  await (await world.startWorker(old.text)).close();
  t.same(world.refusals(), []);

  await world.admin.cluster.finishUpgrade();
  await world.startWorker(next.text);
  t.equal(await world.ownerOfNode(), 'next');
});

t.test("the public half of a worker's key does not give another token the node", async (t) => {
  const world = await setUp(t, {});
  await (await world.startWorker((await world.createToken('old')).text)).close();
  const transport = createHttpTransport({ token: (await world.createToken('other')).text });
  t.teardown(() => transport.close());

  const toPem = (key: Parameters<typeof createPublicKey>[0]) =>
    createPublicKey(key).export({ type: 'spki', format: 'pem' }) as string;
  const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
  const publicKey = toPem(privateKey);
  const signature = sign('sha256', Buffer.from(publicKey), privateKey).toString('base64');
  const ask = (previous: { publicKey: string; signature: string }) => {
    const body = { kind: 'worker', name: 'w', publicKey, previous } as const;
    const input = { params: {}, query: {}, body };
    return transport.call(world.address, 'issueCertificate', input, { timeoutMs: 60_000 });
  };

  const ofWorker = toPem(JSON.parse(readFileSync(world.keysFile(), 'utf8')).key);
  const unsigned = { problem: { code: 'invalidRequest', path: ['previous', 'signature'] } };
  t.match(await ask({ publicKey: ofWorker, signature }), unsigned);
  t.match(await ask({ publicKey: ofWorker, signature: 'not a signature' }), unsigned);
  t.match(await ask({ publicKey, signature }), { problem: { code: 'nodeConflict' } });
});
