/** `QuorateClient` submits and reads over WebSockets at real managers with TLS and tokens. */
import { execFile } from 'node:child_process';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import type { ClientRequest } from 'node:http';
import { promisify } from 'node:util';
import { QuorateClient } from '../../../src/client/index.ts';
import { SubmitTransport } from '../../../src/client/transport/submit-socket.ts';
import { acceptWorkerConnections } from '../../../src/manager/api/workers/websocket.ts';
import { systemClock } from '../../../src/shared/clock.ts';
import t from '../../support/exact-tap.ts';
import { serve } from '../../support/manager/http-helpers.ts';
import { startTlsCluster } from '../../support/manager/in-process-cluster.ts';
import { waitUntil } from '../../support/wait.ts';

const REQUEST_CHANNEL = 'http.client.request.start';

t.test('a socket keeps the limits of its token, and the client survives its leader', async (t) => {
  const { cluster, adminToken, closing, managers } = await startTlsCluster(t);
  const addresses = managers.map(({ apiAddress }) => apiAddress);
  const admin = closing(new QuorateClient({ managers: addresses, token: adminToken }));
  const created = await admin.tokens.create({ name: 'shop', role: 'submit', queues: ['mail'] });
  // With a clock that stands still, even the submits of a slow machine count as frequent.
  const transport = closing(new SubmitTransport(created.token, { ...systemClock, nowMs: () => 0 }));
  const client = closing(new QuorateClient({ managers: addresses, transport }));

  let httpSubmits = 0;
  const count = (message: unknown): void => {
    const { request } = message as { request: ClientRequest };
    if (request.path === '/v1/tasks/batch') httpSubmits++;
  };
  subscribe(REQUEST_CHANNEL, count);
  t.teardown(() => void unsubscribe(REQUEST_CHANNEL, count));
  const untilSocket = () =>
    waitUntil('a submit over a socket', async () => {
      const before = httpSubmits;
      await client.submit('mail');
      return httpSubmits === before;
    });

  await client.submit('mail', null, { id: 'over-http' });
  await untilSocket();
  const input = { text: 'ä"'.repeat(500) };
  await client.submit('mail', input, { id: 'first' });
  t.match(await admin.getTask('first'), { run: { input } });
  for (const task of ['over-http', 'first'])
    t.match(await admin.listAuditEvents({ task }), [{ action: 'submit', actor: 'shop' }]);
  await t.rejects(client.submit('other'), { code: 'permissionDenied' });

  await cluster.stop(await cluster.leads());
  await untilSocket();

  await admin.tokens.revoke(created.id);
  await t.rejects(client.submit('mail'), { code: 'tokenInvalid' });
});

t.test('a token that may only read gets a socket, which hides the tasks of others', async (t) => {
  const { cluster, adminToken, closing, managers } = await startTlsCluster(t);
  const addresses = managers.map(({ apiAddress }) => apiAddress);
  const admin = closing(new QuorateClient({ managers: addresses, token: adminToken }));
  const created = await admin.tokens.create({ name: 'shop', role: 'read', queues: ['mail'] });
  const transport = closing(new SubmitTransport(created.token, { ...systemClock, nowMs: () => 0 }));
  const client = closing(new QuorateClient({ managers: addresses, transport }));

  const input = { text: 'ä"'.repeat(50_000) };
  await admin.submit('mail', input, { id: 'own' });
  await admin.submit('payroll', null, { id: 'foreign' });

  let httpReads = 0;
  const count = (message: unknown): void => {
    if ((message as { request: ClientRequest }).request.path === '/v1/tasks/own') httpReads++;
  };
  subscribe(REQUEST_CHANNEL, count);
  t.teardown(() => void unsubscribe(REQUEST_CHANNEL, count));
  const untilSocket = () =>
    waitUntil('a read over a socket', async () => {
      const before = httpReads;
      await client.getTask('own');
      return httpReads === before;
    });

  await untilSocket();
  await admin.cancel('own');
  t.match(await client.getTask('own'), { state: 'cancelled', run: { input } });
  await t.rejects(client.getTask('foreign'), { code: 'taskNotFound' });

  await cluster.stop(await cluster.leads());
  await untilSocket();

  await admin.tokens.revoke(created.id);
  await t.rejects(client.getTask('own'), { code: 'tokenInvalid' });
});

t.test('a socket keeps a process running only during a call', async (t) => {
  const leader = { term: 1, cluster: { id: 'c', timeline: 't' }, leader: null, managers: [] };
  const { server, base } = await serve({ getLeader: async () => leader as never });
  t.teardown(() => server.close());
  acceptWorkerConnections(server.app.server, null as never, {
    hostCheck: { check: () => null },
    authorizer: null,
    work: null as never,
    maxMessageBytes: 1 << 20,
    submitSockets: server.submitSockets,
  });

  // An idle socket closes after some seconds, so the program reports what would delay its end.
  const program = `
    import { subscribe } from 'node:diagnostics_channel';
    import { mock } from 'node:test';
    import { QuorateClient } from '${new URL('../../../src/client/index.ts', import.meta.url)}';
    const client = new QuorateClient({ managers: ['${base}'] });
    let usedHttp = true;
    subscribe('${REQUEST_CHANNEL}', () => { usedHttp = true; });
    while (usedHttp) {
      usedHttp = false;
      await client.submit('mail');
    }
    // Fake timers keep no process running.
    mock.timers.enable({ apis: ['setTimeout'] });
    await client.submit('mail');
    console.log(process.getActiveResourcesInfo().filter((kind) => /TCP|Timeout/.test(kind)));`;
  const args = ['--input-type=module', '--eval', program];
  const { stdout } = await promisify(execFile)(process.execPath, args, { timeout: 90_000 });
  t.equal(stdout, '[]\n');
});
