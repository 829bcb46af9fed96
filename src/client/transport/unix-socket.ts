/** A manager that opens no port has the address `http+unix://PATH`, with PATH percent-encoded. */
import type { Socket } from 'node:net';
import { connectToSocket } from '../../../system/local-socket.ts';

const SCHEME = 'http+unix://';

export const toSocketAddress = (path: string): string => SCHEME + encodeURIComponent(path);

/** Returns null unless this is the address of a Unix socket. */
export const getSocketPath = (address: string): string | null =>
  address.startsWith(SCHEME) ? decodeURIComponent(address.slice(SCHEME.length)) : null;

/**
 * The options with which a request of node:http or ws reaches the socket `path`, if there is one.
 */
export function toRequestOptions(path: string | null): object {
  if (path === null) return {};
  return {
    createConnection: (_: unknown, done: (error: Error | null, socket?: Socket) => void) =>
      void connectToSocket(path).then((socket) => done(null, socket), done),
  };
}
