/** A store may be silent for minutes while it joins the parts of an upload, as Google's is. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import { type AddressInfo, Socket } from 'node:net';
import { S3Store } from '../../../src/backups/s3.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

const BYTES = 500;

/**
 * Opens a store that needs `joinMs` to complete an upload. That time does not really pass. Instead,
 * the client's idle timer is fired at once if it is shorter, and otherwise the store responds.
 */
async function openSlowStore(t: Test, joinMs: number) {
  const timers = new Map<number | undefined, { socket: Socket; idleMs: number }>();
  const { setTimeout } = Socket.prototype;
  t.capture(Socket.prototype, 'setTimeout', function (this: Socket, idleMs, onTimeout) {
    if (onTimeout !== undefined) timers.set(this.localPort, { socket: this, idleMs });
    return setTimeout.call(this, idleMs, onTimeout);
  });

  let joins = 0;
  const server = createServer(async (request, response) => {
    request.resume();
    if (request.method === 'HEAD')
      return void response.writeHead(200, { 'content-length': BYTES }).end();

    joins++;
    const timer = await waitFor('the idle timer', () => timers.get(request.socket.remotePort));
    if (timer.idleMs <= joinMs) timer.socket.emit('timeout');
    else response.end('<CompleteMultipartUploadResult></CompleteMultipartUploadResult>');
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => server.close().closeAllConnections());

  const endpoint = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const store = new S3Store(
    { to: 's3://bucket', endpoint, region: 'r' },
    { accessKeyId: 'id', secretAccessKey: 'secret' },
    { maxAttempts: 1 },
  );
  t.teardown(() => store.close());
  return {
    complete: () => store.completeUpload('key', 'upload', ['etag'], BYTES),
    countJoins: () => joins,
  };
}

t.test('an upload waits for a store that takes 75 s to join its parts', async (t) => {
  const { complete, countJoins } = await openSlowStore(t, 75_000);

  await t.resolves(complete());
  t.equal(countJoins(), 1);
});

t.test('a store that is silent for an hour is given up', async (t) => {
  const { complete } = await openSlowStore(t, 3_600_000);

  await t.rejects(complete(), { code: 'storeUnreachable', message: /timed out/ });
});
