/*
 * The peer port, which accepts connections from other managers. A connection goes through these
 * steps:
 *
 * 1. `#accept` admits the socket, unless too many handshakes are in progress. Without TLS, the user
 *    who has opened the socket is looked up first.
 * 2. The first frame must be a small `hello`, and must arrive in time. `#onFirstFrame` checks who
 *    the peer is, and answers with `welcome` or `rejection`.
 * 3. Depending on the purpose in the hello, the further frames are either one snapshot, or Raft
 *    messages and status reports. An invalid frame closes the connection.
 *
 * This manager sends its own messages over the connections that it dials (peer-link.ts).
 */

import { once } from 'node:events';
import { type AddressInfo, createServer, type Server, type Socket } from 'node:net';
import { createServer as createTlsServer, type TLSSocket } from 'node:tls';
import { decodeMessage } from '../../../raft/codec.ts';
import type { ServerId } from '../../../raft/ids.ts';
import type { Message } from '../../../raft/message.ts';
import type { Timer } from '../../shared/clock.ts';
import type { Endpoint } from '../shared/config.ts';
import { LocalToken } from '../shared/local-token.ts';
import { LocalUsers } from '../shared/local-users.ts';
import { checkPeer, type Rejection, recordBoots } from './check-peer.ts';
import { PeerConnection } from './connection.ts';
import { FrameProgress } from './frame-progress.ts';
import type { FrameFault, FrameType } from './frames.ts';
import { decodeHandoff, decodeMachineStatus, decodeWorkerHeartbeats } from './handoff.ts';
import {
  decodeBoots,
  decodeHello,
  encodeJson,
  type Hello,
  type RejectionCode,
} from './handshake.ts';
import type { PeerContext } from './peer-context.ts';
import { SnapshotReceiver } from './snapshot-receiver.ts';
import { checkCertificate, MIN_TLS_VERSION, type PeerKeys } from './tls.ts';

/** One accepted connection. */
interface Incoming {
  readonly socket: Socket;
  readonly connection: PeerConnection;
  readonly handshakeTimer: Timer;
  readonly progress: FrameProgress;
  /** Why the user who has opened the connection is refused, or null. */
  readonly userRejection: Rejection | null;
  /** Null until the handshake has succeeded. */
  peer: WelcomedPeer | null;
}

interface WelcomedPeer {
  readonly hello: Hello;
  /**
   * Open connections are counted for each start (*boot*) of a peer, to detect two running copies of
   * its disk (copied-disks.ts). This ends the count of this connection.
   */
  readonly releaseBoot: () => void;
  /** Null on a connection for messages. */
  readonly receiver: SnapshotReceiver | null;
}

export class PeerServer {
  readonly #context: PeerContext;
  readonly #onPeer: (from: ServerId) => void;
  readonly #server: Server;
  readonly #handshaking = new Set<PeerConnection>();
  /** The newest connection of each kind by peer. A reconnect closes the older one. */
  readonly #messageConnections = new Map<ServerId, PeerConnection>();
  readonly #snapshotConnections = new Map<ServerId, PeerConnection>();
  #closing = false;

  /** `onPeer` is called when a peer has connected, and so can probably be reached. */
  constructor(context: PeerContext, onPeer: (from: ServerId) => void) {
    this.#context = context;
    this.#onPeer = onPeer;
    this.#server =
      context.keys === null
        ? createServer({ noDelay: true }, (socket) => void this.#acceptPlain(socket))
        : this.#createTlsServer(context.keys);
  }

  #createTlsServer(keys: PeerKeys): Server {
    const { limits } = this.#context;
    const options = {
      requestCert: true,
      // `#checkHello` checks the certificate, so that the peer can be told why it is rejected.
      rejectUnauthorized: false,
      minVersion: MIN_TLS_VERSION,
      handshakeTimeout: limits.handshakeMs,
    } as const;
    const server = createTlsServer({ ...options, ...keys.tls }, (socket) => this.#accept(socket));
    keys.onChange(() => server.setSecureContext({ ...keys.tls, minVersion: MIN_TLS_VERSION }));

    // TLS handshakes in progress. Each costs a millisecond or two of CPU.
    let handshakes = 0;
    server.on('connection', (socket: Socket) => {
      handshakes += 1;
      if (handshakes > limits.maxHandshakes) socket.destroy();
    });
    // Exactly one of the next two events follows each connection.
    server.on('secureConnection', () => {
      handshakes -= 1;
    });
    server.on('tlsClientError', (error: NodeJS.ErrnoException, socket) => {
      handshakes -= 1;
      // A connection reset during the handshake is not a protocol error.
      if (error.code !== 'ECONNRESET')
        this.#recordRejection(
          'noTls',
          `${socket.remoteAddress ?? '?'}`,
          `its TLS handshake failed (${error.code ?? error.message})`,
        );

      // After a timeout, Node.js leaves the socket open.
      socket.destroy();
    });

    return server;
  }

  /** Rejects with the socket's error (EADDRINUSE, EACCES, ...). */
  async listen({ host, port }: Endpoint): Promise<Endpoint> {
    await once(this.#server.listen({ host, port, backlog: 128 }), 'listening');
    this.#server.on('error', ({ message }) =>
      this.#context.log.log(
        'accept',
        'error',
        `the peer port could not accept a connection: ${message}`,
      ),
    );

    const bound = this.#server.address() as AddressInfo | null;
    if (bound !== null) this.#localToken?.publish([bound]);
    return bound === null ? { host, port } : { host: bound.address, port: bound.port };
  }

  /** Stops accepting connections. The owner of `context.connections` closes the open ones. */
  close(): Promise<void> {
    this.#closing = true;
    const closed = new Promise<void>((resolve) => {
      this.#server.close(() => resolve());
    });
    this.#localToken?.withdraw();
    return closed;
  }

  /** Disconnects a peer. It receives the reason when it reconnects. */
  drop(from: ServerId, reason: RejectionCode): void {
    this.#messageConnections.get(from)?.close(reason);
    this.#snapshotConnections.get(from)?.close(reason);
  }

  /** Nothing is read from the socket until its user is known. */
  async #acceptPlain(socket: Socket): Promise<void> {
    socket.on('error', () => socket.destroy());
    const { localUsers } = this.#context;
    const users = localUsers instanceof LocalUsers ? localUsers : null;
    const userRejection = await users?.admit(socket).then(
      () => null,
      ({ message }: Error): Rejection => ['otherUser', message],
    );
    if (!socket.destroyed) this.#accept(socket, userRejection);
  }

  #accept(socket: Socket, userRejection: Rejection | null = null): void {
    const context = this.#context;
    if (this.#closing || this.#handshaking.size >= context.limits.maxHandshakes) {
      socket.on('error', () => {});
      this.#recordRejection(
        'tooManyHandshakes',
        `${socket.remoteAddress ?? '?'}`,
        'too many handshakes are in progress',
      );
      socket.destroy();
      return;
    }

    const connection = new PeerConnection(socket, {
      partial: (bytes) => this.#onPartialFrame(incoming, bytes),
      frame: (type, payload) => this.#onFrame(incoming, type, payload),
      fault: (fault) => this.#onFault(incoming, fault),
      closed: (reason) => this.#onClosed(incoming, reason),
    });
    const handshakeTimer = context.clock.after(context.limits.handshakeMs, () =>
      this.#abort(connection, 'handshakeTimeout', 'no handshake arrived in time'),
    );
    const progress = new FrameProgress();
    const incoming: Incoming = {
      socket,
      connection,
      handshakeTimer,
      progress,
      userRejection,
      peer: null,
    };

    this.#handshaking.add(connection);
    context.connections.add(connection);
  }

  /** A long message that is still arriving shows that its sender is alive. */
  #onPartialFrame({ peer, progress }: Incoming, bytes: number): void {
    if (peer?.hello.purpose !== 'messages') return;
    const { clock, events } = this.#context;
    const shouldReport = progress.advance(bytes, clock.nowMs());
    if (shouldReport) events.receiving(peer.hello.serverId);
  }

  #onFrame(incoming: Incoming, type: FrameType, payload: Uint8Array): void {
    const { connection, progress, peer } = incoming;
    progress.finish();

    if (peer === null) this.#onFirstFrame(incoming, type, payload);
    else if (peer.receiver !== null) peer.receiver.frame(type, payload);
    else this.#dispatch(connection, peer.hello.serverId, type, payload);
  }

  #onFirstFrame(incoming: Incoming, type: FrameType, payload: Uint8Array): void {
    const { connection, socket, handshakeTimer } = incoming;
    const hello = type === 'hello' ? decodeHello(payload) : null;
    if (hello === null) {
      this.#reject(connection, 'badHello', 'the handshake is invalid');
      return;
    }
    const rejection =
      incoming.userRejection ?? this.#checkLocalToken(hello) ?? this.#checkHello(socket, hello);
    if (rejection !== null) {
      this.#reject(connection, ...rejection);
      return;
    }
    this.#welcome(connection, hello);

    const { serverId, purpose } = hello;
    handshakeTimer.cancel();
    incoming.peer = {
      hello,
      releaseBoot: this.#context.boots.trackConnection(serverId),
      receiver:
        purpose === 'snapshot' ? new SnapshotReceiver(this.#context, serverId, connection) : null,
    };
    this.#onPeer(serverId);
  }

  #checkLocalToken({ localToken }: Hello): Rejection | null {
    if (this.#localToken?.accepts(localToken) ?? true) return null;
    return [
      'otherUser',
      'this manager admits only managers that can read its token in ~/.quorate/tokens. Run all managers as one user with one HOME, or start them with --tls, or with --insecure to trust every user',
    ];
  }

  get #localToken(): LocalToken | null {
    const { localUsers } = this.#context;
    return localUsers instanceof LocalToken ? localUsers : null;
  }

  #dispatch(
    connection: PeerConnection,
    from: ServerId,
    type: FrameType,
    payload: Uint8Array,
  ): void {
    switch (type) {
      case 'message':
        this.#onMessage(connection, from, payload);
        return;
      case 'handoff':
        this.#onHandoff(connection, from, payload);
        return;
      case 'machineStatus':
        this.#onMachineStatus(connection, from, payload);
        return;
      case 'workerHeartbeats':
        this.#context.events.workerHeartbeats(decodeWorkerHeartbeats(payload));
        return;
      case 'boots':
        this.#onBoots(connection, from, payload);
        return;
      default:
        this.#abort(connection, 'unexpectedFrame', `a ${type} frame where messages are expected`);
    }
  }

  #onFault({ connection, peer }: Incoming, fault: FrameFault): void {
    if (peer !== null) {
      this.#abort(connection, fault, `from manager ${peer.hello.name}`);
    } else if (fault === 'version') {
      const text =
        'the two managers run releases that cannot share a cluster. See docs/operations/upgrade.md';
      this.#reject(connection, fault, text);
    } else if (fault === 'badMagic') {
      const text = 'this is the peer port of a quorate manager; the API is on another port';
      this.#reject(connection, fault, text);
    } else {
      this.#abort(connection, fault, 'in its handshake');
    }
  }

  #onClosed({ connection, handshakeTimer, peer }: Incoming, reason: string): void {
    handshakeTimer.cancel();
    peer?.releaseBoot();
    peer?.receiver?.ended(reason);
    this.#context.connections.delete(connection);

    const wasHandshaking = this.#handshaking.delete(connection);
    if (wasHandshaking && reason === 'closed')
      this.#recordRejection('noHandshake', connection.remote, 'it closed before the handshake');

    if (peer === null) return;
    const connections = this.#getConnections(peer.hello);
    if (connections.get(peer.hello.serverId) === connection)
      connections.delete(peer.hello.serverId);
  }

  #getConnections({ purpose }: Hello): Map<ServerId, PeerConnection> {
    return purpose === 'messages' ? this.#messageConnections : this.#snapshotConnections;
  }

  /** Returns null if the peer may connect. Also takes over the addresses of a proven member. */
  #checkHello(socket: Socket, hello: Hello): Rejection | null {
    const { self, keys, clusterId, clock } = this.#context;
    if (this.#closing) return ['shuttingDown', `${this.#describe(self)} is shutting down`];

    const certificateError =
      keys === null
        ? null
        : checkCertificate(socket as TLSSocket, clusterId, hello.serverId, clock);
    const rejection = certificateError ?? checkPeer(this.#context, hello);
    if (rejection !== null) return rejection;

    // Only for incoming connections: a dialed manager is at the address that was dialed.
    this.#context.members.learnAddresses(hello.serverId, hello.addresses);
    if (hello.to !== self)
      return [
        'wrongServer',
        `this is ${this.#describe(self)}, not the expected disk of ${this.#describe(hello.to)}`,
      ];
    return null;
  }

  #welcome(connection: PeerConnection, hello: Hello): void {
    this.#handshaking.delete(connection);
    const connections = this.#getConnections(hello);
    connections.get(hello.serverId)?.close('replaced');
    connections.set(hello.serverId, connection);
    connection.allowLargeFrames();
    connection.write('welcome', [encodeJson(this.#context.handshake())]);
  }

  #onMessage(connection: PeerConnection, from: ServerId, payload: Uint8Array): void {
    const { stats, self, events } = this.#context;
    let message: Message;
    try {
      message = decodeMessage(payload);
    } catch (error) {
      this.#abort(
        connection,
        'badMessage',
        `${this.#describe(from)} sent an invalid message: ${(error as Error).message}`,
      );
      return;
    }

    if (message.from !== from || message.to !== self) {
      this.#abort(
        connection,
        'wrongSender',
        `${this.#describe(from)} sent a message from ${this.#describe(message.from)} to ${this.#describe(message.to)}`,
      );
      return;
    }

    stats.messagesReceived += 1;
    events.message(message);
  }

  #onHandoff(connection: PeerConnection, from: ServerId, payload: Uint8Array): void {
    const handoff = decodeHandoff(payload);
    if (handoff === null) this.#refuseInvalid(connection, from, 'handoff state');
    else this.#context.events.handoff(handoff);
  }

  #onMachineStatus(connection: PeerConnection, from: ServerId, payload: Uint8Array): void {
    const status = decodeMachineStatus(payload);
    if (status === null) this.#refuseInvalid(connection, from, 'status of its machine');
    else this.#context.events.machineStatus(from, status);
  }

  #onBoots(connection: PeerConnection, from: ServerId, payload: Uint8Array): void {
    const reported = decodeBoots(payload);
    if (reported === null) this.#refuseInvalid(connection, from, 'list of boots');
    else recordBoots(this.#context, () => this.#context.boots.learn(reported));
  }

  #refuseInvalid(connection: PeerConnection, from: ServerId, what: string): void {
    this.#abort(connection, 'badMessage', `${this.#describe(from)} sent an invalid ${what}`);
  }

  #describe(server: ServerId): string {
    return `manager ${this.#context.members.getName(server)}`;
  }

  /** Tells the peer why it is rejected, and closes the connection. */
  #reject(connection: PeerConnection, code: RejectionCode, text: string): void {
    this.#recordRejection(code, connection.remote, text);
    connection.write('rejection', [encodeJson({ code, text })]);
    connection.finish(code);
  }

  /** Closes the connection without telling the peer why. */
  #abort(connection: PeerConnection, reason: string, text: string): void {
    this.#recordRejection(reason, connection.remote, text);
    connection.close(reason);
  }

  #recordRejection(reason: string, remote: string, text: string): void {
    const { rejected } = this.#context.stats;
    rejected[reason] = (rejected[reason] ?? 0) + 1;
    this.#context.log.log(
      `rejected:${reason}`,
      'warn',
      `a connection on the peer port was rejected (${reason}): ${text}`,
      { remote, code: reason },
    );
  }
}
