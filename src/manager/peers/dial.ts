import { connect, isIP, type Socket } from 'node:net';
import { connect as connectTls, type TLSSocket } from 'node:tls';
import type { ServerId } from '../../../raft/ids.ts';
import type { Timer } from '../../shared/clock.ts';
import { parseEndpoint } from '../../shared/endpoint.ts';
import { hostNames } from '../../shared/host-names.ts';
import { readLocalToken, usesLocalTokens } from '../../shared/local-tokens.ts';
import { type Endpoint, formatEndpoint } from '../shared/config.ts';
import { checkPeer } from './check-peer.ts';
import { PeerConnection } from './connection.ts';
import type { FrameFault, FrameType } from './frames.ts';
import {
  type ConnectionPurpose,
  decodeRejection,
  decodeWelcome,
  encodeJson,
  type Handshake,
  type Hello,
  isFatal,
} from './handshake.ts';
import type { PeerContext } from './peer-context.ts';
import { checkCertificate, MIN_TLS_VERSION, type PeerKeys } from './tls.ts';

export interface DialEvents {
  /** The handshake succeeded: the connection may be used. */
  connected(connection: PeerConnection): void;
  frame(type: FrameType, payload: Uint8Array): void;
  /** Called exactly once. `failure` is null if the handshake had succeeded. */
  ended(reason: string, failure: DialFailure | null): void;
}

/** Why an attempt to connect has failed. */
export interface DialFailure {
  /** The host and port that were dialled. */
  readonly address: string;
  /** The reason, for people. */
  readonly text: string;
  /** Whether either side has rejected the other. */
  readonly isRejection: boolean;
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

  const { connection, socket } = new OutgoingConnection(context, to, endpoint, events);
  const greet = (localToken?: string): void => {
    const hello: Hello = { ...context.handshake(), purpose, to, localToken };
    connection.write('hello', [encodeJson(hello)]);
  };

  if (usesLocalTokens && context.keys === null)
    socket.once('connect', () => greet(readLocalToken(socket)));
  else greet();
  return connection;
}

/** Waits for the peer's answer to the hello, and passes all later frames on to `events`. */
class OutgoingConnection {
  readonly connection: PeerConnection;
  readonly socket: Socket;
  readonly #context: PeerContext;
  readonly #to: ServerId;
  readonly #endpoint: Endpoint;
  readonly #events: DialEvents;
  readonly #handshakeTimer: Timer;
  #isWelcomed = false;
  /** Why either side has rejected the other, or null if neither has. */
  #rejection: string | null = null;
  /** The IP addresses of the peer's host name. Null while the lookup is waiting. */
  #ipAddresses: string[] | null;
  /**
   * Open connections are counted for each start (*boot*) of a peer, to detect two running copies of
   * its disk (copied-disks.ts). This ends the count of this connection. Null until the welcome.
   */
  #releaseBoot: (() => void) | null = null;

  constructor(context: PeerContext, to: ServerId, endpoint: Endpoint, events: DialEvents) {
    this.#context = context;
    this.#to = to;
    this.#endpoint = endpoint;
    this.#events = events;

    this.#ipAddresses = isIP(endpoint.host) === 0 ? null : [];
    this.socket = this.#openSocket().on('lookup', (error, address) => {
      this.#ipAddresses = error ? [] : [...(this.#ipAddresses ?? []), address];
    });
    this.connection = new PeerConnection(this.socket, {
      frame: (type, payload) => this.#onFrame(type, payload),
      fault: (fault) => this.#onFault(fault),
      closed: (reason) => this.#onClosed(reason),
    });
    context.connections.add(this.connection);
    this.#handshakeTimer = context.clock.after(context.limits.handshakeMs, () =>
      this.connection.close('handshakeTimeout'),
    );
  }

  #openSocket(): Socket {
    const { keys, clusterId, clock } = this.#context;
    if (keys === null)
      return connect({ ...this.#endpoint, ...hostNames.getConnectOptions(), noDelay: true });

    return connectSecurely(this.#endpoint, keys, (socket) => {
      const certificateError = checkCertificate(socket, clusterId, this.#to, clock);
      if (certificateError === null) return true;
      this.#reject(...certificateError);
      return false;
    });
  }

  #onFrame(type: FrameType, payload: Uint8Array): void {
    if (this.#isWelcomed) this.#events.frame(type, payload);
    else if (type === 'welcome') this.#onWelcome(payload);
    else if (type === 'rejection') this.#onRejection(payload);
    else this.connection.close('badWelcome');
  }

  #onWelcome(payload: Uint8Array): void {
    const problem = this.#checkWelcome(decodeWelcome(payload));
    if (problem !== null) {
      this.#reject(...problem);
      return;
    }

    this.#releaseBoot = this.#context.boots.trackConnection(this.#to);
    this.#isWelcomed = true;
    this.#handshakeTimer.cancel();
    this.connection.allowLargeFrames();
    this.#events.connected(this.connection);
  }

  /** Returns null if the peer is accepted, else a code and a message. */
  #checkWelcome(handshake: Handshake | null): readonly [string, string] | null {
    if (handshake === null) return ['badWelcome', 'its response to the handshake is invalid'];
    if (handshake.serverId !== this.#to)
      return ['wrongServer', `another disk responds there, of manager ${handshake.name}`];
    return checkPeer(this.#context, handshake);
  }

  #onRejection(payload: Uint8Array): void {
    const { code, text } = decodeRejection(payload);
    this.#reject(code, text);
    // The peer says that this manager must stop for good, for example because it was removed.
    if (isFatal(code)) this.#context.onRetired(code, text);
  }

  #onFault(fault: FrameFault): void {
    if (this.#isWelcomed) this.connection.close(fault);
    else
      this.#reject(
        fault,
        'another program, or another version of Quorate, responds there: check the address and the versions',
      );
  }

  #onClosed(reason: string): void {
    this.#handshakeTimer.cancel();
    this.#releaseBoot?.();
    this.#context.connections.delete(this.connection);

    if (!this.#isWelcomed && NO_TLS.test(reason))
      this.#reject(
        'noTls',
        'only one of the two managers uses TLS: start all of them with the same options',
      );
    this.#events.ended(reason, this.#isWelcomed ? null : this.#describeFailure(reason));
  }

  #describeFailure(reason: string): DialFailure {
    const address = formatEndpoint(this.#endpoint);
    if (this.#rejection !== null)
      return { address, text: `${this.#rejection} (${reason})`, isRejection: true };
    if (this.#ipAddresses === null && reason === 'handshakeTimeout')
      return { address, text: 'the lookup of its name is still waiting', isRejection: false };

    const text = FAILURE_TEXTS[reason] ?? `the connection failed with ${reason}`;
    const found = this.#ipAddresses?.join(' and ') ?? '';
    const suffix = found === '' ? '' : ` (its name stands for ${found})`;
    return { address, text: text + suffix, isRejection: false };
  }

  #reject(reason: string, text: string): void {
    // 'stillConnected' ends when the peer notices our restart, so it gets no log line or long
    // backoff.
    if (reason !== 'stillConnected') this.#rejection = text;
    this.connection.close(reason);
  }
}

const FAILURE_TEXTS: { readonly [reason: string]: string } = {
  ECONNREFUSED: 'the connection was refused',
  EHOSTUNREACH: 'there is no route to its machine',
  ENETUNREACH: 'there is no route to its network',
  ETIMEDOUT: 'the connection timed out',
  handshakeTimeout: 'the connection timed out',
  ENOTFOUND: 'its name is unknown',
  EAI_AGAIN: 'the lookup of its name got no answer from a name server',
};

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
    ...hostNames.getConnectOptions({ usesLastAnswer: true }),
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
