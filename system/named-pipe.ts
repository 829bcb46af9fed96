/**
 * A local socket on Windows, built on a named pipe. Every user can list named pipes, open a pipe
 * for reading, and take over the name of a pipe whose process has ended. Node.js cannot restrict
 * that.
 *
 * So the socket's path is an ordinary file that holds the pipe's name and a secret for each side.
 * Nothing else is sent until both sides have shown their secrets. The client sends its secret
 * first. That is safe, because an impostor can learn only the secret for a listener that has
 * already ended.
 */
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { connect, createServer, type Server, type Socket } from 'node:net';
import { createRandomName } from './platform.ts';

const PIPES = '\\\\.\\pipe\\';
const SECRET_BYTES = 16;
const HANDSHAKE_MS = 10_000;

/** `accept` receives only clients that could read `path`. Tests on Linux give another `prefix`. */
export async function listenOnPipe(
  path: string,
  accept: (socket: Socket) => void,
  prefix = PIPES,
): Promise<Server> {
  const name = `${prefix}quorate-${createRandomName(8)}`;
  const clientSecret = createRandomName(SECRET_BYTES);
  const serverSecret = createRandomName(SECRET_BYTES);

  const server = createServer(async (socket) => {
    socket.on('error', () => {});
    if (!(await receiveSecret(socket, clientSecret))) return;
    socket.write(serverSecret);
    accept(socket);
  });

  await once(server.listen({ path: name, exclusive: true }), 'listening');
  try {
    writeFileSync(path, `${name}\n${clientSecret}\n${serverSecret}\n`);
  } catch (error) {
    server.close();
    throw error;
  }
  return server;
}

/**
 * Connects to the pipe that the file at `path` names. Rejects with the system's error, or with
 * ECONNREFUSED if the pipe's listener is not the process that wrote that file.
 */
export async function connectToPipe(path: string): Promise<Socket> {
  const [name, clientSecret, serverSecret, end] = readFileSync(path, 'utf8').split('\n');
  // The file is incomplete while a new listener writes it.
  if (name && clientSecret && serverSecret && end === '') {
    const socket = connect({ path: name }).on('error', () => {});
    await once(socket, 'connect');
    socket.write(clientSecret);
    if (await receiveSecret(socket, serverSecret)) return socket;
  }
  throw Object.assign(new Error(`connect ECONNREFUSED ${path}`), { code: 'ECONNREFUSED' });
}

/**
 * Resolves to whether the first bytes from the peer are `secret`, and leaves later bytes unread.
 * Destroys the socket if the secret is wrong or does not arrive.
 */
function receiveSecret(socket: Socket, secret: string): Promise<boolean> {
  const { timingSafeEqual } = process.getBuiltinModule('node:crypto');
  return new Promise((resolve) => {
    const finish = (isValid: boolean): void => {
      socket.setTimeout(0).off('readable', read).off('close', fail).off('timeout', fail);
      if (!isValid) socket.destroy();
      // A stream notices only in the next tick that its listener for `readable` is gone.
      process.nextTick(resolve, isValid);
    };
    const fail = (): void => finish(false);
    const read = (): void => {
      const bytes: Buffer | null = socket.read(secret.length);
      if (bytes !== null)
        finish(bytes.length === secret.length && timingSafeEqual(bytes, Buffer.from(secret)));
    };

    socket.setTimeout(HANDSHAKE_MS).on('readable', read).on('close', fail).on('timeout', fail);
  });
}
