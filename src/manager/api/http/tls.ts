/** The TLS of the API: its options, its certificates, and the response to plain HTTP. */

import type { Socket } from 'node:net';
import type { Server, TlsOptions } from 'node:tls';
import { CLUSTER_NAME } from '../../../client/access/trust.ts';
import { problem, TOKEN_HINT } from '../../../protocol/errors.ts';
import type { Clock, Timer } from '../../../shared/clock.ts';
import type { Logger } from '../../../shared/logger.ts';
import type { Keyring } from '../../keys/keyring.ts';
import { readPem } from '../../keys/pem-files.ts';
import type { PemFiles } from '../../shared/config.ts';
import { formatLastResponse } from './errors.ts';

export interface ServerTls {
  readonly ring: Keyring;
  /** A certificate from another CA, for browsers. Our clients select the cluster's by SNI. */
  readonly own: PemFiles | null;
  /** The base URL of this manager. */
  readonly address: string;
}

/** For older browsers and tools. Managers and workers use 1.3. */
const MIN_TLS_VERSION = 'TLSv1.2';
const HANDSHAKE_MS = 5000;
const CHECK_INTERVAL_MS = 60_000;

/** Client certificates are optional, because users have tokens. The authorizer decides. */
export const tlsOptions = ({ ring: keyring }: ServerTls): TlsOptions => ({
  ...keyring.tls,
  minVersion: MIN_TLS_VERSION,
  requestCert: true,
  rejectUnauthorized: false,
  handshakeTimeout: HANDSHAKE_MS,
});

/** The first byte of TLS (RFC 8446, section 5.1). */
const HANDSHAKE_BYTE = 22;

/** The limit of connections that have not sent a byte yet. Beyond it, the oldest is closed. */
const MAX_SILENT_CONNECTIONS = 1000;

/**
 * Gives plain HTTP requests a readable error. This takes over the server's new connections, and
 * passes a connection on only if its first byte begins a TLS handshake. The returned function
 * closes the connections that are still silent.
 */
export function rejectPlainHttp(
  server: Server,
  { address }: ServerTls,
  clock: Clock,
  maxConnections: number,
): () => void {
  // Silent connections must leave room for callers, even if the limit of connections is low.
  const maxSilent = Math.min(MAX_SILENT_CONNECTIONS, Math.ceil(maxConnections / 2));
  const silent = new Set<Socket>();
  const tlsListeners = server.listeners('connection') as ((socket: Socket) => void)[];
  const response = formatLastResponse(
    problem(
      'wrongScheme',
      `this manager uses TLS and requires a token: use ${address} and your token (${TOKEN_HINT})`,
    ),
  );

  server.removeAllListeners('connection').on('connection', (socket: Socket) => {
    const discard = (): void => {
      timeout.cancel();
      silent.delete(socket);
      socket.destroy();
    };
    const timeout = clock.after(HANDSHAKE_MS, discard);
    silent.add(socket);
    if (silent.size > maxSilent) {
      const [oldest] = silent;
      silent.delete(oldest as Socket);
      oldest?.destroy();
    }

    const shakeHands = (first: Buffer): void => {
      if (socket.destroyed) return;
      timeout.cancel();
      silent.delete(socket);
      socket.off('end', discard).off('error', discard).off('close', discard);
      socket.unshift(first);
      for (const listener of tlsListeners) listener.call(server, socket);
    };

    socket.on('error', discard).on('end', discard).on('close', discard);
    readFirstBytes(socket, (first) => {
      if (first[0] !== HANDSHAKE_BYTE) {
        silent.delete(socket);
        socket.off('end', discard).resume().end(response);
        return;
      }

      // After a stall, most waiting callers have already hung up. Handshakes with them would take
      // so long that the next callers would give up too. A hang-up is only noticed in the next pass
      // of the event loop, so wait for that pass before starting the handshake.
      clock.soon(() => clock.soon(() => shakeHands(first)));
    });
  });

  return () => {
    for (const socket of silent) socket.destroy();
  };
}

function readFirstBytes(socket: Socket, onBytes: (bytes: Buffer) => void): void {
  const bytes = socket.read() as Buffer | null;
  if (bytes === null) socket.once('readable', () => readFirstBytes(socket, onBytes));
  else onBytes(bytes);
}

export interface CertificateWatcher {
  /** The current certificates as PEM: `cluster`, and `api` if there is one for browsers. */
  readonly certificates: { readonly [use: string]: string };
  close(): void;
}

/** Updates the certificates of the server when they change. */
export function watchCertificates(
  server: Server,
  { ring: keyring, own }: ServerTls,
  clock: Clock,
  logger: Logger,
): CertificateWatcher {
  let pem = own === null ? null : readPem(own);
  // A certificate for browsers becomes the default, and the cluster's is then served only by name.
  const installCertificates = (): void => {
    server.setSecureContext({ ...keyring.tls, ...pem, minVersion: MIN_TLS_VERSION });
    if (pem !== null)
      server.addContext(CLUSTER_NAME, { ...keyring.tls, minVersion: MIN_TLS_VERSION });
  };
  installCertificates();
  keyring.onChange(installCertificates);

  let timer: Timer | null = null;
  const checkFiles = (own: PemFiles): void => {
    timer = clock.after(CHECK_INTERVAL_MS, () => checkFiles(own));
    try {
      const latest = readPem(own);
      if (latest.cert === pem?.cert && latest.key === pem.key) return;
      pem = latest;
      installCertificates();
      logger.log('info', 'the API has a new certificate', { file: own.cert });
    } catch (error) {
      logger.log(
        'warn',
        `the new certificate of the API cannot be used, and the old one stays: ${(error as Error).message}`,
        { file: own.cert },
      );
    }
  };
  if (own !== null) timer = clock.after(CHECK_INTERVAL_MS, () => checkFiles(own));

  return {
    get certificates() {
      return { cluster: keyring.tls.cert, ...(pem === null ? {} : { api: pem.cert }) };
    },
    close: () => timer?.cancel(),
  };
}
