import { encodeMessage } from '../../../raft/codec.ts';
import type { ServerId } from '../../../raft/ids.ts';
import type { Message } from '../../../raft/message.ts';
import type { Timer } from '../../shared/clock.ts';
import { jitter } from '../../shared/random.ts';
import { LimitedLog } from '../shared/log-limit.ts';
import type { PeerConnection } from './connection.ts';
import { type DialFailure, dial } from './dial.ts';
import type { FrameType } from './frames.ts';
import { encodeBoots } from './handshake.ts';
import type { PeerContext } from './peer-context.ts';

/** A shorter outage, such as a restart of the peer, gets no warning. */
const WARN_AFTER_MS = 5000;
const REPEAT_WARNING_MS = 300_000;

/** A reconnecting link to one peer. Drops and reports messages while it is down or full. */
export class PeerLink {
  readonly #context: PeerContext;
  readonly server: ServerId;
  /** Null while waiting for the next attempt. */
  #connection: PeerConnection | null = null;
  /** Whether the handshake on `#connection` has succeeded. */
  #isConnected = false;
  #backoffMs: number;
  #redial: Timer | null = null;
  /** Messages to send after the handshake. */
  #waiting: (readonly Uint8Array[])[] = [];
  #waitingBytes = 0;
  #isReportScheduled = false;
  #closed = false;
  /** Holds back the warnings that have been logged in this outage. Null before the first warning. */
  #warnings: LimitedLog | null = null;
  /** Why the last attempt to connect has failed. Null if it has succeeded. */
  failure: DialFailure | null = null;
  connectedAt = 0;
  /** When the last connection broke; null if there was none. */
  disconnectedAt: number | null = null;
  readonly #createdAt: number;

  constructor(context: PeerContext, server: ServerId) {
    this.#context = context;
    this.server = server;
    this.#backoffMs = context.limits.minBackoffMs;
    this.#createdAt = context.clock.nowMs();
  }

  get connected(): boolean {
    return this.#isConnected;
  }

  /** Connects now, unless a connection is open or being made. */
  dial(): void {
    if (this.#closed || this.#connection !== null) return;
    this.#redial?.cancel();
    this.#redial = null;
    this.#connection = dial(this.#context, this.server, 'messages', {
      connected: (connection) => this.#onConnected(connection),
      // This connection only sends. The peer answers over a connection of its own.
      frame: (type) =>
        this.#connection?.close(type === 'rejection' ? 'rejected' : 'unexpectedFrame'),
      ended: (reason, failure) => this.#onClosed(reason, failure),
    });
    if (this.#connection === null) this.#onClosed('noAddress', null);
  }

  send(message: Message): void {
    if (this.#closed) return;
    const { stats } = this.#context;
    const connection = this.#connection;
    if (connection === null || this.#isFull(connection)) {
      stats.messagesDropped += 1;
      this.#reportUnreachable();
      return;
    }

    const chunks = encodeMessage(message);
    stats.messagesSent += 1;
    if (this.#isConnected) {
      connection.write('message', chunks);
      return;
    }

    this.#waiting.push(chunks);
    for (const chunk of chunks) this.#waitingBytes += chunk.length;
  }

  /** Drops the frame if the link is down or full. The same information is resent periodically. */
  sendUnlessBusy(type: FrameType, payload: Uint8Array): void {
    const connection = this.#connection;
    if (connection === null || !this.#isConnected) return;
    if (!this.#isFull(connection)) connection.write(type, [payload]);
  }

  #isFull(connection: PeerConnection): boolean {
    const queuedBytes = this.#isConnected ? connection.queuedBytes : this.#waitingBytes;
    return queuedBytes > this.#context.limits.maxQueueBytes;
  }

  /** Sends the newest known start (*boot*) of each manager, which exposes old copies of disks. */
  sendBoots(): void {
    if (this.#isConnected)
      this.#connection?.write('boots', [encodeBoots(this.#context.boots.seen)]);
  }

  /** Closes the connection. The next handshake checks the peer again. */
  drop(reason: string): void {
    this.#connection?.close(reason);
  }

  flush(): void {
    if (this.#isConnected) this.#connection?.flush();
  }

  close(): void {
    this.#closed = true;
    this.#redial?.cancel();
    this.#connection?.close('closed');
  }

  #onConnected(connection: PeerConnection): void {
    this.#isConnected = true;
    this.connectedAt = this.#context.clock.nowMs();
    this.#backoffMs = this.#context.limits.minBackoffMs;
    this.#context.stats.connectionsOpened += 1;
    this.#clearFailure();

    // Send the boots before any message, so that the peer does not vote for an old copy of a disk.
    this.sendBoots();
    const waiting = this.#waiting;
    this.#waiting = [];
    this.#waitingBytes = 0;
    for (const chunks of waiting) connection.write('message', chunks);
  }

  #onClosed(reason: string, failure: DialFailure | null): void {
    const { limits, clock, members } = this.#context;
    const wasStable = this.#isConnected && clock.nowMs() - this.connectedAt > limits.minBackoffMs;
    const mayHaveLostMessages = this.#isConnected || this.#waiting.length > 0;
    if (this.#isConnected) this.#recordDisconnect(reason);
    else members.noteUnreachable(this.server);

    this.#connection = null;
    this.#isConnected = false;
    this.#context.stats.messagesDropped += this.#waiting.length;
    this.#waiting = [];
    this.#waitingBytes = 0;
    if (this.#closed) return;

    if (failure !== null) this.#recordFailure(reason, failure);
    if (mayHaveLostMessages) this.#reportUnreachable();
    if (reason === 'ECONNREFUSED') this.#context.events.refused(this.server);

    // Redial a stable peer at once: a refused connection then shows that its process has ended.
    const waitMs = wasStable ? 0 : this.#takeBackoffMs(failure?.isRejection === true);
    this.#redial = clock.after(waitMs, () => this.dial());
  }

  #recordDisconnect(reason: string): void {
    const { log, clock, members } = this.#context;
    if (!this.#closed) {
      const peer = members.getName(this.server);
      const text = `the connection to manager ${peer} broke (${reason}), and will be made again`;
      log.log(`link:${this.server}`, 'info', text, { peer, reason });
    }
    this.disconnectedAt = clock.nowMs();
  }

  #recordFailure(code: string, failure: DialFailure): void {
    const { logger, clock, members } = this.#context;
    const { address, text, isRejection } = failure;
    this.failure = failure;
    const downMs = clock.nowMs() - (this.disconnectedAt ?? this.#createdAt);
    const mayBeRestarting = !isRejection && downMs < WARN_AFTER_MS;
    if (mayBeRestarting) return;

    const peer = members.getName(this.server);
    const message = `no connection to manager ${peer} at ${address}: ${text}`;
    this.#warnings ??= new LimitedLog(logger, clock, REPEAT_WARNING_MS);
    this.#warnings.log(`${address} ${code}`, 'warn', message, { peer, code });
  }

  #clearFailure(): void {
    const { logger, members } = this.#context;
    const peer = members.getName(this.server);
    if (this.#warnings !== null) logger.log('info', `manager ${peer} is connected now`, { peer });
    this.#warnings = null;
    this.failure = null;
  }

  /** Returns the pause before the next attempt, and doubles the pause after that. */
  #takeBackoffMs(rejected: boolean): number {
    const { limits, random } = this.#context;
    const waitMs = jitter(
      random,
      rejected ? Math.max(this.#backoffMs, limits.rejectedBackoffMs) : this.#backoffMs,
    );
    this.#backoffMs = Math.min(this.#backoffMs * 2, limits.maxBackoffMs);
    return waitMs;
  }

  /** Reports once for all messages dropped in this iteration, and never from within `send`. */
  #reportUnreachable(): void {
    if (this.#isReportScheduled) return;
    this.#isReportScheduled = true;
    this.#context.clock.soon(() => {
      this.#isReportScheduled = false;
      if (!this.#closed) this.#context.events.unreachable(this.server);
    });
  }
}
