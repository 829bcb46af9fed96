import { decodeMessage, encodeMessage } from '../../../raft/codec.js';
import type { ServerId, Term } from '../../../raft/ids.js';
import type { InstallSnapshot } from '../../../raft/message.js';
import type { SnapshotReader } from '../../../storage/storage.js';
import type { Timer } from '../../shared/clock.js';
import type { PeerConnection } from './connection.js';
import { dial } from './dial.js';
import type { FrameType } from './frames.js';
import { decodeJson, encodeJson } from './handshake.js';
import type { PeerContext } from './peer-context.js';
import type { IncomingChunks } from './transport.js';

/**
 * Sends a snapshot over a connection of its own:
 *
 *   sender    snapshotStart (an InstallSnapshot message), snapshotChunk..., snapshotEnd {chunks}
 *   receiver  snapshotAck for each chunk, snapshotResult {ok} when the snapshot is durable
 *
 * If the receiver still has chunks from an earlier stream that broke, its first snapshotAck may
 * name the chunk to resume at, as {next}. At most `snapshotWindow` chunks are unacknowledged, which
 * bounds the memory of both sides.
 *
 * Resolves with whether the receiver has taken the snapshot. Never rejects. The caller must close
 * the reader.
 */
export async function sendSnapshotTo(
  context: PeerContext,
  to: ServerId,
  term: Term,
  reader: SnapshotReader,
): Promise<boolean> {
  const { limits, clock, stats, log } = context;
  let wake: () => void = () => {};
  let ended: string | null = null;
  let connected = false;
  let acked = 0;
  let next = 1;
  let response: boolean | null = null;

  const connection = dial(context, to, 'snapshot', {
    connected: () => {
      connected = true;
      wake();
    },
    frame: (type, payload) => {
      if (type === 'snapshotAck') {
        acked += 1;
        if (acked === 1 && payload.length > 0) next = parseResumeIndex(payload);
      } else if (type === 'snapshotResult') response = decodeJson(payload)?.ok === true;
      else connection?.close('unexpectedFrame');
      wake();
    },
    ended: (reason) => {
      ended = reason;
      wake();
    },
  });
  if (connection === null) return false;

  /**
   * Waits for `condition`, and closes the connection if no frame arrives for `ms`. Returns whether
   * to continue.
   */
  const until = async (condition: () => boolean, ms: number): Promise<boolean> => {
    while (ended === null && !condition()) {
      let timer: Timer | null = null;
      await new Promise<void>((resolve) => {
        wake = resolve;
        timer = clock.after(ms, () => connection.close('noProgress'));
      });
      (timer as Timer | null)?.cancel();
      wake = () => {};
    }
    return ended === null || response !== null;
  };

  let installed = false;
  try {
    let sent = 0;
    if (await until(() => connected, limits.handshakeMs + limits.snapshotProgressMs)) {
      connection.write(
        'snapshotStart',
        encodeMessage({
          type: 'installSnapshot',
          from: context.self,
          to,
          term,
          snapshot: reader.meta,
        }),
      );

      /**
       * Sends a chunk, and then waits until fewer than `limit` chunks are unacknowledged. Returns
       * false if the stream has ended.
       */
      const send = async (chunk: Uint8Array, limit: number): Promise<boolean> => {
        connection.write('snapshotChunk', [chunk]);
        sent += 1;
        return (
          (await until(
            () => sent - acked < limit || response !== null,
            limits.snapshotProgressMs,
          )) && response === null
        );
      };

      let open = true;
      for (const from of [0, 1]) {
        // Send the first chunk alone, because its acknowledgement may name the chunk to resume at.
        for await (const chunk of reader.chunks(from === 0 ? 0 : next)) {
          open = await send(chunk, from === 0 ? 1 : limits.snapshotWindow);
          if (!open || from === 0) break;
        }
        if (!open || sent === 0) break;
      }

      if (open) {
        connection.write('snapshotEnd', [encodeJson({ chunks: sent })]);
        await until(() => response !== null, limits.snapshotFinishMs);
      }
    }
    installed = response === true;
  } catch (error) {
    log.log(
      `snapshotRead:${to}`,
      'error',
      `the snapshot for manager ${context.members.getName(to)} could not be read from disk: ${(error as Error).message}`,
      { peer: context.members.getName(to) },
    );
  }

  connection.close('done');
  if (installed) stats.snapshotsSent += 1;
  else {
    stats.snapshotsFailed += 1;
    log.log(
      `snapshotSend:${to}`,
      'warn',
      `the snapshot at index ${reader.meta.index} was not installed on manager ${context.members.getName(to)} (${response === false ? 'rejected' : (ended ?? 'stopped')}), and will be sent again`,
      { peer: context.members.getName(to) },
    );
  }
  return installed;
}

function parseResumeIndex(payload: Uint8Array): number {
  const next = decodeJson(payload)?.next;
  return typeof next === 'number' && Number.isSafeInteger(next) && next >= 1 ? next : 1;
}

/** Receives one snapshot over a connection that was accepted for it. */
export class SnapshotReceiver {
  readonly #context: PeerContext;
  readonly #from: ServerId;
  readonly #connection: PeerConnection;
  #started = false;
  #chunks: Uint8Array[] = [];
  #receivedChunks = 0;
  #complete = false;
  #broken: string | null = null;
  #resume: number | null = null;
  #wake: () => void = () => {};
  #timer: Timer | null = null;

  constructor(context: PeerContext, from: ServerId, connection: PeerConnection) {
    this.#context = context;
    this.#from = from;
    this.#connection = connection;
    this.#restartTimer();
  }

  frame(type: FrameType, payload: Uint8Array): void {
    if (!this.#accept(type, payload)) {
      this.#connection.close('badSnapshot');
      return;
    }
    if (this.#complete) this.#timer?.cancel();
    else this.#restartTimer();
    this.#wake();
  }

  /** Returns false if this frame is not allowed now. */
  #accept(type: FrameType, payload: Uint8Array): boolean {
    if (!this.#started) {
      const start = type === 'snapshotStart' ? this.#start(payload) : null;
      if (start === null) return false;
      this.#started = true;
      void this.#deliver(start);
      return true;
    }

    if (this.#complete) return false;
    if (type === 'snapshotChunk' && this.#chunks.length < this.#context.limits.snapshotWindow) {
      this.#chunks.push(payload);
      this.#receivedChunks += 1;
      return true;
    }

    if (type !== 'snapshotEnd' || decodeJson(payload)?.chunks !== this.#receivedChunks)
      return false;
    this.#complete = true;
    return true;
  }

  /** Called when the connection has closed. */
  ended(reason: string): void {
    this.#broken = reason;
    this.#timer?.cancel();
    this.#wake();
  }

  /** Closes the connection if no frame of the snapshot arrives in time. Keepalives do not count. */
  #restartTimer(): void {
    this.#timer?.cancel();
    this.#timer = this.#context.clock.after(this.#context.limits.snapshotProgressMs, () => {
      if (this.#chunks.length > 0) this.#restartTimer();
      else this.#connection.close('noProgress');
    });
  }

  #start(payload: Uint8Array): InstallSnapshot | null {
    try {
      const message = decodeMessage(payload);
      return message.type === 'installSnapshot' &&
        message.from === this.#from &&
        message.to === this.#context.self
        ? message
        : null;
    } catch {
      return null;
    }
  }

  async #deliver(start: InstallSnapshot): Promise<void> {
    const { events, stats, log } = this.#context;
    let ok = false;
    try {
      ok = await events.snapshot(this.#from, start.term, start.snapshot, this.#incoming());
    } catch (error) {
      log.log(
        `snapshotTake:${this.#from}`,
        'warn',
        `the snapshot from manager ${this.#context.members.getName(this.#from)} could not be installed: ${(error as Error).message}`,
        { peer: this.#context.members.getName(this.#from) },
      );
    }

    if (ok) stats.snapshotsReceived += 1;
    else stats.snapshotsFailed += 1;
    this.#timer?.cancel();
    this.#connection.write('snapshotResult', [encodeJson({ ok })]);
    this.#connection.finish('done');
  }

  #incoming(): IncomingChunks {
    return {
      [Symbol.asyncIterator]: () => this.#read(),
      resumeAt: (next) => {
        this.#resume = next;
      },
    };
  }

  async *#read(): AsyncGenerator<Uint8Array> {
    for (;;) {
      const chunk = this.#chunks.shift();
      if (chunk !== undefined) {
        yield chunk;
        this.#connection.write(
          'snapshotAck',
          this.#resume === null ? [] : [encodeJson({ next: this.#resume })],
        );
        this.#resume = null;
      } else if (this.#complete) return;
      else if (this.#broken !== null)
        throw new Error(`the stream broke after ${this.#receivedChunks} chunks (${this.#broken})`);
      else
        await new Promise<void>((resolve) => {
          this.#wake = resolve;
        });
    }
  }
}
