import { once } from 'node:events';
import { createServer, type IncomingHttpHeaders } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import type { Test } from '../exact-tap.ts';

export interface ReceivedRequest {
  readonly path: string;
  readonly query: string;
  readonly method: string;
  readonly headers: IncomingHttpHeaders;
  readonly body: string;
  readonly status: number | null;
  readonly at: number;
}

/** Null means that the request gets no response. */
function chooseStatus(path: string, body: string): number | null {
  if (path === '/hang') return null;
  if (path === '/moved') return 307;
  const isTooLong = path === '/discord' && JSON.parse(body).content.length > 2000;
  return isTooLong ? 400 : 200;
}

/**
 * An HTTP server that records its requests. `/hang` never responds, `/moved` redirects, and
 * `/discord` refuses a `content` of more than 2,000 characters, as Discord does.
 */
export async function startReceiver(t: Pick<Test, 'teardown'>, host = '127.0.0.1') {
  const requests: ReceivedRequest[] = [];
  const server = createServer(async (request, response) => {
    const { url = '', method = '', headers } = request;
    const [path = '', query = ''] = url.split('?');
    const body = await text(request);
    const status = chooseStatus(path, body);
    requests.push({ path, query, method, headers, body, status, at: Date.now() });
    if (status !== null) response.writeHead(status, { location: '/elsewhere' }).end();
  }).listen(0, host);
  await once(server, 'listening');

  t.teardown(() => {
    server.closeAllConnections();
    server.close();
  });
  const { port } = server.address() as AddressInfo;
  return {
    requests,
    url: (path: string): string => `http://${host}:${port}${path}`,
    to: (path: string): ReceivedRequest[] => requests.filter((request) => request.path === path),
  };
}
