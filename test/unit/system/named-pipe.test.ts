/**
 * The handshake for Windows, on Unix sockets. test/compatibility/windows/checks.ts uses named
 * pipes.
 *
 * The file at `path` has the pipe's name and the secrets with which both sides prove themselves.
 */
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { text } from 'node:stream/consumers';
import { connectToPipe, listenOnPipe } from '../../../system/named-pipe.ts';
import t, { type Test } from '../../support/exact-tap.ts';

async function listen(t: Test) {
  // The temporary directory of macOS is too long for the path of a socket.
  const folder = mkdtempSync('/tmp/quorate-pipe-');
  const path = `${folder}/socket`;
  const server = await listenOnPipe(path, (socket) => socket.end('private'), `${folder}/`);
  t.teardown(() => {
    server.close();
    rmSync(folder, { recursive: true });
  });
  return { path, server, name: server.address() as string };
}

t.test('a pipe serves only clients that can read its file', async (t) => {
  const { path, name } = await listen(t);
  t.equal(await text(await connectToPipe(path)), 'private');

  for (const guess of ['', 'short', '0'.repeat(32)])
    t.equal(await text(connect(name).end(guess)), '');
});

t.test('a client refuses another listener that has taken the name of a pipe', async (t) => {
  const { path, server, name } = await listen(t);
  await once(server.close(), 'close');
  const echo = createServer((socket) => socket.on('error', () => {}).pipe(socket));
  t.teardown(() => void echo.close());
  await once(echo.listen(name), 'listening');

  await t.rejects(connectToPipe(path), { code: 'ECONNREFUSED' });
});

t.test('a client refuses an incomplete file', async (t) => {
  const { path } = await listen(t);
  writeFileSync(path, readFileSync(path).subarray(0, -20));
  await t.rejects(connectToPipe(path), { code: 'ECONNREFUSED' });
});
