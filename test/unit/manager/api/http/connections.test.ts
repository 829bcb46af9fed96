/** Requests that arrive over TLS while the socket still counts as full. */
import { once } from 'node:events';
import type { IncomingMessage } from 'node:http';
import { connect } from 'node:tls';
import { createCa } from '../../../../../src/manager/keys/certificates.ts';
import type { Keyring } from '../../../../../src/manager/keys/keyring.ts';
import { systemClock } from '../../../../../src/shared/clock.ts';
import { systemRandom } from '../../../../../src/shared/random.ts';
import t from '../../../../support/exact-tap.ts';
import { serve, TASK } from '../../../../support/manager/http-helpers.ts';
import { waitUntil } from '../../../../support/wait.ts';

t.test('a body in several TLS records is read after a large response', async (t) => {
  const ca = createCa(systemRandom, 'cluster', systemClock.wallMs(), null);
  const ring = { tls: { cert: ca.certificate, key: ca.key }, onChange() {} } as unknown as Keyring;
  const { server, port, calls } = await serve(
    { getTask: async () => ({ id: 'x'.repeat(32 << 20) }) as never },
    { tls: { ring, own: null, address: '' } },
  );
  const client = connect({ host: '127.0.0.1', port, rejectUnauthorized: false });
  t.teardown(() => {
    client.destroy();
    return server.close(0);
  });

  const errors: unknown[] = [];
  server.app.server.on('clientError', ({ code }: NodeJS.ErrnoException) => errors.push(code));
  const send = async (line: string, body = ''): Promise<IncomingMessage> => {
    client.write(
      `${line} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\ncontent-length: ${body.length}\r\n\r\n${body}`,
    );
    return (await once(server.app.server, 'request'))[0];
  };

  // An unread response holds the socket in the state that a busy manager has for a moment.
  const { socket } = await send('GET /v1/tasks/large');
  await waitUntil('the response', () => socket.writableNeedDrain);
  // A TLS record holds 16 KiB, so this body needs two.
  await send('POST /v1/tasks', JSON.stringify(TASK).padEnd(20_000));
  await waitUntil('the submit', () => calls.length === 2 || errors.length > 0);
  t.same(errors, []);
  if (errors.length > 0) return;

  let tail = '';
  client.on('data', (chunk) => {
    tail = (tail + chunk).slice(-1000);
  });
  await waitUntil('its response', () => tail.includes('"existing"'));
  // The response to the submit directly follows the end of the large response.
  t.match(tail, /x"}HTTP\/1.1 20\d/);
});
