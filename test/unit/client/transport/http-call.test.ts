/**
 * The calls of the client's HTTP transport, against real servers on loopback.
 *
 * A call never throws. Its result is `ok`, `rejected` or `unreachable`, where `sent` says whether
 * the request may have arrived. `PATIENT` is a timeout that no test reaches.
 */

import { execFile } from 'node:child_process';
import { once } from 'node:events';
import type { ServerResponse } from 'node:http';
import { type AddressInfo, createServer as createTcpServer, type Socket } from 'node:net';
import { promisify } from 'node:util';
import { Managers } from '../../../../src/client/managers/find-leader.ts';
import { QuorateClient } from '../../../../src/client/quorate-client.ts';
import { createHttpTransport } from '../../../../src/client/transport/http-call.ts';
import { encodeTarget } from '../../../../src/client/transport/request.ts';
import { toSocketAddress } from '../../../../src/client/transport/unix-socket.ts';
import { newToken } from '../../../../src/manager/keys/token.ts';
import { problem } from '../../../../src/protocol/errors.ts';
import { systemRandom } from '../../../../src/shared/random.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { freePort } from '../../../support/manager/process-helpers.ts';
import { ManualClock } from '../../../support/manual-clock.ts';
import { waitUntil } from '../../../support/wait.ts';
import { listen, openTransport, PATIENCE_MS, sendJson } from '../http-helpers.ts';

t.setTimeout(300_000);

const leaderInput = { params: {}, query: {}, body: null } as const;
const nodeInput = { params: { id: 'n' }, query: {}, body: null } as const;
const PATIENT = { timeoutMs: PATIENCE_MS };

t.test("a socket's path does not pass for an error of TLS", async (t) => {
  const call = (address: string) =>
    openTransport(t).call(address, 'getLeader', leaderInput, PATIENT);
  t.match(await call(toSocketAddress('/missing/http request/socket')), { reason: /ENOENT/ });

  const plain = await listen(t, () => {});
  t.match(await call(plain.address.replace('http:', 'https:')), { reason: /does not use TLS/ });
});

t.test('the URL of a call is built from the route table, and encoded', async (t) => {
  t.equal(
    encodeTarget('getTask', {
      params: { id: 'a/b ?#é' },
      query: { wait: 5, consistency: undefined },
    }),
    '/v1/tasks/a%2Fb%20%3F%23%C3%A9?wait=5',
  );
  t.equal(encodeTarget('cancelTask', { params: { id: 'x' }, query: {} }), '/v1/tasks/x/cancel');
  t.equal(
    encodeTarget('watchAssignments', { params: { id: 'n' }, query: { session: 3 } }),
    '/v1/nodes/n/assignments?session=3',
  );
  t.equal(
    encodeTarget('listTasks', { params: {}, query: { cursor: 'a&b=c', limit: 2 } }),
    '/v1/tasks?cursor=a%26b%3Dc&limit=2',
  );
  t.equal(encodeTarget('submitTasks', { params: {}, query: {} }), '/v1/tasks/batch');
});

t.test(
  'input that cannot be put in a URL is refused at once, and no manager is blamed',
  async (t) => {
    const transport = openTransport(t);
    const input = { params: { id: 'a\ud800' }, query: {}, body: null };
    const refused = {
      kind: 'rejected',
      problem: {
        code: 'invalidRequest',
        detail: /^GET \/v1\/tasks\/:id: .*half of a surrogate pair/,
      },
    };
    t.match(
      await transport.call('http://127.0.0.1:1', 'getTask', input, { timeoutMs: 1000 }),
      refused,
    );
  },
);

t.test('method, headers and body reach the server, and its answer is returned', async (t) => {
  const seen: unknown[] = [];
  const { address } = await listen(t, (request, response, body) => {
    seen.push([
      request.method,
      request.url,
      request.headers['content-type'],
      request.headers['x-quorate-forwarded'],
      body,
    ]);
    sendJson(response, 200, { ok: request.url });
  });
  const transport = openTransport(t);
  const task = { id: 'a', run: { type: 'exec' as const, argv: ['true', 'ü'] } };
  const forwarded = { ...PATIENT, forwarded: true };

  const submitInput = { params: {}, query: {}, body: [task] };
  const submitted = await transport.call(address, 'submitTasks', submitInput, forwarded);
  t.match(submitted, { kind: 'ok', response: { ok: '/v1/tasks/batch' } });
  t.match(await transport.call(address, 'getLeader', leaderInput, PATIENT), { kind: 'ok' });
  t.match(await transport.call(address, 'drainNode', nodeInput, PATIENT), { kind: 'ok' });
  t.match(await transport.call(address, 'removeNode', nodeInput, forwarded), { kind: 'ok' });

  t.same(seen, [
    ['POST', '/v1/tasks/batch', 'application/json', '1', JSON.stringify([task])],
    ['GET', '/v1/leader', undefined, undefined, ''],
    ['POST', '/v1/nodes/n/drain', undefined, undefined, ''],
    ['DELETE', '/v1/nodes/n', undefined, '1', ''],
  ]);
});

t.test('a refusal is returned as a problem, and any other answer is described', async (t) => {
  const answers: [number, string, string][] = [
    [
      429,
      'application/problem+json; charset=utf-8',
      JSON.stringify(problem('overloaded', 'full', 70)),
    ],
    [502, 'text/html', '<html>bad gateway</html>'],
    [404, 'application/json', '{"message":"nothing here"}'],
    [500, 'application/problem+json', '{"code":"toString","detail":"x"}'],
    [200, 'text/html', '<html>hello</html>'],
    [200, 'application/json', ''],
  ];
  const { address } = await listen(t, (_request, response) => {
    const [status, type, body] = answers.shift() as [number, string, string];
    response.writeHead(status, { 'content-type': type });
    response.end(body);
  });
  const transport = openTransport(t);
  const ask = () => transport.call(address, 'getLeader', leaderInput, PATIENT);

  t.same(await ask(), { kind: 'rejected', problem: problem('overloaded', 'full', 70) });
  t.match(await ask(), { kind: 'unreachable', sent: true, reason: /status 502/, retryAfterMs: 0 });
  for (const expected of [
    /status 404.*nothing here/,
    /status 500/,
    /not JSON.*hello/,
    /not JSON/,
  ]) {
    t.match(await ask(), { kind: 'rejected', problem: { code: 'internal', detail: expected } });
  }

  // A body that cannot be serialized is refused without a request.
  const circle: Record<string, unknown> = {};
  circle['self'] = circle;
  const bad = await transport.call(
    address,
    'submitTask',
    { params: {}, query: {}, body: { run: { type: 'handler', name: 'h', input: circle } } },
    PATIENT,
  );
  t.match(bad, {
    kind: 'rejected',
    problem: { code: 'invalidRequest', detail: /cannot be written as JSON/ },
  });
});

t.test('a request without a connection counts as not sent', async (t) => {
  const transport = openTransport(t);
  const nobody = `http://127.0.0.1:${await freePort()}`;
  const refused = await transport.call(nobody, 'getLeader', leaderInput, PATIENT);
  t.match(refused, { kind: 'unreachable', sent: false, reason: /ECONNREFUSED/ });
  t.match(await transport.call('not a url', 'getLeader', leaderInput, PATIENT), {
    kind: 'unreachable',
    sent: false,
  });
});

t.test('an unreachable result says whether the request may have arrived', async (t) => {
  const transport = openTransport(t);
  // This server resets the connection of a POST, and never answers a GET.
  let received = 0;
  const { address, server } = await listen(t, (request, _response) => {
    received++;
    if (request.method === 'POST') request.socket.resetAndDestroy();
  });
  t.match(await transport.call(address, 'drainNode', nodeInput, PATIENT), {
    kind: 'unreachable',
    sent: true,
  });

  const clock = new ManualClock();
  const late = openTransport(t, { clock }).call(address, 'getLeader', leaderInput, {
    timeoutMs: 200,
  });
  await waitUntil('received', () => received === 2);
  await clock.advance(200);
  t.match(
    await late,
    { kind: 'unreachable', sent: true, reason: /no response within 200 ms/ },
    'each call has its own deadline',
  );

  // A call that is aborted on its way was sent. A later call with the same signal is not.
  const aborter = new AbortController();
  const aborted = transport.call(address, 'getLeader', leaderInput, {
    timeoutMs: PATIENCE_MS,
    signal: aborter.signal,
  });
  await waitUntil('received', () => received === 3);
  aborter.abort();
  t.match(await aborted, { kind: 'unreachable', sent: true, reason: 'aborted' });
  t.match(
    await transport.call(address, 'getLeader', leaderInput, {
      timeoutMs: PATIENCE_MS,
      signal: aborter.signal,
    }),
    { kind: 'unreachable', sent: false },
  );

  // kill -9 resets a manager's sockets, so waiting callers notice at once.
  const waiting = transport.call(address, 'getLeader', leaderInput, PATIENT);
  await waitUntil('received', () => received === 4);
  server.closeAllConnections();
  t.match(await waiting, { kind: 'unreachable', sent: true });

  await transport.close();
  t.match(await transport.call(address, 'getLeader', leaderInput, PATIENT), {
    kind: 'unreachable',
    sent: false,
    reason: 'closed',
  });
});

t.test('connections are reused', async (t) => {
  let connections = 0;
  const { address, server } = await listen(t, (_request, response) => sendJson(response, 200, {}));
  server.on('connection', () => connections++);
  const transport = openTransport(t);

  for (let i = 0; i < 3; i++)
    t.match(await transport.call(address, 'getLeader', leaderInput, PATIENT), {
      kind: 'ok',
    });
  t.equal(connections, 1);
});

t.test(
  "connecting ends at the call's timeout or the connect timeout, whichever is first",
  async (t) => {
    // Accepts connections and stays silent, so a TLS handshake never completes.
    const clock = new ManualClock();
    const mute = createTcpServer(() => {});
    await new Promise<void>((resolve) => mute.listen(0, '127.0.0.1', resolve));
    t.teardown(() => mute.close());
    const muteAddress = `https://127.0.0.1:${(mute.address() as AddressInfo).port}`;

    const impatient = openTransport(t, { clock, connectTimeout: 100 });
    const longCall = impatient.call(muteAddress, 'getLeader', leaderInput, { timeoutMs: 1000 });
    const shortCall = impatient.call(muteAddress, 'getLeader', leaderInput, { timeoutMs: 50 });
    // Each call has a timer for its response, and one for its connection.
    await waitUntil('both wait for their connection', () => clock.pending === 4);
    await clock.advance(100);
    t.match(await shortCall, {
      kind: 'unreachable',
      sent: false,
      reason: /no response within 50 ms/,
    });
    t.match(await longCall, {
      kind: 'unreachable',
      sent: false,
      reason: /no connection within 100 ms/,
    });
  },
);

/** A manager behind a proxy, and a transport that has three idle connections to the manager. */
async function openIdleConnections(t: Test) {
  const forgotten = new Set<Socket>();
  const unanswered: Socket[] = [];
  const { address, server, sockets } = await listen(t, ({ socket, url }, response) => {
    if (forgotten.has(socket) || url?.includes('slow')) unanswered.push(socket);
    else sendJson(response, 200, {});
  });
  // Otherwise the server itself would close the idle connections after a few seconds.
  server.keepAliveTimeout = 0;
  const clock = new ManualClock();
  const transport = openTransport(t, { clock });
  const call = (id = 'n', timeoutMs = 1000) =>
    transport.call(address, 'getNode', { ...nodeInput, params: { id } }, { timeoutMs });

  await Promise.all([call(), call(), call()]);
  await clock.advance(1000);
  return { call, clock, sockets, forgotten, unanswered };
}

t.test('one timeout replaces all connections that a proxy has forgotten', async (t) => {
  const { call, clock, sockets, forgotten, unanswered } = await openIdleConnections(t);
  for (const socket of sockets) forgotten.add(socket);

  const first = call();
  await waitUntil('the request arrives', () => unanswered.length === 1);
  await clock.advance(1000);
  t.match(await first, { kind: 'unreachable', sent: true });

  // The pool would close idle connections by itself after 30 s.
  const describeOpen = () => `${sockets.size} are open`;
  await waitUntil(
    'the idle connections are closed',
    () => sockets.size === 0,
    describeOpen,
    20_000,
  );
  t.match(await call(), { kind: 'ok' });
});

t.test('a timeout spares the connections on which a busy manager has answered', async (t) => {
  const { call, clock, sockets, unanswered } = await openIdleConnections(t);
  const opened = new Set(sockets);

  const slow = call('slow');
  await waitUntil('the request arrives', () => unanswered.length === 1);
  await clock.advance(500);
  await Promise.all([call(), call()]);
  await clock.advance(500);
  t.match(await slow, { kind: 'unreachable', sent: true });

  await Promise.all([call(), call()]);
  t.equal([...sockets].filter((socket) => !opened.has(socket)).length, 0);
});

t.test('a handshake keeps the process running only while a call waits for it', async (t) => {
  /** Starts a server that never completes a handshake, and returns its address. */
  const serve = async (onConnection: (socket: Socket) => void): Promise<string> => {
    const server = createTcpServer((socket) => onConnection(socket.on('error', () => {}).resume()));
    await once(server.listen(0, '127.0.0.1'), 'listening');
    t.teardown(() => void server.close());
    return `https://127.0.0.1:${(server.address() as AddressInfo).port}`;
  };
  const mute = await serve(() => {});
  const hangsUp = await serve((socket) => setTimeout(() => socket.destroy(), 1000));

  // Fake timers keep no process running, and they never end the handshake with the mute server.
  const program = `
    import { mock } from 'node:test';
    import { createHttpTransport } from '${new URL('../../../../src/client/transport/http-call.ts', import.meta.url)}';
    mock.timers.enable({ apis: ['setTimeout'] });
    const transport = createHttpTransport({ trust: async () => ({}) });
    const call = (address, options) =>
      transport.call(address, 'getLeader', { params: {}, query: {} }, { timeoutMs: 1000, ...options });

    // Nobody waits for this call, so the process must end although the call is still open.
    void call('${mute}', { isBackground: true });
    const giveUp = new AbortController();
    const stuck = call('${mute}', { signal: giveUp.signal });
    console.log((await call('${hangsUp}')).kind);
    giveUp.abort();
    console.log((await stuck).kind);`;
  const args = ['--input-type=module', '--eval', program];
  const { stdout } = await promisify(execFile)(process.execPath, args, { timeout: PATIENCE_MS });
  t.equal(stdout, 'unreachable\nunreachable\n');
});

t.test('connections are limited and reused, and aborting a queued call closes none', async (t) => {
  const held: ServerResponse[] = [];
  let connections = 0;
  let hold = true;
  const { address, server } = await listen(t, (_request, response) => {
    if (hold) held.push(response);
    else sendJson(response, 200, { n: connections });
  });
  server.on('connection', () => connections++);
  const transport = openTransport(t, { maxConnections: 4 });
  const post = (timeoutMs: number) =>
    transport.call(address, 'drainNode', nodeInput, { timeoutMs });

  const first = [post(PATIENCE_MS), post(PATIENCE_MS), post(PATIENCE_MS), post(PATIENCE_MS)];
  await waitUntil('four side by side, not one after the other', () => held.length === 4);
  // Two more calls time out in the queue.
  t.match(await Promise.all([post(50), post(50)]), [
    { kind: 'unreachable', sent: false },
    { kind: 'unreachable', sent: false },
  ]);
  const queued = Array.from({ length: 20 }, () => post(PATIENCE_MS));

  // Long polls use separate connections.
  const poll = transport.call(
    address,
    'getTask',
    { params: { id: 'x' }, query: { wait: 1000 }, body: null },
    PATIENT,
  );
  await waitUntil('the waiting call arrives beside the full pool', () => held.length === 5);

  const heartbeats = transport.call(
    address,
    'reportNode',
    { params: { id: 'n' }, query: {}, body: { session: 1, items: [] } },
    PATIENT,
  );
  await waitUntil('and so do the reports of workers', () => held.length === 6);

  hold = false;
  for (const response of held) sendJson(response, 200, {});
  const results = await Promise.all([...first, ...queued, poll, heartbeats]);
  t.ok(results.every((result) => result.kind === 'ok'));
  // Four of the pool, one for the long poll, and one for the report.
  t.equal(connections, 6);
});

t.test(
  'close ends the first contact with a silent manager, which would keep a command from exiting',
  async (t) => {
    const { text: token } = newToken(
      systemRandom,
      { clusterId: 'c'.repeat(20), caFingerprint: 'a'.repeat(32) },
      { name: 'x', role: 'read', createdAt: 0, expiresAt: null },
    );
    const server = createTcpServer((socket) => socket.on('error', () => {}).resume()).listen(
      0,
      '127.0.0.1',
    );
    t.teardown(() => void server.close());
    await once(server, 'listening');

    const transport = createHttpTransport({ token, clock: new ManualClock() });
    const result = transport.call(
      `https://127.0.0.1:${(server.address() as AddressInfo).port}`,
      'getLeader',
      { params: {}, query: {}, body: null },
      { timeoutMs: 1 },
    );
    await once(server, 'connection');

    await transport.close();
    t.match(await result, { kind: 'unreachable', sent: false, reason: /abort/i });
  },
);

t.test('a failed request frees its connection, however it fails', async (t) => {
  const { address } = await listen(t, (request, response) => {
    if (request.url?.endsWith('large')) sendJson(response, 200, 'x'.repeat(1000));
    else if (request.url?.endsWith('cut')) response.write('{', () => response.destroy());
    else sendJson(response, 200, {});
  });
  const transport = openTransport(t, { maxConnections: 1, maxResponseBytes: 100 });
  const get = (id: string, options = {}, target = address) =>
    transport.call(
      target,
      'getTask',
      { params: { id }, query: {}, body: null },
      { timeoutMs: PATIENCE_MS, ...options },
    );

  const aborter = new AbortController();
  // All five share one connection, so the last succeeds only if each failure frees it.
  const results = Promise.all([
    get('a', { signal: aborter.signal }),
    get('large'),
    get('cut'),
    get('a', { authorization: 'a\nb' }),
    get('a'),
  ]);
  aborter.abort();
  t.match(await results, [
    { sent: false },
    { problem: { detail: /larger than 100 bytes/ } },
    { sent: true },
    { sent: false },
    { kind: 'ok' },
  ]);

  const nobody = `http://127.0.0.1:${await freePort()}`;
  for (const result of await Promise.all([get('a', {}, nobody), get('a', {}, nobody)]))
    t.match(result, { sent: false, reason: /ECONNREFUSED/ });
});

t.test('the search for a leader survives a server that is not a manager', async (t) => {
  const cluster = { id: 'c', timeline: '1.a' };
  for (const body of [
    null,
    {},
    { term: 1, cluster },
    { term: 1, leader: null },
    { term: 1, cluster, leader: {} },
  ]) {
    const { address } = await listen(t, (_request, response) => response.end(JSON.stringify(body)));
    const managers = new Managers({
      addresses: [address],
      transport: openTransport(t, { clock: new ManualClock() }),
      clock: new ManualClock(),
      random: systemRandom,
    });

    await managers.check();
    t.match(managers.summary(), /is not a Quorate manager/);
    t.same([managers.target, managers.cluster], [null, null]);
  }
});

t.test('a 404 without a problem document is retried only where calls have worked', async (t) => {
  const statuses = [404, 200, 404];
  const { address } = await listen(
    t,
    (_request, response) => void response.writeHead(statuses.shift() as number).end('{}'),
  );
  const transport = createHttpTransport();
  t.teardown(() => transport.close());

  for (const kind of ['rejected', 'ok', 'unreachable'])
    t.match(await transport.call(address, 'getLeader', leaderInput, PATIENT), {
      kind,
    });
});

t.test('a manager whose handshake is late gets no further connections', async (t) => {
  const server = createTcpServer((socket) => socket.on('error', () => {}));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const address = `https://127.0.0.1:${(server.address() as { port: number }).port}`;
  const clock = new ManualClock();
  let handshakes = 0;
  // The transport calls this before each TLS handshake, which the server never answers.
  const trust = async () => {
    handshakes++;
    return {};
  };
  const transport = createHttpTransport({ clock, trust });
  t.teardown(() => transport.close().then(() => void server.close()));
  const ask = () => transport.call(address, 'getLeader', leaderInput, { timeoutMs: 1000 });

  let pending = ask();
  const [socket] = await once(server, 'connection');
  await once(socket, 'data');
  for (let n = 0; n < 5; n++) {
    await clock.advance(1000);
    t.match(await pending, { kind: 'unreachable', sent: false });
    pending = ask();
  }

  t.equal(handshakes, 1);
  await clock.advance(10_000);
});

/** Task `done` has finished. All other tasks are quiet, and a long poll for their logs never ends. */
async function serveQuietLogs(t: Test) {
  const readers = new Set<string>();
  const { address } = await listen(t, ({ url = '' }, response) => {
    const { pathname, searchParams } = new URL(url, 'http://manager');
    const page = { epoch: 1, from: 0, outputSegments: [], outputBase64: null, missing: null };

    if (pathname.includes('/done'))
      sendJson(response, 200, { ...page, state: 'succeeded', output: 'bye', next: null });
    else if (pathname.includes('/quiet')) {
      readers.add(pathname);
      if (!searchParams.has('wait'))
        sendJson(response, 200, { ...page, output: '', next: { epoch: 1, from: 0 } });
    } else sendJson(response, 404, problem('routeNotFound', 'not served'));
  });
  return { address, readers };
}

for (const { count, limits, canFollowMore } of [
  { count: 300, limits: {}, canFollowMore: true },
  { count: 2, limits: { maxPollConnections: 2 }, canFollowMore: false },
] as const)
  t.test(`following ${count} quiet logs does not delay the other calls of a client`, async (t) => {
    const { address, readers } = await serveQuietLogs(t);
    // This clock stands still, so no poll can make room by timing out.
    const clock = new ManualClock();
    const transport = openTransport(t, { ...limits, clock });
    const client = new QuorateClient({ managers: [address], transport, clock });
    t.teardown(() => client.close());
    const follow = (id: string) => client.logs(id, { follow: true }).next();

    for (let index = 0; index < count; index++) follow(`quiet-${index}`).catch(() => {});
    await waitUntil('all logs are followed', () => readers.size === count);

    t.match(await client.getTask('done', { wait: '20s' }), { state: 'succeeded' });
    if (canFollowMore) t.equal(String((await follow('done')).value?.bytes), 'bye');
  });

t.test('a caller learns that a manager which hangs up may be full', async (t) => {
  // The server never responds, so the first call keeps the only connection.
  const { address, server, sockets } = await listen(t, () => {});
  server.maxConnections = 1;
  void openTransport(t).call(address, 'getSettings', leaderInput, PATIENT);
  await waitUntil('the first call is connected', () => sockets.size === 1);

  const refused = await openTransport(t).call(address, 'getSettings', leaderInput, PATIENT);
  t.match(refused, { kind: 'unreachable', reason: /may have too many connections$/ });
});

t.test('parseNumber converts the numbers that a double cannot hold', async (t) => {
  const task = { result: { payload: '[1,9007199254740993]' } };
  const { address } = await listen(t, (_, response) => sendJson(response, 200, task));
  const readValue = async (options: Parameters<typeof openTransport>[1]) => {
    const called = await openTransport(t, options).call(address, 'getTask', nodeInput, PATIENT);
    return called.kind === 'ok' && called.response.result?.value;
  };

  t.same(await readValue({}), [1, 9007199254740993n]);
  t.same(await readValue({ parseNumber: String }), [1, '9007199254740993']);
});
