import { connect, type Socket } from 'node:net';
import { connect as connectTls, type TLSSocket } from 'node:tls';
import type { ServerId } from '../../../raft/ids.js';
import { parseEndpoint } from '../../shared/endpoint.js';
import type { Endpoint } from '../shared/config.js';
import { checkPeer } from './check-peer.js';
import { PeerConnection } from './connection.js';
import type { FrameType } from './frames.js';
import {
  type ConnectionPurpose,
  decodeRejection,
  decodeWelcome,
  encodeJson,
  type Handshake,
  type Hello,
  isFatal,
} from './handshake.js';
import type { PeerContext } from './peer-context.js';
import { checkCertificate, MIN_TLS_VERSION, type PeerKeys } from './tls.js';

export interface DialEvents {
  /** The handshake succeeded: the connection may be used. */
  connected(connection: PeerConnection): void;
  frame(type: FrameType, payload: Uint8Array): void;
  /**
   * Called exactly once, even if the handshake failed. `rejected` is true if either side has
   * rejected the other.
   */
  ended(reason: string, rejected: boolean): void;
}

/** Connects to `to` and starts the handshake. Returns null if no address is known. */
export function dial(
  context: PeerContext,
  to: ServerId,
  purpose: ConnectionPurpose,
  events: DialEvents,
): PeerConnection | null {
  const endpoint = parseEndpoint(context.members.getAddresses(to)?.peer ?? '');
  if (endpoint === null) return null;

  let connected = false;
  let rejected = false;
  let release: (() => void) | null = null;
  const address = `${endpoint.host}:${endpoint.port}`;

  const reject = (reason: string, text: string): void => {
    // 'stillConnected' ends when the peer notices our restart, so it gets no log line or long
    // backoff.
    rejected = reason !== 'stillConnected';
    if (rejected)
      context.log.log(
        `dial:${to}:${reason}`,
        'warn',
        `no connection to manager ${context.members.getName(to)} at ${address} (${reason}): ${text}`,
        { peer: context.members.getName(to), code: reason },
      );
    connection.close(reason);
  };

  /** Returns null if the peer is accepted, else a code and a message. */
  const checkWelcome = (handshake: Handshake | null): readonly [string, string] | null => {
    if (handshake === null) return ['badWelcome', 'its response to the handshake is invalid'];
    if (handshake.serverId !== to)
      return ['wrongServer', `another disk responds there, of manager ${handshake.name}`];
    const rejection = checkPeer(context, handshake);
    if (rejection === null) release = context.boots.trackConnection(to);
    return rejection;
  };

  const onWelcome = (payload: Uint8Array): void => {
    const problem = checkWelcome(decodeWelcome(payload));
    if (problem !== null) {
      reject(...problem);
      return;
    }

    connected = true;
    deadline.cancel();
    connection.allowLargeFrames();
    events.connected(connection);
  };

  const { keys } = context;
  const socket =
    keys === null
      ? connect({ ...endpoint, noDelay: true })
      : connectSecurely(endpoint, keys, (socket) => {
          const certificateError = checkCertificate(socket, context.clusterId, to, context.clock);
          if (certificateError === null) return true;
          reject(...certificateError);
          return false;
        });

  const connection = new PeerConnection(socket, {
    frame: (type, payload) => {
      if (connected) events.frame(type, payload);
      else if (type === 'welcome') onWelcome(payload);
      else if (type === 'rejection') {
        const { code, text } = decodeRejection(payload);
        reject(code, text);
        if (isFatal(code)) context.onRetired(code, text);
      } else connection.close('badWelcome');
    },
    fault: (fault) => {
      if (!connected)
        reject(
          fault,
          'another program, or another version of Quorate, responds there: check the address and the versions',
        );
      else connection.close(fault);
    },
    closed: (reason) => {
      deadline.cancel();
      release?.();
      context.connections.delete(connection);
      if (!connected && NO_TLS.test(reason))
        reject(
          'noTls',
          'only one of the two managers uses TLS: start all of them with the same options',
        );
      events.ended(reason, rejected);
    },
  });
  context.connections.add(connection);

  const deadline = context.clock.after(context.limits.handshakeMs, () =>
    connection.close('handshakeTimeout'),
  );
  const hello: Hello = { ...context.handshake(), purpose, to };
  connection.write('hello', [encodeJson(hello)]);
  return connection;
}

/** OpenSSL's error codes if the peer does not use TLS. */
const NO_TLS = /^(?:EPROTO|ERR_SSL_WRONG_VERSION_NUMBER|ERR_SSL_PACKET_LENGTH_TOO_LONG)$/;

/** Connects over TLS, and sends nothing until `accepts` has checked the peer's certificate. */
function connectSecurely(
  endpoint: Endpoint,
  { tls }: PeerKeys,
  accepts: (socket: TLSSocket) => boolean,
): Socket {
  // `accepts` checks the server id in the certificate instead of the host name.
  const checkServerIdentity = (): undefined => undefined;
  const socket = connectTls({
    ...endpoint,
    ...tls,
    rejectUnauthorized: false,
    checkServerIdentity,
    minVersion: MIN_TLS_VERSION,
  });
  socket.cork();
  socket.once('secureConnect', () => {
    if (accepts(socket)) socket.uncork();
  });
  return socket;
}
