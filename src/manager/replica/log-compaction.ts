import Denque from 'denque';
import type { Configuration, Entry, SnapshotMeta } from '../../../raft/entry.js';
import type { LogIndex, Term } from '../../../raft/ids.js';
import type { RecoveredState } from '../../../storage/storage.js';

/** The part of the log that earlier processes have applied. */
export type AppliedLog = Pick<RecoveredState, 'base' | 'configurations' | 'logSizes'>;

/** A position up to which the log can be compacted, once enough bytes have followed it. */
interface Mark {
  readonly index: LogIndex;
  readonly term: Term;
  /** The size of all entries up to this index. */
  readonly bytes: number;
  /** The configuration in effect at this index, which a snapshot at this index must contain. */
  readonly configuration: Configuration;
}

/** The approximate size of an entry on disk without its data. */
const ENTRY_OVERHEAD = 64;
const MARKS = 8;
/** The log may grow by this factor during a snapshot transfer, so that the peer can catch up. */
const STREAMING_FACTOR = 4;

/**
 * Decides how far to compact the log. It advances in increments of `retainedBytes / MARKS` bytes.
 */
export class LogCompaction {
  readonly #retainedBytes: number;
  #marks = new Denque<Mark>();
  #bytes = 0;
  #markedBytes = 0;

  constructor(retainedBytes: number) {
    this.#retainedBytes = retainedBytes;
  }

  /** Starts counting afresh, as if the log were empty and began after `applied`. */
  begin(applied: SnapshotMeta): void {
    this.#marks = new Denque();
    this.#bytes = 0;
    this.#markedBytes = 0;
    this.#marks.push({ ...applied, bytes: 0 });
  }

  /** Starts with the log on disk, so that the limit holds however often the manager restarts. */
  resume({ base, configurations, logSizes }: AppliedLog): void {
    this.begin(base);
    for (const { index, term, dataBytes } of logSizes) {
      this.#bytes = dataBytes + (index - base.index) * ENTRY_OVERHEAD;
      const { configuration } = configurations.findLast((change) => change.index <= index) ?? base;
      this.#markIfDue(index, term, configuration);
    }
  }

  /** Makes a compaction up to `applied`, the last applied entry, due however small the log is. */
  dropApplied(applied: SnapshotMeta): void {
    this.#marks = new Denque([{ ...applied, bytes: Number.NEGATIVE_INFINITY }]);
  }

  applied(entry: Entry, configuration: Configuration): void {
    this.#bytes += entry.data.length + ENTRY_OVERHEAD;
    this.#markIfDue(entry.index, entry.term, configuration);
  }

  #markIfDue(index: LogIndex, term: Term, configuration: Configuration): void {
    if (this.#bytes - this.#markedBytes < this.#retainedBytes / MARKS) return;
    this.#markedBytes = this.#bytes;
    this.#marks.push({ index, term, bytes: this.#bytes, configuration });
  }

  /**
   * Returns the position up to which the log should be compacted now, or null if nothing is due.
   * The position is never beyond `durable`, which is the position of the persisted state.
   */
  due(durable: SnapshotMeta, streaming: boolean): SnapshotMeta | null {
    const keptBytes = streaming ? this.#retainedBytes * STREAMING_FACTOR : this.#retainedBytes;
    let found: Mark | null = null;
    for (let head = this.#marks.peekFront(); head !== undefined; head = this.#marks.peekFront()) {
      if (this.#bytes - head.bytes < keptBytes || head.index > durable.index) break;
      found = head;
      this.#marks.shift();
    }

    return found === null || found.index === 0
      ? null
      : { index: found.index, term: found.term, configuration: found.configuration };
  }
}
