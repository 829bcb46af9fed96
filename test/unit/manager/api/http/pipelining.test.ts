/**
 * HTTP pipelining: a caller sends several requests without waiting for the responses.
 */
import { connect } from 'node:net';
import {
  BodyBudget,
  MAX_FULL_SIZE_BODIES,
} from '../../../../../src/manager/api/http/body-budget.ts';
import t from '../../../../support/exact-tap.ts';
import { serve } from '../../../../support/manager/http-helpers.ts';
import { waitUntil } from '../../../../support/wait.ts';

t.test('a caller who hangs up frees what its pipelined requests have held', async (t) => {
  const bodies = new BodyBudget(100_000);
  const signals: AbortSignal[] = [];
  const { server, port } = await serve(
    {
      submitTask(_input, { signal }) {
        signals.push(signal);
        return new Promise<never>(() => {});
      },
    },
    { bodies },
  );
  t.teardown(() => server.close(0));

  const body = JSON.stringify({ run: { type: 'handler', name: 'a', input: 'x'.repeat(20_000) } });
  const headers = `host: localhost\r\ncontent-type: application/json\r\ncontent-length: ${body.length}`;
  const socket = connect(port, '127.0.0.1');
  socket.write(`POST /v1/tasks HTTP/1.1\r\n${headers}\r\n\r\n${body}`.repeat(3));
  await waitUntil('all requests have reached their handler', () => signals.length === 3);

  socket.destroy();
  await waitUntil('the manager has noticed', () => signals.some((signal) => signal.aborted));

  t.same(
    signals.map((signal) => signal.aborted),
    [true, true, true],
  );

  // `hold` returns null if the bytes fit.
  t.equal(
    bodies.hold(MAX_FULL_SIZE_BODIES * bodies.maxBodyBytes),
    null,
    'the whole budget is free',
  );
});
