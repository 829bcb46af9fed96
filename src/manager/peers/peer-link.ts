import { encodeMessage } from '../../../raft/codec.js';
import type { ServerId } from '../../../raft/ids.js';
import type { Message } from '../../../raft/message.js';
import type { Timer } from '../../clock.js';
import { jitter } from '../../random.js';
import { encodeBriefing, encodeMachineStatus } from './handoff.js';
import type { Connection } from './connection.js';
import { dial } from './dial.js';
import { encodeStarts } from './handshake.js';
import type { PeerContext } from './peer-context.js';
import type { FrameType } from './frames.js';
import type { Briefing, MachineStatus } from './transport.js';

/**
 * The outgoing connection to one peer, made again whenever it breaks. Drops messages while there is
 * none or its queue is full, and reports that.
 */
export class PeerLink {
  readonly #context: PeerContext;
  readonly server: ServerId;
  /** Null while waiting for the next attempt. */
  #connection: Connection | null = null;
  #linked = false;
  #backoffMs: number;
  #redial: Timer | null = null;
  /** Messages to send after the handshake. */
  #waiting: (readonly Uint8Array[])[] = [];
  #waitingBytes = 0;
  #unreachableDue = false;
  #closed = false;
  connectedAtMs = 0;
  /** When the last connection broke; null if there was none. */
  brokenAtMs: number | null = null;

  constructor(context: PeerContext, server: ServerId) {
    this.#context = context;
    this.server = server;
    this.#backoffMs = context.limits.backoffMinMs;
  }

  get linked(): boolean {
    return this.#linked;
  }

  /** Connects now, unless a connection is open or being made. */
  dial(): void {
    if (this.#closed || this.#connection !== null) return;
    this.#redial?.cancel();
    this.#redial = null;
    this.#connection = dial(this.#context, this.server, 'messages', {
      linked: (connection) => this.#connected(connection),
      frame: (type) => this.#connection?.close(type === 'refusal' ? 'refused' : 'unexpectedFrame'),
      ended: (reason, refused) => this.#ended(reason, refused),
    });
    if (this.#connection === null) this.#ended('noAddress', false);
  }

  send(message: Message): void {
    if (this.#closed) return;
    const { limits, stats } = this.#context;
    const connection = this.#connection;
    if (
      connection === null ||
      (this.#linked ? connection.queuedBytes : this.#waitingBytes) > limits.queueBytesMax
    ) {
      stats.messagesDropped += 1;
      this.#reportUnreachable();
      return;
    }
    const chunks = encodeMessage(message);
    stats.messagesSent += 1;
    if (this.#linked) {
      connection.write('message', chunks);
      return;
    }
    this.#waiting.push(chunks);
    for (const chunk of chunks) this.#waitingBytes += chunk.length;
  }

  sendBriefing(briefing: Briefing): void {
    this.#sendUnlessBusy('briefing', encodeBriefing(briefing));
  }

  sendMachineStatus(status: MachineStatus): void {
    this.#sendUnlessBusy('machineStatus', encodeMachineStatus(status));
  }

  /**
   * Drops the frame if there is no connection or its queue is full, because the next frame of this
   * type replaces it.
   */
  #sendUnlessBusy(type: FrameType, payload: Uint8Array): void {
    const connection = this.#connection;
    if (
      connection !== null &&
      this.#linked &&
      connection.queuedBytes <= this.#context.limits.queueBytesMax
    )
      connection.write(type, [payload]);
  }

  /** Sends the newest known start of each server. */
  sendStarts(): void {
    if (this.#linked) this.#connection?.write('starts', [encodeStarts(this.#context.starts.seen)]);
  }

  /** Closes the connection. The next handshake checks the peer again. */
  drop(reason: string): void {
    this.#connection?.close(reason);
  }

  flush(): void {
    if (this.#linked) this.#connection?.flush();
  }

  close(): void {
    this.#closed = true;
    this.#redial?.cancel();
    this.#connection?.close('closed');
  }

  #connected(connection: Connection): void {
    this.#linked = true;
    this.connectedAtMs = this.#context.clock.nowMs();
    this.#backoffMs = this.#context.limits.backoffMinMs;
    this.#context.stats.linksMade += 1;
    // Before any message, so that the peer does not grant its vote to an old copy of a disk.
    this.sendStarts();
    const waiting = this.#waiting;
    this.#waiting = [];
    this.#waitingBytes = 0;
    for (const chunks of waiting) connection.write('message', chunks);
  }

  #ended(reason: string, refused: boolean): void {
    const { limits, log, clock, random, members } = this.#context;
    const lost = this.#linked || this.#waiting.length > 0;
    if (this.#linked && !this.#closed)
      log.log(
        `link:${this.server}`,
        'info',
        `the connection to manager ${members.nameOf(this.server)} broke (${reason}), and will be made again`,
        {
          peer: members.nameOf(this.server),
          reason,
        },
      );
    if (this.#linked) this.brokenAtMs = clock.nowMs();
    else members.noteUnreachable(this.server);
    this.#connection = null;
    this.#linked = false;
    this.#context.stats.messagesDropped += this.#waiting.length;
    this.#waiting = [];
    this.#waitingBytes = 0;
    if (this.#closed) return;
    if (lost) this.#reportUnreachable();
    const waitMs = jitter(
      random,
      refused ? Math.max(this.#backoffMs, limits.refusedBackoffMs) : this.#backoffMs,
    );
    this.#backoffMs = Math.min(this.#backoffMs * 2, limits.backoffMaxMs);
    this.#redial = clock.after(waitMs, () => this.dial());
  }

  /** Reports once for all messages dropped in this turn, and never from within `send`. */
  #reportUnreachable(): void {
    if (this.#unreachableDue) return;
    this.#unreachableDue = true;
    this.#context.clock.soon(() => {
      this.#unreachableDue = false;
      if (!this.#closed) this.#context.events.unreachable(this.server);
    });
  }
}
