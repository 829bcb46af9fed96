import type { Transport } from '../../protocol/transport.ts';
import { createTrust } from '../access/trust.ts';
import { type Download, HttpTransport, type HttpTransportOptions } from './transport.ts';

export type { HttpTransportOptions };

const createTransport = (options: HttpTransportOptions): HttpTransport =>
  new HttpTransport(
    options,
    (signal) =>
      options.trust ?? createTrust(options.token, signal, options.redirect, { isBackground: true }),
  );

/** Creates a keep-alive HTTP/1.1 Transport. Idle connections do not keep the process running. */
export function createHttpTransport(
  options: HttpTransportOptions = {},
): Required<Transport> & Pick<HttpTransport, 'reconnect' | 'setToken'> {
  return createTransport(options);
}

/** Streams a backup on its own connection. Fails after `silenceMs` idle. Never rejects. */
export function streamBackup(
  address: string,
  silenceMs: number,
  options: HttpTransportOptions = {},
  query: { readonly id?: string } = {},
): Promise<Download> {
  return createTransport(options).streamBackup(address, query, silenceMs);
}
