/**
 * Streams the leader's whole state to followers that need entries which are no longer in the log.
 * If a stream breaks, its snapshot stays open for a while, so that the next stream can resume.
 */
import type { ServerId, Term } from '../../../../raft/ids.ts';
import { type SnapshotReader, StorageError } from '../../../../storage/storage.ts';
import type { Timer } from '../../../shared/clock.ts';
import { AbandonedStreamError, type SnapshotHost } from './host.ts';

/**
 * How long the sender keeps a snapshot open, so that a broken stream can resume. An open snapshot
 * keeps deleted records on disk.
 */
const READER_TTL_MS = 30_000;
/** The pause after the first failure. The pause doubles with each further failure. */
const MIN_BACKOFF_MS = 100;
const MAX_BACKOFF_MS = 5000;

const getBackoffMs = (failures: number): number =>
  Math.min(MIN_BACKOFF_MS * 2 ** (failures - 1), MAX_BACKOFF_MS);

/** The attempts to send a snapshot to one peer. */
interface Outgoing {
  readonly term: Term;
  /** The open snapshot. It is kept after a failure, so that the next stream can resume. */
  reader: SnapshotReader | null;
  failures: number;
  /** After a failure the peer is `idle` until Raft asks again, and then `pausing` for a backoff. */
  phase: 'idle' | 'pausing' | 'streaming';
  /** While `pausing`, this starts the stream. While `idle`, it closes the reader that was kept. */
  timer: Timer | null;
}

/** Sends at most one snapshot to each peer at a time. */
export class SnapshotSender {
  readonly #host: SnapshotHost;
  readonly #outgoing = new Map<ServerId, Outgoing>();

  constructor(host: SnapshotHost) {
    this.#host = host;
  }

  /** Whether a snapshot is being sent or may be resumed, so that the log after it is needed. */
  get sending(): boolean {
    for (const { phase, reader } of this.#outgoing.values()) {
      if (phase !== 'idle' || reader !== null) return true;
    }
    return false;
  }

  /** Starts a stream to a peer, after a pause if the last stream failed. */
  send(to: ServerId, term: Term): void {
    const previous = this.#outgoing.get(to);
    // Wait for a stream in progress, even of an earlier term. A new term cancels only a pause.
    if (previous?.phase === 'streaming') return;
    if (previous?.phase === 'pausing' && previous.term === term) return;

    const peer = this.#getOutgoing(to, term);
    peer.phase = 'pausing';
    peer.timer?.cancel();
    peer.timer = null;

    const start = (): void => {
      peer.phase = 'streaming';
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
    if (previous !== undefined) this.#releaseTimerAndReader(previous);

    const peer: Outgoing = { term, reader: null, failures: 0, phase: 'idle', timer: null };
    this.#outgoing.set(to, peer);
    return peer;
  }

  async #stream(to: ServerId, peer: Outgoing): Promise<boolean> {
    const host = this.#host;
    const { alive, term } = host.status();
    if (!alive || term !== peer.term) return false;

    // An old snapshot is useful only if the log still has all entries after it.
    if (peer.reader !== null && peer.reader.meta.index + 1 < host.firstIndex())
      this.#releaseTimerAndReader(peer);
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
        if (!this.#host.status().alive) throw new AbandonedStreamError('this manager has stopped');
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
    peer.phase = 'idle';
    if (!host.status().alive || this.#outgoing.get(to) !== peer) {
      this.#releaseTimerAndReader(peer);
      return;
    }

    if (ok) {
      this.#releaseTimerAndReader(peer);
      this.#outgoing.delete(to);
    } else {
      peer.failures += 1;
      // Do not keep a snapshot that was too large: it would not shrink with a purge, and would keep
      // the purged records on disk.
      if (host.status().term !== peer.term || host.isTooLargeFor(to))
        this.#releaseTimerAndReader(peer);
      else if (peer.reader !== null)
        peer.timer = host.clock.after(READER_TTL_MS, () => this.#releaseTimerAndReader(peer));
      host.logger.log('warn', 'a snapshot could not be sent to a manager, and will be sent again', {
        to: host.getName(to),
        failures: peer.failures,
        ...(error === null ? {} : { error: String(error) }),
      });
    }

    host.sent(to, ok);
  }

  #releaseTimerAndReader(peer: Outgoing): void {
    peer.timer?.cancel();
    peer.timer = null;
    const { reader } = peer;
    peer.reader = null;
    reader?.close().catch(() => undefined);
  }

  close(): void {
    for (const peer of this.#outgoing.values()) {
      // A stream in progress closes its reader when it ends.
      if (peer.phase !== 'streaming') this.#releaseTimerAndReader(peer);
    }
  }
}
