import { decodeMessage } from '../../../raft/codec.ts';
import type { ServerId } from '../../../raft/ids.ts';
import type { InstallSnapshot } from '../../../raft/message.ts';
import type { Timer } from '../../shared/clock.ts';
import type { PeerConnection } from './connection.ts';
import type { FrameType } from './frames.ts';
import { decodeJson, encodeJson } from './handshake.ts';
import type { PeerContext } from './peer-context.ts';
import type { IncomingChunks } from './transport.ts';

/**
 * Receives one snapshot over a connection that was accepted for it (snapshot-stream.ts describes
 * the frames). The replica reads the chunks through an iterator, and each chunk is acknowledged
 * when the replica asks for the next. So a slow disk slows the sender down.
 */
export class SnapshotReceiver {
  readonly #context: PeerContext;
  readonly #from: ServerId;
  readonly #connection: PeerConnection;
  #phase: 'awaitingStart' | 'receiving' | 'complete' = 'awaitingStart';
  /** The chunks that the replica has not read yet. */
  #chunks: Uint8Array[] = [];
  #receivedChunks = 0;
  /** Null until the connection has closed. */
  #closeReason: string | null = null;
  /** If set, the next acknowledgement asks the sender to continue with this chunk. */
  #resumeIndex: number | null = null;
  /** Lets `#read` continue if it is waiting for the next frame. */
  #wake: () => void = () => {};
  #progressTimer: Timer | null = null;

  constructor(context: PeerContext, from: ServerId, connection: PeerConnection) {
    this.#context = context;
    this.#from = from;
    this.#connection = connection;
    this.#restartTimer();
  }

  /** Called for each frame that arrives. An unexpected frame closes the connection. */
  frame(type: FrameType, payload: Uint8Array): void {
    if (!this.#accept(type, payload)) {
      this.#connection.close('badSnapshot');
      return;
    }
    if (this.#phase === 'complete') this.#progressTimer?.cancel();
    else this.#restartTimer();
    this.#wake();
  }

  /** Returns false if this frame is not allowed now. */
  #accept(type: FrameType, payload: Uint8Array): boolean {
    if (this.#phase === 'awaitingStart') {
      const start = type === 'snapshotStart' ? this.#decodeStart(payload) : null;
      if (start === null) return false;
      this.#phase = 'receiving';
      void this.#deliver(start);
      return true;
    }

    if (this.#phase === 'complete') return false;
    if (type === 'snapshotChunk' && this.#chunks.length < this.#context.limits.snapshotWindow) {
      this.#chunks.push(payload);
      this.#receivedChunks += 1;
      return true;
    }

    if (type !== 'snapshotEnd' || decodeJson(payload)?.chunks !== this.#receivedChunks)
      return false;
    this.#phase = 'complete';
    return true;
  }

  /** Called when the connection has closed. */
  ended(reason: string): void {
    this.#closeReason = reason;
    this.#progressTimer?.cancel();
    this.#wake();
  }

  /** Closes the connection if no frame of the snapshot arrives in time. Keepalives do not count. */
  #restartTimer(): void {
    this.#progressTimer?.cancel();
    this.#progressTimer = this.#context.clock.after(this.#context.limits.snapshotProgressMs, () => {
      const isSenderWaitingForUs = this.#chunks.length > 0;
      if (isSenderWaitingForUs) this.#restartTimer();
      else this.#connection.close('noProgress');
    });
  }

  #decodeStart(payload: Uint8Array): InstallSnapshot | null {
    try {
      const message = decodeMessage(payload);
      const isAddressedRight = message.from === this.#from && message.to === this.#context.self;
      return message.type === 'installSnapshot' && isAddressedRight ? message : null;
    } catch {
      return null;
    }
  }

  /** Hands the stream to the replica, and tells the sender whether the replica has accepted it. */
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
    this.#progressTimer?.cancel();
    this.#connection.write('snapshotResult', [encodeJson({ ok })]);
    this.#connection.finish('done');
  }

  #incoming(): IncomingChunks {
    return {
      [Symbol.asyncIterator]: () => this.#read(),
      resumeAt: (next) => {
        this.#resumeIndex = next;
      },
    };
  }

  async *#read(): AsyncGenerator<Uint8Array> {
    for (;;) {
      const chunk = this.#chunks.shift();
      if (chunk !== undefined) {
        yield chunk;
        this.#acknowledge();
        continue;
      }

      if (this.#phase === 'complete') return;
      if (this.#closeReason !== null)
        throw new Error(
          `the stream broke after ${this.#receivedChunks} chunks (${this.#closeReason})`,
        );
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
    }
  }

  #acknowledge(): void {
    const payload = this.#resumeIndex === null ? [] : [encodeJson({ next: this.#resumeIndex })];
    this.#connection.write('snapshotAck', payload);
    this.#resumeIndex = null;
  }
}
