import { listenOnSocket } from '../../../../system/local-socket.ts';
import type { Logger } from '../../../shared/logger.ts';
import type { HttpServer } from './server.ts';

/**
 * Listens on a local socket that no other process uses. The HTTP server is loaded only at the first
 * connection, because most embedded agents never get a connection. Otherwise an agent needs 37 %
 * longer to start, and 15 % more memory (bench/embedded.ts). Resolves with a function that closes
 * the socket and the server.
 */
export async function serveOnDemand(
  path: string,
  load: () => Promise<HttpServer>,
  logger: Logger,
): Promise<() => Promise<void>> {
  // Null until a connection starts the server. If that start fails, its promise resolves with null,
  // and the variable is reset so that the next connection tries again.
  let loading: Promise<HttpServer | null> | null = null;
  let isClosing = false;

  const start = async (): Promise<HttpServer | null> => {
    let server: HttpServer | null = null;
    try {
      server = await load();
      const { app } = server;
      await app.ready();
      // With `handOver`, the server takes the socket over. Otherwise it never listens itself, and
      // needs the event `listening`, without which Node.js enforces no timeouts of requests.
      if (listener.handOver === null) app.server.emit('listening');
      else await listener.handOver((at) => app.listen(at));
      return server;
    } catch (error) {
      // The application's own calls do not need the server, so the manager continues.
      logger.log('error', `the HTTP server could not be started: ${(error as Error).message}`);
      await server?.close();
      loading = null;
      return null;
    }
  };

  const listener = await listenOnSocket(path, async (socket) => {
    socket.on('error', () => socket.destroy());
    if (!isClosing) loading ??= start();
    const server = await loading;
    if (server === null || isClosing || socket.destroyed) socket.destroy();
    else server.app.server.emit('connection', socket.resume());
  });

  return async () => {
    isClosing = true;
    const server = await loading;
    await server?.close();
    listener.close();
  };
}
