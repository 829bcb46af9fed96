/** The stream of assignments over HTTP, from the real server with a fake handler. */
import { connect } from 'node:net';
import { setTimeout as delay } from 'node:timers/promises';
import { createHttpTransport } from '../../../../../src/client/transport/http-call.ts';
import type { CallContext } from '../../../../../src/manager/api/api.ts';
import { DEFAULT_LIMITS } from '../../../../../src/manager/shared/config.ts';
import { QuorateError } from '../../../../../src/protocol/errors.ts';
import type { AssignmentUpdate } from '../../../../../src/protocol/schemas/workers.ts';
import t from '../../../../support/exact-tap.ts';
import {
  heartbeat,
  isProblem,
  pushed,
  sendRequest,
  serve,
} from '../../../../support/manager/http-helpers.ts';
import { waitUntil } from '../../../../support/wait.ts';

t.setTimeout(300_000);

t.test(
  'assignment streams are sent line by line, can be ended by either side, and are limited',
  async (t) => {
    /** The stream of each call. `push` sends a line, and `push(null)` ends the stream. */
    const streams: (ReturnType<typeof pushed> & { context: CallContext })[] = [];
    const { server, base } = await serve(
      {
        watchAssignments: async ({ params }, context) => {
          if (params.id === 'gone') throw new QuorateError('nodeNotFound', 'there is no node gone');
          const stream = { ...pushed(), context };
          streams.push(stream);
          context.signal.addEventListener('abort', () => stream.push(null));
          return stream.lines;
        },
      },
      { limits: { ...DEFAULT_LIMITS, maxWorkers: 2 } },
    );

    const unknownNode = await sendRequest(base, 'GET', '/v1/nodes/gone/assignments?session=1');
    isProblem(t, unknownNode, 'nodeNotFound', /gone/);

    const transport = createHttpTransport();
    const open = async (): Promise<{
      lines: AsyncIterator<AssignmentUpdate>;
      leave: AbortController;
    }> => {
      const leave = new AbortController();
      const result = await transport.watch(
        base,
        { params: { id: 'n' }, query: { session: 1 }, body: null },
        { silenceMs: 60_000, signal: leave.signal },
      );
      if (result.kind !== 'ok') throw new Error(JSON.stringify(result));
      return { lines: result.lines[Symbol.asyncIterator](), leave };
    };

    const first = await open();
    streams[0]?.push(heartbeat(1));
    t.same((await first.lines.next()).value, heartbeat(1), 'a line is sent without delay');

    // A third stream exceeds `maxWorkers`.
    const second = await open();
    t.equal(server.stats.watchers, 2);
    const third = await sendRequest(base, 'GET', '/v1/nodes/n/assignments?session=1');
    isProblem(t, third, 'overloaded', /2 workers are connected/);

    // The worker ends the first stream.
    first.leave.abort();
    await waitUntil(
      'the handler hears that the caller left',
      () => streams[0]?.context.signal.aborted === true && streams[0].returned(),
    );
    await waitUntil('its place is free', () => server.stats.watchers === 1);

    // The manager ends the second stream.
    streams[1]?.push({ type: 'end', reason: 'leadershipMoved', leader: 'http://127.0.0.1:1' });
    streams[1]?.push(null);
    t.match((await second.lines.next()).value, { type: 'end', reason: 'leadershipMoved' });
    t.equal((await second.lines.next()).done, true);
    await waitUntil('none left', () => server.stats.watchers === 0);

    await transport.close();
    await server.close();
  },
);

t.test('a stalled watcher causes back pressure instead of buffering', async (t) => {
  let produced = 0;
  const { server, port } = await serve({
    watchAssignments: async () =>
      (async function* endless(): AsyncGenerator<AssignmentUpdate> {
        for (;;) {
          produced += 1;
          yield {
            type: 'set',
            term: 1,
            revision: produced,
            assignments: [],
            stop: [{ taskId: 'x'.repeat(10_000), epoch: 1, reason: 'cancelled' }],
          };
        }
      })(),
  });

  const socket = connect(port, '127.0.0.1');
  socket.write('GET /v1/nodes/n/assignments?session=1 HTTP/1.1\r\nhost: localhost\r\n\r\n');
  socket.pause();

  let seen = -1;
  await waitUntil('the producer is blocked', async () => {
    const before = produced;
    await delay(50);
    seen = produced;
    return produced > 0 && produced === before;
  });
  t.ok(seen < 5000, `${seen} lines of 10 kB were produced for a stalled reader`);

  socket.destroy();
  await waitUntil('the stream ends when its reader leaves', () => server.stats.watchers === 0);
  await server.close();
});
