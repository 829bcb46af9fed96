/*
 * Sends a snapshot over a connection of its own. The other end is snapshot-receiver.ts.
 *
 * 1. The sender writes `snapshotStart`, which holds an InstallSnapshot message.
 * 2. It writes the first `snapshotChunk`, and waits for its `snapshotAck`. If the receiver still
 *    has chunks from an earlier stream that broke, this acknowledgement names the chunk to resume
 *    at.
 * 3. It writes the other chunks. At most `snapshotWindow` chunks are unacknowledged at a time,
 *    which bounds the memory of both sides.
 * 4. It writes `snapshotEnd` with the number of chunks, and waits for `snapshotResult`.
 *
 * The receiver may send its result at any time, for example to decline. That ends the stream.
 */
import { encodeMessage } from '../../../raft/codec.ts';
import type { ServerId, Term } from '../../../raft/ids.ts';
import type { InstallSnapshot } from '../../../raft/message.ts';
import type { SnapshotReader } from '../../../storage/storage.ts';
import type { PeerConnection } from './connection.ts';
import { dial } from './dial.ts';
import type { FrameType } from './frames.ts';
import { decodeJson, encodeJson, isCount } from './handshake.ts';
import type { PeerContext } from './peer-context.ts';

/** Chunks are numbered from 0. A stream that does not resume continues with this chunk. */
const SECOND_CHUNK = 1;

/**
 * Resolves with whether the receiver has taken the snapshot. Never rejects. The caller must close
 * the reader.
 */
export async function sendSnapshotTo(
  context: PeerContext,
  to: ServerId,
  term: Term,
  reader: SnapshotReader,
): Promise<boolean> {
  const { stats, log } = context;
  const sender = new SnapshotSender(context, to);
  if (!sender.hasAddress) return false;

  let installed = false;
  try {
    await sender.send(term, reader);
    installed = sender.result === 'installed';
  } catch (error) {
    log.log(
      `snapshotRead:${to}`,
      'error',
      `the snapshot for manager ${context.members.getName(to)} could not be read from disk: ${(error as Error).message}`,
      { peer: context.members.getName(to) },
    );
  }

  sender.close('done');
  if (installed) stats.snapshotsSent += 1;
  else {
    stats.snapshotsFailed += 1;
    log.log(
      `snapshotSend:${to}`,
      'warn',
      `the snapshot at index ${reader.meta.index} was not installed on manager ${context.members.getName(to)} (${sender.failureReason}), and will be sent again`,
      { peer: context.members.getName(to) },
    );
  }
  return installed;
}

class SnapshotSender {
  result: 'pending' | 'installed' | 'rejected' = 'pending';
  readonly #context: PeerContext;
  readonly #to: ServerId;
  /** Null if the receiver's address is not known. */
  readonly #connection: PeerConnection | null;
  #hasConnected = false;
  /** Null until the connection has closed. */
  #closeReason: string | null = null;
  #sentChunks = 0;
  #ackedChunks = 0;
  #resumeIndex = SECOND_CHUNK;
  /** Makes `#waitUntil` check its condition again. */
  #wake: () => void = () => {};

  constructor(context: PeerContext, to: ServerId) {
    this.#context = context;
    this.#to = to;
    this.#connection = dial(context, to, 'snapshot', {
      connected: () => {
        this.#hasConnected = true;
        this.#wake();
      },
      frame: (type, payload) => {
        this.#onFrame(type, payload);
        this.#wake();
      },
      ended: (reason) => {
        this.#closeReason = reason;
        this.#wake();
      },
    });
  }

  get hasAddress(): boolean {
    return this.#connection !== null;
  }

  get failureReason(): string {
    if (this.result === 'rejected') return 'rejected';
    return this.#closeReason ?? 'stopped';
  }

  /** Resolves when the stream has ended in any way. Rejects if the snapshot cannot be read. */
  async send(term: Term, reader: SnapshotReader): Promise<void> {
    const { limits, self } = this.#context;
    await this.#waitUntil(() => this.#hasConnected, limits.handshakeMs + limits.snapshotProgressMs);
    if (this.#isClosed && !this.#hasResult) return;

    const start: InstallSnapshot = {
      type: 'installSnapshot',
      from: self,
      to: this.#to,
      term,
      snapshot: reader.meta,
    };
    this.#connection?.write('snapshotStart', encodeMessage(start));

    const hasSentAll = await this.#sendChunks(reader);
    if (!hasSentAll) return;

    this.#connection?.write('snapshotEnd', [encodeJson({ chunks: this.#sentChunks })]);
    await this.#waitUntil(() => this.#hasResult, limits.snapshotFinishMs);
  }

  close(reason: string): void {
    this.#connection?.close(reason);
  }

  get #isClosed(): boolean {
    return this.#closeReason !== null;
  }

  get #hasResult(): boolean {
    return this.result !== 'pending';
  }

  /** Returns false if the stream has ended early. */
  async #sendChunks(reader: SnapshotReader): Promise<boolean> {
    // Send the first chunk alone, because its acknowledgement may name the chunk to resume at.
    for await (const firstChunk of reader.chunks(0)) {
      await this.#sendChunk(firstChunk, 1);
      if (this.#isClosed || this.#hasResult) return false;
      break;
    }
    const isSnapshotEmpty = this.#sentChunks === 0;
    if (isSnapshotEmpty) return true;

    for await (const chunk of reader.chunks(this.#resumeIndex)) {
      await this.#sendChunk(chunk, this.#context.limits.snapshotWindow);
      if (this.#isClosed || this.#hasResult) return false;
    }
    return true;
  }

  /** Sends a chunk, and then waits until fewer than `window` chunks are unacknowledged. */
  #sendChunk(chunk: Uint8Array, window: number): Promise<void> {
    this.#connection?.write('snapshotChunk', [chunk]);
    this.#sentChunks += 1;
    return this.#waitUntil(
      () => this.#sentChunks - this.#ackedChunks < window || this.#hasResult,
      this.#context.limits.snapshotProgressMs,
    );
  }

  /** Also returns when the connection closes, which it does after `maxSilentMs` without a frame. */
  async #waitUntil(condition: () => boolean, maxSilentMs: number): Promise<void> {
    while (!this.#isClosed && !condition()) {
      const timer = this.#context.clock.after(maxSilentMs, () => this.close('noProgress'));
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
      timer.cancel();
    }
  }

  #onFrame(type: FrameType, payload: Uint8Array): void {
    if (type === 'snapshotAck') {
      this.#ackedChunks += 1;
      const asksToResume = this.#ackedChunks === 1 && payload.length > 0;
      if (asksToResume) this.#resumeIndex = parseResumeIndex(payload);
    } else if (type === 'snapshotResult') {
      this.result = decodeJson(payload)?.ok === true ? 'installed' : 'rejected';
    } else {
      this.close('unexpectedFrame');
    }
  }
}

function parseResumeIndex(payload: Uint8Array): number {
  const next = decodeJson(payload)?.next;
  return isCount(next) && next >= SECOND_CHUNK ? next : SECOND_CHUNK;
}
