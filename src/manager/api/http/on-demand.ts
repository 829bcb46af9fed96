import { listenOnSocket } from '../../../../system/local-socket.js';
import type { Logger } from '../../../shared/logger.js';
import type { HttpServer } from './server.js';

/**
 * Listens on a local socket that no other process uses. The HTTP server is loaded only at the first
 * connection, because most embedded agents never get a connection. Resolves with a function that
 * closes the socket and the server.
 */
export async function serveOnDemand(
  path: string,
  load: () => Promise<HttpServer>,
  logger: Logger,
): Promise<() => Promise<void>> {
  let loading: Promise<HttpServer | null> | null = null;
  let isClosing = false;

  const start = async (): Promise<HttpServer | null> => {
    let server: HttpServer | null = null;
    try {
      server = await load();
      const { app } = server;
      await app.ready();
      // Node.js enforces the timeouts of requests only after this event.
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
