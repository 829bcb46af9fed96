import { get } from 'node:http';
import { connect } from 'node:net';
import type { Clock } from '../../shared/clock.ts';
import type { Endpoint } from '../../shared/endpoint.ts';

/*
 * Each check resolves with the reason of its failure, or with null. It ends when `signal` aborts.
 */

const MAX_BODY_BYTES = 64 << 10;

/** As in Kubernetes, a status from 200 to 399 is healthy. */
export function checkHttp(
  { host, port }: Endpoint,
  { path, headers }: { readonly path: string; readonly headers?: Record<string, string> },
  signal: AbortSignal,
): Promise<string | null> {
  return new Promise((resolve) => {
    let problem: string | null = `GET ${path}: the connection ended without a response`;
    let hasResponse = false;
    const request = get({ host, port, path, headers, signal, agent: false }, (response) => {
      const { statusCode = 0 } = response;
      hasResponse = true;
      problem = statusCode >= 200 && statusCode < 400 ? null : `GET ${path}: status ${statusCode}`;
      // A short body is read, so that the instance sees no broken connection.
      let bytes = 0;
      response.on('error', () => {});
      response.on('data', (chunk: Buffer) => {
        bytes += chunk.length;
        if (bytes > MAX_BODY_BYTES) request.destroy();
      });
    });

    request.on('error', (error) => {
      if (!hasResponse) problem = `GET ${path}: ${error.message}`;
    });
    // Only 'close' is emitted however the request ends, even after a switch of protocols.
    request.on('close', () => resolve(problem));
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
