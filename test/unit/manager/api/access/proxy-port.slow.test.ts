/**
 * The rules of the port for proxies, on a follower of a cluster with TLS.
 *
 * This port speaks plain HTTP, for a proxy that ends TLS. A worker cannot show a certificate there,
 * so it uses the shared *join token* to *claim* a secret *node token* for its own node.
 */
import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import { join } from 'node:path';
import { QuorateClient, Worker } from '../../../../../src/index.ts';
import { rejectPlainHttp } from '../../../../../src/manager/api/http/tls.ts';
import { WorkerRequests } from '../../../../../src/manager/api/workers/requests.ts';
import { parseManagerOptions } from '../../../../../src/manager/options.ts';
import { FORWARDED_HEADER, routes } from '../../../../../src/protocol/routes.ts';
import { bearer, nodeHeader, withSystemCa } from '../../../../../src/protocol/token.ts';
import { systemClock } from '../../../../../src/shared/clock.ts';
import { silentLogger } from '../../../../../src/shared/logger.ts';
import t from '../../../../support/exact-tap.ts';
import { startTlsCluster } from '../../../../support/manager/in-process-cluster.ts';
import { freePort } from '../../../../support/manager/process-helpers.ts';
import { startTlsProxy } from '../../../../support/manager/tls-proxy.ts';
import { waitUntil } from '../../../../support/wait.ts';

t.setTimeout(300_000);

t.test('the port needs a manager with tokens', async (t) => {
  t.throws(() => parseManagerOptions({ dataDir: 'd', listenProxy: '127.0.0.1:1' }), /needs tokens/);
});

t.test('a manager begins no handshake with a caller that has left', async (t) => {
  const received: string[] = [];
  const server = createServer((socket) => {
    socket.end();
    received.push(String(socket.read()).slice(1));
  });

  // This looks at the first byte of a connection before it calls the listener above.
  rejectPlainHttp(server as never, { address: '' } as never, systemClock, 20_000);
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => void server.close());
  const { port } = server.address() as AddressInfo;

  // A TLS handshake begins with the byte 0x16.
  await once(connect(port, '127.0.0.1').end('\x16left'), 'close');
  const waiting = connect(port, '127.0.0.1');
  waiting.write('\x16waits');
  await once(waiting, 'close');

  t.same(received, ['waits']);
});

t.test('the port for proxies', async (t) => {
  const { cluster, admin, adminToken, managerToken, closing, root } = await startTlsCluster(t, {
    electionTicks: '60',
  });
  const port = await freePort();
  const listenProxy = `127.0.0.1:${port}`;
  await cluster.stop(3);
  await cluster.start(3, { listenProxy });
  const managers = [await startTlsProxy(t, port)];

  /** Sends a request such as `GET /readyz` as a proxy would, and returns 'ok' or the error code. */
  const ask = async (request: string, authorization?: string, body?: object): Promise<string> => {
    const [method, path] = request.split(' ') as [string, string];
    const response = await fetch(managers[0] + path, {
      method,
      headers: {
        'x-forwarded-for': '127.0.0.1',
        [FORWARDED_HEADER]: '1',
        ...(authorization && { authorization }),
        ...(body && { 'content-type': 'application/json' }),
      },
      ...(body && { body: JSON.stringify(body) }),
    });
    const text = await response.text();
    return response.ok ? 'ok' : JSON.parse(text).code;
  };
  await waitUntil('m3 is ready', async () => (await ask('GET /readyz')) === 'ok');

  await t.test('needs a token for every route, and admits no manager', async (t) => {
    for (const { method, path, role } of Object.values(routes)) {
      const request = `${method} ${path}`;
      t.equal(await ask(request), 'tokenMissing', request);
      t.equal(await ask(request, bearer(managerToken)), 'permissionDenied', request);
      if (role === 'manager' || path === routes.issueCertificate.path)
        t.equal(await ask(request, bearer(adminToken)), 'permissionDenied', request);
    }

    t.equal(await ask('GET /metrics'), 'tokenMissing');
    t.equal(await ask('GET /'), 'ok');

    const { id, token } = await admin.tokens.create({ name: 'reader', role: 'read' });
    t.equal(await ask('GET /v1/nodes', bearer(token)), 'ok', 'forwarded, whatever its headers say');
    t.equal(await ask('GET /v1/tokens', bearer(token)), 'permissionDenied');

    await admin.tokens.revoke(id);
    t.equal(await ask('GET /v1/nodes', bearer(token)), 'tokenInvalid');
  });

  const joinToken = await admin.tokens.create({ name: 'workers', role: 'worker' });
  const token = withSystemCa(joinToken.token);
  const startWorker = async (): Promise<Worker> => {
    const worker = new Worker({
      nodeId: 'w',
      managers,
      token,
      dataDir: join(root, 'w'),
      exec: true,
      execUser: String(process.getuid?.()),
      containers: false,
      allowServiceExec: true,
      logger: silentLogger,
    });
    await closing(worker).start();
    return worker;
  };
  const countClaims = async () => {
    const events = await admin.listAuditEvents({ action: 'issueCertificate' });
    return events.filter(({ id }) => id === 'worker/w/node-token').length;
  };

  // Start the worker, stop it, and start it again with the same directory.
  await (await startWorker()).close();
  const worker = await startWorker();
  t.equal(await countClaims(), 1, 'a worker keeps its node token over a restart');

  await t.test("a join token cannot act for another worker's node", async (t) => {
    const secret = 'a'.repeat(40);
    const claim = (nodeId: string, authorization = bearer(token)) =>
      ask('POST /v1/node-tokens', authorization, { nodeId, secret });
    const read = (authorization: string) => ask('GET /v1/nodes/w/registration', authorization);

    // Neither the join token nor a guessed secret gives access to node w. Node tokens are refused
    // with the error codes of certificates.
    t.equal(await read(bearer(token)), 'permissionDenied');
    t.equal(await claim('w'), 'nodeConflict');
    t.equal(await read(nodeHeader('w', secret)), 'certificateRevoked');

    // The token of another node works for that node only.
    t.equal(await claim('other'), 'ok');
    t.equal(await read(nodeHeader('other', secret)), 'certificateUntrusted');
    t.equal(await claim('third', nodeHeader('other', secret)), 'certificateUntrusted');
    t.equal(await ask('GET /v1/tasks', nodeHeader('other', secret)), 'permissionDenied');
  });

  await t.test(
    "gives the leader's view, and the leader reaches the follower's worker",
    async (t) => {
      const client = closing(new QuorateClient({ managers, token: withSystemCa(adminToken) }));
      t.equal((await client.cluster.get()).role, 'leader');

      await client.apply({ services: { s: { command: ['sleep', '300'] } } });
      await waitUntil('an instance', async () => {
        const tasks = await client.listTasks({ kind: 'all', state: 'running' });
        return tasks.some(({ kind }) => kind === 'instance');
      });

      // Record the id of each command that a manager asks a worker to create.
      const { exec } = WorkerRequests.prototype;
      const created: string[] = [];
      WorkerRequests.prototype.exec = function (nodeId, request, ...rest) {
        if ('create' in request) created.push(request.id);
        return exec.call(this, nodeId, request, ...rest);
      };
      t.teardown(() => {
        WorkerRequests.prototype.exec = exec;
      });

      t.match(await admin.services.exec('s', ['cat'], { stdin: 'hello' }), { stdout: 'hello' });
      t.same(created, [...new Set(created)], 'no relay can create the same command again');
      await client.services.delete('s');
    },
  );

  await admin.nodes.delete('w');
  await waitUntil('a removed worker joins again', async () => (await countClaims()) === 2);

  // Revoking a join token also revokes the node tokens that were claimed with it.
  await worker.close({ timeout: 0 });
  await admin.tokens.revoke(joinToken.id);
  t.equal(await ask('GET /v1/whoami', nodeHeader('other', 'a'.repeat(40))), 'certificateRevoked');
});
