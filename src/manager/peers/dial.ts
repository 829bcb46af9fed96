import { connect, type Socket } from 'node:net';
import { type TLSSocket, connect as connectTls } from 'node:tls';
import type { ServerId } from '../../../raft/ids.js';
import { Connection } from './connection.js';
import type { FrameType } from './frames.js';
import {
  type Handshake,
  decodeRefusal,
  decodeWelcome,
  encodeJson,
  type Hello,
  isFinal,
  type Purpose,
} from './handshake.js';
import { checkPeer } from './check-peer.js';
import type { Endpoint } from '../shared/config.js';
import { certificateProblem, type PeerKeys, TLS_VERSION_MIN } from './tls.js';
import { parseEndpoint } from '../../endpoint.js';
import type { PeerContext } from './peer-context.js';

export interface DialEvents {
  /** The handshake succeeded: the connection may be used. */
  linked(connection: Connection): void;
  frame(type: FrameType, payload: Uint8Array): void;
  /**
   * Called exactly once, even if the handshake failed. `refused` is true if one side refused the
   * other.
   */
  ended(reason: string, refused: boolean): void;
}

/**
 * Connects to `to`, and starts the handshake. Returns the connection, or null if no address is
 * known.
 */
export function dial(
  context: PeerContext,
  to: ServerId,
  purpose: Purpose,
  events: DialEvents,
): Connection | null {
  const endpoint = parseEndpoint(context.members.addressesOf(to)?.peer ?? '');
  if (endpoint === null) return null;
  let linked = false;
  let refused = false;
  let release: (() => void) | null = null;
  const where = `${endpoint.host}:${endpoint.port}`;

  const refuse = (reason: string, text: string): void => {
    // 'stillConnected' passes in a moment, when the peer notices that the connections of an earlier
    // start are gone: no log line, no long pause.
    refused = reason !== 'stillConnected';
    if (refused)
      context.log.log(
        `dial:${to}:${reason}`,
        'warn',
        `no connection to manager ${context.members.nameOf(to)} at ${where} (${reason}): ${text}`,
        {
          peer: context.members.nameOf(to),
          code: reason,
        },
      );
    connection.close(reason);
  };

  /** Returns null if the peer is accepted, else a code and a text. */
  const problemWith = (card: Handshake | null): readonly [string, string] | null => {
    if (card === null) return ['badWelcome', 'its answer to the handshake is invalid'];
    if (card.serverId !== to)
      return ['wrongServer', `another disk answers there, of manager ${card.name}`];
    const refusal = checkPeer(context, card);
    if (refusal === null) release = context.starts.trackConnection(to);
    return refusal;
  };

  const onWelcome = (payload: Uint8Array): void => {
    const wrong = problemWith(decodeWelcome(payload));
    if (wrong !== null) {
      refuse(...wrong);
      return;
    }
    linked = true;
    deadline.cancel();
    connection.allowLargeFrames();
    events.linked(connection);
  };

  const { keys } = context;
  const socket =
    keys === null
      ? connect({ ...endpoint, noDelay: true })
      : connectSecurely(endpoint, keys, (socket) => {
          const flaw = certificateProblem(socket, context.clusterId, to, context.clock);
          if (flaw === null) return true;
          refuse(...flaw);
          return false;
        });
  const connection = new Connection(socket, {
    frame: (type, payload) => {
      if (linked) events.frame(type, payload);
      else if (type === 'welcome') onWelcome(payload);
      else if (type === 'refusal') {
        const { code, text } = decodeRefusal(payload);
        refuse(code, text);
        if (isFinal(code)) context.onRetired(code, text);
      } else connection.close('badWelcome');
    },
    fault: (fault) => {
      if (!linked)
        refuse(
          fault,
          'another program, or another version of Quorate, answers there: check the address and the versions',
        );
      else connection.close(fault);
    },
    closed: (reason) => {
      deadline.cancel();
      release?.();
      context.connections.delete(connection);
      if (!linked && NO_TLS.test(reason))
        refuse(
          'noTls',
          'only one of the two managers uses TLS: start all of them with the same options',
        );
      events.ended(reason, refused);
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
    minVersion: TLS_VERSION_MIN,
  });
  socket.cork();
  socket.once('secureConnect', () => {
    if (accepts(socket)) socket.uncork();
  });
  return socket;
}
