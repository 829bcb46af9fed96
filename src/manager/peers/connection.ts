import type { Socket } from 'node:net';
import {
  encodeFrameHeader,
  type FrameFault,
  FrameReader,
  type FrameType,
  MAX_FRAME_BYTES,
  MAX_HANDSHAKE_BYTES,
  PREAMBLE,
} from './frames.ts';

export interface PeerConnectionEvents {
  frame(type: FrameType, payload: Uint8Array): void;
  /** More of a frame has arrived, but not all. `bytes` counts from the start of its payload. */
  partial?(bytes: number): void;
  /** The received bytes are not valid frames. The listener must close the connection. */
  fault(fault: FrameFault): void;
  /** Called exactly once, with a FrameFault, 'closed', 'silent', an errno or `close`'s reason. */
  closed(reason: string): void;
}

/** Idle ticks until a peer counts as gone. The kernel detects half-open sockets much later. */
const MAX_IDLE_TICKS = 4;
/** Smaller chunks are copied together; larger ones are written as they are. */
const MAX_COPY_BYTES = 4096;
/** A run of small chunks ends at this size. */
const MAX_RUN_BYTES = 16 * MAX_COPY_BYTES;
const NO_CHUNKS: readonly Uint8Array[] = [];

/** Frames over one socket. PERF: all frames of an event loop iteration leave in one writev. */
export class PeerConnection {
  readonly #socket: Socket;
  readonly #events: PeerConnectionEvents;
  readonly #reader = new FrameReader(MAX_HANDSHAKE_BYTES);
  #queue: Uint8Array[] = [PREAMBLE];
  #queueBytes = PREAMBLE.length;
  #isFlushScheduled = false;
  #wroteSinceTick = false;
  /** The calls of `tick` since anything was last received. */
  #idleTicks = 0;
  /** Set as soon as the connection begins to close. */
  #closeReason: string | null = null;
  #isSocketClosed = false;

  constructor(socket: Socket, events: PeerConnectionEvents) {
    this.#socket = socket;
    this.#events = events;
    socket.setNoDelay(true);
    socket.on('data', (bytes: Uint8Array) => this.#onData(bytes));
    socket.on('error', (error: NodeJS.ErrnoException) => {
      this.#closeReason ??= error.code ?? 'error';
    });
    socket.on('close', () => {
      this.#isSocketClosed = true;
      this.#reader.stop();
      this.#queue = [];
      this.#queueBytes = 0;
      this.#events.closed(this.#closeReason ?? 'closed');
    });
  }

  /** Bytes that the kernel has not taken yet. */
  get queuedBytes(): number {
    return this.#queueBytes + this.#socket.writableLength;
  }

  get remote(): string {
    return `${this.#socket.remoteAddress ?? '?'}:${this.#socket.remotePort ?? 0}`;
  }

  /** Accepts frames of full size. Called after the handshake. */
  allowLargeFrames(): void {
    this.#reader.maxBytes = MAX_FRAME_BYTES;
  }

  /** The caller must not change `chunks` afterwards. */
  write(type: FrameType, chunks: readonly Uint8Array[] = NO_CHUNKS): void {
    if (this.#isClosing) return;

    const header = encodeFrameHeader(type, chunks);
    this.#queue.push(header);
    this.#queueBytes += header.length;
    for (const chunk of chunks) {
      this.#queue.push(chunk);
      this.#queueBytes += chunk.length;
    }

    if (this.#isFlushScheduled) return;
    this.#isFlushScheduled = true;
    process.nextTick(flush, this);
  }

  /**
   * Sends a keepalive, and closes the connection if the peer is silent. Silence is measured in
   * ticks instead of time, so that a stall of this process is not blamed on the peer.
   */
  tick(): void {
    if (this.#isSocketClosed) return;
    this.#idleTicks += 1;
    if (this.#idleTicks > MAX_IDLE_TICKS) {
      this.close('silent');
      return;
    }
    if (!this.#wroteSinceTick) this.write('keepalive');
    this.#wroteSinceTick = false;
  }

  /** Closes at once, and drops queued frames. */
  close(reason: string): void {
    this.#closeReason ??= reason;
    this.#reader.stop();
    this.#socket.destroy();
  }

  /** Sends queued frames, then closes. Ignores everything that is still received. */
  finish(reason: string): void {
    if (this.#isClosing) return;
    this.flush();
    this.#closeReason = reason;
    this.#reader.stop();
    this.#socket.end(() => this.#socket.destroy());
  }

  flush(): void {
    this.#isFlushScheduled = false;
    if (this.#isClosing || this.#queue.length === 0) return;

    const queue = this.#queue;
    this.#queue = [];
    this.#queueBytes = 0;
    this.#wroteSinceTick = true;

    this.#socket.cork();
    writeCoalesced(this.#socket, queue);
    this.#socket.uncork();
  }

  get #isClosing(): boolean {
    return this.#closeReason !== null || this.#isSocketClosed;
  }

  #onData(bytes: Uint8Array): void {
    this.#idleTicks = 0;
    const fault = this.#reader.push(bytes, this.#frame);
    if (fault !== null) this.#events.fault(fault);
    else if (this.#reader.partialBytes > 0) this.#events.partial?.(this.#reader.partialBytes);
  }

  readonly #frame = (type: FrameType, payload: Uint8Array): void => {
    if (type !== 'keepalive') this.#events.frame(type, payload);
  };
}

/** Writes the chunks in order, and copies each run of small chunks into one buffer. */
function writeCoalesced(socket: Socket, chunks: readonly Uint8Array[]): void {
  let runStart = 0;
  let runBytes = 0;
  for (let index = 0; index < chunks.length; index += 1) {
    const chunk = chunks[index] as Uint8Array;
    if (chunk.length < MAX_COPY_BYTES && runBytes < MAX_RUN_BYTES) {
      runBytes += chunk.length;
      continue;
    }

    writeRun(socket, chunks, runStart, index, runBytes);
    socket.write(chunk);
    runStart = index + 1;
    runBytes = 0;
  }
  writeRun(socket, chunks, runStart, chunks.length, runBytes);
}

function writeRun(
  socket: Socket,
  chunks: readonly Uint8Array[],
  start: number,
  end: number,
  bytes: number,
): void {
  const count = end - start;
  if (count === 1) socket.write(chunks[start] as Uint8Array);
  else if (count > 1) socket.write(Buffer.concat(chunks.slice(start, end), bytes));
}

const flush = (connection: PeerConnection): void => connection.flush();
