/**
 * If a follower needs entries that the leader has already compacted, the leader sends a snapshot of
 * its whole state in chunks. The follower *stages* the chunks, which means that it writes them
 * beside its old state, and installs the snapshot once it is complete. If the connection breaks,
 * both sides keep what they have for a while, so that the next stream can resume.
 */
import type { SnapshotMeta } from '../../../raft/entry.js';
import type { LogIndex, ServerId, Term } from '../../../raft/ids.js';
import type { InstallSnapshot } from '../../../raft/message.js';
import {
  type SnapshotReader,
  type SnapshotStage,
  type Storage,
  StorageError,
} from '../../../storage/storage.js';
import type { Clock, Timer } from '../../shared/clock.js';
import type { Logger } from '../../shared/logger.js';
import type { IncomingChunks, PeerTransport } from '../peers/transport.js';

export interface SnapshotHost {
  readonly storage: Storage;
  readonly transport: PeerTransport;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly self: ServerId;
  getName(server: ServerId): string;
  /** `alive`: the replica has not stopped. `installing`: a snapshot is replacing the state. */
  now(): {
    readonly alive: boolean;
    readonly term: Term;
    readonly commit: LogIndex;
    readonly installing: boolean;
  };
  /** The index of the oldest entry in the log. */
  firstIndex(): LogIndex;
  /** Called when a stream to `to` has ended. */
  sent(to: ServerId, ok: boolean): void;
  /** Steps the core and runs its effects at once. Returns whether it installs the snapshot. */
  install(message: InstallSnapshot): boolean;
  /** Staging or reading the state failed. Fatal like any disk error (raft/README.md, R4). */
  diskFailed(error: StorageError): void;
  /** Whether the disk has space for another chunk. */
  hasSpace(): boolean;
  /** Whether this peer reports that it had no space for the last snapshot. */
  isTooLargeFor(to: ServerId): boolean;
}

/**
 * How long the sender keeps a snapshot open, so that a broken stream can resume. An open snapshot
 * keeps deleted records on disk.
 */
const READER_TTL_MS = 30_000;
/** How long the receiver keeps what it has staged of a broken stream. */
const STAGE_TTL_MS = 60_000;
/** The pause after the first failure. The pause doubles with each further failure. */
const MIN_BACKOFF_MS = 100;
const MAX_BACKOFF_MS = 5000;
/**
 * After a snapshot did not fit on the disk, the receiver refuses snapshots for this long, so that
 * the space of the partial snapshot can be reclaimed.
 */
const NO_SPACE_PAUSE_MS = 15_000;

const getBackoffMs = (failures: number): number =>
  Math.min(MIN_BACKOFF_MS * 2 ** (failures - 1), MAX_BACKOFF_MS);

/**
 * The attempts to send a snapshot to one peer, which are in one of three situations:
 *
 * - Streaming: `busy` is set, and there is no timer.
 * - Pausing before a retry: `busy` is set, and the timer will start the stream.
 * - Waiting for Raft to ask again after a failure: `busy` is not set. If the reader was kept, the
 *   timer will close it.
 */
interface Outgoing {
  readonly term: Term;
  /** The open snapshot. It is kept after a failure, so that the next stream can resume. */
  reader: SnapshotReader | null;
  failures: number;
  /** Whether a stream is in progress, or is about to start after a pause. */
  busy: boolean;
  /** Ends the pause, or closes a reader that is no longer needed. */
  timer: Timer | null;
}

interface ResumableStage {
  readonly stage: SnapshotStage;
  /** Identifies the snapshot. A stream that begins with the same chunk can resume this stage. */
  readonly firstChunk: Uint8Array;
  readonly timer: Timer;
}

/** Sends and receives snapshots: at most one to each peer, and one from the leader. */
export class Snapshots {
  readonly stats = {
    sent: 0,
    received: 0,
    receiveFailures: 0,
    /** Streams that continued where an earlier one broke. */
    resumed: 0,
    installed: 0,
  };
  readonly #host: SnapshotHost;
  readonly #outgoing = new Map<ServerId, Outgoing>();
  #isReceiving = false;
  /** What was staged of the last stream, if its connection broke. */
  #keptStage: ResumableStage | null = null;
  /** The commit index and the time when a snapshot last failed to fit on the disk. */
  #noSpace: { readonly commit: LogIndex; readonly at: number } | null = null;

  constructor(host: SnapshotHost) {
    this.#host = host;
  }

  /** Whether a snapshot is being sent or may be resumed, so that the log after it is needed. */
  get sending(): boolean {
    for (const { busy, reader } of this.#outgoing.values()) {
      if (busy || reader !== null) return true;
    }
    return false;
  }

  /** Whether a snapshot did not fit on the disk, and this manager has not advanced since. */
  get tooLarge(): boolean {
    return this.#noSpace?.commit === this.#host.now().commit;
  }

  /** Starts a stream to a peer, after a pause if the last stream failed. */
  send(to: ServerId, term: Term): void {
    const previous = this.#outgoing.get(to);
    if (previous?.busy === true) {
      // Wait for a stream in progress, even of an earlier term. Only a pause can be cancelled.
      const isPauseOfOldTerm = previous.term !== term && previous.timer !== null;
      if (!isPauseOfOldTerm) return;
    }

    const peer = this.#getOutgoing(to, term);
    peer.busy = true;
    peer.timer?.cancel();
    peer.timer = null;

    const start = (): void => {
      peer.timer = null;
      this.#stream(to, peer).then(
        (ok) => this.#sendEnded(to, peer, ok, null),
        (error: unknown) => this.#sendEnded(to, peer, false, error),
      );
    };
    if (peer.failures === 0) start();
    else peer.timer = this.#host.clock.after(getBackoffMs(peer.failures), start);
  }

  /** Each term starts afresh, without the reader and the failures of earlier terms. */
  #getOutgoing(to: ServerId, term: Term): Outgoing {
    const previous = this.#outgoing.get(to);
    if (previous?.term === term) return previous;
    if (previous !== undefined) this.#closeReader(previous);

    const peer: Outgoing = { term, reader: null, failures: 0, busy: false, timer: null };
    this.#outgoing.set(to, peer);
    return peer;
  }

  async #stream(to: ServerId, peer: Outgoing): Promise<boolean> {
    const host = this.#host;
    const { alive, term } = host.now();
    if (!alive || term !== peer.term) return false;

    // An old snapshot is useful only if the log still has all entries after it.
    if (peer.reader !== null && peer.reader.meta.index + 1 < host.firstIndex())
      this.#closeReader(peer);
    peer.reader ??= await host.storage.openSnapshot();
    const { reader } = peer;

    host.logger.log(
      'info',
      'sending a snapshot to a manager that needs entries which are no longer in the log',
      { to, index: reader.meta.index },
    );
    return host.transport.sendSnapshot(to, peer.term, {
      meta: reader.meta,
      chunks: (from) => this.#read(reader.chunks(from)),
      close: () => reader.close(),
    });
  }

  /**
   * Passes the chunks on. If reading them shows that this manager's own state is damaged, the
   * manager stops, and its next start repairs the damage.
   */
  async *#read(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
    try {
      for await (const chunk of chunks) {
        // A leader that has diverged must not pass its state on.
        if (!this.#host.now().alive) throw new AbandonedStreamError('this manager has stopped');
        yield chunk;
      }
    } catch (error) {
      if (error instanceof StorageError && error.code === 'storageDamaged')
        this.#host.diskFailed(error);
      throw error;
    }
  }

  #sendEnded(to: ServerId, peer: Outgoing, ok: boolean, error: unknown): void {
    const host = this.#host;
    peer.busy = false;
    if (!host.now().alive || this.#outgoing.get(to) !== peer) {
      this.#closeReader(peer);
      return;
    }

    if (ok) {
      this.stats.sent += 1;
      this.#closeReader(peer);
      this.#outgoing.delete(to);
    } else {
      peer.failures += 1;
      // Do not keep a snapshot that was too large: it would not shrink with a purge, and would keep
      // the purged records on disk.
      if (host.now().term !== peer.term || host.isTooLargeFor(to)) this.#closeReader(peer);
      else if (peer.reader !== null)
        peer.timer = host.clock.after(READER_TTL_MS, () => this.#closeReader(peer));
      host.logger.log('warn', 'a snapshot could not be sent to a manager, and will be sent again', {
        to: host.getName(to),
        failures: peer.failures,
        ...(error === null ? {} : { error: String(error) }),
      });
    }

    host.sent(to, ok);
  }

  #closeReader(peer: Outgoing): void {
    peer.timer?.cancel();
    peer.timer = null;
    const { reader } = peer;
    peer.reader = null;
    reader?.close().catch(() => undefined);
  }

  async close(): Promise<void> {
    for (const peer of this.#outgoing.values()) {
      // A stream in progress closes its reader when it ends.
      const isStreaming = peer.busy && peer.timer === null;
      if (!isStreaming) this.#closeReader(peer);
    }
    await this.#dropStage();
  }

  /** Receives a snapshot from a leader. Resolves with whether it was accepted. */
  async receive(
    from: ServerId,
    term: Term,
    meta: SnapshotMeta,
    chunks: IncomingChunks,
  ): Promise<boolean> {
    const host = this.#host;
    const current = host.now();
    const isBusy = this.#isReceiving || current.installing;
    if (!current.alive || isBusy || term < current.term) return false;

    const message: InstallSnapshot = {
      type: 'installSnapshot',
      from,
      to: host.self,
      term,
      snapshot: meta,
    };
    if (meta.index <= current.commit) {
      // The snapshot has nothing new. The core responds with its own position.
      host.install(message);
      // Wait for the first chunk, and then close the iterator without reading the rest.
      for await (const _ of chunks) break;
      return true;
    }

    if (this.#noSpace !== null && host.clock.nowMs() < this.#noSpace.at + NO_SPACE_PAUSE_MS)
      return false;

    this.#isReceiving = true;
    // The stage is aborted at the end, unless it was handed on and this variable was reset.
    let stage: SnapshotStage | null = null;
    let firstChunk: Uint8Array | null = null;
    try {
      for await (const chunk of chunks) {
        this.#requireCanStage(term);
        if (stage === null || firstChunk === null) {
          firstChunk = chunk;
          stage = await this.#openStage(meta, chunk, chunks);
        } else await stage.add(chunk);
      }

      if (stage === null) throw new Error('the stream was empty');
      await stage.finish();
      if (!host.now().alive) return false;

      this.stats.received += 1;
      const isInstalling = host.install(message);
      if (isInstalling) stage = null;
      return isInstalling;
    } catch (error) {
      this.stats.receiveFailures += 1;
      host.logger.log('warn', 'a snapshot from the leader could not be installed', {
        from: host.getName(from),
        index: meta.index,
        chunks: stage?.next ?? 0,
        error: String(error),
      });

      if (error instanceof StorageError && error.code === 'storageWriteFailed')
        host.diskFailed(error);
      else if (stage !== null && firstChunk !== null && isBrokenConnection(error)) {
        // The chunks so far are verified and on disk, so a later stream can resume after them.
        this.#keepStage(stage, firstChunk);
        stage = null;
      }
      return false;
    } finally {
      this.#isReceiving = false;
      if (stage !== null) await stage.abort().catch(() => undefined);
    }
  }

  /** Throws AbandonedStreamError unless another chunk from the leader of `term` may be staged. */
  #requireCanStage(term: Term): void {
    const host = this.#host;
    const { alive, term: newest } = host.now();
    if (!alive || term < newest)
      throw new AbandonedStreamError(
        'the sender is no longer the leader, or this manager is stopping',
      );

    if (!host.hasSpace()) {
      this.#noSpace = { commit: host.now().commit, at: host.clock.nowMs() };
      throw new AbandonedStreamError(
        'the disk has no space for it beside the old state: see docs/operations/runbook.md#quoratediskfull',
      );
    }
  }

  /** Resumes the kept stage if its first chunk matches, and otherwise starts a new one. */
  async #openStage(
    meta: SnapshotMeta,
    firstChunk: Uint8Array,
    chunks: IncomingChunks,
  ): Promise<SnapshotStage> {
    const kept = this.#keptStage;
    if (kept !== null && Buffer.compare(kept.firstChunk, firstChunk) === 0) {
      kept.timer.cancel();
      this.#keptStage = null;
      this.stats.resumed += 1;
      chunks.resumeAt(kept.stage.next);
      return kept.stage;
    }

    await this.#dropStage();
    const stage = await this.#host.storage.stageSnapshot(meta);
    try {
      await stage.add(firstChunk);
      return stage;
    } catch (error) {
      await stage.abort().catch(() => undefined);
      throw error;
    }
  }

  #keepStage(stage: SnapshotStage, firstChunk: Uint8Array): void {
    const timer = this.#host.clock.after(STAGE_TTL_MS, () => {
      void this.#dropStage();
    });
    this.#keptStage = { stage, firstChunk, timer };
  }

  async #dropStage(): Promise<void> {
    const kept = this.#keptStage;
    if (kept === null) return;
    this.#keptStage = null;
    kept.timer.cancel();
    await kept.stage.abort().catch(() => undefined);
  }
}

/** The stream must not be continued. */
class AbandonedStreamError extends Error {}

const isBrokenConnection = (error: unknown): boolean =>
  !(error instanceof StorageError || error instanceof AbandonedStreamError);
