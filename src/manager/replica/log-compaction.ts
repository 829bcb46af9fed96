import Denque from 'denque';
import type { Configuration, Entry, SnapshotMeta } from '../../../raft/entry.ts';
import type { LogIndex, Term } from '../../../raft/ids.ts';
import type { RecoveredState } from '../../../storage/storage.ts';

/** The part of the log that earlier processes have applied. */
export type AppliedLog = Pick<RecoveredState, 'base' | 'configurations' | 'logSizes'>;

/** A position up to which the log can be compacted, once enough bytes have followed it. */
interface CutPoint extends SnapshotMeta {
  /** The size of all entries up to this index. */
  readonly bytes: number;
}

/** The approximate size of an entry on disk without its data. */
const ENTRY_OVERHEAD = 64;
/** The retained part of the log has about this many cut points. */
const CUT_POINTS = 8;
/** The log may grow by this factor during a snapshot transfer, so that the peer can catch up. */
const STREAMING_FACTOR = 4;

/**
 * Decides how far to compact the log. The newest `retainedBytes` of applied entries are kept for
 * slow followers. With 64 MiB, for example, a cut point is set after every 8 MiB, and the log is
 * deleted up to a cut point once 64 MiB have followed that cut point.
 */
export class LogCompaction {
  readonly #retainedBytes: number;
  #cutPoints = new Denque<CutPoint>();
  /** The size of all applied entries since `begin`, including those that were compacted. */
  #bytes = 0;
  /** The value of `#bytes` at the newest cut point. */
  #bytesAtCutPoint = 0;
  /** The position of the latest compaction, which may not be on disk yet. */
  #compactedIndex = 0;
  #requested: SnapshotMeta | null = null;

  constructor(retainedBytes: number) {
    this.#retainedBytes = retainedBytes;
  }

  /** Starts counting afresh, as if the log were empty and began after `applied`. */
  begin(applied: SnapshotMeta): void {
    this.#cutPoints = new Denque();
    this.#bytes = 0;
    this.#bytesAtCutPoint = 0;
    this.#compactedIndex = applied.index;
    this.#cutPoints.push({ ...applied, bytes: 0 });
  }

  /** Starts with the log on disk, so that the limit holds however often the manager restarts. */
  resume({ base, configurations, logSizes }: AppliedLog): void {
    this.begin(base);
    for (const { index, term, dataBytes } of logSizes) {
      this.#bytes = dataBytes + (index - base.index) * ENTRY_OVERHEAD;
      const { configuration } = configurations.findLast((change) => change.index <= index) ?? base;
      this.#addCutPointIfDue(index, term, configuration);
    }
  }

  /** Asks for a compaction up to a position of the persisted state, however short the log is. */
  request(position: SnapshotMeta): void {
    this.#requested = position;
  }

  applied(entry: Entry, configuration: Configuration): void {
    this.#bytes += entry.data.length + ENTRY_OVERHEAD;
    this.#addCutPointIfDue(entry.index, entry.term, configuration);
  }

  #addCutPointIfDue(index: LogIndex, term: Term, configuration: Configuration): void {
    if (this.#bytes - this.#bytesAtCutPoint < this.#retainedBytes / CUT_POINTS) return;
    this.#bytesAtCutPoint = this.#bytes;
    this.#cutPoints.push({ index, term, bytes: this.#bytes, configuration });
  }

  /**
   * Returns the position up to which the log should be compacted now, and forgets the cut points up
   * to there. Returns null if nothing is due. The position is never beyond `durable`, which is the
   * position of the persisted state. `streaming` says whether a snapshot is being sent.
   */
  due(durable: SnapshotMeta, streaming: boolean): SnapshotMeta | null {
    const keptBytes = streaming ? this.#retainedBytes * STREAMING_FACTOR : this.#retainedBytes;
    let found: CutPoint | null = null;
    for (
      let head = this.#cutPoints.peekFront();
      head !== undefined;
      head = this.#cutPoints.peekFront()
    ) {
      if (this.#bytes - head.bytes < keptBytes || head.index > durable.index) break;
      found = head;
      this.#cutPoints.shift();
    }

    const requested = streaming ? null : this.#requested;
    const position =
      requested !== null && requested.index > (found?.index ?? 0) ? requested : found;
    if (position === null || position.index <= this.#compactedIndex) return null;
    this.#compactedIndex = position.index;
    return { index: position.index, term: position.term, configuration: position.configuration };
  }
}
