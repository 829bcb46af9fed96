/** An HTTP proxy in front of a real store, which lets a test disturb single requests. */
import { once } from 'node:events';
import { createServer, type IncomingMessage, request as send } from 'node:http';
import type { AddressInfo } from 'node:net';

/**
 * pass: forward the request. cut: close the connection. hang: never answer. deny: answer
 * AccessDenied. busy: answer 503.
 * loseAnswer: let the store carry out the request, and then close the connection.
 */
export type Fault = 'pass' | 'cut' | 'hang' | 'deny' | 'busy' | 'loseAnswer';

export interface FaultyProxy {
  readonly endpoint: string;
  /** Is asked for each request, with a text such as `PUT /backups/key?partNumber=2`. */
  decide: (request: string) => Fault;
}

const DENIED = '<Error><Code>AccessDenied</Code><Message>Access Denied.</Message></Error>';

export async function startFaultyProxy(
  t: { teardown(stop: () => void): unknown },
  target: string,
): Promise<FaultyProxy> {
  const server = createServer((request, response) => {
    const { method, url, headers } = request;
    const fault = proxy.decide(`${method} ${url}`);
    if (fault === 'hang') return;
    if (fault === 'cut') return void request.socket.destroy();
    if (fault === 'deny')
      return void request.resume().once('end', () => response.writeHead(403).end(DENIED));
    if (fault === 'busy')
      return void request.resume().once('end', () => response.writeHead(503).end());

    const onAnswer = (answer: IncomingMessage): void => {
      if (fault === 'loseAnswer') answer.resume().once('end', () => request.socket.destroy());
      else answer.pipe(response.writeHead(answer.statusCode ?? 502, answer.headers));
    };
    const forwarded = send(`${target}${url}`, { method, headers, agent: false }, onAnswer);
    request.pipe(forwarded.on('error', () => response.destroy()));
    response.once('close', () => forwarded.destroy());
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => server.close().closeAllConnections());

  const proxy: FaultyProxy = {
    endpoint: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    decide: () => 'pass',
  };
  return proxy;
}
