import { once } from 'node:events';
import { renameSync, rmSync } from 'node:fs';
import { createServer } from 'node:net';
import { basename, dirname } from 'node:path';
import { openShortPath } from '../../../client/unix-socket.js';
import type { Logger } from '../../../shared/logger.js';
import type { HttpServer } from './server.js';

const BACKLOG = 1024;

/**
 * Listens on a Unix socket that no other process uses, and loads the HTTP server at the first
 * connection: most embedded agents never get one. Resolves with a function that closes both.
 */
export async function serveOnDemand(
  path: string,
  load: () => Promise<HttpServer>,
  logger: Logger,
): Promise<() => Promise<void>> {
  const folder = openShortPath(dirname(path));
  const shortPath = `${folder.path}/${basename(path)}`;
  let loading: Promise<HttpServer | null> | null = null;
  const handOver = async (): Promise<HttpServer | null> => {
    let server: HttpServer | null = null;
    try {
      server = await load();
      // The server's socket replaces the first atomically, so that no connection is refused.
      await server.app.listen(prepareSocket(`${shortPath}.new`));
      renameSync(`${shortPath}.new`, shortPath);
      return server;
    } catch (error) {
      // The application's own calls do not need the server, so the manager continues.
      logger.log('error', `the HTTP server could not be started: ${(error as Error).message}`);
      await server?.close();
      loading = null;
      return null;
    }
  };
  const listener = createServer({ pauseOnConnect: true, allowHalfOpen: true }, async (socket) => {
    socket.on('error', () => socket.destroy());
    loading ??= handOver();
    const server = (await loading)?.app.server;
    if (server?.listening === true) server.emit('connection', socket.resume());
    else socket.destroy();
  });
  try {
    await once(listener.listen(prepareSocket(shortPath)), 'listening');
  } catch (error) {
    folder.close();
    throw error;
  }
  return async () => {
    await (await loading)?.close();
    // This removes the socket by its short path.
    listener.close();
    folder.close();
  };
}

/** Removes the socket of a process that was killed, and returns the options to listen there. */
function prepareSocket(path: string) {
  rmSync(path, { force: true });
  return { path, backlog: BACKLOG, exclusive: true };
}
