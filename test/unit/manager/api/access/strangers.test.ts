/** Limits on unauthenticated clients, on a manager that requires tokens. */
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import type { Authorizer } from '../../../../../src/manager/api/access/authorizer.ts';
import { BodyBudget } from '../../../../../src/manager/api/http/body-budget.ts';
import { DEFAULT_LIMITS } from '../../../../../src/manager/shared/config.ts';
import { ANONYMOUS } from '../../../../../src/manager/shared/roles.ts';
import { QuorateError } from '../../../../../src/protocol/errors.ts';
import { routes } from '../../../../../src/protocol/routes.ts';
import t, { type Test } from '../../../../support/exact-tap.ts';
import { serve } from '../../../../support/manager/http-helpers.ts';
import { waitUntil } from '../../../../support/wait.ts';

/** A server that accepts any token, and a function that connects to it. */
async function serveWithTokens(t: Test, maxConnections: number) {
  const known = new WeakSet<Socket>();
  const authorizer: Pick<Authorizer, 'admit' | 'knows'> = {
    knows: (socket) => known.has(socket),
    admit: ({ role }, authorization, socket) => {
      // As while a cluster without TLS waits for its founders.
      if (role === 'anybody' || role === 'manager') return ANONYMOUS;
      if (authorization === undefined) throw new QuorateError('tokenMissing', 'a token is needed');
      known.add(socket as Socket);
      return ANONYMOUS;
    },
  };

  const bodies = new BodyBudget(DEFAULT_LIMITS.maxBodyBytes);
  const { server, port } = await serve(
    {},
    { bodies, authorizer: authorizer as Authorizer, limits: { ...DEFAULT_LIMITS, maxConnections } },
  );
  t.teardown(() => server.close(0));

  const openSocket = async (): Promise<Socket> => {
    const socket = connect(port, '127.0.0.1').on('error', () => {});
    await once(socket, 'connect');
    return socket;
  };
  return { server, bodies, openSocket };
}

const GET = 'GET /v1/tasks HTTP/1.1\r\nhost: localhost\r\n';
const readResponse = async (socket: Socket): Promise<string> =>
  String((await once(socket, 'data'))[0]);

t.test(
  'unauthenticated clients get a tenth of the connections: the oldest is evicted, and authenticated ones stay',
  async (t) => {
    const { server, openSocket } = await serveWithTokens(t, 30);
    const friend = await openSocket();
    friend.write(`${GET}authorization: Bearer it\r\n\r\n`);
    t.match(await readResponse(friend), /^HTTP\/1\.1 200/);

    const strangers: Socket[] = [];
    for (let index = 0; index < 10; index += 1) {
      strangers.push(await openSocket());
      // The friend, and `index + 1` strangers.
      await waitUntil(
        'the server has seen the connection',
        () => server.stats.connections() + server.stats.connectionsDropped === index + 2,
      );
    }

    await waitUntil('three are left', () => strangers.filter(({ closed }) => !closed).length === 3);
    t.same(
      strangers.map(({ closed }) => closed),
      [...Array(7).fill(true), false, false, false],
    );

    friend.write(`${GET}authorization: Bearer it\r\n\r\n`);
    t.match(
      await readResponse(friend),
      /^HTTP\/1\.1 200/,
      'the oldest connection is authenticated, and stays open',
    );
  },
);

t.test('the body of an unauthorized request is not read', async (t) => {
  const { openSocket } = await serveWithTokens(t, 30);
  const POST = 'POST /v1/tasks HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n';

  for (const framing of ['content-length: 30000000', 'transfer-encoding: chunked']) {
    const socket = await openSocket();
    socket.write(`${POST}${framing}\r\n\r\n`);
    t.match(
      await readResponse(socket),
      /^HTTP\/1\.1 401 .*connection: close.*tokenMissing/is,
      framing,
    );
    await waitUntil('the connection is closed', () => socket.closed || socket.readableEnded);
  }

  const socket = await openSocket();
  socket.write(`${POST}content-length: 2\r\n\r\n{}`);
  t.notMatch(
    await readResponse(socket),
    /connection: close/i,
    'after a small body the connection stays open',
  );
});

t.test('no request without a token waits for its body, or holds memory for it', async (t) => {
  const { bodies, openSocket } = await serveWithTokens(t, 1000);
  let heldBytes = 0;
  bodies.hold = (bytes) => {
    heldBytes += bytes;
    return null;
  };

  // Each request announces a body, but never sends it. The response must come anyway.
  const statuses = {
    'POST /nowhere': 404,
    'DELETE /v1/nowhere': 404,
    'POST /healthz': 405,
    'PROPFIND /v1/tasks': 405,
    'POST /v1/tasks/%zz/cancel': 400,
    'POST /v1/managers': 401,
    'GET /healthz': 200,
    'HEAD /readyz': 200,
    'GET /v1/leader': 200,
  };

  for (const [line, status] of Object.entries(statuses))
    for (const framing of ['content-length: 2000000', 'transfer-encoding: chunked']) {
      const socket = await openSocket();
      let text = '';
      socket.on('data', (chunk) => {
        text += chunk;
      });
      socket.write(
        `${line} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n${framing}\r\n\r\n`,
      );
      await waitUntil(`the end of ${line} with ${framing}`, () => socket.closed);
      t.match(text, new RegExp(`^HTTP/1.1 ${status} .*connection: close`, 'is'), line);
    }

  t.equal(heldBytes, 0);
  const publicRoutes = Object.values(routes).filter(({ role }) => role === 'anybody');
  t.same(
    [...new Set(publicRoutes.map(({ method }) => method))],
    ['GET'],
    'no public route takes a body',
  );
});
