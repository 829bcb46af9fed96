import { once } from 'node:events';
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { type AddressInfo, createServer as createTcpServer, type Socket } from 'node:net';
import { createHttpTransport } from '../../../src/client/http-call.js';
import { Managers } from '../../../src/client/managers.js';
import { QuorateClient } from '../../../src/client/quorate-client.js';
import { encodeTarget } from '../../../src/client/request.js';
import { newToken } from '../../../src/manager/keys/token.js';
import { RUN_OPTIONS } from '../../../src/model/model.js';
import { problem } from '../../../src/protocol/errors.js';
import { LineSplitter } from '../../../src/protocol/ndjson.js';
import type { AssignmentUpdate } from '../../../src/protocol/schemas/workers.js';
import { systemRandom } from '../../../src/shared/random.js';
import t, { type Test } from '../../exact-tap.js';
import { ManualClock } from '../../manual-clock.js';
import { freePort } from '../manager/process-helpers.js';

t.setTimeout(300_000);

/** Only guards against hangs. It is long enough for a slow machine. */
const PATIENCE_MS = 90_000;

type Serve = (request: IncomingMessage, response: ServerResponse, body: string) => void;

async function listen(
  t: Test,
  serve: Serve,
): Promise<{ readonly address: string; readonly server: Server; readonly sockets: Set<Socket> }> {
  const sockets = new Set<Socket>();
  const server = createServer((request, response) => {
    let body = '';
    request
      .setEncoding('utf8')
      .on('data', (chunk: string) => {
        body += chunk;
      })
      .on('end', () => serve(request, response, body));
  });
  server.on('connection', (socket) => {
    sockets.add(socket);
    socket.on('close', () => sockets.delete(socket));
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  t.teardown(() => {
    server.closeAllConnections();
    server.close();
  });
  return { address: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, server, sockets };
}

const open = (t: Test, options: Parameters<typeof createHttpTransport>[0] = {}) => {
  const call = createHttpTransport({ connectTimeout: PATIENCE_MS, ...options });
  t.teardown(() => call.close());
  return call;
};
const json = (
  response: ServerResponse,
  status: number,
  value: unknown,
  type = 'application/json',
): void => {
  response.writeHead(status, { 'content-type': type });
  response.end(JSON.stringify(value));
};
const leaderInput = { params: {}, query: {}, body: null } as const;
async function condition(
  what: string,
  holds: () => boolean,
  withinMs = PATIENCE_MS,
): Promise<void> {
  const untilMs = performance.now() + withinMs;
  while (!holds()) {
    if (performance.now() > untilMs) throw new Error(`not within ${withinMs} ms: ${what}`);
    await new Promise((resolve) => setTimeout(resolve, 5));
  }
}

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
    const call = open(t);
    const input = { params: { id: 'a\ud800' }, query: {}, body: null };
    const refused = {
      kind: 'rejected',
      problem: {
        code: 'invalidRequest',
        detail: /^GET \/v1\/tasks\/:id: .*half of a surrogate pair/,
      },
    };
    t.match(await call.call('http://127.0.0.1:1', 'getTask', input, { timeoutMs: 1000 }), refused);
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
    json(response, 200, { ok: request.url });
  });
  const call = open(t);
  const task = { id: 'a', run: { type: 'exec' as const, argv: ['true', 'ü'] } };
  t.match(
    await call.call(
      address,
      'submitTasks',
      { params: {}, query: {}, body: [task] },
      { timeoutMs: PATIENCE_MS, forwarded: true },
    ),
    {
      kind: 'ok',
      response: { ok: '/v1/tasks/batch' },
    },
  );
  t.match(await call.call(address, 'getLeader', leaderInput, { timeoutMs: PATIENCE_MS }), {
    kind: 'ok',
  });
  t.match(
    await call.call(
      address,
      'drainNode',
      { params: { id: 'n' }, query: {}, body: null },
      { timeoutMs: PATIENCE_MS },
    ),
    { kind: 'ok' },
  );
  t.match(
    await call.call(
      address,
      'removeNode',
      { params: { id: 'n' }, query: {}, body: null },
      { timeoutMs: PATIENCE_MS, forwarded: true },
    ),
    {
      kind: 'ok',
    },
  );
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
  const call = open(t);
  const ask = () => call.call(address, 'getLeader', leaderInput, { timeoutMs: PATIENCE_MS });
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
  const circle: Record<string, unknown> = {};
  circle['self'] = circle;
  const bad = await call.call(
    address,
    'submitTask',
    { params: {}, query: {}, body: { run: { type: 'handler', name: 'h', input: circle } } },
    { timeoutMs: PATIENCE_MS },
  );
  t.match(bad, {
    kind: 'rejected',
    problem: { code: 'invalidRequest', detail: /cannot be written as JSON/ },
  });
});

t.test('an unreachable result says whether the request may have arrived', async (t) => {
  const call = open(t);
  t.match(
    await call.call(`http://127.0.0.1:${await freePort()}`, 'getLeader', leaderInput, {
      timeoutMs: PATIENCE_MS,
    }),
    {
      kind: 'unreachable',
      sent: false,
      reason: /ECONNREFUSED/,
    },
  );
  t.match(await call.call('not a url', 'getLeader', leaderInput, { timeoutMs: PATIENCE_MS }), {
    kind: 'unreachable',
    sent: false,
  });

  let received = 0;
  const { address, server } = await listen(t, (request, _response) => {
    received++;
    if (request.method === 'POST') request.socket.resetAndDestroy();
  });
  t.match(
    await call.call(
      address,
      'drainNode',
      { params: { id: 'n' }, query: {}, body: null },
      { timeoutMs: PATIENCE_MS },
    ),
    {
      kind: 'unreachable',
      sent: true,
    },
  );
  const clock = new ManualClock();
  const late = open(t, { clock }).call(address, 'getLeader', leaderInput, { timeoutMs: 200 });
  await condition('received', () => received === 2);
  await clock.advance(200);
  t.match(
    await late,
    { kind: 'unreachable', sent: true, reason: /no response within 200 ms/ },
    'each call has its own deadline',
  );

  const aborter = new AbortController();
  const aborted = call.call(address, 'getLeader', leaderInput, {
    timeoutMs: PATIENCE_MS,
    signal: aborter.signal,
  });
  await condition('received', () => received === 3);
  aborter.abort();
  t.match(await aborted, { kind: 'unreachable', sent: true, reason: 'aborted' });
  t.match(
    await call.call(address, 'getLeader', leaderInput, {
      timeoutMs: PATIENCE_MS,
      signal: aborter.signal,
    }),
    { kind: 'unreachable', sent: false },
  );

  // kill -9 resets a manager's sockets, so waiting callers notice at once.
  const waiting = call.call(address, 'getLeader', leaderInput, { timeoutMs: PATIENCE_MS });
  await condition('received', () => received === 4);
  server.closeAllConnections();
  t.match(await waiting, { kind: 'unreachable', sent: true });
  await call.close();
  t.match(await call.call(address, 'getLeader', leaderInput, { timeoutMs: PATIENCE_MS }), {
    kind: 'unreachable',
    sent: false,
    reason: 'closed',
  });
});

t.test('connections are reused, and connecting ends on a timeout or an abort', async (t) => {
  let connections = 0;
  const { address, server } = await listen(t, (_request, response) => json(response, 200, {}));
  server.on('connection', () => connections++);
  const call = open(t);
  for (let at = 0; at < 3; at++)
    t.match(await call.call(address, 'getLeader', leaderInput, { timeoutMs: PATIENCE_MS }), {
      kind: 'ok',
    });
  t.equal(connections, 1);

  // Accepts connections and stays silent, so a TLS handshake never completes.
  const clock = new ManualClock();
  const mute = createTcpServer(() => {});
  await new Promise<void>((resolve) => mute.listen(0, '127.0.0.1', resolve));
  t.teardown(() => mute.close());
  const deaf = `https://127.0.0.1:${(mute.address() as AddressInfo).port}`;
  const late = open(t, { clock, connectTimeout: 100 });
  const asked = late.call(deaf, 'getLeader', leaderInput, { timeoutMs: 1000 });
  const left = late.call(deaf, 'getLeader', leaderInput, { timeoutMs: 50 });
  await condition('both wait for their connection', () => clock.pending === 4);
  await clock.advance(100);
  t.match(await left, { kind: 'unreachable', sent: false, reason: /no response within 50 ms/ });
  t.match(await asked, { kind: 'unreachable', sent: false, reason: /no connection within 100 ms/ });
});

t.test('connections are limited and reused, and aborting a queued call closes none', async (t) => {
  const held: ServerResponse[] = [];
  let connections = 0;
  let hold = true;
  const { address, server } = await listen(t, (_request, response) => {
    if (hold) held.push(response);
    else json(response, 200, { n: connections });
  });
  server.on('connection', () => connections++);
  const call = open(t, { maxConnections: 4 });
  const post = (timeoutMs: number) =>
    call.call(address, 'drainNode', { params: { id: 'n' }, query: {}, body: null }, { timeoutMs });
  const first = [post(PATIENCE_MS), post(PATIENCE_MS), post(PATIENCE_MS), post(PATIENCE_MS)];
  await condition('four side by side, not one after the other', () => held.length === 4);
  t.match(await Promise.all([post(50), post(50)]), [
    { kind: 'unreachable', sent: false },
    { kind: 'unreachable', sent: false },
  ]);
  const queued = Array.from({ length: 20 }, () => post(PATIENCE_MS));
  // Long polls use separate connections.
  const poll = call.call(
    address,
    'getTask',
    { params: { id: 'x' }, query: { wait: 1000 }, body: null },
    { timeoutMs: PATIENCE_MS },
  );
  await condition('the waiting call arrives beside the full pool', () => held.length === 5);
  const heartbeats = call.call(
    address,
    'reportNode',
    { params: { id: 'n' }, query: {}, body: { session: 1, items: [] } },
    { timeoutMs: PATIENCE_MS },
  );
  await condition('and so do the reports of workers', () => held.length === 6);
  hold = false;
  for (const response of held) json(response, 200, {});
  const results = await Promise.all([...first, ...queued, poll, heartbeats]);
  t.ok(results.every((result) => result.kind === 'ok'));
  t.equal(connections, 6);
});

t.test(
  'watch: yields whole lines in order, however they are chunked, until the stream ends',
  async (t) => {
    const lines: AssignmentUpdate[] = [
      { type: 'set', term: 1, revision: 5, assignments: [], stop: [] },
      {
        type: 'change',
        term: 1,
        revision: 6,
        start: [
          {
            taskId: 'grüße-漢字-🎉',
            epoch: 1,
            attempt: 1,
            run: { type: 'handler', name: 'h', input: 'x'.repeat(100_000) },
            ...RUN_OPTIONS,
            stopTimeout: 0,
          },
        ],
        stop: [],
      },
      { type: 'heartbeat', term: 1, revision: 7 },
      { type: 'end', reason: 'shuttingDown', leader: null },
    ];
    const { address } = await listen(t, (request, response) => {
      t.equal(request.url, '/v1/nodes/n/assignments?session=9');
      const bytes = Buffer.from(`${lines.map((line) => JSON.stringify(line)).join('\n')}\n`);
      let at = 0;
      const next = (): void => {
        if (at >= bytes.length) {
          response.end();
          return;
        }
        const size = at < 400 ? 1 : 9973;
        response.write(bytes.subarray(at, at + size));
        at += size;
        setImmediate(next);
      };
      next();
    });
    const call = open(t);
    const opened = await call.watch(
      address,
      { params: { id: 'n' }, query: { session: 9 }, body: null },
      { silenceMs: PATIENCE_MS, signal: new AbortController().signal },
    );
    const seen: AssignmentUpdate[] = [];
    if (opened.kind === 'ok') for await (const line of opened.lines) seen.push(line);
    t.same(seen, lines);
  },
);

t.test(
  'watch: handles refusal, an unreachable server, silence, abort, early exit and invalid data',
  async (t) => {
    const came: (string | null)[] = [];
    const { address, sockets } = await listen(t, (request, response) => {
      const session = new URL(request.url as string, 'http://x').searchParams.get('session');
      came.push(session);
      if (session === '1')
        json(response, 409, problem('sessionSuperseded', 'another'), 'application/problem+json');
      else if (session === '2') return;
      else {
        response.writeHead(200);
        response.write('{"type":"heartbeat","term":1,"revision":1}\n');
        if (session === '4') response.write('this is no JSON\n');
        if (session === '5') response.write(`"${'x'.repeat(5000)}`);
      }
    });
    const clock = new ManualClock();
    const call = open(t, { maxLineBytes: 4096, clock });
    const watch = (session: number, signal = new AbortController().signal, at = address) =>
      call.watch(
        at,
        { params: { id: 'n' }, query: { session }, body: null },
        { silenceMs: 300, signal },
      );
    t.same(await watch(1), { kind: 'rejected', problem: problem('sessionSuperseded', 'another') });
    const unheard = watch(2);
    await condition('the request arrives', () => came.includes('2'));
    await clock.advance(300);
    t.match(await unheard, {
      kind: 'unreachable',
      sent: true,
      reason: /no response within 300 ms/,
    });
    t.match(await watch(3, undefined, `http://127.0.0.1:${await freePort()}`), {
      kind: 'unreachable',
      sent: false,
    });
    let count = 0;
    const read = async (opened: Awaited<ReturnType<typeof watch>>): Promise<number> => {
      count = 0;
      if (opened.kind === 'ok') for await (const _ of opened.lines) count++;
      return count;
    };
    const silent = read(await watch(3));
    await condition('a line is read', () => count === 1);
    await clock.advance(300);
    t.equal(await silent, 1, 'silence ends it');
    t.equal(await read(await watch(4)), 1, 'invalid JSON ends it');
    t.equal(await read(await watch(5)), 1, 'an overlong line ends it');
    const aborter = new AbortController();
    const opened = await watch(3, aborter.signal);
    aborter.abort();
    t.equal(await read(opened), 1, 'what came before the abort can still be read');
    const left = await watch(3);
    if (left.kind === 'ok') for await (const _ of left.lines) break;
    await condition('no connection is left open', () => sockets.size === 0);
    const last = await watch(3);
    await call.close();
    t.equal(await read(last), 1);
  },
);

t.test('watch: a stalled reader causes back pressure instead of buffering', async (t) => {
  let written = 0;
  const { address } = await listen(t, (_request, response) => {
    response.writeHead(200);
    const line = `${JSON.stringify({ type: 'heartbeat', term: 1, revision: 1, filler: 'x'.repeat(8000) })}\n`;
    const write = (): void => {
      while (written < 64 << 20) {
        written += line.length;
        if (!response.write(line)) {
          response.once('drain', write);
          return;
        }
      }
      response.end();
    };
    write();
  });
  const clock = new ManualClock();
  const call = open(t, { clock });
  const opened = await call.watch(
    address,
    { params: { id: 'n' }, query: { session: 1 }, body: null },
    { silenceMs: 1500, signal: new AbortController().signal },
  );
  if (opened.kind !== 'ok') throw new Error('not opened');
  let before = -1;
  let still = 0;
  await condition('the sender is blocked', () => {
    still = written === before && written > 0 ? still + 1 : 0;
    before = written;
    return still === 50;
  });
  // Longer than the silence timeout.
  await clock.advance(2000);
  t.ok(written < 32 << 20, `${written} bytes were accepted while the reader stalled`);
  let count = 0;
  for await (const _ of opened.lines) count++;
  t.ok(count > 8000, `a slow reader does not trigger the silence timeout: ${count} lines in total`);
});

t.test(
  'the line splitter joins chunks, skips empty lines and limits the line length',
  async (t) => {
    const bytes = Buffer.from(
      `\ufeff1\n\n \r\n"漢🎉"\n${'x'.repeat(17)}\n${'y'.repeat(16)}\n${'z'.repeat(40)}\nlast`,
    );
    for (let size = 1; size <= bytes.length; size++) {
      const splitter = new LineSplitter(16);
      const lines = [];
      for (let at = 0; at < bytes.length; at += size)
        lines.push(...splitter.push(bytes.subarray(at, at + size)));
      t.same(
        [...lines, ...splitter.end()].map(({ number, text }) => `${number} ${text}`),
        ['1 1', '4 "漢🎉"', '5 null', `6 ${'y'.repeat(16)}`, '7 null', '8 last'],
      );
    }
  },
);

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
    const call = createHttpTransport({ token, clock: new ManualClock() });
    const result = call.call(
      `https://127.0.0.1:${(server.address() as AddressInfo).port}`,
      'getLeader',
      { params: {}, query: {}, body: null },
      { timeoutMs: 1 },
    );
    await once(server, 'connection');
    await call.close();
    t.match(await result, { kind: 'unreachable', sent: false, reason: /abort/i });
  },
);

t.test('a failed request frees its connection, however it fails', async (t) => {
  const { address } = await listen(t, (request, response) => {
    if (request.url?.endsWith('large')) json(response, 200, 'x'.repeat(1000));
    else if (request.url?.endsWith('cut')) response.write('{', () => response.destroy());
    else json(response, 200, {});
  });
  const call = open(t, { maxConnections: 1, maxResponseBytes: 100 });
  const get = (id: string, options = {}, at = address) =>
    call.call(
      at,
      'getTask',
      { params: { id }, query: {}, body: null },
      { timeoutMs: PATIENCE_MS, ...options },
    );
  const aborter = new AbortController();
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
      transport: open(t, { clock: new ManualClock() }),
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
    t.match(await transport.call(address, 'getLeader', leaderInput, { timeoutMs: PATIENCE_MS }), {
      kind,
    });
});

t.test('a manager whose handshake is late gets no further connections', async (t) => {
  const server = createTcpServer((socket) => socket.on('error', () => {}));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const address = `https://127.0.0.1:${(server.address() as { port: number }).port}`;
  const clock = new ManualClock();
  let handshakes = 0;
  const trust = async () => {
    handshakes++;
    return {};
  };
  const transport = createHttpTransport({ clock, trust });
  t.teardown(() => transport.close().then(() => void server.close()));
  const ask = () => transport.call(address, 'getLeader', leaderInput, { timeoutMs: 1000 });
  let pending = ask();
  await once((await once(server, 'connection'))[0], 'data');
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
      json(response, 200, { ...page, state: 'succeeded', output: 'bye', next: null });
    else if (pathname.includes('/quiet')) {
      readers.add(pathname);
      if (!searchParams.has('wait'))
        json(response, 200, { ...page, output: '', next: { epoch: 1, from: 0 } });
    } else json(response, 404, problem('routeNotFound', 'not served'));
  });
  return { address, readers };
}

for (const [count, limits] of [
  [300, {}],
  [2, { maxPollConnections: 2 }],
] as const)
  t.test(`following ${count} quiet logs does not delay the other calls of a client`, async (t) => {
    const { address, readers } = await serveQuietLogs(t);
    // This clock stands still, so no poll can make room by timing out.
    const clock = new ManualClock();
    const transport = open(t, { ...limits, clock });
    const client = new QuorateClient({ managers: [address], transport, clock });
    t.teardown(() => client.close());
    const follow = (id: string) => client.logs(id, { follow: true }).next();

    for (let index = 0; index < count; index++) follow(`quiet-${index}`).catch(() => {});
    await condition('all logs are followed', () => readers.size === count);

    t.match(await client.getTask('done', { wait: '20s' }), { state: 'succeeded' });
    if (count === 300) t.equal(String((await follow('done')).value?.bytes), 'bye');
  });
