/** Limits on unauthenticated clients, on a manager that requires tokens. */
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import t, { type Test } from '../../exact-tap.js';
import type { Authorizer } from '../../../src/manager/api/access/authorizer.js';
import { ANONYMOUS } from '../../../src/manager/api/access/roles.js';
import { DEFAULT_LIMITS } from '../../../src/manager/shared/config.js';
import { QuorateError } from '../../../src/protocol/errors.js';
import { until } from './process-helpers.js';
import { serve } from './http-helpers.js';

/** A server that accepts any token, and a function that connects to it. */
async function closed(t: Test, maxConnections: number) {
  const known = new WeakSet<Socket>();
  const barrier: Pick<Authorizer, 'admit' | 'knows'> = {
    knows: (socket) => known.has(socket),
    admit: (_need, authorization, socket) => {
      if (authorization === undefined) throw new QuorateError('tokenMissing', 'a token is needed');
      known.add(socket as Socket);
      return ANONYMOUS;
    },
  };
  const { server, port } = await serve(
    {},
    { authorizer: barrier as Authorizer, limits: { ...DEFAULT_LIMITS, maxConnections } },
  );
  t.teardown(() => server.close(0));
  const tryConnect = async (): Promise<Socket> => {
    const socket = connect(port, '127.0.0.1').on('error', () => {});
    await once(socket, 'connect');
    return socket;
  };
  return { server, knock: tryConnect };
}

const GET = 'GET /v1/tasks HTTP/1.1\r\nhost: localhost\r\n';
const received = async (socket: Socket): Promise<string> => String((await once(socket, 'data'))[0]);

t.test(
  'unauthenticated clients get a tenth of the connections: the oldest is evicted, and authenticated ones stay',
  async (t) => {
    const { server, knock: tryConnect } = await closed(t, 30);
    const friend = await tryConnect();
    friend.write(`${GET}authorization: Bearer it\r\n\r\n`);
    t.match(await received(friend), /^HTTP\/1\.1 200/);
    const strangers: Socket[] = [];
    for (let at = 0; at < 10; at += 1) {
      strangers.push(await tryConnect());
      await until(
        () => server.stats.connections() + server.stats.connectionsDropped === at + 2,
        'it was seen',
      );
    }
    await until(() => strangers.filter(({ closed }) => !closed).length === 3, 'three are left');
    t.same(
      strangers.map(({ closed }) => closed),
      [...Array(7).fill(true), false, false, false],
    );
    friend.write(`${GET}authorization: Bearer it\r\n\r\n`);
    t.match(
      await received(friend),
      /^HTTP\/1\.1 200/,
      'the oldest connection is authenticated, and stays open',
    );
  },
);

t.test('the body of an unauthorized request is not read', async (t) => {
  const { knock: tryConnect } = await closed(t, 30);
  const POST = 'POST /v1/tasks HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n';
  for (const framing of ['content-length: 30000000', 'transfer-encoding: chunked']) {
    const socket = await tryConnect();
    socket.write(`${POST}${framing}\r\n\r\n`);
    t.match(await received(socket), /^HTTP\/1\.1 401 .*connection: close.*tokenMissing/is, framing);
    await until(() => socket.closed || socket.readableEnded, 'the connection is closed');
  }
  const socket = await tryConnect();
  socket.write(`${POST}content-length: 2\r\n\r\n{}`);
  t.notMatch(
    await received(socket),
    /connection: close/i,
    'after a small body the connection stays open',
  );
});
