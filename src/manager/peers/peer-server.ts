import { createServer, type Server, type Socket } from 'node:net';
import { createServer as createTlsServer, type TLSSocket } from 'node:tls';
import { decodeMessage } from '../../../raft/codec.js';
import type { ServerId } from '../../../raft/ids.js';
import type { Message } from '../../../raft/message.js';
import type { Endpoint } from '../shared/config.js';
import { checkPeer, recordBoots } from './check-peer.js';
import { PeerConnection } from './connection.js';
import { FrameProgress } from './frame-progress.js';
import type { FrameType } from './frames.js';
import { decodeHandoff, decodeMachineStatus, decodeWorkerHeartbeats } from './handoff.js';
import {
  decodeBoots,
  decodeHello,
  encodeJson,
  type Hello,
  type RejectionCode,
} from './handshake.js';
import type { PeerContext } from './peer-context.js';
import { SnapshotReceiver } from './snapshot-stream.js';
import { checkCertificate, MIN_TLS_VERSION, type PeerKeys } from './tls.js';

/** Accepts connections from other managers. Each must begin with a small, timely handshake. */
export class PeerServer {
  readonly #context: PeerContext;
  readonly #onPeer: (from: ServerId) => void;
  readonly #server: Server;
  readonly #handshaking = new Set<PeerConnection>();
  /** The newest connection of each kind by peer. A reconnect closes the older one. */
  readonly #messages = new Map<ServerId, PeerConnection>();
  readonly #snapshots = new Map<ServerId, PeerConnection>();
  #closing = false;

  /** `onPeer` is called when a peer has connected, and so can probably be reached. */
  constructor(context: PeerContext, onPeer: (from: ServerId) => void) {
    this.#context = context;
    this.#onPeer = onPeer;
    this.#server =
      context.keys === null
        ? createServer({ noDelay: true }, (socket) => this.#accept(socket))
        : this.#createTlsServer(context.keys);
  }

  #createTlsServer(keys: PeerKeys): Server {
    const { limits } = this.#context;
    const options = {
      requestCert: true,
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
        this.#count(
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
  listen(endpoint: Endpoint): Promise<Endpoint> {
    return new Promise((resolve, reject) => {
      this.#server.once('error', reject);
      this.#server.listen({ host: endpoint.host, port: endpoint.port, backlog: 128 }, () => {
        this.#server.off('error', reject);
        this.#server.on('error', (error) =>
          this.#context.log.log(
            'accept',
            'error',
            `the peer port could not accept a connection: ${error.message}`,
          ),
        );
        const address = this.#server.address();
        resolve(
          typeof address === 'object' && address !== null
            ? { host: address.address, port: address.port }
            : endpoint,
        );
      });
    });
  }

  /** Stops accepting connections. The owner of `context.connections` closes the open ones. */
  close(): Promise<void> {
    this.#closing = true;
    return new Promise((resolve) => {
      this.#server.close(() => resolve());
    });
  }

  /** Disconnects a peer. It receives the reason when it reconnects. */
  drop(from: ServerId, reason: RejectionCode): void {
    this.#messages.get(from)?.close(reason);
    this.#snapshots.get(from)?.close(reason);
  }

  get connected(): number {
    return this.#messages.size;
  }

  #accept(socket: Socket): void {
    const context = this.#context;
    if (this.#closing || this.#handshaking.size >= context.limits.maxHandshakes) {
      socket.on('error', () => {});
      this.#count(
        'tooManyHandshakes',
        `${socket.remoteAddress ?? '?'}`,
        'too many handshakes are in progress',
      );
      socket.destroy();
      return;
    }

    let hello: Hello | null = null;
    let release: (() => void) | null = null;
    let receiver: SnapshotReceiver | null = null;
    const progress = new FrameProgress();

    const connection: PeerConnection = new PeerConnection(socket, {
      partial: (bytes) => {
        if (hello?.purpose === 'messages' && progress.advance(bytes, context.clock.nowMs()))
          context.events.receiving(hello.serverId);
      },
      frame: (type, payload) => {
        progress.finish();
        if (hello === null) {
          hello = this.#onHello(connection, socket, type, payload);
          if (hello === null) return;
          deadline.cancel();
          release = context.boots.trackConnection(hello.serverId);
          if (hello.purpose === 'snapshot')
            receiver = new SnapshotReceiver(context, hello.serverId, connection);
          this.#onPeer(hello.serverId);
        } else if (receiver !== null) receiver.frame(type, payload);
        else if (type === 'message') this.#onMessage(connection, hello.serverId, payload);
        else if (type === 'handoff') this.#onHandoff(connection, hello.serverId, payload);
        else if (type === 'machineStatus')
          this.#onMachineStatus(connection, hello.serverId, payload);
        else if (type === 'workerHeartbeats')
          context.events.workerHeartbeats(decodeWorkerHeartbeats(payload));
        else if (type === 'boots') this.#onBoots(connection, hello.serverId, payload);
        else
          this.#end(connection, 'unexpectedFrame', `a ${type} frame where messages are expected`);
      },
      fault: (fault) => {
        if (hello === null && (fault === 'badMagic' || fault === 'version')) {
          this.#reject(
            connection,
            fault,
            fault === 'version'
              ? 'another version of the peer protocol is spoken here'
              : 'this is the peer port of a quorate manager; the API is on another port',
          );
        } else
          this.#end(
            connection,
            fault,
            hello === null ? 'in its handshake' : `from manager ${hello.name}`,
          );
      },
      closed: (reason) => {
        deadline.cancel();
        release?.();
        receiver?.ended(reason);
        context.connections.delete(connection);
        if (this.#handshaking.delete(connection) && reason === 'closed')
          this.#count('noHandshake', connection.remote, 'it closed before the handshake');
        for (const map of [this.#messages, this.#snapshots])
          if (hello !== null && map.get(hello.serverId) === connection) map.delete(hello.serverId);
      },
    });

    const deadline = context.clock.after(context.limits.handshakeMs, () =>
      this.#end(connection, 'handshakeTimeout', 'no handshake arrived in time'),
    );
    this.#handshaking.add(connection);
    context.connections.add(connection);
  }

  /** Checks the first frame. Returns null if the peer was rejected. */
  #onHello(
    connection: PeerConnection,
    socket: Socket,
    type: FrameType,
    payload: Uint8Array,
  ): Hello | null {
    const { self, keys, clusterId, clock } = this.#context;
    const hello = type === 'hello' ? decodeHello(payload) : null;
    if (hello === null) return this.#reject(connection, 'badHello', 'the handshake is invalid');
    if (this.#closing)
      return this.#reject(connection, 'shuttingDown', `${this.#describe(self)} is shutting down`);

    const certificateError =
      keys === null
        ? null
        : checkCertificate(socket as TLSSocket, clusterId, hello.serverId, clock);
    const rejection = certificateError ?? checkPeer(this.#context, hello);
    if (rejection !== null) return this.#reject(connection, ...rejection);

    // Only for incoming connections: a dialed manager is at the address that was dialed.
    this.#context.members.learnAddresses(hello.serverId, hello.addresses);
    if (hello.to !== self)
      return this.#reject(
        connection,
        'wrongServer',
        `this is ${this.#describe(self)}, not the expected disk of ${this.#describe(hello.to)}`,
      );

    this.#handshaking.delete(connection);
    const map = hello.purpose === 'messages' ? this.#messages : this.#snapshots;
    map.get(hello.serverId)?.close('replaced');
    map.set(hello.serverId, connection);
    connection.allowLargeFrames();
    connection.write('welcome', [encodeJson(this.#context.handshake())]);
    return hello;
  }

  #onMessage(connection: PeerConnection, from: ServerId, payload: Uint8Array): void {
    const { stats, self, events } = this.#context;
    let message: Message;
    try {
      message = decodeMessage(payload);
    } catch (error) {
      this.#end(
        connection,
        'badMessage',
        `${this.#describe(from)} sent an invalid message: ${(error as Error).message}`,
      );
      return;
    }

    if (message.from !== from || message.to !== self) {
      this.#end(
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
    if (handoff === null)
      this.#end(connection, 'badMessage', `${this.#describe(from)} sent an invalid handoff state`);
    else this.#context.events.handoff(handoff);
  }

  #onMachineStatus(connection: PeerConnection, from: ServerId, payload: Uint8Array): void {
    const status = decodeMachineStatus(payload);
    if (status === null)
      this.#end(
        connection,
        'badMessage',
        `${this.#describe(from)} sent an invalid status of its machine`,
      );
    else this.#context.events.machineStatus(from, status);
  }

  #onBoots(connection: PeerConnection, from: ServerId, payload: Uint8Array): void {
    const reported = decodeBoots(payload);
    if (reported === null)
      this.#end(connection, 'badMessage', `${this.#describe(from)} sent an invalid list of boots`);
    else recordBoots(this.#context, () => this.#context.boots.learn(reported));
  }

  #describe(server: ServerId): string {
    return `manager ${this.#context.members.getName(server)}`;
  }

  #reject(connection: PeerConnection, code: RejectionCode, text: string): null {
    this.#count(code, connection.remote, text);
    connection.write('rejection', [encodeJson({ code, text })]);
    connection.finish(code);
    return null;
  }

  #end(connection: PeerConnection, reason: string, text: string): void {
    this.#count(reason, connection.remote, text);
    connection.close(reason);
  }

  #count(reason: string, remote: string, text: string): void {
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
