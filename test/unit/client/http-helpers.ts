/** HTTP servers and transports that are closed after the test. */

import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';
import { createHttpTransport } from '../../../src/client/transport/http-call.ts';
import type { Test } from '../../support/exact-tap.ts';

/** Only guards against hangs. It is long enough for a slow machine. */
export const PATIENCE_MS = 90_000;

type Serve = (request: IncomingMessage, response: ServerResponse, body: string) => void;

export async function listen(
  t: Test,
  serve: Serve,
): Promise<{ readonly address: string; readonly server: Server; readonly sockets: Set<Socket> }> {
  const sockets = new Set<Socket>();
  const server = createServer((request, response) => {
    let body = '';
    request
      .setEncoding('utf8')
      .on('data', (chunk: string) => {
        body += chunk;
      })
      .on('end', () => serve(request, response, body));
  });
  server.on('connection', (socket) => {
    sockets.add(socket);
    socket.on('close', () => sockets.delete(socket));
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  t.teardown(() => {
    server.closeAllConnections();
    server.close();
  });
  return { address: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, server, sockets };
}

export const openTransport = (t: Test, options: Parameters<typeof createHttpTransport>[0] = {}) => {
  const transport = createHttpTransport({ connectTimeout: PATIENCE_MS, ...options });
  t.teardown(() => transport.close());
  return transport;
};

export const sendJson = (
  response: ServerResponse,
  status: number,
  value: unknown,
  type = 'application/json',
): void => {
  response.writeHead(status, { 'content-type': type });
  response.end(JSON.stringify(value));
};
