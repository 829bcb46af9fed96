/**
 * Receives the leader's whole state in chunks. The follower *stages* the chunks, which means that
 * it writes them beside its old state, and installs the snapshot once it is complete. If the
 * connection breaks, the stage is kept for a while, so that the next stream can resume.
 */
import type { SnapshotMeta } from '../../../../raft/entry.ts';
import type { LogIndex, ServerId, Term } from '../../../../raft/ids.ts';
import type { InstallSnapshot } from '../../../../raft/message.ts';
import { type SnapshotStage, StorageError } from '../../../../storage/storage.ts';
import type { Timer } from '../../../shared/clock.ts';
import type { IncomingChunks } from '../../peers/transport.ts';
import { AbandonedStreamError, type SnapshotHost } from './host.ts';

/** How long the receiver keeps what it has staged of a broken stream. */
const STAGE_TTL_MS = 60_000;
/**
 * After a snapshot did not fit on the disk, the receiver refuses snapshots for this long, so that
 * the space of the partial snapshot can be reclaimed.
 */
const NO_SPACE_PAUSE_MS = 15_000;

interface Incoming {
  readonly stage: SnapshotStage;
  /** Identifies the snapshot. A stream that begins with the same chunk can resume this stage. */
  readonly firstChunk: Uint8Array;
}

interface ResumableStage extends Incoming {
  /** Drops the stage if no stream resumes it in time. */
  readonly timer: Timer;
}

export class SnapshotReceiver {
  readonly #host: SnapshotHost;
  #isReceiving = false;
  /** What was staged of the last stream, if its connection broke. */
  #keptStage: ResumableStage | null = null;
  /** The commit index and the time when a snapshot last failed to fit on the disk. */
  #noSpace: { readonly commit: LogIndex; readonly at: number } | null = null;

  constructor(host: SnapshotHost) {
    this.#host = host;
  }

  /** Whether a snapshot did not fit on the disk, and this manager has not advanced since. */
  get tooLarge(): boolean {
    return this.#noSpace?.commit === this.#host.status().commit;
  }

  /** Receives a snapshot from a leader. Resolves with whether it was accepted. */
  async receive(
    from: ServerId,
    term: Term,
    meta: SnapshotMeta,
    chunks: IncomingChunks,
  ): Promise<boolean> {
    const host = this.#host;
    const current = host.status();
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
    let incoming: Incoming | null = null;
    try {
      for await (const chunk of chunks) {
        this.#requireCanStage(term);
        if (incoming === null)
          incoming = { firstChunk: chunk, stage: await this.#openStage(meta, chunk, chunks) };
        else await incoming.stage.add(chunk);
      }

      if (incoming === null) throw new Error('the stream was empty');
      await incoming.stage.finish();
      if (!host.status().alive) return false;

      const isInstalling = host.install(message);
      if (isInstalling) incoming = null;
      return isInstalling;
    } catch (error) {
      host.logger.log('warn', 'a snapshot from the leader could not be installed', {
        from: host.getName(from),
        index: meta.index,
        chunks: incoming?.stage.next ?? 0,
        error: String(error),
      });

      if (error instanceof StorageError && error.code === 'storageWriteFailed')
        host.diskFailed(error);
      else if (incoming !== null && isBrokenConnection(error)) {
        // The chunks so far are verified and on disk, so a later stream can resume after them.
        this.#keepStage(incoming);
        incoming = null;
      }
      return false;
    } finally {
      this.#isReceiving = false;
      if (incoming !== null) await incoming.stage.abort().catch(() => undefined);
    }
  }

  /** Throws AbandonedStreamError unless another chunk from the leader of `term` may be staged. */
  #requireCanStage(term: Term): void {
    const host = this.#host;
    const { alive, term: newest } = host.status();
    if (!alive || term < newest)
      throw new AbandonedStreamError(
        'the sender is no longer the leader, or this manager is stopping',
      );

    if (!host.hasSpace()) {
      this.#noSpace = { commit: host.status().commit, at: host.clock.nowMs() };
      throw new AbandonedStreamError(
        'the disk has no space for it beside the old state: see docs/operations/alerts.md#disksfull',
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
      this.#host.stats.resumed += 1;
      chunks.resumeAt(kept.stage.next);
      return kept.stage;
    }

    await this.dropKeptStage();
    const stage = await this.#host.storage.stageSnapshot(meta);
    try {
      await stage.add(firstChunk);
      return stage;
    } catch (error) {
      await stage.abort().catch(() => undefined);
      throw error;
    }
  }

  #keepStage({ stage, firstChunk }: Incoming): void {
    const timer = this.#host.clock.after(STAGE_TTL_MS, () => {
      void this.dropKeptStage();
    });
    this.#keptStage = { stage, firstChunk, timer };
  }

  async dropKeptStage(): Promise<void> {
    const kept = this.#keptStage;
    if (kept === null) return;
    this.#keptStage = null;
    kept.timer.cancel();
    await kept.stage.abort().catch(() => undefined);
  }
}

const isBrokenConnection = (error: unknown): boolean =>
  !(error instanceof StorageError || error instanceof AbandonedStreamError);
