import type { CallPort } from '../protocol/transport.js';
import { type Download, type HttpCallOptions, HttpTransport } from './transport.js';
import { trustOf } from './trust.js';

export type { HttpCallOptions };

const createTransport = (options: HttpCallOptions): HttpTransport =>
  new HttpTransport(options, (signal) => options.trust ?? trustOf(options.token, signal));

/**
 * Creates a CallPort over HTTP/1.1 with keep-alive connections. Idle connections do not keep the
 * process running.
 */
export function createHttpCall(
  options: HttpCallOptions = {},
): Required<CallPort> & Pick<HttpTransport, 'reconnect'> {
  return createTransport(options);
}

/**
 * Streams a response that is too large for memory, on its own connection. Fails after `silenceMs`
 * without a byte. Never rejects.
 */
export function download(
  address: string,
  name: 'getBackup',
  silenceMs: number,
  options: HttpCallOptions = {},
): Promise<Download> {
  return createTransport(options).download(
    address,
    name,
    { params: {}, query: {}, body: null },
    silenceMs,
  );
}
