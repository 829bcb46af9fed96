/** Workers' WebSockets on the API port, and other requests to upgrade a connection. */
import { once } from 'node:events';
import { connect } from 'node:net';
import { WebSocket } from 'ws';
import type { ApiHandlers } from '../../../../../src/manager/api/api.ts';
import { HostCheck } from '../../../../../src/manager/api/http/host-check.ts';
import { WorkerGateway } from '../../../../../src/manager/api/workers/gateway.ts';
import { WorkerRequests } from '../../../../../src/manager/api/workers/requests.ts';
import { acceptWorkerConnections } from '../../../../../src/manager/api/workers/websocket.ts';
import { WorkQueue } from '../../../../../src/manager/overload/work-queue.ts';
import { DEFAULT_LIMITS } from '../../../../../src/manager/shared/config.ts';
import { systemClock } from '../../../../../src/shared/clock.ts';
import { WorkerKeys } from '../../../../../src/worker/connection/keys.ts';
import { createDialer } from '../../../../../src/worker/connection/websocket.ts';
import t, { type Test } from '../../../../support/exact-tap.ts';
import { directoryOf, founded } from '../../../../support/manager/bootstrapped.ts';
import { serve } from '../../../../support/manager/http-helpers.ts';
import { waitUntil } from '../../../../support/wait.ts';

/** Starts the real server with fake handlers. By default these return `{ answerOf: ROUTE }`. */
async function setUp(t: Pick<Test, 'teardown'>, overrides: Partial<ApiHandlers> = {}) {
  const { server, port, logger } = await serve(overrides);
  const work = new WorkQueue(systemClock);
  const gateway = new WorkerGateway({
    work,
    handlers: {
      getRegistration: async () => ({ id: 'n' }),
      ...overrides,
    } as unknown as ApiHandlers,
    checkCluster: () => {},
    managers: () => [],
    onLeaderChange: () => {},
    leader: () => ({ term: 3, address: 'http://a:1', ready: false }),
    onWaiting: () => {},
    onHeartbeats: () => {},
    relay: async () => {
      throw new Error('not here');
    },
    workerRequests: new WorkerRequests(systemClock),
    limits: DEFAULT_LIMITS,
    clock: systemClock,
    logger,
  });

  acceptWorkerConnections(server.app.server, gateway, {
    hostCheck: new HostCheck(directoryOf(founded(1))),
    authorizer: null,
    work,
    maxMessageBytes: 1 << 20,
  });

  t.teardown(async () => {
    gateway.close();
    await server.close();
  });
  return { gateway, port, server };
}

/** Sends raw bytes, and returns all that the manager answers until it closes the connection. */
function sendRaw(port: number, text: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const socket = connect(port, '127.0.0.1');
    let response = '';
    socket.on('data', (chunk) => {
      response += chunk.toString();
    });
    socket.on('error', reject);
    socket.on('close', () => resolve(response));
    socket.write(text);
  });
}

const upgradeRequest = (port: number, requestLine: string, ...headers: string[]): string =>
  [requestLine, `host: 127.0.0.1:${port}`, 'connection: upgrade', ...headers, '', ''].join('\r\n');

const WEBSOCKET = [
  'upgrade: websocket',
  'sec-websocket-version: 13',
  'sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==',
];

t.test('a worker connects with a WebSocket on the API port, and makes calls over it', async (t) => {
  const { port, gateway } = await setUp(t);
  const socket = new WebSocket(`ws://127.0.0.1:${port}/v1/workers/connect`);

  // The manager also announces the leader between answers.
  const response = await new Promise<unknown>((resolve, reject) => {
    socket.on('error', reject);
    socket.on('open', () =>
      socket.send('{"id":1,"call":"getRegistration","input":{"params":{"id":"n"}}}'),
    );
    socket.on('message', (data: Buffer) => {
      const message = JSON.parse(data.toString()) as { id?: number };
      if (message.id === 1) resolve(message);
    });
  });
  t.same(response, { id: 1, response: { id: 'n' } });
  t.equal(gateway.size, 1);

  const closed = new Promise((resolve) => socket.on('close', resolve));
  gateway.close();
  await closed;
});

t.test('a WebSocket cannot be opened from a web page, or on another path', async (t) => {
  const { port, gateway } = await setUp(t);

  const page = await sendRaw(
    port,
    upgradeRequest(
      port,
      'GET /v1/workers/connect HTTP/1.1',
      ...WEBSOCKET,
      'origin: https://evil.example',
    ),
  );
  t.match(page, /^HTTP\/1\.1 400 .*"code":"invalidRequest".*requests of other web pages/s);

  t.match(
    await sendRaw(port, upgradeRequest(port, 'GET /chat HTTP/1.1', ...WEBSOCKET)),
    /^HTTP\/1\.1 404 .*workers connect to \/v1\/workers\/connect/s,
  );
  t.equal(gateway.size, 0);
});

t.test('an upgrade to another protocol (curl --http2) is ignored', async (t) => {
  const { port } = await setUp(t);

  t.match(
    await sendRaw(port, upgradeRequest(port, 'GET /v1/leader HTTP/1.1', 'upgrade: h2c')),
    /^HTTP\/1\.1 200 .*answerOf/s,
  );

  // The exception is a request with a body, which is refused with advice.
  t.match(
    await sendRaw(
      port,
      `${upgradeRequest(port, 'POST /v1/tasks HTTP/1.1', 'upgrade: h2c', 'content-length: 2')}{}`,
    ),
    /^HTTP\/1\.1 400 .*send the request without it/s,
  );
});

t.test('a large answer arrives complete after an ignored upgrade', async (t) => {
  const piece = Buffer.alloc(64 << 10, 'x');
  const pieces = async function* () {
    for (let index = 0; index < 40; index += 1) yield piece;
  };
  const { port } = await setUp(t, { getBackup: async () => pieces() });

  const response = await sendRaw(
    port,
    upgradeRequest(port, 'GET /v1/backup HTTP/1.1', 'upgrade: h2c'),
  );
  t.equal(response.match(/x{65536}/g)?.length, 40);
});

t.test(
  'a pipelined upgrade request closes the connection, and does not crash the manager',
  async (t) => {
    const { port } = await setUp(t);
    const ahead = `GET /v1/leader HTTP/1.1\r\nhost: 127.0.0.1:${port}\r\n\r\n`;

    for (const more of [['upgrade: h2c'], WEBSOCKET]) {
      t.notMatch(
        await sendRaw(
          port,
          ahead + upgradeRequest(port, 'GET /v1/workers/connect HTTP/1.1', ...more),
        ),
        /HTTP.*HTTP/s,
        'no second answer',
      );
      t.match(
        await sendRaw(port, upgradeRequest(port, 'GET /v1/leader HTTP/1.1', 'upgrade: h2c')),
        /^HTTP\/1\.1 200 /,
      );
    }
  },
);

t.test(
  'a client that requests an upgrade, sends more data and disconnects leaks no connection',
  async (t) => {
    const { port, server } = await setUp(t);
    const requests = [
      upgradeRequest(port, 'GET /v1/leader HTTP/1.1', 'upgrade: h2c'),
      upgradeRequest(port, 'POST /v1/tasks HTTP/1.1', 'upgrade: h2c'),
      upgradeRequest(port, 'GET /chat HTTP/1.1', ...WEBSOCKET),
      'CONNECT example.com:443 HTTP/1.1\r\nhost: localhost\r\n\r\n',
    ];

    for (const request of requests) {
      const socket = connect({ port, host: '127.0.0.1', allowHalfOpen: true }).on(
        'error',
        () => {},
      );
      socket.write(request);
      await once(socket, 'data');

      socket.write('more');
      await waitUntil(
        `no connection after ${request.slice(0, 20)}`,
        () => server.stats.connections() === 0,
        undefined,
        10_000,
      );
      t.pass(request.slice(0, 20));
      socket.destroy();
    }
  },
);

t.test('long calls are rejected while others fill the heap budget', async (t) => {
  const held: (() => void)[] = [];
  const getRegistration = () =>
    new Promise<never>((resolve) => held.push(() => resolve({} as never)));
  const { port } = await setUp(t, { getRegistration });

  const socket = new WebSocket(`ws://127.0.0.1:${port}/v1/workers/connect`);
  const responses = new Map<unknown, unknown>();
  socket.on('message', (data: Buffer) => {
    const message = JSON.parse(data.toString()) as { id?: number };
    responses.set(message.id, message);
  });
  await once(socket, 'open');

  let id = 0;
  /** Sends a call padded with this many numbers, and returns whether it reaches its handler. */
  const isAccepted = async (numbers: number): Promise<boolean> => {
    const before = held.length;
    socket.send(
      `{"id":${++id},"call":"getRegistration","input":{"params":{"id":"n"}},"padding":[${'0,'.repeat(numbers)}0]}`,
    );
    await waitUntil('the call to arrive', () => held.length > before || responses.has(id));
    return held.length > before;
  };

  // Each of these calls counts as 11 MB. Send them until the budget is full.
  let hasRoom = true;
  while (hasRoom && id < 200) hasRoom = await isAccepted(500_000);
  t.match(responses.get(id), { problem: { code: 'overloaded', retryAfterMs: 250 } });
  t.ok(await isAccepted(0), 'a short call');

  for (const respond of held) respond();
  t.ok(await isAccepted(500_000), 'responses release the budget');
});

t.test('a worker learns that its connection was accepted before it is open', async (t) => {
  const { port } = await setUp(t);
  const seen: string[] = [];
  const keys = new WorkerKeys({ nodeId: 'n', token: null, file: null }, systemClock);
  t.teardown(() => keys.close());
  const events = {
    onAccepted: () => seen.push('accepted'),
    onOpen: () => seen.push('open'),
    onClosed: () => seen.push('closed'),
    onText() {},
  };

  const socket = createDialer(keys)(`http://127.0.0.1:${port}`, events, null);
  t.teardown(() => socket.close());
  await waitUntil('the handshake', () => seen.some((event) => event !== 'accepted'));

  t.strictSame(seen, ['accepted', 'open']);
});
