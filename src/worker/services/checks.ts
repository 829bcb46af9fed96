import { get } from 'node:http';
import { connect } from 'node:net';
import type { Clock } from '../../clock.js';
import type { Endpoint } from '../../endpoint.js';

/* Each check resolves with the reason of its failure, or with null. It ends when `signal` aborts. */

/** As in Kubernetes, a status from 200 to 399 is healthy. */
export function checkHttp(
  { host, port }: Endpoint,
  path: string,
  signal: AbortSignal,
): Promise<string | null> {
  return new Promise((resolve) => {
    get({ host, port, path, signal, agent: false }, (response) => {
      const { statusCode = 0 } = response;
      // The body is read, so that the instance sees no broken connection.
      response.on('error', () => {}).resume();
      response.on('close', () =>
        resolve(statusCode >= 200 && statusCode < 400 ? null : `GET ${path}: status ${statusCode}`),
      );
    }).on('error', (error) => resolve(`GET ${path}: ${error.message}`));
  });
}

/** How long Docker's proxy may take to close a connection that its container has refused. */
const PROXY_WAIT_MS = 250;

/** `isProxied`: the port is published by a container engine, which accepts every connection. */
export function checkTcp(
  { host, port }: Endpoint,
  isProxied: boolean,
  clock: Clock,
  signal: AbortSignal,
): Promise<string | null> {
  return new Promise((resolve) => {
    const socket = connect({ host, port, signal });
    const end = (failure: string | null): void => {
      resolve(failure);
      socket.destroy();
    };
    socket.on('error', (error) => end(error.message));
    socket.on('data', () => end(null));
    socket.on('close', () => end(`nothing in the container listens behind port ${port}`));
    socket.on('connect', () => {
      if (!isProxied) return end(null);
      const timer = clock.after(PROXY_WAIT_MS, () => end(null));
      socket.on('close', () => timer.cancel());
    });
  });
}
